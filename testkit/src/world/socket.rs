//! Simulated TCP connections.

use core::net::{Ipv6Addr, SocketAddr};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use kontiki_platform::{Listener, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, Sleep, sleep_until};

use super::network::{Network, State};

/// The size of a socket's buffer, unless the test sets another.
const BUFFER_BYTES: usize = 4 << 20;
/// The most bytes that arrive together.
const PACKET_BYTES: usize = 4 << 10;

/// A bound port, with the connections that wait to be accepted.
#[derive(Debug)]
pub(super) struct Port(pub(super) UnboundedReceiver<Stream>);

/// A program's handle of an [`Endpoint`].
#[derive(Debug)]
pub(super) struct Stream {
    network: Network,
    number: u64,
    peer: u64,
    arrival: Pin<Box<Sleep>>,
}

/// One end of a connection, as its machine's operating system knows it.
#[derive(Default)]
pub(super) struct Endpoint {
    pub(super) machine: u64,
    pub(super) peer: u64,
    /// True if the other end is gone, and this one will never hear of it.
    pub(super) is_half_open: bool,
    incoming: VecDeque<(Instant, Packet)>,
    /// The number of bytes that this end has written, and the other one has not read.
    unread: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

pub(super) enum Packet {
    Data(Bytes),
    Close,
    Reset,
}

impl Packet {
    pub(super) fn len(&self) -> usize {
        if let Self::Data(data) = self { data.len() } else { 0 }
    }
}

impl Endpoint {
    pub(super) fn new(machine: u64, peer: u64) -> Self {
        Self { machine, peer, ..Self::default() }
    }

    pub(super) fn joins(&self, machine: u64, peer: u64) -> bool {
        self.machine == machine && self.peer == peer
    }

    pub(super) fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }

    fn receive(&mut self, at: Instant, packet: Packet) {
        if self.incoming.is_empty() {
            self.wake();
        }
        self.incoming.push_back((at, packet));
    }
}

impl Network {
    /// Sets the most bytes that each direction of a connection holds until they are read. A writer then
    /// waits for room. 4 MiB by default, and at least 1.
    pub fn set_buffer_bytes(&self, bytes: usize) {
        self.timeline.note(format_args!("let each connection hold {bytes} bytes"));
        let mut state = self.state();
        state.buffer_bytes = Some(bytes.max(1));
        state.endpoints.values_mut().for_each(Endpoint::wake);
    }

    pub(super) fn close(&self, state: &mut State, number: u64) {
        self.transmit(state, number, Packet::Close);
        if let Some(mut endpoint) = state.endpoints.remove(&number) {
            endpoint.wake();
        }
    }
}

impl State {
    /// Passes a packet that has left the endpoint `number` to the other end.
    pub(super) fn deliver(&mut self, machine: u64, peer: u64, number: u64, packet: Packet) {
        let is_half_open = self.endpoints.get(&number).is_some_and(|it| it.is_half_open);
        let at = Instant::now() + self.link(machine, peer).latency();
        if let Some(other) = self.endpoints.get_mut(&(number ^ 1)) {
            other.receive(at, packet);
        } else if self.answers(machine, peer) && !is_half_open {
            let at = Instant::now() + self.round_trip(machine, peer);
            self.endpoints.entry(number).and_modify(|own| own.receive(at, Packet::Reset));
        }
    }

    /// Lets no reset reach the other ends of a machine's connections.
    pub(super) fn silence_connections_to(&mut self, machine: u64) {
        for endpoint in self.endpoints.values_mut().filter(|endpoint| endpoint.peer == machine) {
            endpoint.is_half_open = true;
        }
    }

    fn endpoint(&mut self, number: u64) -> io::Result<&mut Endpoint> {
        self.endpoints.get_mut(&number).ok_or_else(|| ErrorKind::ConnectionReset.into())
    }
}

impl Stream {
    pub(super) fn new(network: &Network, number: u64, peer: u64) -> Self {
        Self {
            network: network.clone(),
            number,
            peer,
            arrival: Box::pin(sleep_until(Instant::now())),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { network, number, peer, arrival } = &mut *self;
        let mut state = network.state();
        let machine = state.endpoint(*number)?.machine;
        let is_cut = state.is_cut(*peer, machine);
        let bytes_max = state.link(*peer, machine).packet_bytes_max.unwrap_or(usize::MAX);
        let own = state.endpoint(*number)?;
        own.reader = Some(context.waker().clone());
        let next = own.incoming.front_mut();
        let Some((at, packet)) = next.filter(|(_, packet)| !is_cut && packet.len() <= bytes_max)
        else {
            return Poll::Pending;
        };
        if *at > Instant::now() {
            arrival.as_mut().reset(*at);
            ready!(arrival.as_mut().poll(context));
        }
        let data = match packet {
            Packet::Data(data) => data,
            Packet::Close => return Poll::Ready(Ok(())),
            Packet::Reset => return Poll::Ready(Err(ErrorKind::ConnectionReset.into())),
        };
        let part = data.split_to(data.len().min(buffer.remaining()));
        if data.is_empty() {
            own.incoming.pop_front();
        }
        buffer.put_slice(&part);
        if let Ok(other) = state.endpoint(*number ^ 1) {
            other.unread -= part.len();
            other.writer.take().into_iter().for_each(Waker::wake);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.network.state();
        let buffer_bytes = state.buffer_bytes.unwrap_or(BUFFER_BYTES);
        let own = state.endpoint(self.number)?;
        if own.unread >= buffer_bytes {
            own.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(buffer_bytes - own.unread);
        own.unread += count;
        for part in bytes[..count].chunks(PACKET_BYTES) {
            self.network.transmit(
                &mut state,
                self.number,
                Packet::Data(Bytes::copy_from_slice(part)),
            );
        }
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.transmit(&mut self.network.state(), self.number, Packet::Close);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.network.close(&mut self.network.state(), self.number);
    }
}

impl Listener for Port {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<(Box<dyn Socket>, SocketAddr)> {
        let Some(stream) = ready!(self.0.poll_recv(context)) else { return Poll::Pending };
        let remote = SocketAddr::from((Ipv6Addr::from(u128::from(stream.peer)), 0));
        Poll::Ready((Box::new(stream), remote))
    }
}
