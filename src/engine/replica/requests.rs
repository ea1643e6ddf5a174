//! Passes the requests of callers to the driver.

use bytes::Bytes;
use kontiki_core::{AdminRequest, Instant, LogReader, Refusal};
use kontiki_driver::{ReadKind, RequestResult, StateMachine, TaskError};

use super::Replica;
use crate::engine::callers::Caller;
use crate::engine::completion::Completion;
use crate::engine::link::Request;
use crate::engine::proposing::ProposeCaller;
use crate::peers::Peers;

/// The maximum size of the commands in one proposal.
const PROPOSAL_BYTES_MAX: usize = 256 << 10;

impl<S: StateMachine, L: LogReader, T: Peers> Replica<S, L, T> {
    /// Handles new requests, and those that were [gathered](super::batching) for long enough.
    pub(super) fn request(&mut self, now: Instant, requests: Vec<Request<S::Response>>) {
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
                    self.completions().send(Completion::Task(Err(TaskError::Machine(reason))));
                }
                request if is_shutting_down => self.reject(request, RequestResult::Stopped),
                Request::Propose(..) | Request::ProposeMany(..) if !self.has_room => {
                    self.reject(request, RequestResult::Refused(Refusal::Overloaded));
                }
                Request::Propose(command, caller) => self.gather(now, command, caller),
                Request::ProposeMany(commands, caller) => {
                    for (command, caller) in commands.into_iter().zip(caller.parts()) {
                        self.gather(now, command, caller);
                    }
                }
                Request::Read(ReadKind::Confirmed, it) => self.reads.push(now, Caller::Read(it)),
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
                Request::Saved(Ok(index)) => self.driver.on_durable(now, index, &mut self.work),
                Request::ReleaseLog(index) => self.driver.release_log(index),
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

    fn gather(&mut self, now: Instant, command: Bytes, caller: ProposeCaller<S::Response>) {
        self.make_room(now, command.len());
        self.proposals.push(now, (command, Caller::Propose(caller)));
    }

    /// Counts commands that join the next batch. Sends that batch first if it would be too large.
    pub(super) fn make_room(&mut self, now: Instant, bytes: usize) {
        if self.proposed_bytes + bytes > PROPOSAL_BYTES_MAX {
            self.propose_batch(now);
        }
        self.proposed_bytes += bytes;
    }

    pub(super) fn propose_batch(&mut self, now: Instant) {
        self.proposed_bytes = 0;
        self.driver.propose(now, &mut self.proposals.take(), &mut self.work);
        self.propose_forwarded(now);
    }

    pub(super) fn read_batch(&mut self, now: Instant) {
        self.driver.read(now, ReadKind::Confirmed, &mut self.reads.take(), &mut self.work);
    }

    pub(super) fn reject(&mut self, request: Request<S::Response>, result: RequestResult) {
        let caller = match request {
            Request::Propose(_, it) => Caller::Propose(it),
            Request::ProposeMany(_, it) => {
                let end = |it| Caller::Propose(it).end(result.clone(), self.facilities.clock);
                return it.parts().for_each(end);
            }
            Request::Read(_, it) => Caller::Read(it),
            Request::Change(_, it) => Caller::ChangeMembership(it),
            Request::Transfer(_, it) => Caller::TransferLeadership(it),
            Request::Snapshot(it) | Request::SnapshotFile(it) => Caller::Snapshot(it),
            Request::ReleaseLog(_) | Request::Saved(_) | Request::Shutdown(_) => Caller::Node,
        };
        caller.end(result, self.facilities.clock);
    }

    /// Returns whether the transport can reach the leader. True on the leader, and without one.
    fn is_leader_reachable(&self) -> bool {
        let raft = self.driver.raft();
        let other = raft.leader().filter(|leader| *leader != raft.id());
        other.is_none_or(|leader| self.transport.is_reachable(leader))
    }
}
