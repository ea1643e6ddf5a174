//! One scheduling *turn* of a replica on a host with many groups: delivers its mailbox, collects
//! its writes and messages, and quiesces it if it is idle.
//!
//! A replica *sleeps* (is quiesced) if it has no task left, and its driver is quiet with respect to
//! the members on live hosts. It then frees its cached entries, and needs no election or heartbeat
//! timer.
//!
//! *Pulses*, the heartbeats between hosts, count as contact with the members on those hosts. The
//! exception is a leader that is awake: it must hear from its followers themselves, or step down.

use std::cmp::Reverse;
use std::mem;
use std::sync::Arc;

use kontiki_core::{
    Envelope, GroupChange, GroupWrite, HostMessage, Instant, Message, PeerReport, ReplicaId, Term,
    Ticket,
};

use super::claims::Claim;
use super::note::{GroupNote, Report};
use super::{Host, ReplicaState};
use crate::driver::{Driver, Input, Questions, Work};

/// An input that waits for the next turn of its replica.
#[derive(Debug)]
pub(super) enum Mail {
    Envelope(Envelope),
    Persisted(Ticket),
    Report(Box<Report>),
    /// The host of the leader is no longer live.
    HostLost,
    /// The leader of this term no longer leads this replica.
    LeaderResigned(Term),
    /// The replica has started, or a host that it needs for an election has become live.
    ExpectElection,
}

impl Mail {
    /// Returns the size of the entries that it carries.
    pub(super) fn size_bytes(&self) -> usize {
        let Self::Envelope(envelope) = self else { return 0 };
        match &envelope.message {
            Message::Append(append) => append.entries.size_bytes(),
            Message::Propose { entries, .. } => entries.size_bytes(),
            _ => 0,
        }
    }
}

impl Host {
    /// Passes the host's inputs to a replica. Call this before any other call of its driver in this
    /// turn.
    pub fn begin_turn<W>(
        &mut self,
        now: Instant,
        replica: ReplicaId,
        driver: &mut Driver<W>,
        work: &mut Work<W>,
    ) {
        driver.timer_slack = self.slack.of_timers(&self.config);
        let Some(slot) = self.slot(replica) else { return };
        slot.is_ready = false;
        let mut mail = mem::take(&mut slot.mail);
        // A leader that is awake hears from its followers, or else it must step down.
        if slot.state == ReplicaState::Asleep || !matches!(slot.claim, Claim::Leads(..)) {
            driver.raft_mut().vouch(|member| self.pulses.heard_at(member));
        }
        self.unsynced_bytes -= mail.iter().map(Mail::size_bytes).sum::<usize>();
        for mail in mail.drain(..) {
            let (leader, term) = (driver.raft().leader(), driver.raft().term());
            let input = match mail {
                Mail::Envelope(envelope) => Some(Input::Receive(envelope)),
                Mail::Persisted(ticket) => Some(Input::Persisted(ticket)),
                Mail::HostLost => {
                    leader.filter(|id| !self.pulses.is_live(*id)).map(Input::PeerGone)
                }
                Mail::LeaderResigned(led) => leader.filter(|_| led == term).map(Input::PeerGone),
                Mail::ExpectElection => {
                    driver.raft_mut().expect_election(now);
                    None
                }
                Mail::Report(report) => {
                    self.on_report(now, replica, *report, driver, work);
                    None
                }
            };
            if let Some(input) = input {
                driver.handle(now, input, work);
            }
        }
        if let Some(slot) = self.slot(replica).filter(|slot| slot.mail.is_empty()) {
            slot.mail = mail; // Keeps the buffer until the replica sleeps.
        }
    }

    fn on_report<W>(
        &mut self,
        now: Instant,
        replica: ReplicaId,
        note: Report,
        driver: &mut Driver<W>,
        work: &mut Work<W>,
    ) {
        let Report { from, to, is_reply, request_id, report } = note;
        let Some(report) = PeerReport::decode(&report).filter(|it| it.from() == from) else {
            return;
        };
        if !is_reply {
            let report = driver.answer(now, &report, work).encode().into();
            let reply = Report { from: to, to: from, is_reply: true, request_id, report };
            self.send_group_note(from.host(), replica.group, GroupNote::Report(reply));
        } else if request_id.0 == self.pulses.run {
            driver.on_answer(now, request_id.1, &report, work);
        }
    }

    /// Takes the writes, messages and report requests of a replica. Then it falls
    /// asleep, or gets a timer. If its group has removed it, the host removes it too.
    pub fn end_turn<W>(
        &mut self,
        now: Instant,
        replica: ReplicaId,
        driver: &mut Driver<W>,
        work: &mut Work<W>,
    ) {
        self.collect(replica, driver, work);
        let raft = driver.raft();
        let Some(slot) = self.slots.get_mut(&replica.group) else { return };
        if slot.member != replica.member || !slot.is_running() {
            return;
        }
        let claim = Claim::of(raft);
        if raft.is_removed() && !matches!(claim, Claim::Leads(..)) {
            return self.remove_replica(replica);
        }
        if claim != slot.claim {
            self.claims.replace(replica.group, &slot.claim, &claim);
            slot.claim = claim;
        }
        slot.membership = Arc::clone(raft.membership());
        if let Some(committed) = raft.committed_membership() {
            slot.committed = Arc::clone(committed);
        }

        let is_live = |id| id == replica.member || self.pulses.is_live(id);
        let is_quiet = work.tasks.is_empty() && driver.is_quiet(is_live);
        slot.state = if is_quiet { ReplicaState::Asleep } else { ReplicaState::Awake };
        slot.misses_member = is_quiet && !slot.membership.members().iter().all(|it| is_live(it.id));
        if is_quiet {
            slot.mail.shrink_to_fit();
        }
        self.cached_bytes -= slot.cached_bytes;
        if is_quiet || self.cached_bytes + driver.raft().cached_bytes() > self.limits.cached_bytes {
            driver.free_memory();
        }
        slot.cached_bytes = driver.raft().cached_bytes();
        self.cached_bytes += slot.cached_bytes;

        let due = if is_quiet { driver.quiet_deadline(now) } else { driver.deadline(now) };
        let due = due.into_iter().chain(self.ask_if_removed(now, replica)).min();
        self.set_timer(replica, due);
    }

    fn collect<W>(&mut self, replica: ReplicaId, driver: &mut Driver<W>, work: &mut Work<W>) {
        let (writes, sends) = (work.writes.drain(..), work.sends.drain(..));
        let requests = driver.take_questions();
        // The work of a removed replica is dropped: its tombstone is in the log already.
        let Some(slot) = self.slot(replica) else { return };
        let (group, fingerprint) = (replica.group, slot.fingerprint);
        for mut write in writes {
            self.unsynced_bytes += write.entries.size_bytes();
            let knowledge = write.knowledge.take().map(GroupChange::Remember);
            let changes = [GroupChange::Write(write)].into_iter().chain(knowledge);
            self.writes.extend(changes.map(|change| GroupWrite { replica, change }));
        }
        self.sends.extend(sends.map(|envelope| HostMessage::Raft { group, fingerprint, envelope }));
        let Some(Questions { to, report, round }) = requests else { return };
        let (from, request_id) = (replica.member, (self.pulses.run, round));
        let report = bytes::Bytes::from(report.encode());
        for to in to {
            if self.pulses.is_live(to) {
                let note = Report { from, to, is_reply: false, request_id, report: report.clone() };
                self.send_group_note(to.host(), group, GroupNote::Report(note));
            }
        }
    }

    /// Requests a turn by this time. Call it after [`end_turn`](Self::end_turn).
    pub fn notify_at(&mut self, replica: ReplicaId, due: Instant) {
        let earlier = self.slot(replica).and_then(|slot| slot.due);
        self.set_timer(replica, Some(earlier.map_or(due, |earlier| earlier.min(due))));
    }

    fn set_timer(&mut self, replica: ReplicaId, due: Option<Instant>) {
        let Some(slot) = self.slot(replica) else { return };
        slot.due = due;
        match due {
            Some(due) if slot.timer.is_none_or(|at| due < at) => {
                slot.timer = Some(due);
                self.timers.push(Reverse((due, replica.group)));
            }
            Some(_) => {}
            None => slot.timer = None,
        }
    }
}
