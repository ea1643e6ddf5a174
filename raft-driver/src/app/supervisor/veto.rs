//! The veto round: a replica polls the other members before it [rejects](super::rejections) a command that has
//! panicked.
//!
//! ```text
//!   a panic ──▶ poll ──▶ reject what a majority allows ──▶ check ──▶ wait for a report ──┐
//!                ▲                                                                       │
//!                └───────────────────── while commands are undecided ────────────────────┘
//! ```
//! **A replica that has executed the command vetoes its rejection**, because it may have acknowledged results that
//! depend on it. The veto also protects the later commands of the poll. It ends when the log has decided on the
//! command, or when the replica has diverged. A replica that has not reached the command consents, and then skips
//! it.
//!
//! **A rejection needs the consent of a majority of the voters, and no veto.** A member that does not reply gives
//! no consent. The majority does not wait for that member if a caller waits, and otherwise for one report. A veto
//! holds for a few polls without a reply, because a member cannot reply while it computes its digest.
//!
//! **No replica ignores a veto.** Two replicas can each execute a command on which the other panics, so that
//! neither can report, and each vetoes the other. The one with the earlier execution then *confirms* it: it proposes
//! a report without digests, which names that command in place of a check. The log decides between that report and
//! a `Reject`, in every release. The replica that loses has diverged, and its veto ends.

use bytes::{Buf, Bytes};
use kontiki_core::Index;

use super::Supervisor;
use super::duties::{Effect, Lane, Pause};
use super::standing::Standing;
use crate::app::entry::{Control, Digests, Roster};

/// The most commands that a replica promises to skip, and so the most in one request.
const PROMISES_MAX: usize = 16_384;
/// The number of polls for which a veto holds without a reply. They take about one call timeout.
const VETO_POLLS: u8 = 3;

/// The first bytes of a reply. Earlier releases refuse the request with a reply that begins with 1.
const CONSENT: u8 = 2;
const VETO: u8 = 3;

/// The reply of a replica to the request to reject commands.
///
/// ```text
///   2                                      consent
///   3 │ executed u64 │ undecided u64       veto; little-endian, and zero for `None`
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub enum RejectReply {
    Consent,
    Veto {
        /// The first of the commands that the replica has executed.
        executed: Index,
        /// An earlier command that has panicked there.
        undecided: Option<Index>,
    },
}

/// The progress of the veto round of this replica.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Polling {
    stage: Stage,
    /// The commands of the last poll that are still undecided, in ascending order.
    commands: Vec<Index>,
    /// The last command for which a silent minority gets no further time.
    overdue: Index,
    /// The first command with a veto, and the number of polls for which that still holds.
    veto: Option<(Index, u8)>,
}

/// The next step of a round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    AwaitCaller,
    Poll,
    /// Proposes that the command at this index counts as executed.
    Confirm(Index),
    /// Rejects the commands before this index.
    Reject(Index),
    Check,
    AwaitReports,
}

impl RejectReply {
    pub fn encode(self) -> Bytes {
        let Self::Veto { executed, undecided } = self else {
            return Bytes::from_static(&[CONSENT]);
        };
        let undecided = undecided.unwrap_or_default();
        [&[VETO][..], &executed.0.to_le_bytes(), &undecided.0.to_le_bytes()].concat().into()
    }

    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        match bytes.try_get_u8().ok()? {
            CONSENT => Some(Self::Consent),
            VETO => Some(Self::Veto {
                executed: Index(bytes.try_get_u64_le().ok()?),
                undecided: Some(bytes.try_get_u64_le().ok()?).filter(|index| *index > 0).map(Index),
            }),
            _ => None,
        }
    }

    fn vetoed(self) -> Option<Index> {
        let Self::Veto { executed, .. } = self else { return None };
        Some(executed)
    }
}

impl Supervisor {
    /// Replies to the poll of another member about these commands, and promises to skip those that the replica has
    /// not reached. Returns `None` while it cannot tell.
    pub fn on_poll(&mut self, commands: &[Index]) -> Option<RejectReply> {
        if let Some(executed) = commands.iter().copied().find(|index| self.defends(*index)) {
            let undecided = self.undecided().next().filter(|index| *index < executed);
            return Some(RejectReply::Veto { executed, undecided });
        }
        let is_open = |index: &Index| *index > self.reached() && !self.to_skip.contains(index);
        let open = Vec::from_iter(commands.iter().copied().filter(is_open));
        // A command may be running. Before the replica has joined, its previous run may have executed one.
        let may_promise = self.has_joined()
            && open.iter().all(|index| *index > self.applying)
            && self.to_skip.len() + open.len() <= PROMISES_MAX;
        if !open.is_empty() && !may_promise {
            return None;
        }
        self.to_skip.extend(open);
        Some(RejectReply::Consent)
    }

    /// Notes that a caller of this node waits for the decision on a command that has panicked.
    pub fn on_caller_waits(&mut self, command: Index) {
        self.polling.overdue = self.polling.overdue.max(command);
    }

    pub(super) fn next_to_reject(&mut self, lane: &mut Lane, version: u32) -> Option<Effect> {
        // A replica that may be wrong, or that has skipped a command for an operator, rejects nothing.
        let count_max = if *self.standing() == Standing::Sound { PROMISES_MAX } else { 0 };
        let open = Vec::from_iter(self.undecided().take(count_max));
        let Polling { stage, commands, overdue, .. } = &mut self.polling;
        commands.retain(|index| open.binary_search(index).is_ok());
        if commands.is_empty() && (*stage != Stage::Poll || open.is_empty()) {
            *commands = Vec::new(); // An emptied list would keep its memory.
            if std::mem::take(stage) != Stage::AwaitCaller {
                *lane = Lane::Free; // The pause of the last round no longer counts.
            }
            if open.first().is_some_and(|first| first <= overdue) {
                *stage = Stage::Poll;
            }
        }
        let first = *open.first()?;
        match *stage {
            Stage::AwaitCaller => lane.pause(Pause::Caller),
            Stage::Poll => {
                commands.clone_from(&open);
                Some(Effect::Poll(open))
            }
            Stage::Confirm(command) => {
                *stage = Stage::Poll;
                let node = self.comparison.node()?;
                let digests = Digests::default();
                let report = Control::Report { node, version, check: command.0, digests };
                Some(Effect::Propose(vec![report.encode()]))
            }
            Stage::Reject(end) if first < end => {
                *stage = Stage::Check;
                let allowed = commands.iter().filter(|index| **index < end);
                let rejections = allowed.map(|index| Control::Reject { index: index.0 }.encode());
                Some(Effect::Propose(rejections.collect()))
            }
            Stage::Reject(_) | Stage::Check => {
                *stage = Stage::AwaitReports;
                Some(Effect::Check)
            }
            Stage::AwaitReports => lane.pause(Pause::Reports),
        }
    }

    pub(super) fn on_polled(&mut self, replies: &[(u64, RejectReply)], roster: &Roster) {
        let has_replied = |member| {
            self.comparison.node() == Some(member) || replies.iter().any(|(id, _)| *id == member)
        };
        let is_complete = roster.members().all(has_replied);
        let has_majority = roster.is_majority(has_replied);
        let vetoed = replies.iter().filter_map(|(_, reply)| reply.vetoed()).min();
        let crossed = replies.iter().filter_map(|(_, reply)| self.crossed_by(*reply)).min();
        let Polling { stage, commands, overdue, veto } = &mut self.polling;
        let earlier = veto
            .filter(|(index, polls)| !is_complete && *polls > 0 && commands.contains(index))
            .map(|(index, polls)| (index, polls - 1));
        *veto = earlier
            .into_iter()
            .chain(vetoed.map(|index| (index, VETO_POLLS)))
            .reduce(|(earlier, _), (index, polls)| (earlier.min(index), polls));
        let end = match (has_majority, is_complete) {
            (false, _) => Index::ZERO,
            (true, false) => overdue.next(),
            (true, true) => Index(u64::MAX),
        };
        let reject = Stage::Reject(veto.map_or(end, |(index, _)| index.min(end)));
        *stage = crossed.map_or(reject, Stage::Confirm);
    }

    /// Returns the command that has panicked on a member with a veto, if this replica has executed it before its
    /// own first panic. That member has answered nothing since.
    pub(super) fn crossed_by(&self, reply: RejectReply) -> Option<Index> {
        let RejectReply::Veto { undecided, .. } = reply else { return None };
        let first = self.undecided().next()?;
        undecided.filter(|index| *index < first && self.defends(*index))
    }

    /// Returns whether this replica has executed a command that the log could still reject.
    fn defends(&self, index: Index) -> bool {
        index <= self.reached()
            && self.rejections.would_contradict(index)
            && !matches!(self.standing(), Standing::Diverged(_))
    }
}

impl Polling {
    pub(super) fn on_paused(&mut self) {
        if self.stage == Stage::AwaitReports {
            self.overdue = self.overdue.max(self.commands.last().copied().unwrap_or_default());
        }
        self.stage = Stage::Poll;
    }

    /// Begins the round again, because no report can follow a check that has failed.
    pub(super) fn on_failed(&mut self) {
        self.stage = Stage::Poll;
    }
}
