//! Visits every world of a scenario. From each, it lets the faults end, and checks the invariants of the
//! supervisor on the group that has come to rest.

use std::collections::VecDeque;
use std::fmt::Write;

use rustc_hash::FxHashSet;

use super::node::{Code, Conduct, Entry, Fate, MEMBERS, Node, State};
use super::nodes::{Input, NodeRef, Nodes, Output};
use super::world::{Budget, Faults, World, peers_of};
use crate::app::entry::{Contents, Control};
use crate::app::supervisor::duties::{Duty, EffectResult};

/// The number of turns in which each member must come to serve, once the faults have ended.
const ROUNDS: usize = 12;

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) codes: [Code; 3],
    pub(super) commands: usize,
    pub(super) budget: Budget,
    /// The most steps before the faults end.
    pub(super) steps: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    ResultDiscarded,
    MajorityOverruled,
    /// A member does not serve, although a majority has the same state.
    OutOfService,
    /// No member serves, for a reason that the comment of the supervisor gives.
    Stopped(Excuse),
    /// Members serve different states, and no check is due.
    Undetected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excuse {
    /// A member that has restarted, or has lost an execution to a snapshot, may have acknowledged a command.
    Doubt,
    /// The member that has overruled the majority differs from its previous run, which no majority has outvoted.
    ChangedPast,
    /// An operator has made the majority skip a command that a member has executed.
    Skip,
}

struct Search<'a> {
    scenario: &'a Scenario,
    /// The violations that this search does not look for.
    ignored: &'a [Violation],
    nodes: Nodes,
    /// The groups whose way to rest was checked already.
    settled: FxHashSet<([NodeRef; 3], bool, Faults)>,
}

/// The step that has led to a world: the number of the world before it, the member, and its name.
type Origin = (usize, Option<usize>, &'static str);

impl Scenario {
    /// Returns the number of worlds, or a violation with the shortest story that leads to it.
    pub(super) fn search(&self, ignored: &[Violation]) -> Result<usize, (Violation, String)> {
        let mut search = Search {
            scenario: self,
            ignored,
            nodes: Nodes::default(),
            settled: FxHashSet::default(),
        };
        let first = World {
            log: Vec::new(),
            nodes: [0, 1, 2].map(|at| search.nodes.add(Node::new(MEMBERS[at], self.codes[at]))),
            commands: 0..self.commands,
            delayed: None,
            needs_check: false,
            budget: self.budget,
            faults: Faults::default(),
        };
        let mut origins: Vec<Origin> = vec![(0, None, "the start")];
        let mut seen = FxHashSet::default();
        let mut queue = VecDeque::from([(0, 0, first)]);
        while let Some((number, steps, world)) = queue.pop_front() {
            let mut at_rest = world.clone();
            if let Err(violation) = search.settle(&mut at_rest) {
                return Err((violation, search.tell(&origins, number, &at_rest)));
            }
            if steps == self.steps {
                continue;
            }
            for (next, member, step) in world.successors(&mut search.nodes) {
                if seen.insert(search.without_past(&next)) {
                    queue.push_back((origins.len(), steps + 1, next));
                    origins.push((number, member, step));
                }
            }
        }
        Ok(origins.len())
    }
}

impl Search<'_> {
    /// Removes the entries that no member will apply again, so that more worlds are equal.
    fn without_past(&self, world: &World) -> World {
        let mut world = world.clone();
        if world.budget.restarts == 0 {
            let applied = world.nodes.map(|node| self.nodes.get(node).applied);
            world.log.drain(..applied.into_iter().min().unwrap_or_default());
        }
        world
    }

    /// Lets the members take turns without any fault, and judges the result.
    fn settle(&mut self, world: &mut World) -> Result<(), Violation> {
        let mut visited = Vec::new();
        for _ in 0..ROUNDS {
            self.catch_up(world);
            let key = (world.nodes, world.needs_check, world.faults);
            if visited.contains(&key) {
                break;
            }
            if !self.settled.insert(key) {
                return Ok(());
            }
            visited.push(key);
            if world.needs_check {
                let check = self.nodes.add_entry(Entry::Check);
                world.append(&self.nodes, &[check]);
            }
            for at in 0..MEMBERS.len() {
                for duty in [
                    Duty::Report,
                    Duty::Reject,
                    Duty::Confirm,
                    Duty::Skip,
                    Duty::Rest,
                    Duty::Repair,
                ] {
                    self.catch_up(world);
                    self.perform(world, at, duty);
                }
            }
        }
        self.catch_up(world);
        self.judge(world).find(|violation| !self.ignored.contains(violation)).map_or(Ok(()), Err)
    }

    fn catch_up(&mut self, world: &mut World) {
        for node in &mut world.nodes {
            for entry in &world.log[self.nodes.get(*node).applied..] {
                *node = self.nodes.after(*node, Input::Apply(*entry));
            }
        }
    }

    fn perform(&mut self, world: &mut World, at: usize, duty: Duty) {
        let nodes = &mut self.nodes;
        let output;
        (world.nodes[at], output) = nodes.step(world.nodes[at], Input::Begin(duty));
        let input = match output {
            Output::Nothing | Output::Reply(_) => return,
            Output::Propose(entries) => return world.propose(nodes, at, duty, &entries),
            Output::Check => {
                let check = nodes.add_entry(Entry::Check);
                return world.propose(nodes, at, duty, &[check]);
            }
            Output::Poll(commands) => {
                let replies = peers_of(at).into_iter().filter_map(|peer| {
                    let output;
                    (world.nodes[peer], output) =
                        nodes.step(world.nodes[peer], Input::Poll(commands.clone()));
                    let Output::Reply(reply) = output else { return None };
                    Some((MEMBERS[peer], reply))
                });
                Input::End(duty, EffectResult::Polled(replies.collect()))
            }
            Output::Fetch => {
                let peers = peers_of(at).map(|peer| (MEMBERS[peer], world.nodes[peer]));
                let refusal =
                    |(member, node)| Some((member, nodes.get(node).supervisor.evidence()?));
                let refused =
                    EffectResult::NotFetched(peers.into_iter().filter_map(refusal).collect());
                let source = peers.into_iter().find(|(_, node)| nodes.get(*node).can_snapshot());
                source.map_or(Input::End(duty, refused), |(_, node)| Input::Install(node))
            }
        };
        world.nodes[at] = nodes.after(world.nodes[at], input);
    }

    fn judge(&self, world: &World) -> impl Iterator<Item = Violation> {
        let nodes = world.nodes.map(|node| self.nodes.get(node));
        let served =
            Vec::from_iter(nodes.iter().filter(|node| node.serves()).map(|node| node.state));
        // A release that changes the past stays out of service, unless it computes the state of the group.
        let counts = |node: &&&Node| !node.has_changed_the_past() || served.contains(&node.state);
        let counted = Vec::from_iter(nodes.iter().filter(counts));
        let is_shared =
            |node: &&Node| counted.iter().filter(|other| other.state == node.state).count() > 1;
        let majority = Vec::from_iter(counted.iter().map(|node| **node).filter(is_shared));
        let is_out = !majority.is_empty() && counted.iter().any(|node| !node.serves());
        let excuse = excuse(nodes, &majority).filter(|_| served.is_empty());
        let is_settled =
            |node: &&&Node| node.can_snapshot() && node.supervisor.undecided().next().is_none();
        let saved = nodes.iter().filter(is_settled).map(|node| node.state);
        let kept = Vec::from_iter(served.iter().copied().chain(saved));
        let is_discarded = nodes.iter().any(|node| {
            let may_lose = |command| may_lose(node, command, nodes, world.faults);
            let stays = |shown: &State| kept.iter().all(|kept| may_end_as(*shown, *kept, may_lose));
            !node.released.iter().all(stays)
        });
        let checks = [
            (Violation::Undetected, served.iter().any(|state| *state != served[0])),
            (Violation::ResultDiscarded, is_discarded),
            (excuse.map_or(Violation::OutOfService, Violation::Stopped), is_out),
            (Violation::MajorityOverruled, self.is_majority_overruled(nodes, world.faults)),
        ];
        checks.into_iter().filter(|(_, is_violated)| *is_violated).map(|(violation, _)| violation)
    }

    /// Returns whether a majority has executed the first command with the right state, and has lost it.
    fn is_majority_overruled(&self, nodes: [&Node; 3], faults: Faults) -> bool {
        let errs = |code: &Code| {
            code.conduct.iter().any(|it| matches!(it, Conduct::Errs | Conduct::ErrsOnce))
        };
        let executors = nodes.iter().filter(|node| node.first_fates[0] == Fate::Executed);
        executors.count() > 1
            && nodes.iter().any(|node| node.serves() && node.state[0] == Fate::NotExecuted)
            && !faults.has_lost_veto
            && !self.scenario.codes.iter().any(errs)
    }

    /// Describes the steps up to a world, and the group at rest after it.
    fn tell(&self, origins: &[Origin], mut number: usize, at_rest: &World) -> String {
        let mut steps = Vec::new();
        while number > 0 {
            let (before, member, step) = origins[number];
            steps.push(member.map_or(step.to_owned(), |at| format!("{} {step}", MEMBERS[at])));
            number = before;
        }
        steps.reverse();
        let mut story =
            format!("{:?}\nsteps: {}\nthe log at rest:", self.scenario, steps.join("; "));
        for (index, entry) in (1..).zip(&at_rest.log) {
            _ = write!(story, "\n  {index}: {}", describe(self.nodes.entry(*entry)));
        }
        for (member, node) in MEMBERS.iter().zip(at_rest.nodes.map(|node| self.nodes.get(node))) {
            let Node { state, released, supervisor, .. } = node;
            _ = write!(
                story,
                "\n{member} has {state:?}, has shown {released:?}, and is {:?}",
                supervisor.standing()
            );
        }
        story
    }
}

/// Returns the reason why the members that have the same state may not keep it.
fn excuse(nodes: [&Node; 3], majority: &[&Node]) -> Option<Excuse> {
    let is_overruled = majority.iter().all(|node| node.is_overruled());
    let has_skipped = majority.iter().any(|node| node.code.conduct.contains(&Conduct::Skips));
    let lacks_vote = majority.iter().any(|node| node.supervisor.has_open_skip());
    let has_more = |node: &&Node| {
        let mut fates = majority.iter().flat_map(|other| node.state.into_iter().zip(other.state));
        fates.any(|fates| matches!(fates, (Fate::Executed | Fate::Wrong, Fate::NotExecuted)))
    };
    let has_executor = nodes.iter().any(has_more);
    // Excuse: stopped group.
    let excuses = [
        (Excuse::ChangedPast, is_overruled && nodes.iter().any(|node| node.needs_other_release())),
        (Excuse::Skip, has_executor && has_skipped && (is_overruled || lacks_vote)),
        (Excuse::Doubt, nodes.iter().any(|node| node.has_doubt())),
    ];
    excuses.into_iter().find(|(_, applies)| *applies).map(|(excuse, _)| excuse)
}

/// Returns whether the fault model allows the rejection of a command that this member has acknowledged: a majority has
/// panicked or erred up to that command at its first attempt, and the member has failed or was cut off before its veto.
fn may_lose(node: &Node, command: usize, nodes: [&Node; 3], faults: Faults) -> bool {
    let is_faulty = |fate: &Fate| matches!(fate, Fate::NotExecuted | Fate::Wrong);
    let panics = nodes.iter().filter(|node| node.first_fates[..=command].iter().any(is_faulty));
    let has_failed = faults.has_silence || faults.has_restart || faults.has_lost_veto;
    // Excuse: lost veto.
    panics.count() > 1 && has_failed && !node.code.is_late
}

/// Returns whether the fault model allows a group to keep this state, after a result has shown that one.
fn may_end_as(shown: State, kept: State, may_lose: impl Fn(usize) -> bool) -> bool {
    let mut fates = shown.into_iter().zip(kept).enumerate();
    match fates.find(|(_, (shown, kept))| ![Fate::Unreached, *kept].contains(shown)) {
        None => true,
        // Excuse: unnoticed mistake. The comparison had not finished, or a majority has copied the mistake.
        Some((_, (Fate::Wrong, _) | (Fate::Executed, Fate::Wrong))) => true,
        Some((command, (Fate::Executed, _))) => may_lose(command),
        // A rejection is final.
        Some(_) => false,
    }
}

fn describe(entry: &Entry) -> String {
    let Entry::Proposed(bytes) = entry else { return format!("{entry:?}") };
    match Contents::control(bytes) {
        Some(Control::Report { node, check, .. }) => format!("the report of {node} on {check}"),
        Some(control) => format!("{control:?}"),
        None => "a vote".to_owned(),
    }
}
