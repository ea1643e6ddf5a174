//! One replica's step (*turn*) in the multi-Raft event loop. The replica handles its inputs, runs
//! the tasks of its state machine, leaves its messages and writes to the host's batch, and then
//! completes its calls.
//!
//! A replica that must stop completes no calls in that turn, so that they fail only after the host
//! has recorded the reason. A replica that has fallen asleep (quiescence) frees its buffers.

use kontiki_core::{GroupId, Instant, ReplicaId};
use kontiki_driver::host::{Host, ReplicaState};
use kontiki_driver::sessions::Answer;
use kontiki_platform::Boxed;

use crate::engine::replica::Replica;
use crate::error::StopReason;

impl Replica<Answer> {
    /// Takes a turn. Returns the reason if the replica must stop.
    pub(super) fn turn(
        &mut self,
        now: Instant,
        id: ReplicaId,
        host: &mut Host,
    ) -> Option<StopReason> {
        let _span = span(id.group).entered();
        host.begin_turn(now, id, &mut self.driver, &mut self.work);
        self.has_room = host.has_room();
        let reason = self.handle_mail(now).or_else(|| self.perform_tasks(now));
        host.end_turn(now, id, &mut self.driver, &mut self.work);
        if let Some(reason) = reason.or_else(|| self.has_finished(now)) {
            return Some(reason); // The callers fail once the host has recorded the reason.
        }
        self.dispatch();
        if let Some(due) = self.batching_until() {
            host.notify_at(id, due);
        }
        if host.state(id.group) == Some(ReplicaState::Asleep) {
            self.work = Default::default(); // Frees the buffers.
        }
        None
    }

    /// Stops the replica. The future waits for its jobs.
    pub(super) fn stop(
        mut self: Box<Self>,
        id: ReplicaId,
        reason: &StopReason,
        host: &mut Host,
    ) -> Boxed<'static, ()> {
        self.halt(reason);
        host.end_turn(self.now(), id, &mut self.driver, &mut self.work);
        host.on_stopped(id);
        Box::pin(self.end())
    }
}

/// Returns the span that names a group in log messages. It has the error level, so that no log
/// filter drops it while errors are shown.
pub(super) fn span(group: GroupId) -> tracing::Span {
    tracing::error_span!("group", id = group.0)
}
