//! A singleton task by leader election: runs a task once in each term that this node leads, and
//! drops the task when that leadership ends.
//!
//! A task that returns is not started again in its term. A task that panics is restarted, with
//! exponential backoff from a second to a minute. A deposed leader may notice that late, so the
//! tasks of two nodes can overlap. Each task therefore gets its term as a fencing token.

use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use kontiki_driver::describe;

use crate::engine::link::Link;
use crate::error::StopReason;
use crate::status::{FencingToken, Leadership};

/// The pause before a task that has panicked is started again. It doubles with each panic in a term.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Runs `task` in each term that the node leads, until the node stops.
pub(crate) async fn while_leader<R, T>(
    link: Link<R>,
    mut task: impl FnMut(FencingToken) -> T,
) -> StopReason
where
    R: Send + 'static,
    T: Future<Output = ()>,
{
    let mut leadership = link.leadership();
    let leading = async {
        let mut finished = None;
        loop {
            let is_new = |now: Leadership| now.is_leader() && Some(now.term) != finished;
            let Some(Leadership { term, .. }) = leadership.wait_for(is_new).await else { return };
            // Comparing the term also detects a leadership that was lost and won again unseen.
            let has_ended = |now: Leadership| !now.is_leader() || now.term != term;
            let mut pause = Duration::ZERO;
            loop {
                let run = async {
                    if !pause.is_zero() {
                        tokio::time::sleep(pause).await;
                    }
                    task(FencingToken(term.0)).await;
                };
                // The task may also panic when it is dropped.
                let attempt = catch_panic(async {
                    tokio::select! {
                        biased;
                        _ = leadership.wait_for(has_ended) => {}
                        () = run => {}
                    }
                });
                let Err(reason) = attempt.await else { break };
                pause = (2 * pause).clamp(PAUSE_MIN, PAUSE_MAX);
                tracing::error!(%term, reason, ?pause, "the task of while_leader failed; restarting it");
            }
            finished = Some(term);
        }
    };
    // A node that stops announces no new role, and may take long to close its log.
    let mut running = link.leadership();
    tokio::select! {
        biased;
        _ = running.wait_for(|_| false) => {}
        () = leading => {}
    }
    link.stopped().await
}

/// Runs a future, and returns the message of its panic.
async fn catch_panic(future: impl Future<Output = ()>) -> Result<(), String> {
    let mut future = pin!(future);
    poll_fn(|context| {
        match panic::catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(describe(&*panic))),
        }
    })
    .await
}
