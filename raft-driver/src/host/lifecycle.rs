//! The lifecycle of replicas on a host: creation by invitation, and removal with tombstones.
//!
//! **Creation.** Votes and appends create nothing. A host replies to them with `Absent`, and the
//! sender replies with an *invitation* if its committed configuration names the member. A member
//! that this disk neither has nor has removed never existed on it, so it has no vote to forget. A
//! disk that was restored from a copy is the exception: each replica that it may have had is marked
//! as restored, and first waits for its other voters.
//!
//! **Removal.** A replica is removed when a committed configuration says so, its own or a peer's,
//! or when the application does. A *tombstone* in the log keeps its *generation*, the part of a
//! member id that counts the earlier replicas of the group on this host, so that a stale member
//! cannot invite it again and form a second majority with it. A [ban](Host::ban) is the tombstone
//! of the last generation.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use kontiki_core::{
    Entries, Founding, GroupChange, GroupId, GroupWrite, HardState, Instant, NodeId, ReplicaId,
    Saved, SavedReplica, Snapshot, SnapshotMark, Term, TermRuns, Ticket, Write,
};

use super::claims::Claim;
use super::note::{GroupNote, Note};
use super::turn::Mail;
use super::{Host, ReplicaState, Slot};

/// The limit of replicas and tombstones together, as a multiple of the limit of replicas.
const RECORDS_PER_GROUP: usize = 10;
/// The pause before a replica without a leader first asks whether it was removed, in election
/// timeouts, and the number of times that the pause doubles.
const ASK_AFTER: u32 = 3;
const ASK_DOUBLINGS: u32 = 4;

/// A request to the engine.
#[derive(Debug)]
#[non_exhaustive]
pub enum ReplicaChange {
    /// Start this replica once its predecessor has stopped, then call [`Host::on_started`], or
    /// [`Host::on_stopped`] if that fails.
    Start(Box<SavedReplica>),
    /// Stop this replica, which was removed.
    Stop(ReplicaId),
}

/// The reason why a host creates no replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CreateRefused {
    /// The group is the root, or this host is not one of the founders.
    NotFounder,
    /// The host has a replica of a group with this id, which was created with these arguments.
    Conflict(Founding),
    /// The host has removed its replica of this group.
    Removed,
    /// The host has reached its limit of groups.
    Full,
    /// The host is leaving the root.
    Leaving,
}

impl Host {
    /// Adds what the log has recovered. `is_restored` says that the disk was restored from a copy.
    /// Each replica then waits for its other voters, also one that is created during this run for an
    /// [earlier group](Self::set_earlier_groups), because the copy may be older than its creation.
    #[must_use]
    pub fn with_saved(
        mut self,
        replicas: Vec<SavedReplica>,
        tombstones: &[ReplicaId],
        is_restored: bool,
    ) -> Self {
        self.lacks_groups = is_restored;
        self.tombstones.extend(tombstones.iter().map(|it| (it.group, it.member.generation())));
        replicas.into_iter().for_each(|saved| self.add(saved, is_restored));
        self
    }

    /// Returns whether this restored host waits for [`add_lost_groups`](Self::add_lost_groups).
    pub fn lacks_groups(&self) -> bool {
        self.lacks_groups
    }

    /// Takes all groups that the root has registered by now. This restored host cannot have had a
    /// replica of any other. Call it before [`add_lost_groups`](Self::add_lost_groups).
    pub fn set_earlier_groups(&mut self, groups: BTreeSet<GroupId>) {
        self.earlier_groups = groups;
    }

    /// Returns the groups of [`set_earlier_groups`](Self::set_earlier_groups).
    pub fn earlier_groups(&self) -> &BTreeSet<GroupId> {
        &self.earlier_groups
    }

    /// Takes the registered groups of which this restored host is a founder. It may have had those that
    /// its disk does not know, so each gets a restored replica, and cannot be founded a second time.
    pub fn add_lost_groups(&mut self, groups: impl IntoIterator<Item = (GroupId, Founding)>) {
        for (group, founding) in groups {
            let replica = ReplicaId { group, member: self.config.id };
            if !self.slots.contains_key(&group) && self.may_create(replica).is_ok() {
                let saved = self.write_replica(replica, &founding);
                self.add(saved, true);
            }
        }
        self.lacks_groups = false;
    }

    /// Sets whether this host may leave the root. It takes no replica meanwhile.
    pub fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    /// Creates this host's replica of a new group, unless it exists, and invites the other founders.
    /// The replica is durable with the [`last_batch`](Self::last_batch).
    ///
    /// # Errors
    /// See [`CreateRefused`].
    #[doc(alias = "bootstrap")]
    pub fn create(&mut self, group: GroupId, founding: &Founding) -> Result<(), CreateRefused> {
        let member = self.config.id;
        if !self.is_new(group, founding)? {
            return Ok(());
        }
        let saved = self.create_replica(ReplicaId { group, member }, founding)?;
        self.add(saved, self.lacks_groups);
        for &other in founding.founders().iter().filter(|other| **other != member) {
            self.send_note(
                other,
                &Note::Invite { group, member: other, founding: founding.encode() },
            );
        }
        Ok(())
    }

    /// Creates this host's replica of a group that begins with a backup, unless it exists. Its log
    /// begins after `snapshot`, whose file is durable already, and in `term`.
    ///
    /// # Errors
    /// See [`CreateRefused`].
    pub fn restore(
        &mut self,
        group: GroupId,
        founding: &Founding,
        snapshot: Snapshot,
        term: Term,
    ) -> Result<(), CreateRefused> {
        if !self.is_new(group, founding)? {
            return Ok(());
        }
        let (replica, last) = (ReplicaId { group, member: self.config.id }, snapshot.last);
        let mut restored = self.create_replica(replica, founding)?;
        let hard_state = HardState { term, vote: None, commit: last.index };
        let memberships = vec![(snapshot.membership_index, Arc::clone(&snapshot.membership))];
        let log = TermRuns::starting_after(last);
        restored.saved = Saved { hard_state, log, memberships, snapshot: last, ..restored.saved };
        let write = Write {
            ticket: Ticket(0), // Before all writes of the core, which therefore ignores it.
            truncate: None,
            entries: Entries::default(),
            hard_state: Some(hard_state),
            snapshot: Some(Box::new(SnapshotMark { snapshot, base: last })),
            knowledge: None,
        };
        self.writes.push(GroupWrite { replica, change: GroupChange::Write(write) });
        self.add(restored, self.lacks_groups);
        Ok(())
    }

    /// Returns false if this founder has the group already.
    fn is_new(&self, group: GroupId, founding: &Founding) -> Result<bool, CreateRefused> {
        match self.slots.get(&group) {
            Some(slot) if slot.founding == *founding => Ok(false),
            Some(slot) => Err(CreateRefused::Conflict(slot.founding.clone())),
            None if founding.founders().contains(&self.config.id) => Ok(true),
            None => Err(CreateRefused::NotFounder),
        }
    }

    /// Removes this host's replica of a group permanently, with the [`last_batch`](Self::last_batch).
    /// A group that the host has never had gets a tombstone too, against a late invitation.
    pub fn remove(&mut self, group: GroupId) {
        let first = ReplicaId { group, member: self.config.id };
        match self.replica(group) {
            Some((replica, _)) => self.remove_replica(replica),
            None if self.may_create(first).is_ok() => self.write_tombstone(first),
            None => {}
        }
    }

    /// [Removes](Self::remove) this host's replica of a group, and refuses all later ones too.
    #[doc(alias = "tombstone")]
    pub fn ban(&mut self, group: GroupId) {
        self.remove(group);
        let last = ReplicaId { group, member: self.config.id.with_generation(u16::MAX) };
        if self.may_create(last).is_ok() {
            self.write_tombstone(last);
        }
    }

    /// Returns whether this host has [banned](Self::ban) the group.
    pub fn has_banned(&self, group: GroupId) -> bool {
        self.tombstones.get(&group) == Some(&u16::MAX)
    }

    /// Returns whether the host has reached its limit of groups.
    pub fn is_full(&self) -> bool {
        let records = self.slots.len() + self.tombstones.len();
        self.slots.len().max(records / RECORDS_PER_GROUP) >= self.limits.groups
    }

    /// Returns whether this host has ever removed a replica of the group.
    pub fn has_tombstone(&self, group: GroupId) -> bool {
        self.tombstones.contains_key(&group)
    }

    /// Returns the replicas to start and to stop, in order.
    pub fn take_changes(&mut self) -> Vec<ReplicaChange> {
        mem::take(&mut self.changes)
    }

    /// Handles the start of a replica.
    pub fn on_started(&mut self, replica: ReplicaId) {
        if let Some(slot) = self.slot(replica).filter(|slot| slot.state == ReplicaState::Starting) {
            slot.state = ReplicaState::Awake;
            self.wake(replica.group, Some(Mail::ExpectElection));
        }
    }

    /// Handles a replica that has stopped by itself, or could not start. End its last turn first.
    pub fn on_stopped(&mut self, replica: ReplicaId) {
        let Some(slot) = self.slot(replica) else { return };
        slot.state = ReplicaState::Stopped;
        let mail = mem::take(&mut slot.mail);
        let claim = mem::replace(&mut slot.claim, Claim::NoLeader);
        self.cached_bytes -= mem::take(&mut slot.cached_bytes);
        self.unsynced_bytes -= mail.iter().map(Mail::size_bytes).sum::<usize>();
        self.claims.replace(replica.group, &claim, &Claim::NoLeader);
        self.notify_at(replica, Instant(0));
    }

    /// Replies to a message for a replica that this host does not have.
    pub(super) fn reply_absent(&mut self, to: NodeId, replica: ReplicaId, fingerprint: u64) {
        let ReplicaId { group, member } = replica;
        let other = self.slots.get(&group);
        let has_room = other.map_or(!self.is_full(), |it| it.is_founded_as(fingerprint));
        if has_room && self.may_create(replica).is_ok() {
            let note = GroupNote::Absent { member, other: other.map(|slot| slot.member) };
            self.send_note(to, &Note::Group { group, fingerprint, note });
        }
    }

    /// Invites a member that is absent. The `other` member on its host must be removed first.
    pub(super) fn on_absent(&mut self, group: GroupId, member: NodeId, other: Option<NodeId>) {
        let Some(slot) = self.slots.get(&group) else { return };
        let founding = slot.committed.member(member).map(|_| slot.founding.encode());
        if let Some(other) = other {
            self.tell_if_removed(group, other);
        }
        if let Some(founding) = founding {
            self.send_note(member.host(), &Note::Invite { group, member, founding });
        }
    }

    pub(super) fn on_invite(&mut self, group: GroupId, member: NodeId, founding: &[u8]) {
        if let Some(founding) = Founding::decode(founding)
            && member.host() == self.config.id
            && !self.slots.contains_key(&group)
            && let Ok(saved) = self.create_replica(ReplicaId { group, member }, &founding)
        {
            self.add(saved, self.lacks_groups || self.earlier_groups.contains(&group));
        }
    }

    pub(super) fn tell_if_removed(&mut self, group: GroupId, member: NodeId) {
        if self.slots.get(&group).is_some_and(|slot| slot.committed.was_removed(member)) {
            self.send_group_note(member.host(), group, GroupNote::Removed(member));
        }
    }

    /// Lets a replica without a leader ask now and then whether it was removed; a learner or a
    /// stopped replica would never learn of it otherwise. It asks every host, because all members
    /// that it knows may have left too. Returns the time of the next request.
    pub(super) fn ask_if_removed(&mut self, now: Instant, replica: ReplicaId) -> Option<Instant> {
        let pause = self.config.election_timeout * ASK_AFTER;
        let slot = self.slot(replica)?;
        if slot.claim != Claim::NoLeader {
            slot.ask_at = None;
            return None;
        }
        let (at, asked) = *slot.ask_at.get_or_insert((now + pause, 0));
        if now < at {
            return Some(at);
        }
        let asked = ASK_DOUBLINGS.min(asked + 1);
        let at = now + pause * (1 << asked);
        slot.ask_at = Some((at, asked));
        for host in self.pulses.live().collect::<Vec<_>>() {
            self.send_group_note(host, replica.group, GroupNote::WasRemoved(replica.member));
        }
        Some(at)
    }

    pub(super) fn remove_replica(&mut self, replica: ReplicaId) {
        if self.slot(replica).is_none() {
            return;
        }
        self.on_stopped(replica);
        self.slots.remove(&replica.group);
        self.write_tombstone(replica);
        self.changes.push(ReplicaChange::Stop(replica));
    }

    fn write_tombstone(&mut self, replica: ReplicaId) {
        self.tombstones.insert(replica.group, replica.member.generation());
        self.writes.push(GroupWrite { replica, change: GroupChange::Remove });
    }

    fn may_create(&self, replica: ReplicaId) -> Result<(), CreateRefused> {
        let removed = self.tombstones.get(&replica.group);
        match replica.group {
            GroupId::ROOT => Err(CreateRefused::NotFounder),
            _ if removed.is_some_and(|it| replica.member.generation() <= *it) => {
                Err(CreateRefused::Removed)
            }
            _ => Ok(()),
        }
    }

    /// Writes a new replica to the log. The caller must [add](Self::add) it.
    fn create_replica(
        &mut self,
        replica: ReplicaId,
        founding: &Founding,
    ) -> Result<SavedReplica, CreateRefused> {
        self.may_create(replica)?;
        if self.is_full() {
            return Err(CreateRefused::Full);
        }
        if self.is_leaving {
            return Err(CreateRefused::Leaving);
        }
        Ok(self.write_replica(replica, founding))
    }

    fn write_replica(&mut self, replica: ReplicaId, founding: &Founding) -> SavedReplica {
        self.writes.push(GroupWrite { replica, change: GroupChange::Create(founding.clone()) });
        SavedReplica::new(replica, founding.clone())
    }

    fn add(&mut self, mut saved: SavedReplica, is_restored: bool) {
        let replica = saved.id;
        if is_restored && !mem::replace(&mut saved.saved.knowledge.is_restored, true) {
            let change = GroupChange::Remember(Box::new(saved.saved.knowledge.clone()));
            self.writes.push(GroupWrite { replica, change });
        }
        // The first configuration is the snapshot's or the founders', so it is committed.
        let first =
            saved.saved.memberships.first().map(|(_, it)| Arc::clone(it)).unwrap_or_default();
        let slot = Slot {
            member: replica.member,
            founding: saved.founding.clone(),
            fingerprint: saved.founding.fingerprint(),
            state: ReplicaState::Starting,
            is_ready: false,
            is_waking: false,
            mail: Vec::new(),
            due: None,
            timer: None,
            claim: Claim::NoLeader,
            membership: Arc::clone(&first),
            committed: first,
            misses_member: false,
            ask_at: None,
            cached_bytes: 0,
        };
        let had_room = !self.is_full();
        self.slots.insert(replica.group, slot);
        if had_room && self.is_full() {
            tracing::warn!(
                limit = self.limits.groups,
                "the host is full, and takes no more groups"
            );
        }
        self.changes.push(ReplicaChange::Start(Box::new(saved)));
    }
}
