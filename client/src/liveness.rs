//! Detects a server that has fallen silent: its machine has lost power or the network, or its
//! process is stopped. The connection stays open then, and nothing arrives on it.
//!
//! ```text
//!  call ─────────────────┤ no answer yet   still no byte ├─ the connection fails
//!                        └─ asks for the server's health ┘
//!      │◄── silence_max ─►│◄──────── silence_max ────────►│
//! ```
//!
//! Any byte shows that the server is alive, even one of another call or of an error. A server that
//! waits for a quorum or a disk still answers questions about its health, so it is not left. After a
//! failure, all calls and streams of the connection end as if the server had closed it.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;

use crate::codec::SmallCodec;
use crate::dial::Stream;

/// The shortest silence that counts. Twice this time is about as long as an election.
const SILENCE_MIN: Duration = Duration::from_millis(250);
/// A silence counts from this many round trips on.
const ROUND_TRIPS: u32 = 2;
/// The time that a slow line needs for a byte. The server cannot answer before it has a whole request.
const BYTE_TIME_MAX: Duration = Duration::from_micros(4);
/// The number of parts of the last wait. If this process was paused during one of them, the others
/// leave time to read what has arrived meanwhile.
const STEPS: u32 = 5;
/// Every node answers this at once, without a login. Servers without this service return an error,
/// which is an answer too.
const HEALTH: &str = "/grpc.health.v1.Health/Check";

/// The first bytes of an alert of TLS. No server begins HTTP/2 with them.
const TLS_ALERT: [u8; 2] = [21, 3];

/// A difference between the settings of TLS on both sides. Only Kontiki's own crates need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMismatch {
    /// The server uses TLS, and the client does not.
    Missing,
    /// The client does not accept the server's part of the handshake.
    Handshake,
}

/// The signs of life of one connection.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    /// Something has arrived since the last check began.
    has_read: AtomicBool,
    received_bytes: AtomicU64,
    /// The number of bytes written since something has arrived.
    unanswered_bytes: AtomicUsize,
    /// The recent round trip time in microseconds; 0 until the server has sent something.
    round_trip_us: AtomicU64,
    is_checking: AtomicBool,
    pub(crate) tls_mismatch: OnceLock<TlsMismatch>,
    /// Closes the connection when it is dropped.
    open: Mutex<Option<oneshot::Sender<()>>>,
}

impl Liveness {
    /// Observes a new connection that was begun at `begun_at`.
    pub(crate) fn observe<S>(self: &Arc<Self>, stream: S, begun_at: Instant) -> Observed<S> {
        let (open, closed) = oneshot::channel();
        self.round_trip_us.store(0, Relaxed);
        *self.open.lock() = Some(open);
        Observed { stream, liveness: Arc::clone(self), begun_at: Some(begun_at), closed }
    }

    pub(crate) fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Relaxed)
    }

    /// Returns the time without an answer after which the server is checked.
    pub(crate) fn silence_max(&self) -> Duration {
        let round_trip = Duration::from_micros(self.round_trip_us.load(Relaxed));
        SILENCE_MIN.max(round_trip * ROUND_TRIPS)
    }

    /// Returns whether the server may be checked now. If so, [`is_silent`](Self::is_silent) must
    /// follow.
    pub(crate) fn begin_check(&self) -> bool {
        // Without a first answer, the usual round trip is unknown.
        self.round_trip_us.load(Relaxed) > 0 && !self.is_checking.swap(true, Relaxed)
    }

    /// Asks the server for its health. Returns `true` if nothing arrives.
    pub(crate) async fn is_silent(&self, channel: Channel) -> bool {
        let (written_before, asked_at) = (self.unanswered_bytes.load(Relaxed), Instant::now());
        self.has_read.store(false, Relaxed);
        let (mut asking, mut is_answered) = (pin!(ask(channel)), false);
        // Waits even after an answer, which limits the number of checks.
        for _ in 0..STEPS {
            let bytes = self.unanswered_bytes.load(Relaxed);
            let upload = BYTE_TIME_MAX * u32::try_from(bytes).unwrap_or(u32::MAX);
            tokio::select! {
                () = sleep((self.silence_max() + upload) / STEPS) => {}
                () = &mut asking, if !is_answered => {
                    is_answered = true;
                    self.record(asked_at.elapsed());
                }
            }
        }
        self.is_checking.store(false, Relaxed);
        if self.has_read.load(Relaxed) {
            if !is_answered {
                self.record(asked_at.elapsed());
            }
            return false;
        }
        // The question is not sent while the server has reached its limit of concurrent calls.
        self.unanswered_bytes.load(Relaxed) > written_before
    }

    /// Fails all calls and streams of the connection.
    pub(crate) fn close(&self) {
        self.open.lock().take();
    }

    /// Records a round trip. A long one is forgotten gradually.
    fn record(&self, round_trip: Duration) {
        let before = self.round_trip_us.load(Relaxed);
        let now = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        self.round_trip_us.store(now.max(before / 2).max(1), Relaxed);
    }
}

/// Asks for the health of the server, and returns after any answer.
async fn ask(channel: Channel) {
    let mut server = Grpc::new(channel);
    if server.ready().await.is_ok() {
        let codec = SmallCodec::<(), ()>::default();
        let _ = server.unary(Request::new(()), PathAndQuery::from_static(HEALTH), codec).await;
    }
}

/// A connection that records signs of life.
pub(crate) struct Observed<S> {
    stream: S,
    liveness: Arc<Liveness>,
    /// `None` once the server has sent something.
    begun_at: Option<Instant>,
    closed: oneshot::Receiver<()>,
}

impl<S> Observed<S> {
    fn on_read(&mut self, bytes: usize) {
        self.liveness.received_bytes.fetch_add(bytes as u64, Relaxed);
        self.liveness.has_read.store(true, Relaxed);
        self.liveness.unanswered_bytes.store(0, Relaxed);
        if let Some(begun_at) = self.begun_at.take() {
            // One round trip to connect, and at least one until the first bytes arrive.
            self.liveness.record(begun_at.elapsed() / 2);
        }
    }

    fn on_write(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(len)) = written {
            self.liveness.unanswered_bytes.fetch_add(*len, Relaxed);
        }
    }
}

impl<S: Stream> AsyncRead for Observed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            if self.begun_at.is_some() && buffer.filled().starts_with(&TLS_ALERT) {
                self.liveness.tls_mismatch.get_or_init(|| TlsMismatch::Missing);
            }
            self.on_read(buffer.filled().len() - filled);
        } else if self.closed.is_terminated() || Pin::new(&mut self.closed).poll(context).is_ready()
        {
            let error = "the server does not answer, although the connection is open";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, error)));
        }
        read
    }
}

impl<S: Stream> AsyncWrite for Observed<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.on_write(&written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.on_write(&written);
        written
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
