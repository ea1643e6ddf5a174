//! Tests of the client against faulty servers, against Kontiki, and against etcd if it is
//! installed or `KONTIKI_ETCD` names it.
//!
//! - `fake`: a server in this process that counts requests;
//! - `cluster`: real processes; `each_system!` runs a test on both stores.

mod cluster;
mod failures;
mod fake;
mod login;
#[path = "../node/mod.rs"]
mod node;
mod silence;
mod verbs;
mod watches;

use std::time::Duration;

use kontiki_client::{Client, ClientUrl, HttpUrl, Timeouts};
use tokio::net::{TcpListener, TcpSocket};

/// Time limit for anything that must happen. Generous, for slow machines.
const PATIENCE: Duration = Duration::from_secs(60);

fn url(port: u16) -> ClientUrl {
    ClientUrl::from(HttpUrl::new("127.0.0.1", port))
}

fn client(ports: &[u16], command: Duration) -> Client {
    let timeouts = Timeouts { dial: Duration::from_secs(10), command };
    Client::new(ports.iter().copied().map(url).collect(), timeouts)
}

/// A port that refuses connections. It stays bound, so that no other test can listen on it.
struct Closed {
    port: u16,
    _socket: TcpSocket,
}

impl Closed {
    fn new() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let port = socket.local_addr().expect("the socket is bound").port();
        Self { port, _socket: socket }
    }
}

/// Returns a port that accepts connections and never answers.
async fn silent_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok((connection, _)) = listener.accept().await {
            connections.push(connection);
        }
    });
    port
}
