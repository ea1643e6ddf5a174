//! Runs a task while a node leads.

use crate::engine::link::Link;
use crate::error::StopReason;
use crate::status::{FencingToken, Leadership};

/// Runs `task` once in each term that the node leads, until the node stops.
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
            let ended = leadership.wait_for(|now| !now.is_leader() || now.term != term);
            tokio::select! {
                biased;
                _ = ended => {}
                () = task(FencingToken(term.0)) => {}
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
