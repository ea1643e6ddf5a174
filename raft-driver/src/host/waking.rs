//! Rate-limited wake-ups, against a thundering herd: wakes the sleeping (quiesced) replicas that
//! the loss or the return of a host concerns. A loss wakes the followers of that host, and the
//! leaders that it leaves without a quorum. A return wakes the replicas that fell asleep while a
//! member was missing.
//!
//! If thousands of groups began their elections at once, their messages would queue for longer than
//! the random delays that keep candidates apart. A replica that gets a message or a caller does not
//! wait in the queue.
//!
//! The queue also waits until the replicas that it has woken sleep again, but only a few heartbeat
//! intervals for each. Otherwise a slow host would repeat its unanswered votes and heartbeats, and
//! become slower still.

use std::collections::VecDeque;
use std::mem::discriminant;

use kontiki_core::{GroupId, Instant, NodeId, ReplicaId};

use super::claims::Claim;
use super::turn::Mail;
use super::{Host, ReplicaState, Slot};
use crate::threshold::Threshold;

/// The number of replicas that wake in a tenth of a heartbeat interval.
const WAKING_MAX: Threshold = Threshold { usual: 128, shrunk: 2 };
/// The number of woken replicas at which the queue waits.
const ELECTING_MAX: Threshold = Threshold { usual: 512, shrunk: 3 };
/// The longest wait for one of them, in heartbeat intervals. A busy group never sleeps.
const WAIT_HEARTBEATS: u32 = 4;

#[derive(Debug)]
pub(super) struct Waking {
    queue: VecDeque<ReplicaId>,
    next_at: Instant,
    /// The woken replicas that may not sleep yet, and the deadline until which the queue waits for
    /// each.
    electing: Vec<(GroupId, Instant)>,
    /// Restarted replicas do not vote before this time, because they may have granted a lease.
    voting_from: Instant,
}

impl Waking {
    pub(super) fn new(voting_from: Instant) -> Self {
        Self { queue: VecDeque::new(), next_at: Instant(0), electing: Vec::new(), voting_from }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.queue.is_empty()).then_some(self.next_at)
    }
}

impl Host {
    /// Followers of a lost host start elections. Leaders wake if they have lost their quorum, so
    /// that they step down.
    pub(super) fn on_host_lost(&mut self, host: NodeId) {
        for (group, _) in self.claims.followed(host) {
            self.wake(group, Some(Mail::HostLost));
        }
        for (group, _) in self.claims.led(host) {
            let Some(slot) = self.slots.get(&group) else { continue };
            if !slot.membership.has_quorum(|id| id == slot.member || self.pulses.is_live(id)) {
                self.wake(group, None);
            }
        }
    }

    /// Replicas wake if they fell asleep without a member on this host. Those that are awake keep
    /// their timers, so that a host that comes and goes cannot postpone their elections.
    pub(super) fn on_host_live(&mut self, host: NodeId) {
        let mut concerned = Vec::new();
        for (&group, slot) in &mut self.slots {
            let has_missed = slot.state == ReplicaState::Asleep && slot.misses_member;
            if has_missed && slot.membership.members().iter().any(|it| it.id.host() == host) {
                slot.ask_at = None; // That host may know of a removal.
                let is_leaderless = slot.claim == Claim::NoLeader;
                concerned.push((group, is_leaderless.then_some(Mail::ExpectElection)));
            }
        }
        concerned.sort_unstable_by_key(|(group, _)| *group);
        concerned.into_iter().for_each(|(group, mail)| self.wake(group, mail));
    }

    /// Queues a replica for a turn. It gets `mail` in its next turn, whatever causes that.
    pub(super) fn wake(&mut self, group: GroupId, mail: Option<Mail>) {
        let Some(slot) = self.slots.get_mut(&group).filter(|slot| slot.is_running()) else {
            return;
        };
        if let Some(mail) = mail {
            slot.mail.retain(|other| discriminant(other) != discriminant(&mail));
            slot.mail.push(mail);
        }
        if !std::mem::replace(&mut slot.is_waking, true) {
            self.waking.queue.push_back(ReplicaId { group, member: slot.member });
        }
    }

    pub(super) fn wake_next(&mut self, now: Instant) {
        if self.waking.deadline().is_none_or(|at| now < at) {
            return;
        }
        self.waking.next_at = now + self.config.heartbeat_interval / 10;
        let is_electing = |slot: &Slot| slot.is_ready || slot.state == ReplicaState::Awake;
        let Waking { electing, voting_from, .. } = &mut self.waking;
        electing.retain(|(group, until)| {
            now < *until && self.slots.get(group).is_some_and(is_electing)
        });
        let until = now.max(*voting_from) + WAIT_HEARTBEATS * self.config.heartbeat_interval;
        for _ in 0..WAKING_MAX.get().min(ELECTING_MAX.get() - electing.len()) {
            let Some(replica) = self.waking.queue.pop_front() else { break };
            if let Some(slot) = self.slot(replica) {
                slot.is_waking = false;
                self.notify(replica);
                self.waking.electing.push((replica.group, until));
            }
        }
    }
}
