//! A script as data, which can be run again and printed as a test.

use std::fmt::Write;
use std::time::Duration;

use kontiki_core::NodeId;

use super::{Search, Source};
use crate::sim::{Action, Submission, subject};
use crate::simulation::diagram::Diagram;
use crate::simulation::finding::Finding;
use crate::simulation::service::Command;
use crate::simulation::world::World;

#[derive(Clone)]
pub(super) struct Script {
    pub(super) seed: u64,
    pub(super) steps: Vec<Step>,
}

/// A call of one method of `Group`. Releases are numbered from 0.
#[derive(Clone)]
pub(super) enum Step {
    Command {
        node: NodeId,
        release: usize,
        command: Command,
        waits: bool,
    },
    Read {
        node: NodeId,
        release: usize,
    },
    RunFor(u64),
    Perform(Action),
    Repair,
    Snapshot(NodeId),
    RestartAs {
        node: NodeId,
        release: usize,
    },
    Activate(NodeId, u32),
    /// `assert_converged` without its replays, which only a failure by chance needs.
    Converge,
    AssertConverged,
    AssertIgnoresClock,
}

impl Step {
    /// Returns the nodes that must exist.
    fn nodes(&self) -> Vec<NodeId> {
        match self {
            Self::Command { node, .. }
            | Self::Read { node, .. }
            | Self::RestartAs { node, .. }
            | Self::Snapshot(node)
            | Self::Activate(node, _) => vec![*node],
            Self::Perform(Action::New(_)) => Vec::new(),
            Self::Perform(Action::Cut((from, to))) => vec![*from, *to],
            Self::Perform(Action::Split(left, right)) => [&left[..], right].concat(),
            Self::Perform(action) => subject(action).into_iter().collect(),
            Self::RunFor(_)
            | Self::Repair
            | Self::Converge
            | Self::AssertConverged
            | Self::AssertIgnoresClock => Vec::new(),
        }
    }

    /// Returns whether `Group` accepts this step now.
    pub(super) fn is_possible(&self, world: &World) -> bool {
        let ids = world.cluster.ids();
        self.nodes().iter().all(|node| ids.contains(node))
    }
}

impl Search {
    pub(super) fn start(&self, seed: u64, diagram: Option<&Diagram>) -> Result<World, Finding> {
        World::start((self.releases[0].make)(), self.nodes, seed, diagram)
    }

    /// Runs a script. One with an impossible step does not fail.
    pub(super) fn replay(&self, script: &Script, diagram: Option<&Diagram>) -> Result<(), Finding> {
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
                Step::Command { node, command, waits, .. } => {
                    let call = world.callers().begin_command(node, command)?;
                    if waits {
                        world.finish(call)?;
                    }
                }
                Step::Read { node, .. } => drop(world.ask(node, Submission::Read)?),
                Step::RunFor(ms) => world.run_for(Duration::from_millis(ms))?,
                Step::Perform(action) => world.perform(action),
                Step::Repair => world.cluster.repair_all(),
                Step::Snapshot(node) => drop(world.snapshot(node)?),
                Step::RestartAs { node, release } => {
                    world.restart_as(node, (self.releases[release].make)())?;
                }
                Step::Activate(node, version) => drop(world.activate(node, version)?),
                Step::Converge => world.converge()?,
                Step::AssertConverged => world.assert_converged()?,
                Step::AssertIgnoresClock => world.assert_ignores_clock()?,
            }
            Ok(())
        })
    }

    /// Returns the script as the source code of a test.
    pub(super) fn source_of(&self, script: &Script) -> String {
        let mut body =
            format!("    let mut group = {}().seed({}).start();\n", self.function(0), script.seed);
        for step in &script.steps {
            let _ = writeln!(body, "    group.{};", self.call_of(step));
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
        match step {
            Step::Command { node, release, command, waits } => {
                let method = if *waits { "execute" } else { "begin" };
                format!("{}{method}({}, {})", typed(*release), node.get(), command.expression())
            }
            Step::Read { node, release } => {
                format!("{}read({}, |_| ())", typed(*release), node.get())
            }
            Step::RunFor(ms) => format!("run_for(Duration::from_millis({ms}))"),
            Step::Perform(action) => call_of_action(action),
            Step::Repair => "repair()".into(),
            Step::Snapshot(node) => format!("snapshot({})", node.get()),
            Step::RestartAs { node, release } => {
                format!("restart_as({}, {}())", node.get(), self.function(*release))
            }
            Step::Activate(node, version) => format!("activate_version({}, {version})", node.get()),
            Step::Converge | Step::AssertConverged => "assert_converged()".into(),
            Step::AssertIgnoresClock => "assert_ignores_clock()".into(),
        }
    }

    fn function(&self, release: usize) -> String {
        self.releases[release].function_or(["simulation", "next_release"][release])
    }
}

/// Returns a test with this body, and the imports that it needs.
pub(super) fn test_of(seed: u64, body: &str) -> String {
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
    pub(super) fn function_or(&self, name: &str) -> String {
        if self.is_closure() { name.into() } else { path(self.function).replacen('<', "::<", 1) }
    }

    fn is_closure(&self) -> bool {
        self.function.contains("{{closure}}")
    }
}

pub(super) fn call_of_action(action: &Action) -> String {
    let numbers = |ids: &[NodeId]| ids.iter().map(|id| id.get()).collect::<Vec<_>>();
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
