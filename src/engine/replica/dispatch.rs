//! Performs the driver's outputs of one *turn* (one pass of the event loop), like a `Ready` loop:
//! reads entries for peers, announces membership changes, starts snapshot jobs, publishes the
//! status and completes calls. The engine has taken the writes and the messages before.
//!
//! The status is published before the calls complete, so that a caller sees the leader to which its
//! result refers.

use std::sync::Arc;

use kontiki_core::{LogReader, NodeId, RoleChange, RoleKind, Term};
use kontiki_driver::{Load, MembershipUpdate};

use super::Replica;
use crate::engine::callers::Caller;
use crate::engine::completion::Completion;
use crate::status::Status;

impl<R: Send + 'static> Replica<R> {
    /// Distributes the work of this turn. Take its writes and messages first.
    pub(crate) fn dispatch(&mut self) {
        let process_of = self.process_of();
        let work = &mut self.work;
        let term = self.driver.raft().term();
        for load in work.loads.drain(..) {
            let (reader, completions) = (self.reader.clone(), Arc::clone(&self.worker.completions));
            self.facilities.blocking.spawn(move || _ = completions.send(read(&reader, load, term)));
        }
        for members in work.members.drain(..) {
            match members {
                MembershipUpdate::InForce(index, membership) => {
                    tracing::info!(%index, members = %format_args!("{membership:#}"), "membership changed");
                    self.transport.on_membership_changed(&membership);
                }
                MembershipUpdate::Committed(index, membership) => {
                    self.transport.on_membership_committed(index, &membership);
                }
            }
        }
        for regression in work.regressions.drain(..) {
            tracing::error!(peer = %process_of(regression.peer).display(), acknowledged = %regression.acknowledged,
                holds = %regression.holds, "a peer has lost entries that it acknowledged");
        }
        for change in work.role_changes.drain(..) {
            if self.resignations < self.driver.raft().resignations() {
                self.resignations += 1;
                warn_of_resignation();
            }
            log_role(&RoleChange { leader: change.leader.map(process_of), ..change });
            if change.role == RoleKind::PreCandidate {
                self.driver.raft().unrecorded_voters().for_each(warn_of_late_founder);
            }
        }
        if !work.snapshots.is_empty() {
            self.do_snapshot_jobs();
        }
        self.review_space_watch();
        self.refresh_views(); // First, so that callers see the leader that their result refers to.
        for (caller, result) in self.work.ended.drain(..) {
            self.proposals.on_answered(matches!(caller, Caller::Propose(_)).into());
            self.reads.on_answered(matches!(caller, Caller::Read(_)).into());
            caller.end(result, &mut self.runs, self.facilities.clock);
        }
        if self.proposals.is_released() || self.reads.is_released() {
            self.requests.wake();
        }
    }

    /// Updates the status, and notifies the watchers of the values that have changed.
    pub(super) fn refresh_views(&mut self) {
        let views = &self.views;
        let mut status = views.status.lock();
        let Status { leadership, applied, is_storage_stalled: was_stalled, .. } = *status;
        let members = (status.members.index, Arc::as_ptr(&status.members.membership));
        let founders = self.driver.raft().awaited_founders();
        if !founders.is_empty() && founders != status.awaited_founders {
            warn_of_founders(founders);
        }
        status.refresh(self.driver.raft(), &self.transfers);
        status.missing = self.driver.confirmed_read_index().filter(|index| *index > status.last);
        if status.is_storage_stalled && !was_stalled {
            self.facilities.warn_of_stall();
        }
        // No later attempt would clear the failure of a snapshot that nothing needs any more.
        status
            .snapshot_failure
            .take_if(|_| !self.driver.needs_snapshot(self.facilities.clock.now()));
        if leadership != status.leadership {
            views.leadership.send_replace(status.leadership);
        }
        if members != (status.members.index, Arc::as_ptr(&status.members.membership)) {
            views.members.send_replace(status.members.clone());
        }
        if applied != status.applied {
            views.applied.send_replace(status.applied);
        }
    }
}

fn log_role(change: &RoleChange) {
    let leader = change.leader.map(|leader| leader.display().to_string());
    tracing::info!(term = %change.term, role = ?change.role,
        leader = leader.as_deref().unwrap_or("none"), last = ?change.last, "role changed");
}

fn warn_of_resignation() {
    tracing::warn!(
        "the leader resigns because no majority stores its entries; check the disks of the voters, \
         and whether large packets reach them (MTU)"
    );
}

fn warn_of_founders(founders: &[NodeId]) {
    let founders: Vec<_> = founders.iter().map(|founder| founder.display().to_string()).collect();
    tracing::warn!(founders = %founders.join(","),
        "a new group waits for all of its founders; start them, and check their addresses and secrets");
}

fn warn_of_late_founder(voter: NodeId) {
    tracing::warn!(voter = %voter.display(),
        "a founder that missed the first election counts only after the others have recorded its disk");
}

fn read<A>(reader: &impl LogReader, load: Load, term: Term) -> Completion<A> {
    let mut entries = Vec::new();
    let read = reader.read(load.first, load.last, load.bytes_max, &mut entries);
    let entries = read.map(|()| entries.into()).map_err(|error| error.to_string());
    Completion::Loaded { load, term, entries }
}
