//! Reads the requests of a connection no faster than the node starts them.
//!
//! The HTTP/2 library reads all bytes in the socket before it hands over the first request. A
//! cancelled call does not count towards the limit of concurrent streams, so the library protects
//! its memory by closing a connection with too many of them in its queue. But any client with
//! timeouts leaves such calls in the socket of a node that pauses, and in any number.
//!
//! So a connection is read in portions of [`PORTION_BYTES`], and the next portion waits until all
//! calls in the last one have started. In a long queue, cancelled calls are dropped without being
//! served, and each delays the next portion by [`CANCELLED_CALL_DELAY`]. A flood of them therefore
//! waits in the socket, and takes little of the node's memory and time.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{Duration, Instant, Sleep, sleep_until};

/// The number of bytes after which reading waits for the calls in them. The last read of a portion
/// can exceed it by the size of the library's buffer.
const PORTION_BYTES: usize = 32 << 10;
/// The limit of cancelled calls in the library's queue. A call and its reset take at least 25
/// bytes, so this is more than fits in three portions.
pub(super) const CANCELLED_CALLS_MAX: usize = 4096;
/// The number of unstarted calls beyond which the queue is long.
const SHORT_QUEUE_MAX: usize = 32;
/// Limits a connection to 10,000 dropped calls per second.
const CANCELLED_CALL_DELAY: Duration = Duration::from_micros(100);

/// The pace of one connection. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Intake(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The bytes read in the current portion.
    read: usize,
    /// The number of calls whose task has not run yet.
    unstarted: usize,
    /// The number of dropped calls that have not delayed the connection yet.
    cancelled: u32,
    /// The task of the connection, while it waits for unstarted calls.
    paused: Option<Waker>,
}

impl Intake {
    /// Limits the reads from `socket`. Its connection must run in [`drive`](Self::drive).
    pub(super) fn reader<R>(&self, socket: R) -> Paced<R> {
        Paced { socket, intake: self.clone() }
    }

    /// Runs a connection. A portion begins only between two polls, when the library has handed
    /// over all of its requests.
    pub(super) async fn drive<F: Future>(&self, connection: F) -> F::Output {
        let mut connection = pin!(connection);
        let mut delay: Option<Pin<Box<Sleep>>> = None;
        poll_fn(|context| {
            let mut state = self.lock();
            if state.unstarted == 0 && state.cancelled > 0 {
                let from = delay.as_ref().map_or_else(Instant::now, |delay| delay.deadline());
                let more = CANCELLED_CALL_DELAY * std::mem::take(&mut state.cancelled);
                delay = Some(Box::pin(sleep_until(from + more)));
            }
            delay.take_if(|delay| delay.as_mut().poll(context).is_ready());
            if state.unstarted == 0 && delay.is_none() {
                state.read = 0;
            }
            drop(state);
            let ended = connection.as_mut().poll(context);
            let mut state = self.lock();
            if state.read >= PORTION_BYTES && delay.is_none() {
                match state.unstarted {
                    0 => context.waker().wake_by_ref(),
                    _ => state.paused = Some(context.waker().clone()),
                }
            }
            ended
        })
        .await
    }

    /// Records a call, until it starts or is dropped.
    pub(crate) fn receive_call(&self) -> Unstarted {
        let mut state = self.lock();
        state.unstarted += 1;
        Unstarted { intake: self.clone(), may_be_cancelled: state.unstarted > SHORT_QUEUE_MAX }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// A call whose task has not run yet.
pub(crate) struct Unstarted {
    intake: Intake,
    /// True for a call in a long queue, until it is known not to be cancelled.
    may_be_cancelled: bool,
}

impl Unstarted {
    /// Starts the call. In a long queue it yields first, because the library drops a cancelled call
    /// only when it waits.
    pub(crate) async fn start(mut self) {
        if self.may_be_cancelled {
            yield_now().await;
            self.may_be_cancelled = false;
        }
    }
}

impl Drop for Unstarted {
    fn drop(&mut self) {
        let mut state = self.intake.lock();
        state.unstarted -= 1;
        state.cancelled += u32::from(self.may_be_cancelled);
        let paused = if state.unstarted == 0 { state.paused.take() } else { None };
        drop(state);
        paused.into_iter().for_each(Waker::wake);
    }
}

/// The reading half of a socket.
pub(super) struct Paced<R> {
    socket: R,
    intake: Intake,
}

impl<R: AsyncRead + Unpin> AsyncRead for Paced<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, intake } = &mut *self;
        if intake.lock().read >= PORTION_BYTES {
            // `drive` wakes the task for the next portion.
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(socket).poll_read(context, buffer))?;
        intake.lock().read += buffer.filled().len() - before;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::io::{AsyncReadExt, repeat};

    use super::*;

    #[tokio::test]
    async fn the_next_portion_waits_for_unstarted_and_cancelled_calls() {
        let (intake, read) = (Intake::default(), Cell::new(0));
        let mut socket = intake.reader(repeat(0));
        let mut connection = pin!(intake.drive(async {
            while let Ok(count) = socket.read(&mut [0; 1024]).await {
                read.set(read.get() + count);
            }
        }));
        let mut portions = || {
            let _ = connection.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(read.get() % PORTION_BYTES, 0);
            read.get() / PORTION_BYTES
        };
        assert_eq!(portions(), 1);
        let (first, second) = (intake.receive_call(), intake.receive_call());
        assert_eq!(portions(), 1);
        drop(first);
        assert_eq!(portions(), 1);
        drop(second);
        assert_eq!(portions(), 2);

        let mut calls: Vec<_> = (0..=SHORT_QUEUE_MAX).map(|_| intake.receive_call()).collect();
        calls.pop().expect("a call").start().await;
        drop(calls);
        assert_eq!(portions(), 3, "no call in the long queue was cancelled");
        // They delay the connection for longer than this test takes.
        drop((0..1_000_000).map(|_| intake.receive_call()).collect::<Vec<_>>());
        assert_eq!([portions(), portions()], [3, 3]);
    }
}
