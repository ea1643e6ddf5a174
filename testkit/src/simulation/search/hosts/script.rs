//! A script for hosts as data, which can be run again and printed as a test.

use std::fmt;
use std::time::Duration;

use kontiki_core::{GroupId, NodeId};

use super::HostSearch;
use crate::sim::{Action, Submission};
use crate::simulation::finding::{Finding, FindingKind};
use crate::simulation::hosts::{Change, World};
use crate::simulation::search::script::{call_of_action, test_of};
use crate::simulation::service::Command;

/// A call of one method of `Hosts`.
#[derive(Clone)]
pub(super) enum Step {
    Create(GroupId, NodeId, Vec<NodeId>),
    Remove(GroupId, NodeId),
    Change(GroupId, Change),
    Command(GroupId, NodeId, Command),
    Read(GroupId, NodeId),
    Snapshot(GroupId, NodeId),
    StopReplica(GroupId, NodeId),
    RunFor(u64),
    Perform(Action),
    Converge,
}

impl Step {
    pub(super) fn perform(self, world: &mut World) -> Result<(), Finding> {
        world.guard(|world| {
            match self {
                Self::Create(group, host, founders) => {
                    world.begin_create(group, host, &founders);
                }
                Self::Remove(group, host) => drop(world.cluster.remove(group, host)),
                Self::Change(group, change) => drop(world.begin_change(group, change)?),
                Self::Command(group, host, command) => {
                    world.begin_command(group, host, command)?;
                }
                Self::Read(group, host) => drop(world.ask(group, host, Submission::Read)?),
                Self::Snapshot(group, host) => {
                    let call = world.ask(group, host, Submission::Snapshot)?;
                    world.finish(call)?;
                }
                Self::StopReplica(group, host) => world.cluster.fail_replica(group, host),
                Self::RunFor(ms) => world.run_for(Duration::from_millis(ms))?,
                Self::Perform(action) => world.cluster.perform(action),
                Self::Converge => match world.converge() {
                    Err(finding) if finding.kind != FindingKind::Unavailable => {
                        return Err(finding);
                    }
                    _ => {}
                },
            }
            Ok(())
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create(group, host, founders) => {
                let founders: Vec<u64> = founders.iter().map(|id| id.get()).collect();
                write!(f, "begin_create({group}, {}, &{founders:?})", host.get())
            }
            Self::Remove(group, host) => write!(f, "remove({group}, {})", host.get()),
            Self::Change(group, change) => write!(f, "begin_change({group}, Change::{change:?})"),
            Self::Command(group, host, command) => {
                write!(f, "begin({group}, {}, {})", host.get(), command.expression())
            }
            Self::Read(group, host) => write!(f, "begin_read({group}, {})", host.get()),
            Self::Snapshot(group, host) => write!(f, "snapshot({group}, {})", host.get()),
            Self::StopReplica(group, host) => write!(f, "stop_replica({group}, {})", host.get()),
            Self::RunFor(ms) => write!(f, "run_for(Duration::from_millis({ms}))"),
            Self::Perform(Action::Calm) => f.write_str("repair()"),
            Self::Perform(action) => f.write_str(&call_of_action(action)),
            Self::Converge => f.write_str("assert_converged()"),
        }
    }
}

impl HostSearch {
    /// Returns the script as the source code of a test.
    pub(super) fn source_of(&self, seed: u64, steps: &[Step]) -> String {
        let Self { function, hosts, .. } = self;
        let start = format!("HostSimulation::new({function}).hosts({hosts}).seed({seed})");
        let steps: String = steps.iter().map(|step| format!("    hosts.{step};\n")).collect();
        test_of(seed, &format!("    let mut hosts = {start}.varied().start();\n{steps}"))
    }
}
