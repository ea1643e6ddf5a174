//! Anti-entropy for quiesced groups: finds sleeping replicas that disagree about their leader. A
//! *sleeping* replica has no timers, and relies on *pulses*: the heartbeats between hosts, which
//! serve all of their groups.
//!
//! A live host is not a live leader: a leader can step down, stop or restart while its host keeps
//! sending pulses. So each host keeps two sets of (group, term) for each peer: the groups in which
//! it leads the peer, and those in which it follows the peer. Pulses carry a digest of the first.
//! If that keeps differing from the receiver's digest of the second, the receiver sends its set:
//!
//! - A leader that is missing from the follower's set wakes, and sends heartbeats.
//! - A follower whose leader no longer leads it is told so, and starts an election.
//!
//! This one rule covers restarts, lost messages and stopped replicas. No message announces sleep.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{GroupId, Membership, NodeId, Raft, Term};
use xxhash_rust::xxh3::xxh3_64;

use super::Host;
use super::note::{CLAIMS_MAX, Following, Note};
use super::turn::Mail;

/// The number of pulses for which digests may differ, because messages are in flight.
const MISMATCH_PULSES: u32 = 3;
/// The maximum number of pulses between two exchanges that change nothing.
const PAUSE_MAX: u32 = 96;

/// A replica's belief about the leader of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    NoLeader,
    Leads(Term, Arc<Membership>),
    /// The replica follows the member on this host.
    Follows(Term, NodeId),
}

/// The sets of all peers.
#[derive(Debug, Default)]
pub(super) struct Claims {
    led: BTreeMap<NodeId, Set>,
    followed: BTreeMap<NodeId, Set>,
}

#[derive(Debug, Default)]
struct Set {
    terms: BTreeMap<GroupId, Term>,
    digest: u64,
}

/// The comparison of a peer's digest with this host's.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The number of pulses since the digests were equal, or since the last exchange.
    differed: u32,
    /// The digests at the last exchange, and the number of pulses before it is repeated.
    last: Option<((u64, u64), u32)>,
}

impl Claim {
    pub(super) fn of(raft: &Raft) -> Self {
        match raft.leader() {
            None => Self::NoLeader,
            Some(id) if id == raft.id() => Self::Leads(raft.term(), Arc::clone(raft.membership())),
            Some(leader) => Self::Follows(raft.term(), leader.host()),
        }
    }
}

impl Claims {
    pub(super) fn replace(&mut self, group: GroupId, old: &Claim, new: &Claim) {
        self.set(group, old, false);
        self.set(group, new, true);
    }

    fn set(&mut self, group: GroupId, claim: &Claim, is_in: bool) {
        let set = |sets: &mut BTreeMap<NodeId, Set>, host, term: Term| {
            let set = sets.entry(host).or_default();
            let new = is_in.then_some(term);
            let old = if is_in { set.terms.insert(group, term) } else { set.terms.remove(&group) };
            for term in old.into_iter().chain(new) {
                set.digest ^= xxh3_64([group.0, term.0].map(u64::to_le_bytes).as_flattened());
            }
            if set.terms.is_empty() {
                sets.remove(&host);
            }
        };
        match claim {
            Claim::NoLeader => {}
            Claim::Leads(term, membership) => {
                membership.members().iter().for_each(|it| set(&mut self.led, it.id.host(), *term));
            }
            Claim::Follows(term, host) => set(&mut self.followed, *host, *term),
        }
    }

    pub(super) fn led_digest(&self, host: NodeId) -> u64 {
        self.led.get(&host).map_or(0, |set| set.digest)
    }

    pub(super) fn followed_digest(&self, host: NodeId) -> u64 {
        self.followed.get(&host).map_or(0, |set| set.digest)
    }

    /// Returns the groups in which this host leads `host`, in ascending order.
    pub(super) fn led(&self, host: NodeId) -> Vec<(GroupId, Term)> {
        list(self.led.get(&host))
    }

    /// Returns the groups in which this host follows `host`, in ascending order.
    pub(super) fn followed(&self, host: NodeId) -> Vec<(GroupId, Term)> {
        list(self.followed.get(&host))
    }
}

fn list(set: Option<&Set>) -> Vec<(GroupId, Term)> {
    set.into_iter().flat_map(|set| &set.terms).map(|(group, term)| (*group, *term)).collect()
}

impl Comparison {
    /// Handles the digests of one pulse. An exchange that has changed neither of them is repeated
    /// after longer and longer pauses, because a stopped replica is a difference that stays.
    pub(super) fn is_exchange_due(&mut self, theirs: u64, own: u64) -> bool {
        if theirs == own {
            *self = Self::default();
            return false;
        }
        self.differed += 1;
        let unchanged = self.last.filter(|(digests, _)| *digests == (theirs, own));
        let pause = unchanged.map(|(_, pause)| pause);
        if self.differed < pause.unwrap_or(MISMATCH_PULSES) {
            return false;
        }
        let next = pause.map_or(MISMATCH_PULSES, |pause| PAUSE_MAX.min(2 * pause));
        *self = Self { differed: 0, last: Some(((theirs, own), next)) };
        true
    }
}

impl Host {
    /// Sends the groups in which this host follows `leader`, in parts that cover all group ids.
    pub(super) fn send_following(&mut self, leader: NodeId) {
        let mut claims = self.claims.followed(leader);
        let mut last = GroupId(u64::MAX);
        while claims.len() > CLAIMS_MAX.get() {
            let part = claims.split_off(claims.len() - CLAIMS_MAX.get());
            let first = part[0].0;
            self.send_note(leader, &Note::Following(Following { first, last, claims: part }));
            last = GroupId(first.0 - 1);
        }
        self.send_note(leader, &Note::Following(Following { first: GroupId(0), last, claims }));
    }

    pub(super) fn on_following(&mut self, follower: NodeId, following: &Following) {
        let Following { first, last, claims } = following;
        let led = self.claims.led(follower);
        for claim @ (group, _) in &led {
            if (first..=last).contains(&group) && claims.binary_search(claim).is_err() {
                self.wake(*group, None);
            }
        }
        let stale: Vec<_> =
            claims.iter().copied().filter(|it| led.binary_search(it).is_err()).collect();
        if !stale.is_empty() {
            self.send_note(follower, &Note::NotLeading(stale));
        }
    }

    pub(super) fn on_not_leading(&mut self, from: NodeId, claims: &[(GroupId, Term)]) {
        for &(group, term) in claims {
            if self.slots.get(&group).is_some_and(|slot| slot.claim == Claim::Follows(term, from)) {
                self.wake(group, Some(Mail::LeaderResigned(term)));
            }
        }
    }
}
