//! Detects lost or rolled-back disks: schedules the RPCs in which peers exchange summaries of their
//! logs (*reports*), and the writes of the commit index.
//!
//! A round of requests is retried until every peer has replied. From the reports, a node learns of
//! committed entries that it lacks, and then neither campaigns nor votes for a candidate without
//! them. All rules are in `raft-core/src/raft/reports.rs`.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use kontiki_core::{Effect, Event, Index, Instant, NodeId, PeerReport, Raft, RoleChange, RoleKind};

use super::{Driver, Work};

/// The age, in intervals, up to which a round also serves a campaign.
const SHARED_ROUND_INTERVALS: u32 = 3;

/// A request with this node's report, to be sent to peers. Pass each reply to
/// [`Driver::on_answer`]. Failures need no handling, because the driver retries.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[doc(alias("RPC", "peer report"))]
pub struct Questions {
    /// The receivers. Each passes the report to [`Driver::answer`].
    pub to: Vec<NodeId>,
    /// This node's report.
    pub report: PeerReport,
    /// The number to be passed to [`Driver::on_answer`].
    pub round: u64,
}

/// The state of the exchanges. A round lasts until every peer has replied.
#[derive(Debug)]
pub(super) struct Exchanges {
    interval: Duration,
    round: u64,
    /// The time of the round's first requests.
    began_at: Option<Instant>,
    replied: Vec<NodeId>,
    has_leader: bool,
    /// The last node that sent a message to this restored node, whose own members may be outdated.
    last_sender: Option<NodeId>,
    ask_at: Option<Instant>,
    requests: Option<Questions>,
    /// A commit index, and the time by which it must be written.
    unwritten: Option<(Index, Instant)>,
}

impl Exchanges {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.ask_at.into_iter().chain(self.unwritten.map(|(_, at)| at)).min()
    }

    /// Returns whether the commit index is written, and every live peer has replied.
    pub(super) fn is_quiet(&self, raft: &Raft, is_live: impl Fn(NodeId) -> bool) -> bool {
        self.unwritten.is_none() && (self.ask_at.is_none() || !self.peers_to_ask(raft).any(is_live))
    }

    /// Returns the peers to ask. A restored node keeps asking those that have replied, because they
    /// may remove a member for which it waits, or accept a loss.
    fn peers_to_ask(&self, raft: &Raft) -> impl Iterator<Item = NodeId> {
        let members = raft.membership().members().iter().map(|member| member.id);
        let awaited: Vec<_> = raft.awaited_voters().into_iter().flatten().collect();
        let is_blocked = !awaited.is_empty() || raft.has_restored_majority();
        let sender = self.last_sender.filter(|_| raft.awaited_voters().is_some());
        let others = members.chain(sender).filter(|id| *id != raft.id());
        others.filter(move |id| is_blocked || !self.replied.contains(id)).chain(awaited)
    }
}

/// Protection against a disk that was rolled back to an earlier state.
impl<W> Driver<W> {
    /// Lets the node exchange reports with its peers. It retries a request after `interval`, and
    /// writes a commit index after at most twice that time. After each call of the driver, use
    /// [`take_questions`](Self::take_questions).
    #[must_use]
    pub fn with_reports(mut self, interval: Duration) -> Self {
        self.exchanges = Some(Exchanges {
            interval,
            round: 0,
            began_at: None,
            replied: Vec::new(),
            has_leader: false,
            last_sender: None,
            ask_at: Some(Instant(0)),
            requests: None,
            unwritten: None,
        });
        self
    }

    /// Returns the report that must be sent now, if any.
    pub fn take_questions(&mut self) -> Option<Questions> {
        self.exchanges.as_mut()?.requests.take()
    }

    /// Handles the report in a peer's request, and returns the reply.
    pub fn answer(&mut self, now: Instant, report: &PeerReport, work: &mut Work<W>) -> PeerReport {
        self.change_core(now, work, |raft, effects| {
            raft.handle_question(now, report, effects);
        });
        self.follow_up(now, work);
        self.report(now, work)
    }

    fn report(&mut self, now: Instant, work: &mut Work<W>) -> PeerReport {
        self.change_core(now, work, |raft, effects| raft.report(now, effects))
    }

    /// Handles the reply to [`Questions`] of this driver.
    pub fn on_answer(&mut self, now: Instant, round: u64, report: &PeerReport, work: &mut Work<W>) {
        if let Some(exchanges) = self.exchanges.as_mut().filter(|it| it.round == round)
            && !exchanges.replied.contains(&report.from())
        {
            exchanges.replied.push(report.from());
        }
        self.change_core(now, work, |raft, effects| {
            raft.handle_answer(now, report, effects);
        });
        self.follow_up(now, work);
    }

    /// Calls [`Raft::name_witnesses`], and asks those members for their reports. A witness is a
    /// member on another host for which a restored sole voter waits. It is not a voter without
    /// data.
    pub fn name_witnesses(&mut self, now: Instant, members: Vec<NodeId>, work: &mut Work<W>) {
        self.change_core(now, work, |raft, effects| raft.name_witnesses(now, members, effects));
        self.begin_exchanges(now);
        self.follow_up(now, work);
    }

    /// Passes on [`Raft::accept_loss`].
    pub fn accept_loss(&mut self, now: Instant, work: &mut Work<W>) {
        self.change_core(now, work, |raft, effects| raft.accept_loss(now, effects));
        self.follow_up(now, work);
    }

    /// Writes the commit index now. Call this before the node stops.
    pub fn write_commit(&mut self, now: Instant, work: &mut Work<W>) {
        self.change_core(now, work, |raft, effects| raft.write_commit(now, effects));
    }

    /// Calls the core without an event. An observer sees a timer in its place.
    pub(super) fn change_core<T>(
        &mut self,
        now: Instant,
        work: &mut Work<W>,
        call: impl FnOnce(&mut Raft, &mut Vec<Effect>) -> T,
    ) -> T {
        self.observed.on_event(now, &self.raft, &Event::Timer);
        self.run_core(now, work, call)
    }

    /// Begins a round where a report can decide something: before this node votes or campaigns, and
    /// when it leads. A follower that finds a leader gets that leader's report anyway. A campaign that
    /// follows a start or the loss of a leader at once shares their round.
    pub(super) fn exchange_after(&mut self, now: Instant, change: &RoleChange) {
        let Some(exchanges) = &mut self.exchanges else { return };
        let had_leader = mem::replace(&mut exchanges.has_leader, change.leader.is_some());
        let has_lost_leader = had_leader && change.leader.is_none();
        let is_recent = |at| now.since(at) < exchanges.interval * SHARED_ROUND_INTERVALS;
        let campaigns =
            change.role == RoleKind::PreCandidate && !exchanges.began_at.is_some_and(is_recent);
        if has_lost_leader || campaigns || change.role == RoleKind::Leader {
            self.begin_exchanges(now);
        }
    }

    pub(super) fn begin_exchanges(&mut self, now: Instant) {
        if let Some(exchanges) = &mut self.exchanges {
            exchanges.round += 1;
            exchanges.began_at = None;
            exchanges.replied.clear();
            exchanges.ask_at = Some(now);
        }
    }

    pub(super) fn note_sender(&mut self, sender: NodeId) {
        if self.raft.awaited_voters().is_some()
            && let Some(exchanges) = &mut self.exchanges
        {
            exchanges.last_sender = Some(sender);
        }
    }

    /// Returns the peers that must be asked now, and the number of the round.
    fn take_due_round(&mut self, now: Instant) -> Option<(Vec<NodeId>, u64)> {
        let exchanges = self.exchanges.as_mut()?;
        exchanges.ask_at.filter(|at| *at <= now)?;
        exchanges.began_at.get_or_insert(now);
        let to: BTreeSet<_> = exchanges.peers_to_ask(&self.raft).collect();
        let continues = !to.is_empty() || self.raft.awaited_voters().is_some();
        exchanges.ask_at = continues.then_some(now + exchanges.interval);
        (!to.is_empty()).then(|| (to.into_iter().collect(), exchanges.round))
    }

    /// Asks the peers and writes the commit index, if that is due.
    pub(super) fn exchange(&mut self, now: Instant, work: &mut Work<W>) {
        if let Some((to, round)) = self.take_due_round(now) {
            let requests = Questions { to, report: self.report(now, work), round };
            if let Some(exchanges) = &mut self.exchanges {
                exchanges.requests = Some(requests);
            }
        }
        let (Some(exchanges), raft) = (&mut self.exchanges, &self.raft) else { return };
        // Under load, the next entries carry the commit index to the disk, so no write is added.
        let written = raft.written_commit();
        let overdue = exchanges.unwritten.take_if(|(_, at)| *at <= now);
        if overdue.is_some_and(|(commit, _)| written < commit) {
            self.write_commit(now, work);
        } else if exchanges.unwritten.is_none() && written < raft.commit_index() {
            exchanges.unwritten = Some((raft.commit_index(), now + exchanges.interval));
        }
    }
}
