//! Multi-Raft: the scheduler of a host with many groups, without I/O. The tokio engine and the
//! simulator run it.
//!
//! A [`Host`] routes messages to its replicas, decides when each needs a turn, and collects their
//! writes into one batch (group commit). A *turn* is one pass over the waiting inputs of a replica.
//! An idle replica *sleeps* (is quiesced): it has no timers, and one heartbeat between hosts, the
//! *pulse*, serves all groups. The engine owns the [`Driver`](crate::Driver) of each replica, and
//! repeats:
//!
//! ```text
//!   receive, on_persisted, notify, on_timer      whatever has happened
//!   replicas_to_shed                             keeps the log within its limit
//!   take_changes                                 start and stop replicas
//!   while next_ready:
//!       begin_turn                               the host's inputs for this replica
//!       ...                                      callers, completions, the timer, tasks
//!       end_turn                                 takes writes and messages; sleep or a timer
//!   take_sends, take_batch                       one send, one write to the log
//! ```
//! The root group, whose members are the hosts, is not among the replicas. It never sleeps.
//!
//! While too many bytes wait for the disk, the host drops messages that carry entries. While its
//! log is stuck and most hosts work, it sends only `TimeoutNow` and `DeclineTransfer`, so that its groups elect other leaders.
//!
//! | Rule | File |
//! |---|---|
//! | When a replica is created, and when it is removed | `host/lifecycle.rs` |
//! | When another host is live | `host/pulses.rs` |
//! | When a host with a stuck log falls silent | `host/stalls.rs` |
//! | When a replica falls asleep | `host/turn.rs`, and `raft/sleep.rs` of the core |
//! | When a replica wakes | `host/waking.rs`, `host/claims.rs` |
//! | How late the timers of a busy host are | `host/slack.rs` |
//! | Which replicas give up their entries | `host/shedding.rs` |
//! | Which snapshots are sent and received at once | `host/transfers.rs` |
//! | The membership changes of a move | `host/placement.rs` |
//! | Which replicas move, and where to | `host/planner.rs` |
//! | The messages of the hosts themselves | `host/note.rs` |

mod claims;
mod lifecycle;
mod note;
pub mod placement;
pub mod planner;
mod pulses;
mod shedding;
mod slack;
mod stalls;
pub mod transfers;
mod turn;
mod waking;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::mem;
use std::sync::Arc;

use kontiki_core::{
    Config, Envelope, Founding, GroupChange, GroupId, GroupWrite, HostMessage, Instant, Membership,
    Message, NodeId, ReplicaId, Ticket,
};
use rustc_hash::FxHashMap;

use claims::{Claim, Claims};
pub use lifecycle::{CreateRefused, ReplicaChange};
pub use note::is_pulse;
use note::{GroupNote, Note};
use pulses::Pulses;
use shedding::Shedding;
use slack::Slack;
use stalls::Stalls;
use turn::Mail;
use waking::Waking;

use crate::threshold::Threshold;

/// The maximum number of messages that wait for a replica that is starting.
const STARTING_MAIL_MAX: Threshold = Threshold { usual: 16, shrunk: 1 };
/// The maximum number of turns between two sends, so that busy groups delay neither the pulses nor
/// the root.
const TURNS_MAX: Threshold = Threshold { usual: 256, shrunk: 2 };

/// The limits of a host, for all of its groups together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostLimits {
    /// The number of replicas. Together with the tombstones of removed ones, the limit is ten times
    /// as high. Default 100 000.
    pub groups: usize,
    /// The size of the entries that wait for the disk. Beyond it there is backpressure: entries
    /// from peers are dropped, and sent again later. Default 64 MiB.
    pub unsynced_bytes: usize,
    /// The size of the durable entries that stay in memory. Default 64 MiB.
    pub cached_bytes: usize,
    /// The size of the entries in the log, above which the largest groups take snapshots. The root is
    /// one of them, once the host has had another group. Default 1 GiB.
    pub log_bytes: u64,
}

impl Default for HostLimits {
    fn default() -> Self {
        Self {
            groups: 100_000,
            unsynced_bytes: 64 << 20,
            cached_bytes: 64 << 20,
            log_bytes: 1 << 30,
        }
    }
}

/// The replicas of one host, and what it knows of the other hosts.
#[derive(Debug)]
#[doc(alias("multi-Raft", "NodeHost", "store"))]
pub struct Host {
    /// The settings of the root's core.
    config: Config,
    limits: HostLimits,
    /// The groups that existed when this process started on a restored disk, once they are known.
    earlier_groups: BTreeSet<GroupId>,
    /// True while the restored disk may lack groups that this host has founded.
    lacks_groups: bool,
    /// True while the host takes no replica, because it may leave the root.
    is_leaving: bool,
    slots: FxHashMap<GroupId, Slot>,
    /// The newest removed generation of each group.
    tombstones: BTreeMap<GroupId, u16>,
    pulses: Pulses,
    claims: Claims,
    waking: Waking,
    shedding: Shedding,
    ready: VecDeque<ReplicaId>,
    /// The number of turns since the last send.
    turns: usize,
    slack: Slack,
    /// Contains the timer of each slot, and outdated ones.
    timers: BinaryHeap<Reverse<(Instant, GroupId)>>,
    changes: Vec<ReplicaChange>,
    sends: Vec<HostMessage>,
    writes: Vec<GroupWrite>,
    /// The batches that the log is writing, oldest first.
    unsynced: VecDeque<Unsynced>,
    next_batch: u64,
    /// The size of the entries in the mail, in `writes` and in `unsynced`.
    unsynced_bytes: usize,
    cached_bytes: usize,
    stalls: Stalls,
}

/// The host's record of a replica.
#[derive(Debug)]
struct Slot {
    member: NodeId,
    founding: Founding,
    fingerprint: u64,
    state: ReplicaState,
    /// True while the replica is in the queue for a turn.
    is_ready: bool,
    /// True while the replica is in the queue of those that wake at a limited rate.
    is_waking: bool,
    mail: Vec<Mail>,
    /// The time of the next turn, unless an input comes first.
    due: Option<Instant>,
    /// The slot's entry in `timers`. It may be earlier than `due`, so that most turns add no entry.
    timer: Option<Instant>,
    claim: Claim,
    /// The configuration in force, and the newest committed one.
    membership: Arc<Membership>,
    committed: Arc<Membership>,
    /// True if a member's host was not live when the replica fell asleep.
    misses_member: bool,
    /// The time at which a replica without a leader asks whether it was removed, and the number of
    /// times that it has asked.
    ask_at: Option<(Instant, u32)>,
    cached_bytes: usize,
}

/// The state of a replica on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaState {
    /// The engine has not reported its start yet.
    Starting,
    /// The replica runs, with timers.
    Awake,
    /// The replica runs, and needs no timers.
    #[doc(alias("quiesced", "hibernated"))]
    Asleep,
    /// The replica has stopped until the next start of the host. Its data stays.
    Stopped,
}

#[derive(Debug)]
struct Unsynced {
    batch: u64,
    since: Instant,
    bytes: usize,
    tickets: Vec<(ReplicaId, Ticket)>,
}

impl Host {
    /// Creates a host without replicas. `config` is that of the root's core. `run` is a random
    /// number that differs between the starts of the host.
    ///
    /// Call this only once the root has committed the identity of this host's disk. An empty disk
    /// would otherwise accept invitations for members whose votes it has lost.
    pub fn new(config: Config, limits: HostLimits, run: u64, now: Instant) -> Self {
        Self {
            limits,
            earlier_groups: BTreeSet::new(),
            lacks_groups: false,
            is_leaving: false,
            slots: FxHashMap::default(),
            tombstones: BTreeMap::new(),
            pulses: Pulses::new(run, now),
            claims: Claims::default(),
            waking: Waking::new(now + config.election_timeout),
            shedding: Shedding::new(now),
            ready: VecDeque::new(),
            turns: 0,
            slack: Slack::default(),
            timers: BinaryHeap::new(),
            changes: Vec::new(),
            sends: Vec::new(),
            writes: Vec::new(),
            unsynced: VecDeque::new(),
            next_batch: 1,
            unsynced_bytes: 0,
            cached_bytes: 0,
            stalls: Stalls::default(),
            config,
        }
    }

    /// Returns the settings for the core of a replica.
    pub fn config_of(&self, replica: ReplicaId) -> Config {
        // The root alone knows the disks.
        Config { id: replica.member, ..self.config.clone() }
    }

    /// Returns the replica of a group, and the arguments with which the group was created.
    pub fn replica(&self, group: GroupId) -> Option<(ReplicaId, &Founding)> {
        self.slots
            .get(&group)
            .map(|slot| (ReplicaId { group, member: slot.member }, &slot.founding))
    }

    /// Returns the state of the replica of a group.
    pub fn state(&self, group: GroupId) -> Option<ReplicaState> {
        self.slots.get(&group).map(|slot| slot.state)
    }

    /// Returns all replicas, by ascending group.
    pub fn replicas(&self) -> impl Iterator<Item = (ReplicaId, ReplicaState)> + '_ {
        let slots = self.slots.iter();
        let mut replicas: Vec<_> = slots
            .map(|(&group, slot)| (ReplicaId { group, member: slot.member }, slot.state))
            .collect();
        replicas.sort_unstable_by_key(|(replica, _)| replica.group);
        replicas.into_iter()
    }

    /// Returns the other hosts that are live.
    pub fn live_hosts(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.pulses.live()
    }

    /// Returns whether the entries that wait for the disk are within their
    /// [limit](HostLimits::unsynced_bytes). Refuse the proposals of callers while they are not.
    #[doc(alias("backpressure", "admission control"))]
    pub fn has_room(&self) -> bool {
        self.unsynced_bytes < self.limits.unsynced_bytes
    }

    /// Handles a message of another host.
    pub fn receive(&mut self, now: Instant, message: HostMessage) {
        let from = message.from();
        if message.to() != self.config.id || !self.pulses.knows(from) {
            return;
        }
        match message {
            HostMessage::Raft { group, fingerprint, envelope } => {
                self.on_envelope(group, fingerprint, envelope);
            }
            // A note that cannot be decoded comes from a later release.
            HostMessage::Note { bytes, .. } => match Note::decode(&bytes) {
                Some(Note::Pulse(pulse)) => self.on_pulse(now, from, pulse),
                Some(Note::Stalled) => self.stalls.on_stalled(now, from),
                Some(Note::Following(following)) => self.on_following(from, &following),
                Some(Note::NotLeading(claims)) => self.on_not_leading(from, &claims),
                Some(Note::Invite { group, member, founding }) => {
                    self.on_invite(group, member, &founding)
                }
                Some(Note::Group { group, fingerprint, note }) => {
                    self.on_group_note(from, group, fingerprint, note);
                }
                None => {}
            },
            _ => {}
        }
    }

    fn on_envelope(&mut self, group: GroupId, fingerprint: u64, envelope: Envelope) {
        let replica = ReplicaId { group, member: envelope.to };
        let Some(slot) = self.slot(replica) else {
            return self.reply_absent(envelope.from.host(), replica, fingerprint);
        };
        if !slot.is_founded_as(fingerprint) {
            return; // The sender belongs to another group that was created with the same id.
        }
        if matches!(envelope.message, Message::PreVote { .. } | Message::Vote { .. }) {
            self.tell_if_removed(group, envelope.from);
        }
        let mail = Mail::Envelope(envelope);
        if mail.size_bytes() == 0 || self.has_room() {
            self.deliver(replica, mail);
        }
    }

    fn on_group_note(&mut self, from: NodeId, group: GroupId, fingerprint: u64, note: GroupNote) {
        if !self.slots.get(&group).is_some_and(|slot| slot.is_founded_as(fingerprint)) {
            return;
        }
        match note {
            GroupNote::Absent { member, other } if member.host() == from => {
                self.on_absent(group, member, other);
            }
            GroupNote::WasRemoved(member) if member.host() == from => {
                self.tell_if_removed(group, member)
            }
            GroupNote::Removed(member) => self.remove_replica(ReplicaId { group, member }),
            GroupNote::Report(report) if report.from.host() == from => {
                self.deliver(
                    ReplicaId { group, member: report.to },
                    Mail::Report(Box::new(report)),
                );
            }
            GroupNote::Absent { .. } | GroupNote::WasRemoved(_) | GroupNote::Report(_) => {}
        }
    }

    /// Requests a turn for a replica, because the engine has inputs for it.
    pub fn notify(&mut self, replica: ReplicaId) {
        let Some(slot) = self.slot(replica) else { return };
        if slot.is_running() && !mem::replace(&mut slot.is_ready, true) {
            self.ready.push_back(replica);
        }
    }

    /// Returns the next replica that needs a turn. After many turns, the others wait until
    /// [`take_sends`](Self::take_sends) was called, and the [`deadline`](Self::deadline) is due.
    pub fn next_ready(&mut self) -> Option<ReplicaId> {
        while let Some(replica) = self.ready.pop_front_if(|_| self.turns < TURNS_MAX.get()) {
            if self.slot(replica).is_some_and(|slot| slot.is_running()) {
                self.turns += 1;
                return Some(replica);
            }
        }
        None
    }

    /// Returns when [`on_timer`](Self::on_timer) or a turn is due.
    pub fn deadline(&self) -> Instant {
        if !self.ready.is_empty() {
            return Instant(0);
        }
        let timer = self.timers.peek().map(|Reverse((at, _))| *at);
        timer.into_iter().chain(self.waking.deadline()).fold(self.pulses.deadline(), Instant::min)
    }

    /// Does all that is due. Call it after the messages that have arrived by `now`.
    pub fn on_timer(&mut self, now: Instant) {
        self.tick_pulses(now);
        self.wake_next(now);
        while let Some(&Reverse((at, group))) = self.timers.peek().filter(|timer| timer.0.0 <= now)
        {
            self.timers.pop();
            if let Some(slot) = self.slots.get_mut(&group).filter(|slot| slot.timer == Some(at)) {
                slot.timer = None;
                let replica = ReplicaId { group, member: slot.member };
                if let Some(due) = slot.due.take().filter(|due| now < *due) {
                    self.notify_at(replica, due);
                    continue;
                }
                // A stopped replica has no turns, but its group may replace it.
                if slot.state == ReplicaState::Stopped
                    && let Some(due) = self.ask_if_removed(now, replica)
                {
                    self.notify_at(replica, due);
                }
                self.notify(replica);
            }
        }
    }

    /// Returns the messages for other hosts. They may be lost.
    ///
    /// A host whose log is [stuck](Config::disk_stuck_timeout) stops sending, so that all of its
    /// groups choose other leaders, even those that have not tried to write. It does so only while
    /// a majority of the hosts works. Otherwise, and while it may only be slow, its groups may need
    /// it, so each leader decides for itself whether to resign.
    pub fn take_sends(&mut self, now: Instant) -> Vec<HostMessage> {
        self.slack.on_sent(mem::take(&mut self.turns));
        if self.must_be_silent(now) {
            self.sends.retain(|message| {
                matches!(message, HostMessage::Raft { envelope, .. } if matches!(envelope.message, Message::TimeoutNow | Message::DeclineTransfer))
            });
        }
        mem::take(&mut self.sends)
    }

    /// Returns the next batch for the log, and its number for [`on_persisted`](Self::on_persisted).
    #[doc(alias = "group commit")]
    pub fn take_batch(&mut self, now: Instant) -> Option<(u64, Vec<GroupWrite>)> {
        if self.writes.is_empty() {
            return None;
        }
        let mut unsynced =
            Unsynced { batch: self.next_batch, since: now, bytes: 0, tickets: vec![] };
        for GroupWrite { replica, change } in &self.writes {
            if let GroupChange::Write(write) = change {
                unsynced.bytes += write.entries.size_bytes();
                unsynced.tickets.push((*replica, write.ticket));
            }
        }
        self.unsynced.push_back(unsynced);
        self.next_batch += 1;
        Some((self.next_batch - 1, mem::take(&mut self.writes)))
    }

    /// Returns the number of the batch with which all changes so far become durable.
    pub fn last_batch(&self) -> u64 {
        self.next_batch - u64::from(self.writes.is_empty())
    }

    /// Handles the completion of this batch and all earlier ones.
    pub fn on_persisted(&mut self, batch: u64) {
        while let Some(synced) = self.unsynced.pop_front_if(|it| it.batch <= batch) {
            self.unsynced_bytes -= synced.bytes;
            for (replica, ticket) in synced.tickets {
                self.deliver(replica, Mail::Persisted(ticket));
            }
        }
    }

    /// Returns the slot of exactly this replica, and never that of its successor.
    fn slot(&mut self, replica: ReplicaId) -> Option<&mut Slot> {
        self.slots.get_mut(&replica.group).filter(|slot| slot.member == replica.member)
    }

    fn deliver(&mut self, replica: ReplicaId, mail: Mail) {
        let Some(slot) = self.slot(replica) else { return };
        let waits =
            slot.state == ReplicaState::Starting && slot.mail.len() < STARTING_MAIL_MAX.get();
        if slot.is_running() || waits {
            let bytes = mail.size_bytes();
            slot.mail.push(mail);
            self.unsynced_bytes += bytes;
            self.notify(replica);
        }
    }

    fn send_note(&mut self, to: NodeId, note: &Note) {
        self.sends.push(HostMessage::Note { from: self.config.id, to, bytes: note.encode() });
    }

    /// Sends a note in the name of this host's replica of the group.
    fn send_group_note(&mut self, to: NodeId, group: GroupId, note: GroupNote) {
        if let Some(&Slot { fingerprint, .. }) = self.slots.get(&group) {
            self.send_note(to, &Note::Group { group, fingerprint, note });
        }
    }
}

impl Slot {
    fn is_founded_as(&self, fingerprint: u64) -> bool {
        self.fingerprint == fingerprint
    }

    fn is_running(&self) -> bool {
        matches!(self.state, ReplicaState::Awake | ReplicaState::Asleep)
    }
}
