//! Scripts and searches of a `StateMachine`, with and without sessions.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io::{Cursor, Read};

use bytes::Bytes;
use kontiki_core::{Entry, Index, Payload};
use kontiki_driver::sessions::{Answer, Sessions};
use kontiki_driver::{StateMachine, codec};
use kontiki_testkit::simulation::Outcome::Executed;
use kontiki_testkit::simulation::{Dice, Machine, Search, Simulation, WithSessions};

use crate::simulation::{assert_contains, panic_of};

type Failure = Box<dyn std::error::Error>;

/// Counts each command. Its snapshots have the order of a hash map.
#[derive(Default)]
struct Counts {
    counts: HashMap<Vec<u8>, usize>,
    applied: Index,
    /// The bug: the response depends on the position in the batch.
    sees_batches: bool,
}

impl StateMachine for Counts {
    type Response = usize;
    type Error = Failure;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<usize>) -> Result<(), Failure> {
        for (at, entry) in entries.iter().enumerate() {
            self.applied = entry.index;
            if let Payload::Command(command) = &entry.payload {
                let count = self.counts.entry(command.to_vec()).or_default();
                *count += 1;
                responses.push(if self.sees_batches { at } else { *count });
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Failure> {
        Ok(Box::new(Cursor::new(codec::encode(&self.counts)?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        (self.counts, self.applied) = (codec::decode(&bytes)?, applied);
        Ok(())
    }
}

/// Counts commands in sessions. Its snapshots may lack the table.
#[derive(Default)]
struct Once {
    count: u8,
    sessions: Sessions,
    applied: Index,
    forgets_sessions: bool,
}

impl StateMachine for Once {
    type Response = Answer;
    type Error = Failure;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), Failure> {
        for entry in entries {
            self.applied = entry.index;
            answers.extend(self.sessions.apply(entry, |_, _| {
                self.count = self.count.wrapping_add(1);
                Ok::<_, Infallible>(Bytes::from(vec![self.count]))
            })?);
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Failure> {
        let sessions = (!self.forgets_sessions).then_some(&self.sessions);
        Ok(Box::new(Cursor::new(codec::encode(&(self.count, sessions))?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        let (count, sessions): (u8, Option<Sessions>) = codec::decode(&bytes)?;
        *self = Self { count, sessions: sessions.unwrap_or_default(), applied, ..*self };
        Ok(())
    }
}

/// Keeps its applied index in its snapshots, as a database does.
#[derive(Default)]
struct Indexed {
    count: u64,
    applied: Index,
    /// The bug: a restored state has lost its count.
    forgets_count: bool,
}

impl StateMachine for Indexed {
    type Response = ();
    type Error = Failure;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<()>) -> Result<(), Failure> {
        for entry in entries {
            self.applied = entry.index;
            if let Payload::Command(_) = entry.payload {
                self.count += 1;
                responses.push(());
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Failure> {
        Ok(Box::new(Cursor::new(codec::encode(&(self.count, self.applied))?)))
    }

    fn restore(&mut self, _: Index, state: &mut dyn Read) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        (self.count, self.applied) = codec::decode(&bytes)?;
        if self.forgets_count {
            self.count = 0;
        }
        Ok(())
    }
}

fn counts() -> Simulation<Machine<Counts>> {
    Simulation::of_machine(Counts::default).compare_by(|machine| machine.counts.clone())
}

fn once() -> Simulation<WithSessions<Once>> {
    Simulation::with_sessions(Once::default)
}

fn letters(dice: &mut Dice) -> Vec<u8> {
    vec![b'a' + dice.below(9) as u8]
}

#[test]
fn both_kinds_are_scripted() {
    assert_contains(
        &panic_of(|| Simulation::of_machine(Once::default)),
        &["`Simulation::with_sessions`"],
    );
    let mut group = counts().start();
    assert_eq!(group.execute(1, "a".into()), Executed(1));
    group.restart_as(2, counts());
    assert_eq!(group.execute(2, "a".into()), Executed(2));
    assert_eq!(group.read(3, |machine| machine.counts.len()), Executed(1));
    let mut group = once().start();
    group.crash(1);
    assert_eq!(group.execute(2, Vec::new()), Executed(vec![1]));
    group.assert_converged();
}

#[test]
#[ignore = "slow: searches many seeds"]
fn correct_machines_pass() {
    assert!(Search::new(counts, letters).seeds(5..=12).run().commands > 100);
    assert!(Search::new(once, letters).seeds(5..=12).run().commands > 100);
}

#[test]
fn a_snapshot_may_contain_its_applied_index() {
    let search = Search::new(|| Simulation::of_machine(Indexed::default), letters);
    assert!(search.seeds(5..=8).run().commands > 50);
}

#[test]
fn a_state_is_compared_after_an_entry_without_a_command() {
    let make = || Indexed { forgets_count: true, ..Indexed::default() };
    let failure = panic_of(|| {
        let mut group = Simulation::of_machine(make).start();
        assert_eq!(group.execute(1, "a".into()), Executed(()));
        group.elect(2);
        group.assert_converged();
        assert_eq!(group.snapshot(3), Executed(()));
        group.restart(3);
        group.assert_converged();
    });
    assert_contains(&failure, &["in the snapshot of entry", "restored from a snapshot that lacks"]);
}

#[test]
fn snapshots_are_compared_by_default() {
    let search = Search::new(|| Simulation::of_machine(Counts::default), letters);
    let failure = search.try_run().expect_err("the snapshots differ");
    assert_contains(&failure.to_string(), &["`snapshot[", "`compare_by`", "\".to_vec());"]);
}

#[test]
fn a_response_that_depends_on_the_batch_is_found() {
    let make = || Counts { sees_batches: true, ..Counts::default() };
    let search = Search::new(move || Simulation::of_machine(make), |_| "a".into());
    let failure = search.try_run().expect_err("it is found");
    assert_contains(failure.explanation(), &["the response to `b\"a\"`", "the size of a batch"]);
}

#[test]
fn sessions_that_snapshots_miss_are_found() {
    let make = || Once { forgets_sessions: true, ..Once::default() };
    let search = Search::new(move || Simulation::with_sessions(make), letters);
    let failure = search.try_run().expect_err("it is found");
    assert_contains(failure.explanation(), &["restored from a snapshot that lacks"]);
}
