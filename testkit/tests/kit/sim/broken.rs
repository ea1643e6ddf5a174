//! The simulator detects faulty state machines and disks.

use std::io::{Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki_core::{Entry, Index, Payload};
use kontiki_driver::StateMachine;
use kontiki_testkit::sim::{self, Cluster, Faults, Plan, StateMedium, Violation};

/// The fault of a state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    None,
    /// The state depends on something that differs between nodes.
    Nondeterministic,
    /// A snapshot does not contain the whole state.
    Forgetful,
    /// The machine reports a lower applied index.
    Modest,
}

/// Counts commands.
struct Count {
    count: u64,
    hidden: u64,
    applied: Index,
    flaw: Flaw,
    chance: Arc<AtomicU64>,
}

impl StateMachine for Count {
    type Response = u64;
    type Error = std::io::Error;

    fn applied(&self) -> Index {
        if self.flaw == Flaw::Modest { Index(self.applied.0 / 2) } else { self.applied }
    }

    fn apply(&mut self, entries: &[Entry], counts: &mut Vec<u64>) -> Result<(), Self::Error> {
        for entry in entries {
            self.applied = entry.index;
            if let Payload::Command(_) = entry.payload {
                self.count += 1;
                self.hidden += 1;
                if self.flaw == Flaw::Nondeterministic {
                    self.hidden += self.chance.fetch_add(1, Ordering::Relaxed);
                }
                counts.push(self.count);
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
        let mut bytes = self.count.to_le_bytes().to_vec();
        bytes.extend_from_slice(&self.hidden.to_le_bytes());
        Ok(Box::new(Cursor::new(bytes)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Self::Error> {
        let (mut count, mut hidden) = ([0; 8], [0; 8]);
        state.read_exact(&mut count)?;
        state.read_exact(&mut hidden)?;
        (self.count, self.applied) = (u64::from_le_bytes(count), applied);
        self.hidden = if self.flaw == Flaw::Forgetful { 0 } else { u64::from_le_bytes(hidden) };
        Ok(())
    }
}

fn run(seed: u64, flaw: Flaw) -> Result<sim::Report, Violation> {
    let chance = Arc::new(AtomicU64::new(0));
    let make = move || {
        let (applied, chance) = (Index::ZERO, Arc::clone(&chance));
        Count { count: 0, hidden: 0, applied, flaw, chance }
    };
    Cluster::new(seed, make).with_commands(|_| "one more".into()).run()
}

fn found(flaw: Flaw) -> String {
    let violation = (1..20).find_map(|seed| run(seed, flaw).err());
    violation.expect("one of twenty seeds detects the fault").reason
}

#[test]
fn accepts_a_correct_state_machine() {
    let compared = [1, 2, 3].map(|seed| run(seed, Flaw::None).expect("it is correct").compared);
    assert!(compared.iter().sum::<u64>() > 30 && !compared.contains(&0), "{compared:?}");
}

#[test]
fn detects_a_nondeterministic_state_machine() {
    let reason = found(Flaw::Nondeterministic);
    assert!(reason.starts_with("equal state at equal index: the states of"), "{reason}");
}

#[test]
fn detects_an_incomplete_snapshot() {
    let reason = found(Flaw::Forgetful);
    assert!(reason.starts_with("equal state at equal index: the states of"), "{reason}");
}

#[test]
fn detects_a_wrong_applied_index() {
    let reason = found(Flaw::Modest);
    assert!(reason.contains("the state machine of"), "{reason}");
}

fn lying(seed: u64) -> Plan {
    let faults = Faults::named("power,crash").expect("known faults");
    let mut plan = sim::plan(seed, &faults, Some(3));
    (plan.settings.lying_disk, plan.settings.fault_phase_ms) = (true, 6000);
    plan.actions.retain(|(at, _)| *at <= 6000);
    plan
}

#[test]
#[ignore = "slow: shrinks a long run"]
fn detects_a_disk_that_ignores_syncs_and_shrinks_the_plan() {
    let broken = (1..20).find_map(|seed| {
        let plan = lying(seed);
        let violation = sim::run(&plan).err()?;
        (plan.actions.len() > 10).then_some((plan, violation))
    });
    let (plan, violation) = broken.expect("one of twenty seeds detects the fault");
    let (short, violation) = sim::shrink(&plan, violation);
    assert!(violation.reason.starts_with("durability: "), "{violation}");
    assert!(short.actions.len() <= 3, "{short}");
    let again: Plan = short.to_string().parse().expect("the text is a valid plan");
    assert_eq!(sim::run(&again), Err(violation));
}

#[test]
#[ignore = "slow: searches many seeds"]
fn detects_a_state_that_is_reported_durable_too_early() {
    let faults = Faults::named("power").expect("a known fault");
    let broken = (1..20).find_map(|seed| {
        let mut plan = sim::plan(seed, &faults, Some(3));
        (plan.settings.state, plan.settings.snapshot_entries) = (StateMedium::LyingDisk, 5);
        sim::run(&plan).err()
    });
    let violation = broken.expect("one of twenty seeds detects the fault");
    assert!(
        violation.reason.contains("the state machine has applied entries up to"),
        "{violation}"
    );
}
