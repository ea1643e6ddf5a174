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
//! command, or when the replica has diverged.
//!
//! **A rejection needs the consent of a majority of the voters, and no veto.** A member consents only after it has
//! passed the command, and only if no [earlier run](super::earlier_runs) may have executed it. A member that does not
//! reply gives no consent. The majority does not wait for that member if a caller waits, and otherwise for one report.
//! A veto holds for a few polls without a reply, because a member cannot reply while it computes its digest. The
//! majority does not wait for a member that lags either, because the poll [contests](super::confirmation) the command.
//!
//! **No replica ignores a veto.** Two replicas can each execute a command on which the other panics, so that
//! neither can report, and each vetoes the other. The one with the earlier execution then *confirms* it: it proposes
//! a report without digests, which names that command in place of a check. The log decides between that report and
//! a `Reject`, in every release. The replica that loses has diverged, and its veto ends.

use kontiki_core::Index;
use serde::{Deserialize, Serialize};

use super::Supervisor;
use super::duties::{Effect, Lane, Pause};
use super::standing::Standing;
use crate::app::entry::{Control, Roster};

/// The most commands in one poll, and the most that are contested on one replica.
const POLLED_MAX: usize = 16_384;
/// The number of polls for which a veto holds without a reply. They take about one call timeout.
const VETO_POLLS: u8 = 3;

/// The reply of a replica to the request to reject commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RejectReply {
    /// The replica consents to the rejection of the commands up to this index.
    consents_through: u64,
    veto: Option<Veto>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Veto {
    /// The first of the commands that the replica has executed.
    executed: u64,
    /// An earlier command that has panicked there.
    undecided: Option<u64>,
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
    /// Returns whether the reply settles all commands up to this one, so that waiting would not change it.
    pub fn is_final(self, command: Index) -> bool {
        self.veto.is_some() || self.consents_to(command)
    }

    fn consents_to(self, command: Index) -> bool {
        command.0 <= self.consents_through
    }

    fn vetoed(self) -> Option<Index> {
        Some(Index(self.veto?.executed))
    }
}

impl Supervisor {
    /// Replies to the poll of another member about these commands, which are in ascending order. Returns `None` if
    /// the replica cannot tell.
    pub fn on_poll(&mut self, commands: &[Index]) -> Option<RejectReply> {
        let is_open = |index: &Index| self.rejections.would_contradict(*index);
        let mut open = Vec::from_iter(commands.iter().copied().filter(is_open));
        open.retain(|index| !self.confirming.contested.contains(index));
        if self.confirming.contested.len() + open.len() > POLLED_MAX {
            return None;
        }
        self.confirming.contested.extend(open);

        let executed = commands.iter().copied().find(|index| self.defends(*index));
        let is_doubted = |index: &Index| !self.is_confirmed(*index) && self.doubts(*index);
        let doubted = commands.iter().copied().find(is_doubted);
        if executed.is_none() && doubted.is_some() {
            return None;
        }
        let withheld = executed.into_iter().chain(doubted).min();
        let veto = executed.map(|executed| Veto {
            executed: executed.0,
            undecided: self
                .undecided()
                .next()
                .filter(|index| *index < executed)
                .map(|index| index.0),
        });
        Some(RejectReply { consents_through: withheld.map_or(self.reached(), Index::prev).0, veto })
    }

    /// Notes that a caller of this node waits for the decision on a command that has panicked.
    pub fn on_caller_waits(&mut self, command: Index) {
        self.polling.overdue = self.polling.overdue.max(command);
    }

    pub(super) fn next_to_reject(&mut self, lane: &mut Lane, version: u32) -> Option<Effect> {
        // A replica that may be wrong, or that has a skip or a doubt, rejects nothing.
        let count_max = if *self.standing() == Standing::Sound { POLLED_MAX } else { 0 };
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
                Some(Effect::Propose(vec![self.confirmation(command, version)?]))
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
        let has_consent = |command: &&Index| {
            roster.is_majority(|member| {
                let consents = |(id, reply): &(u64, RejectReply)| {
                    *id == member && reply.consents_to(**command)
                };
                self.comparison.node() == Some(member) || replies.iter().any(consents)
            })
        };
        let consented = self.polling.commands.iter().take_while(has_consent).last().copied();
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
        let last = consented
            .map_or(Index::ZERO, |last| if is_complete { last } else { last.min(*overdue) });
        *stage = match (crossed, *veto) {
            (Some(command), _) => Stage::Confirm(command),
            (None, Some((vetoed, _))) => Stage::Reject(vetoed.min(last.next())),
            (None, None) if consented.is_some() => Stage::Reject(last.next()),
            (None, None) if has_majority => Stage::AwaitCaller, // The others lag.
            (None, None) => Stage::AwaitReports,
        };
    }

    /// Returns the command that has panicked on a member with a veto, if this replica has executed it before its
    /// own first panic. That member has answered nothing since.
    fn crossed_by(&self, reply: RejectReply) -> Option<Index> {
        let undecided = Index(reply.veto?.undecided?);
        let first = self.undecided().next()?;
        (undecided < first && self.defends(undecided)).then_some(undecided)
    }

    /// Returns whether this replica has executed a command that the log could still reject.
    pub(super) fn defends(&self, index: Index) -> bool {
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
