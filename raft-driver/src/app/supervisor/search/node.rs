//! One replica of the search: a real supervisor, around a state that only records the fate of each command.

use kontiki_values::survey::Survey;
use std::collections::BTreeSet;
use std::hash::Hash;

use bytes::Bytes;
use kontiki_core::Index;

use crate::app::entry::{Contents, Control, Roster};
use crate::app::supervisor::duties::{Duty, Effect, EffectResult, Pause, Surroundings};
use crate::app::supervisor::gate::{Claim, Closed};
use crate::app::supervisor::standing::{Cause, Remedy, Standing};
use crate::app::supervisor::{OwnDigest, Replacement, Supervisor};

pub(super) const MEMBERS: [u64; 3] = [1, 2, 3];
pub(super) const COMMANDS_MAX: usize = 2;

/// The way in which a member treats a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Conduct {
    #[default]
    Executes,
    Panics,
    /// A restart brings the corrected release.
    PanicsOnce,
    /// A restart brings a release that panics.
    PanicsLater,
    /// An operator has told the member to skip it.
    Skips,
    /// The member gets a wrong state, and so a wrong digest.
    Errs,
    ErrsOnce,
}

/// The program of one member.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Code {
    pub(super) conduct: [Conduct; COMMANDS_MAX],
    /// True if the member executes every command too late for a veto, and has only responses.
    pub(super) is_late: bool,
    /// Its reads ignore undecided panics.
    pub(super) has_leaky_gate: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Fate {
    #[default]
    Unreached,
    Executed,
    Wrong,
    NotExecuted,
}

pub(super) type State = [Fate; COMMANDS_MAX];

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Entry {
    Command(usize),
    Check,
    /// A report, a rejection or a vote, as a supervisor has encoded it.
    Proposed(Bytes),
}

#[derive(Clone, Hash)]
pub(super) struct Node {
    id: u64,
    pub(super) code: Code,
    pub(super) supervisor: Supervisor,
    pub(super) state: State,
    pub(super) applied: usize,
    fetched: usize,
    has_restarted: bool,
    /// True if it has taken the snapshot of a leader, and so lacks the start of the log.
    pub(super) is_restored: bool,
    /// The duties that wait until their last entry is applied.
    proposing: Vec<(Duty, usize)>,
    /// The responses at the gate, with the state that has given each.
    held: Vec<(Claim, State)>,
    /// The states that responses and reads have shown, in any run.
    pub(super) released: BTreeSet<State>,
    /// The fate that this member has given each command by itself, when it first reached it.
    pub(super) first_fates: State,
}

/// The sums decide every comparison. The other fields only serve messages.
fn surroundings() -> Surroundings {
    let roster = Roster { voters: MEMBERS.into(), learners: Vec::new() };
    Surroundings { roster, version: 1, entry_bytes_max: usize::MAX }
}

impl Node {
    /// Returns a member that serves a new group.
    pub(super) fn new(id: u64, code: Code) -> Self {
        let mut node = Self::started(id, code);
        node.catch_up();
        node
    }

    fn started(id: u64, code: Code) -> Self {
        let mut supervisor = Supervisor::default();
        supervisor.identify(id);
        supervisor.on_founded();
        Self {
            id,
            code,
            supervisor,
            state: State::default(),
            applied: 0,
            fetched: 0,
            has_restarted: false,
            is_restored: false,
            proposing: Vec::new(),
            held: Vec::new(),
            released: BTreeSet::new(),
            first_fates: State::default(),
        }
    }

    pub(super) fn serves(&self) -> bool {
        self.supervisor.admits(Claim::Read { through: self.reached() }).is_ok()
    }

    pub(super) fn can_snapshot(&self) -> bool {
        self.supervisor.admits(Claim::Snapshot).is_ok()
    }

    /// Returns whether its release gives a command another fate than it has given it before the restart.
    pub(super) fn has_changed_the_past(&self) -> bool {
        let mut fates = self.first_fates.iter().zip(self.state);
        self.has_restarted && fates.any(|(first, now)| ![Fate::Unreached, now].contains(first))
    }

    pub(super) fn is_overruled(&self) -> bool {
        self.supervisor.comparison.is_overruled()
    }

    /// Returns whether an earlier run of this member may have executed a command that its state lacks.
    pub(super) fn has_doubt(&self) -> bool {
        let is_doubted = (1..=self.reached().0).any(|index| self.supervisor.doubts(Index(index)));
        self.supervisor.doubted().is_some() || (is_doubted && self.is_overruled())
    }

    pub(super) fn needs_other_release(&self) -> bool {
        matches!(self.supervisor.standing(), Standing::Diverged(divergence) if divergence.remedy == Remedy::Release)
    }

    fn has_executed_rejected(&self) -> bool {
        matches!(self.supervisor.standing(), Standing::Diverged(divergence)
            if (divergence.cause, divergence.remedy) == (Cause::Outvoted, Remedy::Adopt))
    }

    pub(super) fn apply(&mut self, entry: &Entry) {
        self.applied += 1;
        let index = Index(self.applied as u64);
        if self.applied > self.fetched {
            match entry {
                Entry::Command(number) => self.execute(index, *number),
                Entry::Check => self.check(index),
                Entry::Proposed(bytes) => self.control(index, bytes),
            }
        }
        self.supervisor.end_batch(index);
        self.on_applied();
    }

    fn on_applied(&mut self) {
        while let Some(at) = self.proposing.iter().position(|(_, last)| *last <= self.applied) {
            let (duty, _) = self.proposing.remove(at);
            self.end(duty, EffectResult::Done);
        }
        self.release();
    }

    /// Returns the next effect of a duty that concerns other members. Pauses end at once, except for the one
    /// between two repairs.
    pub(super) fn begin(&mut self, duty: Duty) -> Option<Effect> {
        loop {
            match self.supervisor.next_effect(duty, &surroundings())? {
                Effect::Pause(Pause::Vote { .. }) => return None,
                Effect::Serve | Effect::StepDown(_) | Effect::Pause(_) => {}
                Effect::KeepState => {
                    self.fetched = self.supervisor.keep_state().map_or(0, |index| index.0 as usize);
                    self.end(duty, EffectResult::Done);
                    return None;
                }
                Effect::Confirm { entry, .. } => return Some(Effect::Propose(vec![entry])),
                effect => return Some(effect),
            }
            self.end(duty, EffectResult::Done);
        }
    }

    /// Notes that the entries of a duty are in the log, and end at this position.
    pub(super) fn on_appended(&mut self, duty: Duty, last: usize) {
        self.proposing.push((duty, last));
    }

    pub(super) fn end(&mut self, duty: Duty, outcome: EffectResult) {
        self.supervisor.on_outcome(duty, outcome, &surroundings());
        self.release();
    }

    /// Completes a repair with the state of another member.
    pub(super) fn install(&mut self, source: &Self) {
        self.replace(source, Replacement::Repair);
        self.fetched = source.applied;
        self.end(Duty::Repair, EffectResult::Done);
    }

    /// Takes the snapshot of a leader that is ahead.
    pub(super) fn restore(&mut self, source: &Self) {
        self.replace(source, Replacement::Snapshot);
        self.applied = source.applied;
        self.is_restored = true;
        self.on_applied();
    }

    /// Kills the member, and lets it replay the log from the beginning or from a snapshot of its present state.
    pub(super) fn restart(&mut self, log: &[&Entry], has_snapshot: bool) {
        let before = std::mem::replace(self, Self::started(self.id, self.code));
        if has_snapshot {
            self.replace(&before, Replacement::Snapshot);
            self.applied = before.applied;
        }
        self.has_restarted = true;
        self.is_restored = before.is_restored;
        self.released = before.released;
        self.first_fates = before.first_fates;
        let entries = (1..).map(Index).zip(log).skip(self.applied);
        self.supervisor.preview(entries.filter_map(|(index, entry)| match entry {
            Entry::Proposed(bytes) => Some((index, Contents::control(bytes)?)),
            Entry::Command(_) | Entry::Check => None,
        }));
        self.supervisor.on_started(Index(self.applied as u64 + 1)..=Index(log.len() as u64));
        for entry in &log[self.applied..] {
            self.apply(entry);
        }
        self.catch_up();
    }

    /// Joins without a confirmation, as when the other members are slow.
    fn catch_up(&mut self) {
        self.supervisor.on_caught_up(Index(self.applied as u64));
        assert_eq!(self.begin(Duty::Join), None);
    }

    fn replace(&mut self, source: &Self, replacement: Replacement) {
        let index = Index(source.applied as u64);
        let bytes = crate::codec::encode(source.supervisor.rejections()).expect("it is plain data");
        let rejections = crate::codec::decode(&bytes).expect("it was just encoded");
        self.supervisor.on_replaced(index, replacement, rejections, true);
        self.state = source.state;
    }

    fn execute(&mut self, index: Index, number: usize) {
        let conduct = self.code.conduct[number];
        if conduct == Conduct::Skips {
            self.supervisor.request_skips(vec![index]);
        }
        let is_skipped = self.supervisor.begin_batch(index, std::iter::empty()).contains(&index);
        let fate = match conduct {
            _ if is_skipped => Fate::NotExecuted,
            Conduct::PanicsOnce | Conduct::ErrsOnce if self.has_restarted => Fate::Executed,
            Conduct::PanicsLater if self.has_restarted => Fate::NotExecuted,
            Conduct::Executes | Conduct::PanicsLater => Fate::Executed,
            Conduct::Panics | Conduct::PanicsOnce | Conduct::Skips => Fate::NotExecuted,
            Conduct::Errs | Conduct::ErrsOnce => Fate::Wrong,
        };
        self.state[number] = fate;
        if self.first_fates[number] == Fate::Unreached {
            self.first_fates[number] = fate;
        }
        if fate == Fate::NotExecuted {
            self.supervisor.on_not_executed(index);
            self.supervisor.on_caller_waits(index); // Without a caller, a rejection only takes more polls.
        } else {
            self.supervisor.on_executed(index);
        }
        self.supervisor.end_batch(index);
        if self.supervisor.has_joined() {
            let late = if self.code.is_late { index } else { Index::ZERO };
            let held = self.supervisor.hold((), self.supervisor.epoch(), late);
            self.supervisor.on_held(&held);
            self.held
                .push((self.supervisor.responses_since(self.supervisor.epoch(), late), self.state));
        }
    }

    fn check(&mut self, index: Index) {
        let effects = self.state.map(|fate| if fate == Fate::NotExecuted { 0 } else { fate as u8 });
        let number = effects.iter().fold(1, |number, effect| 4 * number + u64::from(*effect));
        let mut state = OwnDigest::Skipped;
        if self.supervisor.begin_digest(index).is_some() {
            state = OwnDigest::Taken(
                Survey::of(&number, 1, &Default::default()).expect("it is a number"),
            );
        }
        self.supervisor.on_check(index, surroundings().roster, state);
    }

    fn control(&mut self, index: Index, bytes: &Bytes) {
        let supervisor = &mut self.supervisor;
        match Contents::decode(index, bytes).expect("a supervisor has proposed it") {
            Contents::SkipVote(vote) => supervisor.on_vote(vote),
            Contents::Control(Control::Report { node, check, digests, .. }) => {
                supervisor.on_report(node, Index(check), digests);
                self.void_results_if_outvoted();
            }
            Contents::Control(Control::Reject { index }) => _ = supervisor.on_reject(Index(index)),
            _ => unreachable!("a supervisor proposes nothing else"),
        }
    }

    /// Forgets what this member has shown after a mistake, once a majority has outvoted it. Those results came
    /// before the end of the comparison, and need not stay even if the others copy the mistake later.
    fn void_results_if_outvoted(&mut self) {
        let is_outvoted = matches!(self.supervisor.standing(), Standing::Diverged(divergence)
            if divergence.cause == Cause::Outvoted);
        if !is_outvoted || self.has_executed_rejected() {
            return;
        }
        // Excuse: unnoticed mistake.
        let until_mistake = |mut shown: State| {
            if let Some(at) = shown.iter().position(|fate| *fate == Fate::Wrong) {
                shown[at + 1..].fill(Fate::Unreached);
            }
            shown
        };
        self.released = self.released.iter().copied().map(until_mistake).collect();
    }

    /// Lets a read and the held responses pass the gate, if it is open.
    fn release(&mut self) {
        let through = if self.code.has_leaky_gate { Index::ZERO } else { self.reached() };
        if !self.code.is_late && self.supervisor.admits(Claim::Read { through }).is_ok() {
            self.released.insert(self.state);
        }
        self.held.retain(|(claim, state)| match self.supervisor.admits(*claim) {
            Ok(()) => {
                self.released.insert(*state);
                false
            }
            // The caller may sleep through a divergence.
            Err(closed) => closed != Closed::Discarded,
        });
    }

    pub(super) fn reached(&self) -> Index {
        Index(self.applied.max(self.fetched) as u64)
    }
}
