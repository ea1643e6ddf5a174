//! **Leases are exclusive** (thesis §6.4.1): a lease read sees all committed entries, and no later
//! leader commits before the lease expires.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::{Effect, Envelope, Instant, Message, NodeId, Term};

use super::{CoreTurn, Ledger, NodeView};

#[derive(Clone, Debug, Default)]
pub struct Oracle {
    /// The expiry of each leader's last lease, in true time.
    leases: BTreeMap<(NodeId, Term), Instant>,
    /// Leaders that have started a leadership transfer, which ends their lease.
    void: BTreeSet<(NodeId, Term)>,
    /// The number of lease reads.
    served: u64,
}

impl Oracle {
    /// Returns the number of lease reads.
    pub fn served(&self) -> u64 {
        self.served
    }

    pub(super) fn observe(&mut self, ledger: &Ledger, step: &CoreTurn<'_, impl NodeView>) {
        let (raft, member) = (step.raft, step.member());
        let local = member.local(step.now);
        let holder = (step.id, raft.term());
        for effect in step.effects {
            if let Effect::Send(Envelope { term, message: Message::TimeoutNow, .. }) = effect {
                // All earlier answers belong to reads that were requested before the transfer.
                self.void.insert((step.id, *term));
                self.leases.remove(&(step.id, *term));
            }
            let &Effect::ReadReady { requests, index, until: Some(until) } = effect else {
                continue;
            };
            assert!(until > local, "{:?} answers under an expired lease", step.id);
            assert_eq!(
                index,
                ledger.committed(),
                "{:?} misses committed entries in a lease read",
                step.id
            );
            let until = member.global(until);
            assert!(
                !self.void.contains(&holder),
                "{:?} reads under a lease that it gave up",
                step.id
            );
            let known = self.leases.entry(holder).or_insert(until);
            *known = (*known).max(until);
            self.served += requests.count;
        }
        let within = ledger.committed_in(ledger.committed()).unwrap_or_default();
        self.leases.retain(|_, until| *until > step.now);
        for (holder, term) in self.leases.keys() {
            assert!(
                within <= *term,
                "a leader commits in {within:?} while {holder:?} holds a lease of {term:?}"
            );
        }
    }
}
