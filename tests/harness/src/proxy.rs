//! A proxy in front of one server that simulates network faults.
//!
//! | fault | open connections | new connections |
//! |---|---|---|
//! | [`hold`](Proxy::hold) | stay open, but forward nothing | are accepted, but forward nothing |
//! | [`mute`](Proxy::mute) | forward requests, but no responses | reach the server, but get no response |
//! | [`cut`](Proxy::cut) | are closed | are closed at once |
//! | [`disconnect`](Proxy::disconnect) | are closed | are not affected |
//! | [`silence_all`](Proxy::silence_all) | stay open, but never forward again | are not affected |
//!
//! [`open`](Proxy::open) ends the first three. Other faults need a [`Gate`] of their own.

mod forward;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;

pub use forward::{Direction, Gate, forward};

/// A proxy on a free port of 127.0.0.1. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    faults: watch::Sender<Faults>,
    connections: Arc<Mutex<Vec<Arc<Connection>>>>,
    task: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy for this port of 127.0.0.1.
    pub async fn to(port: u16) -> Self {
        Self::start(format!("127.0.0.1:{port}")).await
    }

    /// Starts a proxy for `target`, which is `HOST:PORT`.
    pub async fn start(target: impl ToString) -> Self {
        let target = target.to_string();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("the listener is bound");
        let (faults, current) = watch::channel(Faults::default());
        let connections = Arc::<Mutex<Vec<_>>>::default();
        let accepted = Arc::clone(&connections);
        let task = tokio::spawn(async move {
            loop {
                let Ok((near, _)) = listener.accept().await else {
                    // Too many files are open. Retry after a pause.
                    sleep(Duration::from_millis(10)).await;
                    continue;
                };
                let target = target.clone();
                let connection = Arc::new(Connection::new(current.clone()));
                lock(&accepted).push(Arc::clone(&connection));
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        () = connection.closed.notified() => {}
                        _ = connection.serve(near, target) => {}
                    }
                });
            }
        });
        Self { address, faults, connections, task }
    }

    /// Returns the address of the proxy.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the port of the proxy.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Holds back all data, without closing connections.
    pub fn hold(&self) {
        self.faults.send_modify(|faults| faults.mode = Mode::Held);
    }

    /// Forwards requests, but no responses.
    pub fn mute(&self) {
        self.faults.send_modify(|faults| faults.mode = Mode::Mute);
    }

    /// Closes all connections, including new ones.
    pub fn cut(&self) {
        self.faults.send_modify(|faults| faults.mode = Mode::Cut);
        self.disconnect();
    }

    /// Forwards everything again, including the data that was held back.
    pub fn open(&self) {
        self.faults.send_modify(|faults| faults.mode = Mode::Open);
    }

    /// Sets the time of a round trip. Each chunk of up to 16 KiB occupies the line for half of it.
    pub fn slow_down(&self, round_trip: Duration) {
        self.faults.send_modify(|faults| faults.round_trip = round_trip);
    }

    /// Closes all current connections.
    pub fn disconnect(&self) {
        lock(&self.connections).iter().for_each(|connection| connection.closed.notify_one());
    }

    /// Stops forwarding on all current connections.
    pub fn silence_all(&self) {
        lock(&self.connections).iter().for_each(|connection| connection.silence());
    }

    /// Stops forwarding on the connection that carried the most bytes to the server.
    pub fn silence_busiest(&self) {
        let connections = lock(&self.connections);
        let busiest = connections.iter().max_by_key(|connection| lock(&connection.requests).len());
        busiest.expect("a connection").silence();
    }

    /// Returns the bytes that each connection has carried to the server.
    pub fn requests(&self) -> Vec<Vec<u8>> {
        lock(&self.connections).iter().map(|it| lock(&it.requests).clone()).collect()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cut();
        self.task.abort();
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Faults {
    mode: Mode,
    round_trip: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Open,
    Held,
    Mute,
    Cut,
}

#[derive(Debug)]
struct Connection {
    faults: watch::Receiver<Faults>,
    requests: Mutex<Vec<u8>>,
    is_silent: AtomicBool,
    closed: Notify,
}

impl Connection {
    fn new(faults: watch::Receiver<Faults>) -> Self {
        Self { faults, requests: Mutex::default(), is_silent: false.into(), closed: Notify::new() }
    }

    fn silence(&self) {
        self.is_silent.store(true, Ordering::Relaxed);
    }

    async fn serve(&self, near: TcpStream, target: String) -> Option<()> {
        self.wait(Direction::Request, 1.0).await?;
        forward(near, TcpStream::connect(target).await.ok()?, self).await;
        Some(())
    }

    /// Waits until the mode lets data pass, and then for this many round trips. Returns `None` if
    /// the proxy is cut.
    async fn wait(&self, direction: Direction, round_trips: f64) -> Option<()> {
        let is_held =
            |mode| matches!((mode, direction), (Mode::Held, _) | (Mode::Mute, Direction::Response));
        let faults = *self.faults.clone().wait_for(|faults| !is_held(faults.mode)).await.ok()?;
        if !faults.round_trip.is_zero() {
            sleep(faults.round_trip.mul_f64(round_trips)).await;
        }
        (faults.mode != Mode::Cut).then_some(())
    }
}

impl Gate for Connection {
    const CHUNK_BYTES: usize = 16 << 10;
    const CHUNKS_MAX: usize = 1;

    async fn pass(&self, direction: Direction, chunk: &[u8]) -> Option<()> {
        if self.is_silent.load(Ordering::Relaxed) {
            return std::future::pending().await; // Keeps both sockets open: no FIN, no RST.
        }
        self.wait(direction, 0.5).await?;
        if direction == Direction::Request {
            lock(&self.requests).extend_from_slice(chunk);
        }
        Some(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics while it holds the lock")
}
