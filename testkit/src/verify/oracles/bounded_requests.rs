//! **Every request ends exactly once and with the correct outcome** (thesis §6.3). A committed
//! proposal is at the reported index. A refused or superseded proposal is never executed. No
//! proposal is executed twice. Tests use [`Oracle::open`] to check that all requests have ended.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kontiki_core::{Effect, Index, Instant, NodeId, Outcome, Payload, RequestId, Requests};

use super::{Ledger, NodeView, Step};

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
    what: RecordKind,
    since: Instant,
}

/// The kind of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RecordKind {
    Propose(Bytes),
    Read,
    Change,
    Transfer,
}

impl Oracle {
    pub(super) fn allow_repetitions(&mut self) {
        self.may_repeat = true;
    }

    pub(super) fn on_propose(&mut self, id: NodeId, now: Instant, at: Requests, what: &[Bytes]) {
        assert_eq!(at.count, what.len() as u64, "one request ID for each payload");
        for (payload, request) in what.iter().zip(at.first.0..) {
            let open = Open { what: RecordKind::Propose(payload.clone()), since: now };
            self.open.insert((id, RequestId(request)), open);
        }
    }

    pub(super) fn on_read(&mut self, id: NodeId, now: Instant, requests: Requests) {
        self.ask(id, now, requests, &RecordKind::Read);
    }

    pub(super) fn on_change(&mut self, id: NodeId, now: Instant, requests: Requests) {
        self.ask(id, now, requests, &RecordKind::Change);
    }

    pub(super) fn on_transfer(&mut self, id: NodeId, now: Instant, requests: Requests) {
        self.ask(id, now, requests, &RecordKind::Transfer);
    }

    fn ask(&mut self, id: NodeId, now: Instant, requests: Requests, what: &RecordKind) {
        for request in requests.first.0..requests.end().0 {
            let open = Open { what: what.clone(), since: now };
            self.open.insert((id, RequestId(request)), open);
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

    pub(super) fn observe(&mut self, ledger: &Ledger, step: &Step<'_, impl NodeView>) {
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
                    let may_be_unknown = |what: &RecordKind| *what != RecordKind::Read;
                    assert!(
                        closed.iter().all(may_be_unknown),
                        "reads cannot have an unknown outcome"
                    );
                }
                Effect::Refuse { requests, .. } => {
                    self.ending.refused += requests.count;
                    self.forbid(step, requests);
                }
                Effect::ReadReady { requests, .. } => {
                    self.ending.read += requests.count;
                    let closed = self.close(step, requests);
                    let is_read = |what: &RecordKind| *what == RecordKind::Read;
                    assert!(closed.iter().all(is_read), "ReadReady answers only reads");
                }
                Effect::Transferred { request, .. } => {
                    self.ending.transferred += 1;
                    let closed = self.close(step, Requests::one(request));
                    assert_eq!(
                        closed,
                        [RecordKind::Transfer],
                        "Transferred answers only transfers"
                    );
                }
                _ => {}
            }
        }
    }

    fn check_committed(
        &mut self,
        ledger: &Ledger,
        step: &Step<'_, impl NodeView>,
        what: RecordKind,
        index: Index,
    ) {
        let committed = ledger.committed_payload(index);
        match what {
            RecordKind::Propose(payload) => {
                self.ending.committed += 1;
                assert_eq!(
                    committed,
                    Some(&Payload::Command(payload)),
                    "{:?} reports its proposal as committed at {index}",
                    step.id
                );
            }
            RecordKind::Change => {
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
            RecordKind::Read | RecordKind::Transfer => {
                panic!("only proposals and changes can be committed")
            }
        }
    }

    fn close(&mut self, step: &Step<'_, impl NodeView>, requests: Requests) -> Vec<RecordKind> {
        assert!(requests.count > 0, "{:?} resolves an empty range of requests", step.id);
        let numbers = requests.first.0..requests.end().0;
        let close = |number| {
            let open = self.open.remove(&(step.id, RequestId(number)));
            open.unwrap_or_else(|| panic!("{:?} resolves r{number} twice", step.id)).what
        };
        numbers.map(close).collect()
    }

    fn forbid(&mut self, step: &Step<'_, impl NodeView>, requests: Requests) {
        for what in self.close(step, requests) {
            let RecordKind::Propose(payload) = what else { continue };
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
