//! A breadth-first search, which finds a shortest sequence of actions for the first violation.

use std::collections::BTreeSet;
use std::fmt;

use super::action::Action;
use super::bounds::{Bounds, Counting, Opening};
use super::describe;
use super::intern::Seen;
use super::local::Timing;
use super::space::{RuleViolation, Space, State, Transition};
use kontiki_testkit::internal::cluster;

/// The statistics of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The number of distinct states. With symmetry, states that differ only in node IDs count as
    /// one.
    pub states: u64,
    /// The number of transitions between states.
    pub transitions: u64,
    /// The largest distance of a state from the initial one, in actions.
    pub depth: u64,
    /// The search has explored everything within the bounds.
    pub is_exhausted: bool,
    /// The number of distinct node states: core, disk and state machine.
    pub locals: u64,
    /// The number of distinct packets.
    pub packets: u64,
    /// The number of steps that the core has executed.
    pub steps: u64,
    /// The sum of all fingerprints, which is the same in every process.
    pub digest: u64,
}

impl Figures {
    /// Adds the statistics of another search.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            states: self.states + other.states,
            transitions: self.transitions + other.transitions,
            depth: self.depth.max(other.depth),
            is_exhausted: self.is_exhausted && other.is_exhausted,
            locals: self.locals + other.locals,
            packets: self.packets + other.packets,
            steps: self.steps + other.steps,
            digest: self.digest.wrapping_add(other.digest),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = if self.is_exhausted { "exhausted" } else { "not exhausted" };
        write!(
            f,
            "{} states, {} transitions, depth {}, {end}; {} nodes, {} packets, {} steps of the \
             core; digest {:016x}",
            self.states,
            self.transitions,
            self.depth,
            self.locals,
            self.packets,
            self.steps,
            self.digest
        )
    }
}

/// A violated rule with a shortest sequence of actions that leads to it.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The rule and a description of the violation.
    pub rule: String,
    /// The actions, one per line.
    pub actions: Vec<String>,
    /// The number of distinct states found before the violation.
    pub states: u64,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, line) in self.actions.iter().enumerate() {
            writeln!(f, "{:>4}  {line}", number + 1)?;
        }
        write!(f, "violation after {} states: {}", self.states, self.rule)
    }
}

/// The predecessor of a state, and the number of the action that first led from there to the state.
#[derive(Clone, Copy, Debug)]
struct Origin {
    parent: u32,
    ordinal: u32,
}

pub(super) struct Search<'a> {
    space: Space<'a>,
    root: State,
    opening: Vec<String>,
    origins: Vec<Origin>,
    figures: Figures,
}

/// Explores all states within `bounds`, up to `states_max` states. Calls `watch` after each depth.
pub(super) fn search(
    bounds: &Bounds,
    counting: Counting,
    states_max: u64,
    mut watch: impl FnMut(&Figures),
) -> Result<Figures, Box<Counterexample>> {
    let mut search = Search::new(bounds, counting)?;
    let mut seen = Seen::new();
    let mut layer = vec![search.root];
    let print = search.space.fingerprint(&search.root);
    seen.insert(print);
    search.origins.push(Origin { parent: 0, ordinal: 0 });
    search.figures = Figures { states: 1, digest: print, ..Figures::default() };
    while !layer.is_empty() {
        let first = search.origins.len() - layer.len();
        let mut next = Vec::new();
        for (at, state) in layer.iter().enumerate() {
            let parent = (first + at) as u32;
            let (figures, origins) = (&mut search.figures, &mut search.origins);
            let result = search.space.successors(state, |space, successor, state| {
                figures.transitions += 1;
                let print = space.fingerprint(&state);
                if seen.insert(print) {
                    figures.states += 1;
                    figures.digest = figures.digest.wrapping_add(print);
                    origins.push(Origin { parent, ordinal: successor.ordinal });
                    next.push(state);
                }
            });
            if let Err(broken) = result {
                return Err(search.violation(parent, &broken));
            }
            if search.figures.states >= states_max {
                return Ok(search.figures());
            }
        }
        search.figures.depth += u64::from(!next.is_empty());
        layer = next;
        let figures = search.figures();
        watch(&figures);
    }
    search.figures.is_exhausted = true;
    Ok(search.figures())
}

impl<'a> Search<'a> {
    fn new(bounds: &'a Bounds, counting: Counting) -> Result<Self, Box<Counterexample>> {
        let mut space = Space::new(bounds);
        let root = space.root(counting);
        let (origins, figures) = (Vec::new(), Figures::default());
        let mut search = Self { space, root, opening: Vec::new(), origins, figures };
        if bounds.opening == Opening::Led {
            search.open()?;
        }
        search.space.is_opening = false;
        Ok(search)
    }

    fn figures(&self) -> Figures {
        let (locals, packets, steps) = self.space.sizes();
        let (locals, packets, steps) = (locals as u64, packets as u64, steps as u64);
        Figures { locals, packets, steps, ..self.figures }
    }

    /// Elects N1 and lets all nodes learn that its first entry is committed. The packets of this
    /// phase can still arrive late or again.
    fn open(&mut self) -> Result<(), Box<Counterexample>> {
        let mut arrived = BTreeSet::new();
        for begin in [Action::Timeout, Action::Heartbeat, Action::Heartbeat] {
            self.perform_now(0, begin)?;
            while self.settle(&mut arrived)? {}
        }
        for node in 0..self.space.bounds.founders as usize {
            let raft = &self.space.local_at(&self.root, node).raft;
            let is_led = raft.leader() == Some(cluster::node(1));
            assert!(
                is_led && raft.term_at(raft.commit_index()) == Some(raft.term()),
                "N1 leads in the initial state: {raft:?}"
            );
        }
        Ok(())
    }

    /// Completes writes and delivers each packet once. Returns whether anything changed.
    fn settle(
        &mut self,
        arrived: &mut BTreeSet<(usize, u32)>,
    ) -> Result<bool, Box<Counterexample>> {
        let mut happened = false;
        for node in 0..self.space.bounds.nodes() {
            while self.perform_now(node, Action::Persisted(1))? {
                happened = true;
            }
            for packet in self.space.inbox_of(&self.root, node).to_vec() {
                if arrived.insert((node, packet)) {
                    happened |= self.perform_now(node, Action::Receive(packet))?;
                }
            }
        }
        Ok(happened)
    }

    fn perform_now(&mut self, node: usize, action: Action) -> Result<bool, Box<Counterexample>> {
        match self.space.perform(&self.root, node, action) {
            Err(broken) => Err(self.violation(0, &broken)),
            Ok(None) => Ok(false),
            Ok(Some(next)) => {
                let by = Transition { node, action, timing: Timing::AtOnce };
                self.opening.push(describe::line(&self.space, &self.root, by, &next));
                self.root = next;
                Ok(true)
            }
        }
    }

    /// Returns the numbers of the actions that lead to a state.
    fn path_to(&self, mut number: u32) -> Vec<u32> {
        let mut successor = Vec::new();
        while number != 0 {
            let origin = self.origins[number as usize];
            successor.push(origin.ordinal);
            number = origin.parent;
        }
        successor.reverse();
        successor
    }

    fn violation(&mut self, parent: u32, broken: &RuleViolation) -> Box<Counterexample> {
        let mut actions = self.opening.clone();
        let mut state = self.root;
        for ordinal in self.path_to(parent) {
            let Some((by, next)) = self.space.successor(&state, ordinal) else { break };
            actions.push(describe::line(&self.space, &state, by, &next));
            state = next;
        }
        actions.push(describe::last(&self.space, &state, broken.by));
        Box::new(Counterexample { rule: broken.rule.clone(), actions, states: self.figures.states })
    }
}
