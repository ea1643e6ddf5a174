//! A script as data, which can be run again and printed as a test.

use std::fmt::Write;
use std::time::Duration;

use kontiki_core::{GroupId, NodeId};

use super::{Search, Source};
use crate::sim::{Action, Layout, Setup, subject};
use crate::simulation::calls::CALL_TIMEOUT;
use crate::simulation::diagram::Diagram;
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::hosts::{Change, varied};
use crate::simulation::service::Command;
use crate::simulation::world::World;

#[derive(Clone)]
pub(super) struct Script {
    pub(super) seed: u64,
    pub(super) steps: Vec<Step>,
}

/// A call of one method of `Group` or `Hosts`. Releases are numbered from 0.
#[derive(Clone)]
pub(super) enum Step {
    Command {
        group: GroupId,
        node: NodeId,
        release: usize,
        command: Command,
        waits: bool,
    },
    Read {
        group: GroupId,
        node: NodeId,
        release: usize,
    },
    Snapshot(GroupId, NodeId),
    RunFor(u64),
    Perform(Action),
    Repair,
    RestartAs {
        node: NodeId,
        release: usize,
    },
    Activate(NodeId, u32),
    Create(GroupId, NodeId, Vec<NodeId>),
    Change(GroupId, Change),
    StopReplica(GroupId, NodeId),
    Remove(GroupId, NodeId),
    /// `assert_converged` without its replays, which only a failure by chance needs.
    Converge,
    AssertConverged,
    AssertIgnoresClock,
}

impl Step {
    /// Returns whether the method accepts this step now: its nodes must exist.
    pub(super) fn is_possible(&self, world: &World) -> bool {
        let nodes = match self {
            Self::Command { node, .. }
            | Self::Read { node, .. }
            | Self::RestartAs { node, .. }
            | Self::Snapshot(_, node)
            | Self::Activate(node, _) => vec![*node],
            Self::Remove(_, node) => return world.simulator.is_up(*node),
            Self::Perform(Action::New(_)) => return true,
            Self::Perform(Action::Cut((from, to))) => vec![*from, *to],
            Self::Perform(Action::Split(left, right)) => [&left[..], right].concat(),
            Self::Perform(action) => subject(action).into_iter().collect(),
            _ => return true,
        };
        let ids = world.simulator.ids();
        nodes.iter().all(|node| ids.contains(node))
    }
}

impl Search {
    pub(super) fn start(&self, seed: u64, diagram: Option<Diagram>) -> Result<World, Finding> {
        let setup = Setup::new(self.layout, self.nodes, seed, CALL_TIMEOUT);
        let setup = if self.layout == Layout::Hosts { varied(setup) } else { setup };
        let make = &self.releases[0].make;
        World::start(make(), Some(make.clone()), setup, diagram)
    }

    /// Runs a script. One with an impossible step does not fail.
    pub(super) fn replay(&self, script: &Script, diagram: Option<Diagram>) -> Result<(), Finding> {
        let mut world = self.start(script.seed, diagram)?;
        for step in &script.steps {
            if !step.is_possible(&world) {
                break;
            }
            self.perform(&mut world, step.clone())?;
        }
        Ok(())
    }

    pub(super) fn perform(&self, world: &mut World, step: Step) -> Result<(), Finding> {
        world.guard(|world| {
            match step {
                Step::Command { group, node, command, waits, .. } => {
                    let call = world.begin_command(group, node, command)?;
                    if waits {
                        world.finish(call)?;
                    }
                }
                Step::Read { group, node, .. } => {
                    let call = world.begin_read(group, node)?;
                    if group == GroupId::ROOT {
                        world.finish(call)?;
                    }
                }
                Step::Snapshot(group, node) => drop(world.snapshot(group, node)?),
                Step::RunFor(ms) => world.run_for(Duration::from_millis(ms))?,
                Step::Perform(action) => world.perform(action),
                Step::Repair => world.simulator.repair_all(),
                Step::RestartAs { node, release } => {
                    world.restart_as(node, (self.releases[release].make)())?;
                }
                Step::Activate(node, version) => drop(world.activate(node, version)?),
                Step::Create(group, node, founders) => {
                    drop(world.begin_create(group, node, &founders))
                }
                Step::Change(group, change) => drop(world.begin_change(group, change)?),
                Step::StopReplica(group, node) => world.simulator.fail_replica(group, node),
                Step::Remove(group, node) => drop(world.simulator.remove(group, node)),
                Step::Converge => match world.converge() {
                    // A damaged host may stay down, while the groups on the other hosts continue.
                    Err(Finding { kind: FindingKind::Unavailable, .. }) if !world.has_root() => {}
                    result => result?,
                },
                Step::AssertConverged => world.assert_converged()?,
                Step::AssertIgnoresClock => world.assert_ignores_clock()?,
            }
            Ok(())
        })
    }

    /// Returns the script as the source code of a test.
    pub(super) fn source_of(&self, script: &Script) -> String {
        let (function, nodes, seed) = (self.function(0), self.nodes, script.seed);
        let (name, start) = match self.layout {
            Layout::Nodes => ("group", format!("{function}().seed({seed})")),
            Layout::Hosts => (
                "hosts",
                format!("HostSimulation::new({function}).hosts({nodes}).seed({seed}).varied()"),
            ),
        };
        let mut body = format!("    let mut {name} = {start}.start();\n");
        for step in &script.steps {
            let _ = writeln!(body, "    {name}.{};", self.call_of(step));
        }
        let is_unnamed = self.releases.iter().any(Source::is_closure);
        let note = if is_unnamed {
            "// Move the closure that returns the simulation into a function.\n"
        } else {
            ""
        };
        format!("{note}{}", test_of(script.seed, &body))
    }

    fn call_of(&self, step: &Step) -> String {
        let typed = |release: usize| match release {
            0 => String::new(),
            _ => format!("as_release::<{}>().", path(self.releases[release].service)),
        };
        // A step on hosts names the group first.
        let place = |group: &GroupId, node: &NodeId| match *group {
            GroupId::ROOT => node.get().to_string(),
            _ => format!("{group}, {}", node.get()),
        };
        match step {
            Step::Command { group, node, release, command, waits } => {
                let method = if *waits { "execute" } else { "begin" };
                format!(
                    "{}{method}({}, {})",
                    typed(*release),
                    place(group, node),
                    command.expression()
                )
            }
            Step::Read { group: GroupId::ROOT, node, release } => {
                format!("{}read({}, |_| ())", typed(*release), node.get())
            }
            Step::Read { group, node, .. } => format!("begin_read({})", place(group, node)),
            Step::Snapshot(group, node) => format!("snapshot({})", place(group, node)),
            Step::RunFor(ms) => format!("run_for(Duration::from_millis({ms}))"),
            Step::Perform(action) => call_of_action(action),
            Step::Repair => "repair()".into(),
            Step::RestartAs { node, release } => {
                format!("restart_as({}, {}())", node.get(), self.function(*release))
            }
            Step::Activate(node, version) => format!("activate_version({}, {version})", node.get()),
            Step::Create(group, node, founders) => {
                format!("begin_create({}, &{:?})", place(group, node), numbers(founders))
            }
            Step::Change(group, change) => format!("begin_change({group}, Change::{change:?})"),
            Step::StopReplica(group, node) => format!("stop_replica({})", place(group, node)),
            Step::Remove(group, node) => format!("remove({})", place(group, node)),
            Step::Converge | Step::AssertConverged => "assert_converged()".into(),
            Step::AssertIgnoresClock => "assert_ignores_clock()".into(),
        }
    }

    fn function(&self, release: usize) -> String {
        self.releases[release].function_or(["simulation", "next_release"][release])
    }
}

/// Returns a test with this body, and the imports that it needs.
fn test_of(seed: u64, body: &str) -> String {
    let imports = [
        (", Change::", "    use kontiki_testkit::simulation::hosts::Change;\n"),
        ("= HostSimulation::", "    use kontiki_testkit::simulation::hosts::HostSimulation;\n"),
        ("parse(r", "    use kontiki_testkit::simulation::parse;\n"),
        (".run_for(", "    use std::time::Duration;\n"),
    ];
    let imports: String = imports.iter().filter(|it| body.contains(it.0)).map(|it| it.1).collect();
    format!("#[test]\nfn seed_{seed}() {{\n{imports}{body}}}\n")
}

/// Returns the path of an item as the crate of the running program writes it.
fn path(name: &str) -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_stem().unwrap_or_default().to_string_lossy().replace('-', "_");
    // Cargo appends a hash to the name of a test.
    let names = [&program[..], program.rsplit_once('_').map_or("", |(name, _)| name)];
    let local = |path: &str| match path.split_once("::") {
        Some((root, rest)) if names.contains(&root) => format!("crate::{rest}"),
        _ => path.replace("simulation::service::", "simulation::"),
    };
    name.split_inclusive(['<', ' ']).map(local).collect()
}

impl Source {
    /// Returns the path of the function that returns the simulation, or `name` for a closure.
    fn function_or(&self, name: &str) -> String {
        if self.is_closure() { name.into() } else { path(self.function).replacen('<', "::<", 1) }
    }

    fn is_closure(&self) -> bool {
        self.function.contains("{{closure}}")
    }
}

fn numbers(ids: &[NodeId]) -> Vec<u64> {
    ids.iter().map(|id| id.get()).collect()
}

fn call_of_action(action: &Action) -> String {
    let (method, node) = match action {
        Action::Crash(node) => ("crash", node),
        Action::PowerCut(node) => ("cut_power", node),
        Action::Restart(node) => ("restart", node),
        Action::Pause(node) => ("pause", node),
        Action::Resume(node) => ("resume", node),
        Action::Isolate(node) => ("isolate", node),
        Action::Stall(node) => ("stall_disk", node),
        Action::Work(node) => ("repair_disk", node),
        Action::Heal => return "heal()".into(),
        Action::Cut((from, to)) => return format!("cut({}, {})", from.get(), to.get()),
        Action::Split(left, right) => {
            return format!("partition(&{:?}, &{:?})", numbers(left), numbers(right));
        }
        other => return format!("perform(\"{other}\")"),
    };
    format!("{method}({})", node.get())
}
