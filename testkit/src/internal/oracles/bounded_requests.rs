//! **Every request ends exactly once and with the correct outcome** (thesis §6.3). A committed
//! proposal is at the reported index. A refused or superseded proposal is never executed. No
//! proposal is executed twice. Tests use [`Oracle::open`] to check that all requests have ended.
//!
//! **Reads are linearizable** (Raft §8, thesis §6.4): a read sees all entries that were committed
//! on any node before the read was requested.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kontiki_core::{
    AdminRequest, Effect, Event, Index, Instant, NodeId, Outcome, Payload, RequestId, Requests,
};

use super::{CoreTurn, Ledger, NodeView};

/// The number of requests by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ending {
    /// Proposals committed.
    pub committed: u64,
    /// Proposals superseded.
    pub superseded: u64,
    /// Proposals and membership changes with an unknown outcome.
    pub unknown: u64,
    /// Requests of all kinds refused.
    pub refused: u64,
    /// Reads answered.
    pub read: u64,
    /// Completed membership changes.
    pub changed: u64,
    /// Completed leadership transfers.
    pub transferred: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    open: BTreeMap<(NodeId, RequestId), Open>,
    /// Callers may propose the same payload again, so a payload does not identify a proposal. The
    /// simulator then checks exactly-once execution through the client history.
    may_repeat: bool,
    /// Payloads that must never be committed.
    never: BTreeSet<Bytes>,
    /// The index at which each payload was committed, up to `audited`.
    places: BTreeMap<Bytes, Index>,
    audited: Index,
    ending: Ending,
}

/// An open request, and when it was made.
#[derive(Clone, Debug)]
struct Open {
    what: Request,
    since: Instant,
}

/// The kind of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Request {
    Propose(Bytes),
    /// A read, which must see all entries up to this index.
    Read(Index),
    Change,
    Transfer,
}

impl Oracle {
    pub(super) fn allow_repetitions(&mut self) {
        self.may_repeat = true;
    }

    pub(super) fn on_event(&mut self, id: NodeId, since: Instant, event: &Event, committed: Index) {
        let mut open =
            |number, what| self.open.insert((id, RequestId(number)), Open { what, since });
        match event {
            Event::Propose { requests, entries } => {
                assert_eq!(requests.count, entries.len() as u64, "one request ID for each entry");
                for (entry, number) in entries.iter().zip(requests.first.0..) {
                    let Payload::Command(payload) = &entry.payload else {
                        panic!("{id:?} is asked to propose {entry:?}, which is not a command");
                    };
                    open(number, Request::Propose(payload.clone()));
                }
            }
            Event::Read { requests, .. } => {
                for number in requests.first.0..requests.end().0 {
                    open(number, Request::Read(committed));
                }
            }
            Event::Admin { request, operation } => {
                let is_change = matches!(operation, AdminRequest::Change(_));
                open(request.0, if is_change { Request::Change } else { Request::Transfer });
            }
            _ => {}
        }
    }

    /// Drops the requests of a crashed node.
    pub(super) fn on_crash(&mut self, id: NodeId) {
        self.open.retain(|(node, _), _| *node != id);
    }

    /// Returns the open requests, and when each was made.
    pub fn open(&self) -> impl ExactSizeIterator<Item = (NodeId, RequestId, Instant)> + '_ {
        self.open.iter().map(|(&(node, request), open)| (node, request, open.since))
    }

    /// Returns the number of ended requests by outcome.
    pub fn ending(&self) -> Ending {
        self.ending
    }

    pub(super) fn observe(&mut self, ledger: &Ledger, step: &CoreTurn<'_, impl NodeView>) {
        self.audit(ledger);
        for effect in step.effects {
            match *effect {
                Effect::Resolve { requests, outcome: Outcome::Committed { first } } => {
                    for (what, index) in self.close(step, requests).into_iter().zip(first.0..) {
                        self.check_committed(ledger, step, what, Index(index));
                    }
                }
                Effect::Resolve { requests, outcome: Outcome::Superseded } => {
                    self.ending.superseded += requests.count;
                    self.forbid(step, requests);
                }
                Effect::Resolve { requests, outcome: Outcome::Unknown } => {
                    self.ending.unknown += requests.count;
                    let closed = self.close(step, requests);
                    let has_read = closed.iter().any(|what| matches!(what, Request::Read(_)));
                    assert!(!has_read, "reads cannot have an unknown outcome");
                }
                Effect::Refuse { requests, .. } => {
                    self.ending.refused += requests.count;
                    self.forbid(step, requests);
                }
                Effect::ReadReady { requests, index, .. } => {
                    self.ending.read += requests.count;
                    for what in self.close(step, requests) {
                        let Request::Read(floor) = what else { panic!("{what:?} ends as a read") };
                        assert!(
                            index >= floor,
                            "a stale read at {:?}: {index:?}, but {floor:?} was committed before",
                            step.id
                        );
                    }
                }
                Effect::Transferred { request, .. } => {
                    self.ending.transferred += 1;
                    let closed = self.close(step, Requests::one(request));
                    assert_eq!(closed, [Request::Transfer], "Transferred answers only transfers");
                }
                _ => {}
            }
        }
    }

    fn check_committed(
        &mut self,
        ledger: &Ledger,
        step: &CoreTurn<'_, impl NodeView>,
        what: Request,
        index: Index,
    ) {
        let committed = ledger.committed_payload(index);
        match what {
            Request::Propose(payload) => {
                self.ending.committed += 1;
                assert_eq!(
                    committed,
                    Some(&Payload::Command(payload)),
                    "{:?} reports its proposal as committed at {index}",
                    step.id
                );
            }
            Request::Change => {
                self.ending.changed += 1;
                let Some(Payload::Membership(membership)) = committed else {
                    panic!("{:?} reports a membership change at {index}", step.id);
                };
                assert!(
                    !membership.is_joint(),
                    "{:?} completes a change in a joint configuration",
                    step.id
                );
            }
            Request::Read(_) | Request::Transfer => {
                panic!("only proposals and changes can be committed")
            }
        }
    }

    fn close(&mut self, step: &CoreTurn<'_, impl NodeView>, requests: Requests) -> Vec<Request> {
        assert!(requests.count > 0, "{:?} resolves an empty range of requests", step.id);
        let numbers = requests.first.0..requests.end().0;
        let close = |number| {
            let open = self.open.remove(&(step.id, RequestId(number)));
            open.unwrap_or_else(|| panic!("{:?} resolves r{number} twice", step.id)).what
        };
        numbers.map(close).collect()
    }

    fn forbid(&mut self, step: &CoreTurn<'_, impl NodeView>, requests: Requests) {
        for what in self.close(step, requests) {
            let Request::Propose(payload) = what else { continue };
            if self.may_repeat {
                continue;
            }
            let place = self.places.get(&payload);
            assert_eq!(place, None, "{:?} rejects {payload:?}, which is committed", step.id);
            self.never.insert(payload);
        }
    }

    /// Checks the entries that were committed since the last call.
    fn audit(&mut self, ledger: &Ledger) {
        while !self.may_repeat && self.audited < ledger.committed() {
            self.audited = self.audited.next();
            let payload = ledger.committed_payload(self.audited).expect("committed");
            let Payload::Command(payload) = payload else { continue };
            assert!(!self.never.contains(payload), "{payload:?} was rejected, but is committed");
            let earlier = self.places.insert(payload.clone(), self.audited);
            assert_eq!(earlier, None, "{payload:?} is committed twice");
        }
    }
}
