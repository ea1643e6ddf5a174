//! The TCP listener and its accept loop.
//!
//! A failed accept never ends the loop. After an error such as too many open files, the loop pauses
//! for 100 ms, because retrying immediately would keep a CPU core busy. Binding waits up to a
//! second for an address that is in use. The host `[::]` covers both IPv4 and IPv6.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kontiki_platform::{Listener, Socket};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, Sleep, sleep};
use tokio_stream::Stream;

/// The pause after a failed accept.
const PAUSE: Duration = Duration::from_millis(100);
/// The longest wait for an address that is in use, and the pause between the attempts.
const IN_USE_MAX: Duration = Duration::from_secs(1);
const IN_USE_PAUSE: Duration = Duration::from_millis(10);
/// The length of the queue of connections that are not accepted yet.
const BACKLOG: u32 = 1024;

/// Listens on `host:port`. The host `[::]` covers IPv4 and IPv6, whatever the default of the system
/// is, and only IPv4 on a system without IPv6.
///
/// Waits up to a second for an address that is in use: a closed listener keeps its address while a
/// child process that is starting has a copy of it.
///
/// # Errors
/// Fails if the address cannot be resolved or bound.
pub async fn listen(address: &str) -> io::Result<TcpListener> {
    let deadline = Instant::now() + IN_USE_MAX;
    loop {
        match bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                sleep(IN_USE_PAUSE).await;
            }
            bound => return bound,
        }
    }
}

async fn bind(address: &str) -> io::Result<TcpListener> {
    match address.parse() {
        Ok(SocketAddr::V6(address)) if address.ip().is_unspecified() => {
            listen_everywhere(address.port()).await
        }
        Ok(_) | Err(_) => TcpListener::bind(address).await,
    }
}

async fn listen_everywhere(port: u16) -> io::Result<TcpListener> {
    let bound = TcpSocket::new_v6().and_then(|socket| {
        SockRef::from(&socket).set_only_v6(false)?;
        // As in `TcpListener::bind`. On Windows, the option would let others take the port.
        socket.set_reuseaddr(cfg!(unix))?;
        socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
        socket.listen(BACKLOG)
    });
    match bound {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            tracing::debug!(%error, port, "cannot listen on IPv6, using IPv4 only");
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        bound => bound,
    }
}

/// The connections to a listener, as a stream for tonic's `serve_with_incoming`. It never ends.
/// If accepting fails, for example because too many files are open, it logs the error and retries
/// every 100 ms. Dropping it closes the listener.
#[derive(Debug)]
pub struct Connections {
    listener: TcpListener,
    /// Set after a failure, until a connection is accepted.
    pause: Option<Pin<Box<Sleep>>>,
}

impl From<TcpListener> for Connections {
    fn from(listener: TcpListener) -> Self {
        Self { listener, pause: None }
    }
}

impl Stream for Connections {
    type Item = io::Result<TcpStream>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_connection(context).map(|(connection, _)| Some(Ok(connection)))
    }
}

impl Listener for Connections {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<(Box<dyn Socket>, SocketAddr)> {
        let (connection, remote) = ready!(self.poll_connection(context));
        Poll::Ready((Box::new(connection), remote))
    }

    fn is_loopback(&self) -> bool {
        self.listener.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback())
    }
}

impl Connections {
    fn poll_connection(&mut self, context: &mut Context<'_>) -> Poll<(TcpStream, SocketAddr)> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(context));
            }
            match ready!(self.listener.poll_accept(context)) {
                Ok((connection, remote)) => {
                    self.pause = None;
                    // Disables Nagle's algorithm, which delays small messages. Ignore the error:
                    // the caller has closed the connection, which the server will notice.
                    let _ = connection.set_nodelay(true);
                    return Poll::Ready((connection, remote));
                }
                // The caller has closed the connection.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => self.pause_after(&error),
            }
        }
    }

    fn pause_after(&mut self, error: &io::Error) {
        if self.pause.is_none() {
            tracing::warn!(%error, "cannot accept connections");
        }
        self.pause = Some(Box::pin(sleep(PAUSE)));
    }
}
