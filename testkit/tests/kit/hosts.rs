//! Scripts and searches of hosts with many groups.
//!
//! Tests that name thousands of groups use a few. `KONTIKI_FULL_SIZE=1` runs them with all.

mod lifecycle;
mod resources;
mod scale;
mod search;
mod sleep;
mod steps;

use std::time::Duration;

use kontiki_core::{Founding, GroupId, ReplicaId};
use kontiki_driver::sessions::Context;
use kontiki_driver::{App, Timers};
use kontiki_testkit::internal::cluster::node;
use kontiki_testkit::simulation::Outcome::{Executed, Pending};
use kontiki_testkit::simulation::Simulation;
use kontiki_testkit::simulation::hosts::{HostSimulation, Hosts};
use serde::{Deserialize, Serialize};

const THREE: &[u64] = &[1, 2, 3];
const TWO_TIMEOUTS: Duration = secs(2);

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    total: u64,
    timers: Timers<Command>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Add(u64),
    /// Adds one, in a large entry.
    Pad(String),
    /// Adds one after this many seconds.
    Later(u64),
}

impl App for Counter {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        match command {
            Command::Add(number) => self.total += number,
            Command::Pad(_) => self.total += 1,
            Command::Later(seconds) => {
                self.timers.schedule(context.time + secs(seconds), Command::Add(1));
            }
        }
        self.total
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

fn counter() -> Simulation<Counter> {
    Simulation::new(Counter::default)
}

fn total(counter: &Counter) -> u64 {
    counter.total
}

fn simulation() -> HostSimulation<Counter> {
    HostSimulation::new(counter)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn size(few: usize, full: usize) -> usize {
    if std::env::var_os("KONTIKI_FULL_SIZE").is_some() { full } else { few }
}

/// Returns the first groups of these founders that prefer host 1 as their leader.
fn led_by_1(founders: &[u64], count: usize) -> Vec<u64> {
    let founding = Founding::new("", founders.iter().copied().map(node)).expect("valid");
    let prefers_1 = |group: &u64| {
        let first =
            founding.first_membership(ReplicaId { group: GroupId(*group), member: node(1) });
        first.members()[0].priority > 0
    };
    (1..).filter(prefers_1).take(count).collect()
}

/// Starts hosts with these groups, and returns when they sleep.
fn asleep(simulation: HostSimulation<Counter>, founders: &[u64], groups: &[u64]) -> Hosts<Counter> {
    let mut hosts = simulation.start();
    hosts.run_for(millis(300));
    for group in groups {
        assert_eq!(hosts.begin_create(*group, founders[0], founders), Pending);
    }
    hosts.wait_for_sleep();
    hosts
}

/// Starts hosts with one sleeping group that host 1 leads.
fn one_group(simulation: HostSimulation<Counter>, founders: &[u64]) -> (Hosts<Counter>, u64) {
    let group = led_by_1(founders, 1)[0];
    let hosts = asleep(simulation, founders, &[group]);
    assert_eq!(hosts.current_leader(group), Some(1));
    (hosts, group)
}

/// Executes a command in each group at once, and asserts their response.
#[track_caller]
fn write_all(hosts: &mut Hosts<Counter>, groups: &[u64], host: u64, total: u64) {
    let calls: Vec<_> = groups.iter().map(|it| hosts.begin(*it, host, Command::Add(1))).collect();
    for call in calls {
        assert_eq!(hosts.finish(call), Executed(total));
    }
}

/// Asserts that these hosts do nothing for their groups for some seconds.
#[track_caller]
fn assert_idle(hosts: &mut Hosts<Counter>, idle: &[u64]) {
    let work = |hosts: &Hosts<Counter>| -> Vec<_> {
        idle.iter()
            .map(|it| hosts.counts(*it))
            .map(|it| (it.turns, it.messages, it.syncs))
            .collect()
    };
    let before = work(hosts);
    hosts.run_for(secs(5));
    assert_eq!(work(hosts), before, "turns, messages and syncs");
}
