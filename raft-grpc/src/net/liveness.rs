//! A keepalive failure detector: a connection is dead when no byte has arrived on it for some time.
//!
//! A ping cannot decide that, because it waits behind the data of its sender, on a slow link for many
//! seconds. Instead, both ends send *ticks* that need no answer. Each end then receives either data
//! or ticks, whatever the queues and the round trip are. Pings only provoke bytes from a program that
//! sends no ticks.
//!
//! The control lane, the connection for heartbeats and votes, decides whether a peer lives. While
//! it stays open, the other connections to the peer may be silent for longer: lost packets stall
//! them, and closing one loses its data in flight.
//!
//! HTTP/2 stops reading while it cannot write. So a write that waits reads ahead, and runs the watchdog.
//!
//! A damaged frame of HTTP/2 can close a flow-control window for good, while pings still pass. So a
//! connection also ends when one of its streams has been unable to send for [`PING_TIMEOUT`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io, mem};

use kontiki_platform::{Boxed, Socket};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tokio_stream::Stream;
use tonic::Streaming;

use crate::config::Config;
use crate::protocol::proto::Tick;

/// The time for the answer to a ping. HTTP/2 needs a limit, but the [`Watchdog`] decides earlier.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(120);

/// The number of checks within the silence that the settings allow.
const CHECKS: u32 = 4;
/// The number of silent checks that end a connection in any case.
const CHECKS_MAX: u32 = 4 * CHECKS;
/// The number of checks before which a new connection is not ended. Its ticks take round trips to
/// begin.
const CHECKS_MIN: u32 = 3 * CHECKS;
/// The size limit of a tick.
pub(super) const TICK_BYTES_MAX: usize = 64;
/// The most bytes that are read ahead while a write waits, and the size of each read.
const AHEAD_BYTES_MAX: usize = 64 << 10;
const AHEAD_STEP_BYTES: usize = 1 << 10;

/// Returns the silence after which a ping is sent. It does not occur while ticks arrive.
pub(crate) fn ping_interval(config: &Config) -> Duration {
    config.keepalive_interval + config.keepalive_timeout / 8
}

/// The control lane to a peer.
pub(crate) trait ControlLane: fmt::Debug + Send + Sync {
    /// Returns the number of the stream that is open.
    fn open_stream(&self) -> Option<u64>;
}

/// The streams that send on one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Senders(Arc<Mutex<Vec<Weak<AtomicU32>>>>);

/// The number of checks for which a stream has waited for HTTP/2 to take more, plus one. Zero while the
/// stream has nothing to send.
pub(crate) struct Sender(Arc<AtomicU32>);

impl Senders {
    pub(crate) fn add(&self) -> Sender {
        let waited = Arc::new(AtomicU32::new(1));
        self.open().push(Arc::downgrade(&waited));
        Sender(waited)
    }

    /// Counts a check, and returns the most checks for which a stream has waited.
    fn on_check(&self) -> u32 {
        let count = |waited: Arc<AtomicU32>| {
            waited.try_update(Relaxed, Relaxed, |checks| (checks > 0).then_some(checks + 1)).ok()
        };
        self.open().iter().filter_map(Weak::upgrade).filter_map(count).max().unwrap_or(0)
    }

    fn open(&self) -> MutexGuard<'_, Vec<Weak<AtomicU32>>> {
        let mut senders = self.0.lock();
        senders.retain(|sender| sender.strong_count() > 0);
        senders
    }
}

impl Sender {
    pub(crate) fn on_sent(&self) {
        self.0.store(1, Relaxed);
    }

    pub(crate) fn on_idle(&self) {
        self.0.store(0, Relaxed);
    }
}

/// Counts the checks in which a connection has received nothing. A pause of this process counts once.
#[derive(Debug)]
pub(crate) struct Watchdog {
    checks: Interval,
    age: u32,
    silent: u32,
    silent_max: u32,
    has_received: bool,
    /// The lane whose stream excuses a silence, and the number of that stream.
    lane: Option<Weak<dyn ControlLane>>,
    control: Option<u64>,
    senders: Senders,
}

impl Watchdog {
    /// Returns the watchdog of the control lane.
    pub(crate) fn strict(config: &Config) -> Self {
        Self {
            checks: every((config.keepalive_interval + config.keepalive_timeout) / CHECKS),
            age: 0,
            silent: 0,
            silent_max: CHECKS,
            has_received: true,
            lane: None,
            control: None,
            senders: Senders::default(),
        }
    }

    /// Returns the watchdog of another connection to the peer of `lane`.
    pub(crate) fn beside_control(config: &Config, lane: Weak<dyn ControlLane>) -> Self {
        Self { lane: Some(lane), ..Self::strict(config) }
    }

    /// Returns a watchdog that only frees resources, because another timeout decides first.
    pub(crate) fn lenient(config: &Config) -> Self {
        Self { silent_max: 2 * CHECKS_MAX, ..Self::strict(config) }
    }

    pub(crate) fn senders(&self) -> Senders {
        self.senders.clone()
    }

    pub(crate) fn watch(mut self, socket: Box<dyn Socket>) -> Box<dyn Socket> {
        self.checks.reset();
        Box::new(Watched { socket, watchdog: self, ahead: VecDeque::new(), is_blocked: false })
    }

    fn poll_dead(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.checks.poll_tick(context));
            let control = self.lane.as_ref().and_then(|lane| lane.upgrade()?.open_stream());
            self.age = self.age.saturating_add(1);
            self.silent += 1;
            if mem::take(&mut self.has_received) {
                self.silent = 0;
                self.control = control;
            }
            let is_excused = control.is_some() && control == self.control;
            let silent_max = if is_excused { CHECKS_MAX } else { self.silent_max };
            if self.silent >= silent_max && self.age >= CHECKS_MIN {
                let reason = "the connection has fallen silent";
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
            if self.checks.period().saturating_mul(self.senders.on_check()) > PING_TIMEOUT {
                let reason = "the other side has stopped taking the bytes of a stream";
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, reason));
            }
        }
    }
}

/// A socket that fails when its watchdog says so.
#[derive(Debug)]
struct Watched {
    socket: Box<dyn Socket>,
    watchdog: Watchdog,
    /// The bytes that have arrived while a write was waiting.
    ahead: VecDeque<u8>,
    /// True if the last write had to wait.
    is_blocked: bool,
}

impl Watched {
    /// Passes the result of a write on, unless it waits for a connection that is dead.
    fn watch_write(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let was_blocked = mem::replace(&mut self.is_blocked, written.is_pending());
        if written.is_ready() {
            // Only an acknowledgement from the other end makes room in a full buffer.
            self.watchdog.has_received |= was_blocked;
            return written;
        }
        self.read_ahead(context)?;
        self.watchdog.poll_dead(context).map(Err)
    }

    fn read_ahead(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let mut bytes = [0; AHEAD_STEP_BYTES];
        while self.ahead.len() < AHEAD_BYTES_MAX {
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = Pin::new(&mut self.socket).poll_read(context, &mut buffer)?;
            if read.is_pending() || buffer.filled().is_empty() {
                break;
            }
            self.ahead.extend(buffer.filled());
            self.watchdog.has_received = true;
            context.waker().wake_by_ref(); // This task may be waiting for these bytes too.
        }
        Ok(())
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            let (bytes, _) = self.ahead.as_slices();
            let count = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..count]);
            self.ahead.drain(..count);
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        if read.is_ready() {
            self.watchdog.has_received = true;
            return read;
        }
        self.watchdog.poll_dead(context).map(Err)
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        self.watch_write(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(context, bytes);
        self.watch_write(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// Reads ticks until they end.
pub(crate) async fn drain(mut ticks: Streaming<Tick>) {
    while let Ok(Some(Tick {})) = ticks.message().await {}
}

/// The ticks of one end.
pub(crate) struct Ticks {
    times: Interval,
    end: Boxed<'static, ()>,
}

impl Ticks {
    pub(crate) fn until(config: &Config, end: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { times: every(config.keepalive_interval), end: Box::pin(end) }
    }
}

impl Stream for Ticks {
    type Item = Tick;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Tick>> {
        match self.end.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => self.times.poll_tick(context).map(|_| Some(Tick {})),
        }
    }
}

pub(crate) fn every(period: Duration) -> Interval {
    let mut times = interval_at(Instant::now() + period, period.max(Duration::from_millis(1)));
    times.set_missed_tick_behavior(MissedTickBehavior::Delay);
    times
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_while_bytes_arrive_and_fails_after_a_silence() {
        let (near, mut far) = duplex(64);
        let mut socket = Watchdog::strict(&Config::default()).watch(Box::new(near));
        let began = Instant::now();
        let ticking = async {
            for tick in 0..20 {
                sleep(Duration::from_millis(500)).await;
                far.write_all(&[tick]).await.expect("there is room");
            }
        };
        let (written, ()) = tokio::join!(socket.write_all(&[0; 100]), ticking);
        assert_eq!(written.map_err(|error| error.kind()), Err(io::ErrorKind::TimedOut));
        assert_eq!(began.elapsed().as_secs(), 11);
        let mut ticks = [0; 20];
        socket.read_exact(&mut ticks).await.expect("they were kept");
        assert!(ticks.into_iter().eq(0..20));
    }

    /// Returns the time after which a connection with ticks fails. Its stream reports to `each_second`.
    async fn lifetime(each_second: impl Fn(&Sender, u64)) -> Option<u64> {
        let (near, mut far) = duplex(64);
        let watchdog = Watchdog::strict(&Config::default());
        let sender = watchdog.senders().add();
        let mut socket = watchdog.watch(Box::new(near));
        let began = Instant::now();
        let ticking = async {
            for tick in 0..1200 {
                each_second(&sender, tick / 2);
                far.write_all(&[0]).await.expect("there is room");
                sleep(Duration::from_millis(500)).await;
            }
        };
        let mut ticks = Vec::new();
        tokio::select! {
            biased;
            _ = socket.read_to_end(&mut ticks) => Some(began.elapsed().as_secs()),
            () = ticking => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_blocked_stream_ends_its_connection_but_a_slow_or_idle_one_does_not() {
        assert_eq!(lifetime(|_, _| ()).await, Some(PING_TIMEOUT.as_secs()));
        assert_eq!(lifetime(|sender, _| sender.on_idle()).await, None);
        let slow = |sender: &Sender, second: u64| {
            if second.is_multiple_of(100) {
                sender.on_sent();
            }
        };
        assert_eq!(lifetime(slow).await, None);
    }
}
