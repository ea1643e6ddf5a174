//! Passes the requests of callers to the driver, with group commit and load shedding.
//!
//! Proposals and linearizable reads linger, so that concurrent ones form one batch. All other
//! requests go to the driver at once.
//!
//! Proposals are refused as overloaded while too many entries of the host wait for the disk. A
//! *run* (a batch of commands) is also refused while the backlog of `apply` is longer than the run can
//! wait and shedding can shorten it, or while too many commands of other processes are pending. Its
//! session retries. During a shutdown, all new calls are refused.

use std::mem;

use kontiki_core::{AdminRequest, Entries, Index, Instant, Refusal};
use kontiki_driver::sessions::linger::LINGER_MAX;
use kontiki_driver::sessions::queue::Proposal;
use kontiki_driver::threshold::Threshold;
use kontiki_driver::{ReadKind, RequestResult, TaskError};

use super::Replica;
use crate::engine::callers::Caller;
use crate::engine::completion::Completion;
use crate::engine::link::Request;
use crate::engine::proposing::Run;
use crate::error::{ProposeError, Refused};

/// The number of unapplied commands of other processes at which a replica refuses further ones.
const RELAYED_MAX: Threshold = Threshold { usual: 65_536, shrunk: 256 };
/// A replica sheds a run only if sheddable commands of its own make up this part of the run's longest backlog.
/// Otherwise the backlog is the work of others, and would not get shorter.
const SHEDDABLE_DIVISOR: u32 = 16;

impl<R: Send + 'static> Replica<R> {
    /// Handles new requests, and those that have [lingered](kontiki_driver::sessions::linger) for
    /// long enough.
    pub(super) fn request(&mut self, now: Instant, requests: Vec<Request<R>>) {
        let is_idle = requests.is_empty() && self.proposals.is_empty() && self.reads.is_empty();
        if !is_idle || self.driver.has_pending() {
            let is_reachable = self.is_leader_reachable();
            self.driver.set_leader_reachable(is_reachable);
        }
        if is_idle {
            return;
        }
        let mut leased = Vec::new();
        let is_shutting_down = self.shutting_down.is_some();
        for request in requests {
            match request {
                Request::Shutdown(reason) => self.begin_shutdown(now, *reason),
                Request::Saved(Err(reason)) => {
                    self.completions()
                        .send(Completion::Task(Err(TaskError::Machine(reason)), None));
                }
                Request::ReleaseEntries => self.driver.release_entries(&mut self.work),
                request if is_shutting_down => self.reject(request, RequestResult::Stopped),
                Request::Propose(ref run) if !self.has_room || self.sheds(now, &run.proposal) => {
                    self.reject(request, RequestResult::Refused(Refusal::Overloaded));
                }
                Request::Propose(run) => self.gather(now, run),
                Request::Read(ReadKind::Confirmed, caller) => {
                    self.reads.on_arrived(now + LINGER_MAX, 1, 0);
                    self.readers.push(Caller::Read(caller));
                }
                Request::Read(ReadKind::Leased, it) => leased.push(Caller::LeasedRead(it)),
                Request::Change(set, it) => {
                    let (request, caller) =
                        (AdminRequest::Change(set), Caller::ChangeMembership(it));
                    self.driver.admin(now, request, caller, &mut self.work);
                }
                Request::Snapshot(it) => {
                    self.driver.take_snapshot(now, Caller::Snapshot(it), &mut self.work);
                }
                Request::SnapshotFile(it) => {
                    self.driver.take_snapshot_file(now, Caller::Snapshot(it), &mut self.work);
                }
                Request::ExtraSnapshot(changed_at, caller) => {
                    self.changed_at = changed_at;
                    self.driver.take_extra_snapshot(now, Caller::Snapshot(caller), &mut self.work);
                }
                Request::ExtraSnapshotFile(changed_at, caller) => {
                    self.changed_at = changed_at;
                    self.driver.take_extra_snapshot_file(
                        now,
                        Caller::Snapshot(caller),
                        &mut self.work,
                    );
                }
                Request::Saved(Ok(index)) => self.driver.on_durable(now, index, &mut self.work),
                Request::WithholdLog(index) => self.driver.withhold_log(index),
                Request::ReleaseLog(index) => self.driver.release_log(index),
                // Ignore the error: the repair ends only with the replica.
                Request::HoldEntries(caller) => _ = caller.send(self.driver.hold_entries()),
                // Ignore the error: the caller has dropped its receiver.
                Request::CommittedAfter(index, caller) => {
                    _ = caller.send(self.committed_after(index))
                }
                Request::Transfer(to, it) => {
                    let (request, caller) =
                        (AdminRequest::Transfer(to), Caller::TransferLeadership(it));
                    self.driver.admin(now, request, caller, &mut self.work);
                }
            }
        }
        if self.proposals.is_due(now) {
            self.propose_batch(now);
        }
        if self.reads.is_due(now) {
            self.read_batch(now);
        }
        self.driver.read(now, ReadKind::Leased, &mut leased, &mut self.work);
    }

    fn committed_after(&self, index: Index) -> Vec<Entries> {
        let raft = self.driver.raft();
        let after =
            |index: Index| raft.recent_entries(index.next(), raft.commit_index(), usize::MAX);
        std::iter::successors(after(index), |chunk| after(chunk.last()?.index)).collect()
    }

    /// Load shedding, for the overload that many sessions cause together.
    fn sheds(&self, now: Instant, proposal: &Proposal) -> bool {
        let Some(backlog_max) = proposal.backlog_max.filter(|_| proposal.is_sheddable()) else {
            return false;
        };
        let raft = self.driver.raft();
        let in_log = raft.last().index.0.saturating_sub(raft.applied_index().0);
        // The first entry may be almost done.
        let ahead = (in_log + self.proposed.len() as u64).saturating_sub(1);
        let is_late = self.apply_wait.time_for(ahead) > backlog_max;
        // Callers that another replica has shed may be the first ones here.
        let measured = self.runs.sheddable_work(now, self.config().call_timeout);
        let own = measured.unwrap_or_else(|| self.apply_wait.time_for(self.runs.sheddable as u64));
        let helps = own > backlog_max / SHEDDABLE_DIVISOR;
        (is_late && helps) || (proposal.is_relayed && self.runs.relayed >= RELAYED_MAX.get())
    }

    /// Adds a run to the next proposal, without its commands that are too large: the core would refuse
    /// all others with them.
    fn gather(&mut self, now: Instant, run: Run<R>) {
        let due_at = now + run.proposal.linger.min(LINGER_MAX);
        let entry_bytes_max = self.config().raft.entry_bytes_max;
        self.proposed.reserve(run.proposal.entries.len());
        for (seat, command) in self.runs.add(run) {
            if command.len() > entry_bytes_max {
                let refusal = ProposeError::Refused(Refused::TooLarge);
                self.runs.answer(seat, Err(refusal));
            } else {
                self.proposals.on_arrived(due_at, 1, command.len());
                self.proposed.push((command, Caller::Propose(seat)));
            }
        }
        self.propose_if_full(now);
    }

    pub(super) fn propose_if_full(&mut self, now: Instant) {
        if self.proposals.is_full() {
            self.propose_batch(now);
        }
    }

    pub(super) fn propose_batch(&mut self, now: Instant) {
        self.proposals.on_left();
        self.driver.propose(now, &mut mem::take(&mut self.proposed), &mut self.work);
        self.propose_forwarded(now);
    }

    pub(super) fn read_batch(&mut self, now: Instant) {
        self.reads.on_left();
        self.driver.read(
            now,
            ReadKind::Confirmed,
            &mut mem::take(&mut self.readers),
            &mut self.work,
        );
    }

    /// Completes a request with this result, without passing it to the driver.
    pub(super) fn reject(&mut self, request: Request<R>, result: RequestResult) {
        let clock = self.facilities.clock;
        let caller = match request {
            Request::Propose(run) => {
                let seats = self.runs.add(run);
                let end =
                    |(seat, _)| Caller::Propose(seat).end(result.clone(), &mut self.runs, clock);
                return seats.for_each(end);
            }
            Request::Read(_, it) => Caller::Read(it),
            Request::Change(_, it) => Caller::ChangeMembership(it),
            Request::Transfer(_, it) => Caller::TransferLeadership(it),
            Request::Snapshot(it)
            | Request::SnapshotFile(it)
            | Request::ExtraSnapshot(_, it)
            | Request::ExtraSnapshotFile(_, it) => Caller::Snapshot(it),
            Request::ReleaseLog(_)
            | Request::WithholdLog(_)
            | Request::HoldEntries(_)
            | Request::ReleaseEntries
            | Request::CommittedAfter(..)
            | Request::Saved(_)
            | Request::Shutdown(_) => Caller::Node,
        };
        caller.end(result, &mut self.runs, clock);
    }

    /// Returns whether the transport can reach the leader. True on the leader, and without one.
    fn is_leader_reachable(&self) -> bool {
        let raft = self.driver.raft();
        let other = raft.leader().filter(|leader| *leader != raft.id());
        other.is_none_or(|leader| self.transport.is_reachable(leader))
    }
}
