//! The part of a call's time that one endpoint gets.
//!
//! An endpoint that does not answer must leave time for the others. But a response that is arriving would
//! take as long from any of them, so each part of it renews the share.
//!
//! The bytes of the connection alone do not show that progress, because they may belong to a watch. tonic
//! returns only whole messages, but HTTP/2 wakes a call for each frame of its own stream. So a call has
//! made progress if it was woken, and the connection has received data.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;

use crate::liveness::Liveness;

/// More than headers, pings and answers to health checks take.
const PROGRESS_BYTES_MIN: u64 = 1024;

/// Invariant: `end` never moves back, and never passes `deadline`.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    end: Instant,
    deadline: Instant,
    endpoints: u32,
}

impl Share {
    /// Divides the time until the deadline among one or more endpoints.
    pub(crate) fn new(deadline: Instant, endpoints: usize) -> Self {
        let mut share =
            Self { end: deadline, deadline, endpoints: endpoints.try_into().unwrap_or(u32::MAX) };
        share.renew();
        share
    }

    pub(crate) fn end(self) -> Instant {
        self.end
    }

    /// Waits for a call without a time limit, and renews the share on progress. Cancel safe.
    pub(crate) async fn follow<F: Future>(
        &mut self,
        mut call: Pin<&mut F>,
        connection: &Liveness,
    ) -> F::Output {
        if self.endpoints == 1 {
            return call.await;
        }
        let mut counted_bytes = connection.received_bytes();
        let mut last: Option<Arc<Wakeup>> = None;
        poll_fn(|context| {
            let is_woken =
                last.as_ref().is_some_and(|last| last.is_woken.swap(false, Ordering::Acquire));
            let bytes = connection.received_bytes();
            if is_woken && bytes - counted_bytes >= PROGRESS_BYTES_MIN {
                counted_bytes = bytes;
                self.renew();
            }
            last.take_if(|last| !last.task.will_wake(context.waker()));
            let new = || Arc::new(Wakeup { is_woken: false.into(), task: context.waker().clone() });
            let waker = Waker::from(Arc::clone(last.get_or_insert_with(new)));
            call.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }

    fn renew(&mut self) {
        let now = Instant::now().min(self.deadline);
        self.end = now + (self.deadline - now) / self.endpoints;
    }
}

/// Returns the status of a call whose share has ended. Its connection has received `bytes` meanwhile.
pub(crate) fn timed_out(waited: Duration, bytes: u64) -> Status {
    Status::deadline_exceeded(if bytes < PROGRESS_BYTES_MIN {
        format!("no answer within {waited:.1?}")
    } else {
        format!(
            "no complete answer within {waited:.1?}, although {bytes} bytes have arrived; raise the \
             command timeout, or ask for fewer keys"
        )
    })
}

/// Tells the wake-ups of one call from the others of its task.
struct Wakeup {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}
