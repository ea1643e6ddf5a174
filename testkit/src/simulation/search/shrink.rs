//! Shrinks a script to the fewest and simplest steps that still fail in the same way.

use std::time::Duration;

use kontiki_core::GroupId;

use super::Search;
use super::script::{Script, Step};
use crate::cluster::node;
use crate::sim::{Action, remove_ranges, subject};
use crate::simulation::finding::{Cause, Finding};
use crate::simulation::wall_clock::Stopwatch;

/// The real time after which no further script is tried.
const TIME_MAX: Duration = Duration::from_secs(30);
/// The most steps of which every pair is tried: a fault and its repair may be removable only together.
const PAIRED_STEPS_MAX: usize = 24;

struct Shrinker<'a> {
    search: &'a Search,
    seed: u64,
    steps: Vec<Step>,
    /// The assertions that follow the steps.
    ending: Vec<Step>,
    finding: Finding,
    began: Stopwatch,
}

impl Search {
    /// Returns the smallest failing script that was found, with its last assertions, and whether
    /// the time has run out.
    pub(super) fn shrink(&self, script: Script, finding: Finding) -> (Script, Finding, bool) {
        let Script { seed, steps } = script;
        let ending = match finding.cause {
            Some(Cause::Clock) => vec![Step::AssertConverged, Step::AssertIgnoresClock],
            Some(Cause::Chance | Cause::Encoding | Cause::DecodedCopy | Cause::SharedCopy) => {
                vec![Step::AssertConverged]
            }
            _ => vec![Step::Converge],
        };
        let began = Stopwatch::start();
        let mut shrinker = Shrinker { search: self, seed, steps, ending, finding, began };
        shrinker.guess();
        loop {
            let before = shrinker.steps.len();
            remove_ranges(before, |range| shrinker.try_out(|steps| drop(steps.drain(range))));
            shrinker.simplify();
            if shrinker.steps.len() == before && !shrinker.remove_pair() {
                break;
            }
        }
        (shrinker.script(&shrinker.steps), shrinker.finding, began.elapsed() > TIME_MAX)
    }
}

impl Shrinker<'_> {
    /// Tries the large steps that often succeed.
    fn guess(&mut self) {
        if let Some(culprit) = self.finding.command.clone() {
            let is_culprit = |step: &Step| matches!(step, Step::Command { command, .. } if command.labelled == culprit.labelled);
            self.try_out(|steps| steps.retain(is_culprit));
        }
        // A failure among faults depends on their timing, so that few steps can be removed. One in
        // a sequence of steps does not.
        let sequences = [Timing::Ignored, Timing::Kept].map(|it| in_sequence(&self.steps, it));
        if self.steps.len() > 1
            && !sequences.into_iter().any(|it| self.try_out(|steps| *steps = it))
        {
            self.try_out(|steps| steps.iter_mut().for_each(|step| *step = waiting(step)));
        }
    }

    fn simplify(&mut self) {
        for at in (0..self.steps.len()).rev() {
            for simpler in simpler(&self.steps[at], self.search.nodes) {
                if self.try_out(|steps| steps[at] = simpler) {
                    break;
                }
            }
            if let [Step::RunFor(first), Step::RunFor(second), ..] = self.steps[at..] {
                self.try_out(|steps| {
                    drop(steps.splice(at..at + 2, [Step::RunFor(first + second)]))
                });
            }
        }
    }

    fn remove_pair(&mut self) -> bool {
        let len = self.steps.len();
        let mut pairs = (0..len).flat_map(|second| (0..second).map(move |first| (first, second)));
        len <= PAIRED_STEPS_MAX
            && pairs.any(|(first, second)| {
                self.try_out(|steps| {
                    steps.remove(second);
                    steps.remove(first);
                })
            })
    }

    /// Applies a change if the script still fails afterwards. Returns whether it does.
    fn try_out(&mut self, change: impl FnOnce(&mut Vec<Step>)) -> bool {
        if self.began.elapsed() > TIME_MAX {
            return false;
        }
        let mut steps = self.steps.clone();
        change(&mut steps);
        match self.search.replay(&self.script(&steps), None) {
            Err(finding) if finding.kind == self.finding.kind => {
                self.steps = steps;
                self.finding = finding;
                true
            }
            _ => false,
        }
    }

    fn script(&self, steps: &[Step]) -> Script {
        Script { seed: self.seed, steps: [steps, &self.ending].concat() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Timing {
    Ignored,
    Kept,
}

/// Returns the commands one after the other on node 1, without faults. Each snapshot is restored at
/// once, and so is one before each change of a release.
fn in_sequence(steps: &[Step], timing: Timing) -> Vec<Step> {
    let first = node(1);
    let replace = |step: &Step| match step.clone() {
        Step::Command { group, release, command, .. } => {
            vec![Step::Command { group, node: first, release, command, waits: true }]
        }
        Step::Snapshot(group, _) => {
            vec![Step::Snapshot(group, first), Step::Perform(Action::Restart(first))]
        }
        Step::RestartAs { node, .. } => {
            vec![Step::Converge, Step::Snapshot(GroupId::ROOT, node), step.clone()]
        }
        Step::Activate(_, version) => vec![Step::Activate(first, version)],
        Step::RunFor(_) if timing == Timing::Kept => vec![step.clone()],
        Step::Perform(Action::New(_)) | Step::Create(..) => vec![step.clone()],
        _ => Vec::new(),
    };
    steps.iter().flat_map(replace).collect()
}

/// Returns the steps that could replace this one, the simplest first.
fn simpler(step: &Step, nodes: u64) -> Vec<Step> {
    match step.clone() {
        Step::Command { group, node: at, release, command, waits } => {
            let on_first = Step::Command { group, node: node(1), release, command, waits: true };
            let steps = [(at != node(1)).then_some(on_first), (!waits).then(|| waiting(step))];
            steps.into_iter().flatten().collect()
        }
        Step::Perform(Action::Restart(_) | Action::Isolate(_) | Action::New(_)) => Vec::new(),
        Step::Perform(action) => {
            let restarts = (1..=nodes).map(|number| Action::Restart(node(number)));
            let plain = restarts.chain(subject(&action).map(Action::Crash));
            plain.filter(|it| *it != action).map(Step::Perform).collect()
        }
        _ => Vec::new(),
    }
}

fn waiting(step: &Step) -> Step {
    let mut step = step.clone();
    if let Step::Command { waits, .. } = &mut step {
        *waits = true;
    }
    step
}
