//! Denial-of-service protection: limits the connections that have not completed a handshake.
//!
//! Any program can connect. Until its handshake is accepted, a connection may send [`BYTES_MAX`]
//! bytes and stay open for a limited time. At most [`CONNECTIONS_MAX`] connections may be in this
//! state; a further one closes the oldest connection of the host that has the most. A host
//! therefore cannot displace members on other hosts. A member on the same host still gets in,
//! because its handshake takes only milliseconds.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kontiki_platform::Socket;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Sleep, sleep};
use tonic::Request;

use super::tls::{PeerCertificate, Tls};

/// The most bytes that a connection may send before its handshake is accepted. A handshake takes
/// less than a quarter of that, certificates included.
const BYTES_MAX: usize = 64 << 10;
/// The most connections without an accepted handshake.
const CONNECTIONS_MAX: usize = 64;
/// The most connections of accepted operators.
pub(crate) const OPERATORS_MAX: usize = 32;

/// The purpose of a connection that is not that of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Operator,
    Caller,
}

/// The connections without an accepted handshake.
#[derive(Debug)]
pub(crate) struct IncomingConnections {
    /// The time that each connection may stay open.
    max_wait: Duration,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The oldest connection first.
    connections: BTreeMap<u64, WaitingConnection>,
    /// The connections that were accepted without being those of members.
    roles: BTreeMap<u64, Role>,
    next: u64,
}

#[derive(Debug)]
struct WaitingConnection {
    host: IpAddr,
    /// Sending lifts the limits of the connection, dropping closes it.
    lift: oneshot::Sender<()>,
}

impl Waiting {
    /// Closes the oldest connection of the host that has the most.
    fn close_one(&mut self) {
        let mut counts = BTreeMap::<_, usize>::new();
        for connection in self.connections.values() {
            *counts.entry(connection.host).or_default() += 1;
        }
        let count = |host| counts.get(&host).copied().unwrap_or_default();
        // Reversed, because `max_by_key` returns the last of several equal elements.
        let oldest = self.connections.iter().rev().max_by_key(|(_, it)| count(it.host));
        if let Some(number) = oldest.map(|(number, _)| *number) {
            self.connections.remove(&number);
        }
    }
}

impl IncomingConnections {
    pub(crate) fn new(max_wait: Duration) -> Arc<Self> {
        Arc::new(Self { max_wait, waiting: Mutex::default() })
    }

    /// Applies the limits to a new connection.
    pub(crate) fn receive(
        self: &Arc<Self>,
        stream: Box<dyn Socket>,
        remote: SocketAddr,
    ) -> Connection {
        let (lift, lifted) = oneshot::channel();
        let host = remote.ip();
        let mut waiting = self.lock();
        let number = waiting.next;
        waiting.next += 1;
        waiting.connections.insert(number, WaitingConnection { host, lift });
        if waiting.connections.len() > CONNECTIONS_MAX {
            waiting.close_one();
        }
        drop(waiting);
        let connections = Arc::clone(self);
        let limits =
            Limits { bytes_left: BYTES_MAX, until: Box::pin(sleep(self.max_wait)), lifted };
        let client = Client { number, remote: Some(remote), certificate: None, connections };
        Connection { stream, client, limits: Some(limits), peeked: None }
    }

    /// Returns the client of a request that another server has received, and limits by itself.
    pub(crate) fn unlimited(self: &Arc<Self>, certificate: Option<Arc<PeerCertificate>>) -> Client {
        let mut waiting = self.lock();
        let number = waiting.next;
        waiting.next += 1;
        Client { number, remote: None, certificate, connections: Arc::clone(self) }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

/// The other end of a request's connection, as its handler sees it.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    number: u64,
    remote: Option<SocketAddr>,
    /// Set if the connection is encrypted and clients need a certificate.
    pub(crate) certificate: Option<Arc<PeerCertificate>>,
    connections: Arc<IncomingConnections>,
}

impl Client {
    /// Returns the client of `request`.
    pub(crate) fn of<T>(request: &Request<T>) -> Option<&Self> {
        request.extensions().get()
    }

    /// Returns the address of the client, for the log.
    pub(crate) fn remote(&self) -> Option<String> {
        self.remote.map(|address| address.to_string())
    }

    /// Lifts the limits after an accepted handshake.
    pub(crate) fn accept(&self) {
        if let Some(waiting) = self.connections.lock().connections.remove(&self.number) {
            let _ = waiting.lift.send(()); // Ignore the error: the connection has closed.
        }
    }

    /// Returns whether the certificate allows nothing but the calls of a service.
    pub(crate) fn may_only_call(&self) -> bool {
        self.certificate.as_deref().is_some_and(Tls::is_of_caller)
    }

    /// Returns whether the certificate allows nothing but the admin service.
    pub(crate) fn may_only_operate(&self) -> bool {
        self.certificate.as_deref().is_some_and(Tls::is_of_operator)
    }

    /// Lifts the limits, unless `max` other connections have this role.
    pub(crate) fn accept_as(&self, role: Role, max: usize) -> bool {
        let mut waiting = self.connections.lock();
        let is_full = waiting.roles.values().filter(|it| **it == role).count() >= max;
        if is_full && waiting.connections.contains_key(&self.number) {
            return false;
        }
        if let Some(connection) = waiting.connections.remove(&self.number) {
            waiting.roles.insert(self.number, role);
            let _ = connection.lift.send(()); // Ignore the error: the connection has closed.
        }
        true
    }
}

/// An incoming connection.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Box<dyn Socket>,
    pub(crate) client: Client,
    /// `None` after an accepted handshake.
    limits: Option<Limits>,
    /// The byte that the next read returns.
    peeked: Option<u8>,
}

#[derive(Debug)]
struct Limits {
    bytes_left: usize,
    until: Pin<Box<Sleep>>,
    lifted: oneshot::Receiver<()>,
}

impl Connection {
    /// Returns the next byte without consuming it, or `None` if the connection has ended.
    pub(crate) async fn peek(&mut self) -> Option<u8> {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        poll_fn(|context| Pin::new(&mut *self).poll_read(context, &mut buffer)).await.ok()?;
        self.peeked = buffer.filled().first().copied();
        self.peeked
    }

    /// Returns an error if the connection must be closed.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(limits) = &mut self.limits else { return Ok(()) };
        let is_closed = limits.lifted.is_terminated()
            || match Pin::new(&mut limits.lifted).poll(context) {
                Poll::Ready(Ok(())) => {
                    self.limits = None;
                    return Ok(());
                }
                Poll::Ready(Err(_)) => true,
                Poll::Pending => limits.until.as_mut().poll(context).is_ready(),
            };
        match is_closed {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => Ok(()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut waiting = self.client.connections.lock();
        waiting.connections.remove(&self.client.number);
        waiting.roles.remove(&self.client.number);
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        if let Some(byte) = self.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        let Self { stream, limits, .. } = &mut *self;
        let stream = Pin::new(stream);
        let Some(limits) = limits else { return stream.poll_read(context, buffer) };
        let count_max = limits.bytes_left.min(buffer.remaining());
        if count_max == 0 {
            return Poll::Ready(Err(io::ErrorKind::QuotaExceeded.into()));
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(count_max));
        ready!(stream.poll_read(context, &mut part))?;
        let count = part.filled().len();
        buffer.advance(count);
        limits.bytes_left -= count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn connect(
        listener: &TcpListener,
        connections: &Arc<IncomingConnections>,
    ) -> (TcpStream, Connection) {
        let address = listener.local_addr().expect("bound");
        let calling = TcpStream::connect(address).await.expect("the listener is open");
        let (called, remote) = listener.accept().await.expect("a connection");
        (calling, connections.receive(Box::new(called), remote))
    }

    async fn read(connection: &mut Connection, count: usize) -> io::Result<usize> {
        let mut bytes = vec![0; count];
        timeout(TIMEOUT, connection.read_exact(&mut bytes)).await.expect("in time")
    }

    #[tokio::test]
    async fn limits_bytes_and_time_until_the_handshake_is_accepted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
        let connections = IncomingConnections::new(TIMEOUT * 10);
        let too_much = vec![7; BYTES_MAX + 1];

        let (mut calling, mut called) = connect(&listener, &connections).await;
        calling.write_all(&too_much).await.expect("sent");
        assert_eq!(read(&mut called, BYTES_MAX).await.expect("within the limit"), BYTES_MAX);
        let error = read(&mut called, 1).await.expect_err("over the limit");
        assert_eq!(error.kind(), io::ErrorKind::QuotaExceeded);

        let (mut calling, mut called) = connect(&listener, &connections).await;
        called.client.accept();
        calling.write_all(&too_much).await.expect("sent");
        assert_eq!(read(&mut called, too_much.len()).await.expect("no limit"), too_much.len());

        let connections = IncomingConnections::new(Duration::from_millis(20));
        let (_calling, mut called) = connect(&listener, &connections).await;
        let error = read(&mut called, 1).await.expect_err("too late");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(called.write(b"x").await.is_err(), "HTTP/2 would send GOAWAY");
    }

    #[tokio::test]
    async fn closes_the_oldest_pending_connection_over_the_limit() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
        let connections = IncomingConnections::new(TIMEOUT * 10);
        let (mut member, mut accepted) = connect(&listener, &connections).await;
        accepted.client.accept();
        let (_calling, mut oldest) = connect(&listener, &connections).await;
        let mut others = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            others.push(connect(&listener, &connections).await);
        }
        assert!(read(&mut oldest, 1).await.is_err());
        member.write_all(b"x").await.expect("sent");
        assert_eq!(read(&mut accepted, 1).await.expect("still open"), 1);
        let (calling, called) = others.first_mut().expect("many");
        calling.write_all(b"x").await.expect("sent");
        assert_eq!(read(called, 1).await.expect("still open"), 1);
        drop((oldest, others));
        assert!(connections.lock().connections.is_empty(), "closed connections are removed");
    }

    #[tokio::test]
    async fn limits_the_connections_of_operators() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback");
        let connections = IncomingConnections::new(TIMEOUT * 10);
        let mut operators = Vec::new();
        for _ in 0..OPERATORS_MAX {
            let (calling, called) = connect(&listener, &connections).await;
            assert!(called.client.accept_as(Role::Operator, OPERATORS_MAX));
            operators.push((calling, called));
        }
        let (mut calling, mut further) = connect(&listener, &connections).await;
        assert!(!further.client.accept_as(Role::Operator, OPERATORS_MAX));
        assert!(
            operators[0].1.client.accept_as(Role::Operator, OPERATORS_MAX),
            "an accepted one calls again"
        );
        operators.pop();
        assert!(further.client.accept_as(Role::Operator, OPERATORS_MAX));
        calling.write_all(&[7; BYTES_MAX + 1]).await.expect("sent");
        read(&mut further, BYTES_MAX + 1).await.expect("no limit");
    }

    #[test]
    fn closes_connections_of_the_busiest_host_first() {
        let mut waiting = Waiting::default();
        for (number, host) in [1, 2, 3, 2, 3].into_iter().enumerate() {
            let (lift, _) = oneshot::channel();
            let host = IpAddr::from([10, 0, 0, host]);
            waiting.connections.insert(number as u64, WaitingConnection { host, lift });
        }
        let closed = |waiting: &mut Waiting| {
            let before: Vec<_> = waiting.connections.keys().copied().collect();
            waiting.close_one();
            before.into_iter().find(|it| !waiting.connections.contains_key(it))
        };
        let order: Vec<_> = std::iter::from_fn(|| closed(&mut waiting)).collect();
        assert_eq!(order, [1, 2, 0, 3, 4]);
    }
}
