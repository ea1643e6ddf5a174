//! Rollback protection: keeps a node whose disk was restored from an older copy from breaking
//! Raft's safety.
//!
//! A node that was restored from an old copy of its disk has the right identity, an old vote and a
//! short log. It cannot tell this from a restart. With a stale node, it can elect a leader that
//! lacks committed entries. Members therefore exchange [`PeerReport`]s, and keep these rules:
//!
//! 1. **A node that hears of a committed entry requires it in elections.** The node does not
//!    campaign without that entry, and votes for no candidate that lacks it. This costs no
//!    availability, because such a candidate cannot win while no disk is rolled back (Raft §5.4.1).
//!    So the rule always applies, and no node needs to know whether it was restored or is merely
//!    behind.
//! 2. **A node does not vote in a term that already has entries.** It enters that term and
//!    abstains, because it may have voted in it before the rollback.
//! 3. **A node that is known to be restored waits for all other voters.** It ignores every message
//!    until they have reported. It then abstains in the newest of their terms, and takes the
//!    longest of their logs as its repair target, because each vote or acknowledgement that it has
//!    lost went to one of them. A leader's report alone does not suffice: a silent voter may be a
//!    candidate of a later term that holds this node's lost vote.
//!
//!    If the restored voters form a majority, they may have committed entries that no log has any more,
//!    so none of them resumes. The first one that could would have seen all others as restored.
//!
//!    A sole voter has no one to ask, although its group may have grown since the copy. On a host,
//!    it waits for *witnesses*: the group's members on other hosts. (They are not the voters
//!    without data that other Raft systems call witnesses.) If they know no other voter either, the
//!    entries are permanently lost, and an operator has to accept that.
//! 4. **A node whose history contradicts a leader's stops**, permanently. This happens if a
//!    restored node and a stale one formed a majority before either heard of the lost entries.
//!
//! `follower.rs` detects two further cases from a leader's ordinary messages: a commit index beyond
//! the end of the log, and an append that contradicts a committed entry.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Raft, Role};
use crate::knowledge::Leadership;
use crate::node::Node;
use crate::{
    Contradiction, Effect, Index, Instant, LogPosition, Membership, NodeId, PeerReport, RoleKind,
    Stop, Term,
};

/// The reports that a restored node has collected.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ReportCollector {
    reported: BTreeSet<NodeId>,
    /// The members that wait like this node, by their last answers, and this node itself.
    restored: BTreeSet<NodeId>,
    /// The end of the most up-to-date log so far.
    last: LogPosition,
    /// The configuration of that log. The node's own may be outdated.
    membership: Arc<Membership>,
    /// The members that must report besides the voters. `None` until the host has named them.
    witnesses: Option<Vec<NodeId>>,
    /// True if the node must not resume as the only voter.
    refuses_loss: bool,
}

impl ReportCollector {
    /// Returns the voters and the witnesses that have not reported yet.
    fn awaited(&self) -> impl Iterator<Item = NodeId> {
        let members = self.membership.members().iter().map(|member| member.id);
        let is_voter = |id: &NodeId| self.membership.is_voter(*id);
        let witnesses = self.witnesses.iter().flatten().copied().filter(move |id| !is_voter(id));
        members.filter(is_voter).chain(witnesses).filter(|id| !self.reported.contains(id))
    }

    fn is_complete(&self, own: NodeId) -> bool {
        let is_known = self.witnesses.is_some() && self.membership.voters().len() > 0;
        let is_refused =
            if self.is_only_voter(own) { self.refuses_loss } else { self.has_restored_majority() };
        is_known && self.awaited().next().is_none() && !is_refused
    }

    fn is_only_voter(&self, own: NodeId) -> bool {
        !self.membership.is_joint() && self.membership.voters().eq([own])
    }

    fn has_restored_majority(&self) -> bool {
        self.membership.has_quorum(|id| self.restored.contains(&id))
    }
}

/// The start of a node.
impl Node {
    /// Resumes the repair and the wait for reports that the stored knowledge names.
    pub(super) fn recall_knowledge(&mut self) {
        if let Some(target) = self.knowledge.repair_target {
            self.require_repair(target.last);
        }
        self.is_knowledge_new = self.lease_promises.exceeds(self.knowledge.lease_promise_ms);
        if !self.knowledge.is_restored {
            return;
        }
        let reported = BTreeSet::from([self.id()]);
        let mut collector = Box::new(ReportCollector {
            restored: reported.clone(),
            reported,
            last: self.log.last(),
            membership: Arc::clone(&self.membership),
            witnesses: Some(Vec::new()),
            refuses_loss: false,
        });
        if collector.is_complete(self.id()) {
            collector.witnesses = None; // This node is the only voter.
        }
        self.report_collector = Some(collector);
    }

    /// Ends the wait of a restored sole voter. Without a host, it has no one to wait for.
    pub(super) fn resume_if_alone(&mut self) {
        if self.report_collector.take_if(|collector| collector.witnesses.is_none()).is_some() {
            self.is_knowledge_new = true;
        }
    }

    /// Makes a restored node wait for [`Raft::accept_loss`] if it turns out to be the only voter.
    pub(super) fn refuse_loss(&mut self) {
        if let Some(collector) = &mut self.report_collector {
            collector.refuses_loss = true;
        }
    }
}

/// Protection against a disk that was rolled back. `kontiki-driver` calls these methods.
impl Raft {
    /// Lets a restored node resume as the only voter, without the entries that its copy lacks.
    pub fn accept_loss(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.step(now, effects, |raft| {
            if let Some(collector) = &mut raft.node.report_collector {
                collector.refuses_loss = false;
            }
            raft.resume_if_all_reported();
        });
    }

    /// Returns whether this node waits for [`name_witnesses`](Self::name_witnesses).
    pub fn needs_witnesses(&self) -> bool {
        self.node.report_collector.as_ref().is_some_and(|collector| collector.witnesses.is_none())
    }

    /// Names the group's members on all other hosts. This node then waits for their reports.
    pub fn name_witnesses(
        &mut self,
        now: Instant,
        members: Vec<NodeId>,
        effects: &mut Vec<Effect>,
    ) {
        self.step(now, effects, |raft| {
            if let Some(collector) = &mut raft.node.report_collector {
                collector.witnesses = Some(members);
            }
            raft.resume_if_all_reported();
        });
    }

    /// Returns this node's report. Send it to every other member until the member has answered:
    /// after a start, after the loss of a leader, before a campaign, and on becoming leader.
    pub fn report(&mut self, now: Instant, effects: &mut Vec<Effect>) -> PeerReport {
        let leads = self.role() == RoleKind::Leader;
        if leads {
            self.step(now, effects, |Self { node, .. }| {
                let own = Leadership { term: node.term, session: node.session.0 };
                node.is_knowledge_new |= node.knowledge.add_leaderships(&[own]);
            });
        }
        let node = &self.node;
        // A follower may still lose the entries that are not durable. A leader may count a lost
        // acknowledgement for them.
        let end = if leads { node.log.last_index() } else { node.log.durable() };
        let position = |index| node.log.position_at(index).unwrap_or(node.log.base());
        let committed = position(node.commit).max(node.knowledge.committed);
        let lost = node.repair_target.map_or(LogPosition::ZERO, |target| target.last);
        PeerReport {
            from: node.id(),
            term: node.term,
            leads,
            is_restored: node.report_collector.is_some(),
            last: position(end).max(committed).max(lost),
            committed,
            leaderships: node.knowledge.leaderships.clone(),
            membership: Arc::clone(&node.membership),
        }
    }

    /// Handles the request of a report exchange, with which a peer asks for this node's
    /// [`report`](Self::report).
    pub fn handle_question(
        &mut self,
        now: Instant,
        report: &PeerReport,
        effects: &mut Vec<Effect>,
    ) {
        self.step(now, effects, |raft| {
            raft.on_report(report);
        });
    }

    /// Handles the reply of a report exchange. The request must have been sent since this node
    /// started.
    pub fn handle_answer(&mut self, now: Instant, report: &PeerReport, effects: &mut Vec<Effect>) {
        self.step(now, effects, |raft| {
            if raft.on_report(report) {
                raft.collect_report(report);
            }
        });
    }

    /// Writes the commit index, which otherwise waits for the next entry. The node can then report
    /// and defend its committed entries after a restart.
    pub fn write_commit(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.step(now, effects, |raft| raft.node.write_commit());
    }

    /// Returns the commit index that was last written.
    pub fn written_commit(&self) -> Index {
        self.node.written_commit()
    }

    /// Returns the voters whose reports this restored node waits for, or `None` if it does not
    /// wait.
    pub fn awaited_voters(&self) -> Option<impl Iterator<Item = NodeId>> {
        self.node.report_collector.as_ref().map(|collector| collector.awaited())
    }

    /// Returns whether this restored node cannot resume, because all voters have reported, and a majority
    /// of them is restored too. The group must then be recovered.
    pub fn has_restored_majority(&self) -> bool {
        self.node.report_collector.as_ref().is_some_and(|collector| {
            !collector.is_only_voter(self.node.id())
                && collector.awaited().next().is_none()
                && collector.has_restored_majority()
        })
    }
}

impl Raft {
    /// Applies rules 1, 2 and 4. Returns false if the report was ignored.
    fn on_report(&mut self, report: &PeerReport) -> bool {
        if self.node.failed || report.from == self.node.id() || !self.accepts_term(report.term) {
            return false;
        }
        if let Some(entry) = self.contradicted_by(report) {
            // Only a leader's report stops this node. Any other sender stops by itself, once it
            // hears from a leader.
            if report.leads {
                self.stop(Stop::Contradiction(Contradiction { leader: report.from, entry }));
            }
            return false;
        }
        if report.last.term > self.node.log.last().term {
            self.abstain_in(report.last.term);
        }
        let node = &mut self.node;
        if report.leads && report.term >= node.term {
            node.is_knowledge_new |= node.knowledge.add_leaderships(&report.leaderships);
        }
        if report.committed > node.log.last().max(node.knowledge.committed) {
            node.knowledge.committed = report.committed;
            node.is_knowledge_new = true;
            // The only voter cannot merely be behind, and no election will follow. A repair target
            // makes the loss visible.
            if node.other_voters().is_empty() && node.membership.is_voter(node.id()) {
                node.require_repair(report.committed);
            }
            if !matches!(self.role, Role::Follower(_)) {
                self.become_follower(None);
            }
        }
        true
    }

    /// Returns an entry of this node that cannot be in the log of the report's sender.
    fn contradicted_by(&self, report: &PeerReport) -> Option<LogPosition> {
        let log = &self.node.log;
        let disputed = self.node.knowledge.disputed_term(&report.leaderships);
        let first_since = |term: Term| {
            let before = log.latest_agreement(log.last_index(), Term(term.0.checked_sub(1)?));
            log.position_at(before.index.next()).or((before.term >= term).then_some(before))
        };
        disputed.and_then(first_since).or_else(|| self.node.contradicted_by(report.committed))
    }

    /// Applies rule 3.
    fn collect_report(&mut self, report: &PeerReport) {
        let Some(collector) = &mut self.node.report_collector else { return };
        collector.reported.insert(report.from);
        if report.is_restored {
            collector.restored.insert(report.from);
        } else {
            collector.restored.remove(&report.from);
        }
        if report.last >= collector.last && report.membership.voters().len() > 0 {
            collector.membership = Arc::clone(&report.membership);
        }
        collector.last = collector.last.max(report.last);
        self.abstain_in(report.term);
        self.resume_if_all_reported();
    }

    fn resume_if_all_reported(&mut self) {
        let own = self.node.id();
        if let Some(collector) =
            self.node.report_collector.take_if(|collector| collector.is_complete(own))
        {
            self.node.require_repair(collector.last);
            self.node.is_knowledge_new = true;
        }
    }

    /// Enters `term` unless it is over, and gives no further vote in it.
    fn abstain_in(&mut self, term: Term) {
        if term > self.node.term {
            self.enter_term(term);
        }
        if term == self.node.term {
            // Record a vote for this node itself. It does not campaign in this term, so the vote
            // elects no one.
            self.node.vote.get_or_insert(self.node.config.id);
        }
    }
}
