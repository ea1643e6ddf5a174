//! The rows that commands name are read ahead, and no hint changes a result.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::{io, iter, mem};

use kontiki_core::{GroupId, NodeId, ReplicaId};

use super::group::{Log, Node};
use super::*;
use crate::protocol::{
    Blob, Change, Database, Direction, Host, Response, Store, StoreView, StoredRows, Use,
};
use crate::tables::Table;

const COUNTS: Table<u16, u32> = Table::new("counts");
/// The key whose read fails, and the key whose hint panics.
const UNREADABLE: u16 = 60_000;
const PANICKING: u16 = 60_001;
/// The key during whose read the helpers run.
const SLOW: u16 = 50_000;

#[derive(Default, Serialize, Deserialize)]
struct Counts(Tables);

impl App for Counts {
    const PREFETCH: Option<fn(&Self::Command, &mut Prefetch)> = Some(|(_, hints), rows| {
        assert!(!hints.contains(&PANICKING), "on purpose");
        hints.iter().for_each(|key| rows.add(COUNTS, *key));
    });
    /// The key to count, and the keys to name.
    type Command = (u16, Vec<u16>);
    type Response = u32;

    fn apply(&mut self, _: &Context, (key, _): Self::Command) -> u32 {
        let count = self.0.get(COUNTS, key).unwrap_or(0) + 1;
        self.0.insert(COUNTS, key, &count);
        count
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

/// A store and a host, whose clock advances by a millisecond with each read.
#[derive(Default)]
struct Machine {
    rows: Mutex<BTreeMap<Vec<u8>, Option<Blob>>>,
    /// The keys, in the order in which their reads have ended.
    reads: Mutex<Vec<u16>>,
    helpers: Mutex<Vec<Job>>,
}

type Job = Box<dyn FnOnce() + Send>;

impl Machine {
    fn run_helpers(&self) {
        let helpers = mem::take(&mut *self.helpers.lock().expect("not poisoned"));
        helpers.into_iter().for_each(|job| job());
    }
}

impl Store for Arc<Machine> {
    fn view(&self) -> Result<Arc<dyn StoreView>, String> {
        Ok(self.clone())
    }

    fn write(&self, changes: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), String> {
        let rows = changes.map(|(_, key, row)| (key.to_vec(), row.map(Blob::from)));
        self.rows.lock().expect("not poisoned").extend(rows);
        Ok(())
    }

    fn append(&self, _: u64, _: &[(&[u8], &[u8])]) -> Result<(), String> {
        unreachable!("no state is received")
    }

    fn clear(&self, _: u64, _: usize) -> Result<bool, String> {
        Ok(true)
    }
}

impl StoreView for Machine {
    fn get(&self, _: u64, key: &[u8]) -> Result<Option<Blob>, String> {
        let number = u16::from_be_bytes(*key.last_chunk().expect("a number"));
        if number == SLOW {
            self.run_helpers();
        }
        self.reads.lock().expect("not poisoned").push(number);
        if number == UNREADABLE {
            return Err("on purpose".into());
        }
        Ok(self.rows.lock().expect("not poisoned").get(key).cloned().flatten())
    }

    fn range(&self, _: u64, _: Range<&[u8]>, _: Direction) -> Result<StoredRows, String> {
        Ok(Box::new(iter::empty()))
    }

    fn space_from(&self, _: u64) -> Result<Option<u64>, String> {
        Ok(None)
    }
}

impl Host for Machine {
    fn on_unlock(&self, _: bool) {}

    fn spawn(&self, _: Job) -> io::Result<()> {
        unreachable!("the state is small")
    }

    fn offer_reads(&self, job: Job) -> bool {
        self.helpers.lock().expect("not poisoned").push(job);
        true
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.reads.lock().expect("not poisoned").len() as u64)
    }
}

/// Applies one batch to a saved state that has counted key 1. Returns the responses and the reads.
fn run(commands: Vec<(u16, Vec<u16>)>) -> (Vec<u32>, Vec<u16>) {
    let machine = Arc::new(Machine::default());
    let database = Database::open(Arc::new(Arc::clone(&machine)), Box::new(|| ())).expect("empty");
    let mut log = Log::founded(Counts::default());
    let mut node = Node::new(1, Counts::default());
    let id = ReplicaId { group: GroupId::ROOT, member: NodeId::new(1).expect("not zero") };
    node.0.view().load(&Arc::new(database), id, Use::Replica).expect("empty");
    node.0.view().change(|replica| replica.set_host(machine.clone()));
    node.execute(&mut log, (1, Vec::new()));
    assert_eq!(node.0.view().save(), Some(node.0.applied()));
    machine.reads.lock().expect("not poisoned").clear();

    let start = log.entries.len();
    commands.into_iter().for_each(|command| drop(log.command::<Counts>(command)));
    let mut answers = Vec::new();
    node.0.apply(&log.entries[start..], &mut answers).expect("the node does not stop");
    machine.run_helpers(); // Late ones read nothing.
    let count = |answer: Answer| {
        let Outcome::Executed(bytes) = answer.outcome else { panic!("not executed") };
        let Ok(Response::Executed(count)) = Response::decode::<Counts>(&bytes) else {
            panic!("rejected")
        };
        count
    };
    let mut reads = machine.reads.lock().expect("not poisoned").clone();
    reads.dedup();
    (answers.into_iter().map(count).collect(), reads)
}

#[test]
fn the_rows_of_a_batch_are_read_before_its_first_command() {
    let commands = [2, 1, 3, 1].map(|key| (key, vec![key])).into();
    assert_eq!(run(commands), (vec![1, 2, 1, 3], vec![1, 2, 3, 2, 1, 3]));
}

#[test]
fn a_hint_that_is_wrong_or_panics_changes_no_result() {
    let commands = [7, PANICKING, UNREADABLE].map(|hint| (1, vec![hint])).into();
    assert_eq!(run(commands), (vec![2, 3, 4], vec![7, UNREADABLE, 1]));
}

#[test]
fn helpers_read_the_other_rows_during_a_slow_read() {
    let commands = [7, SLOW, SLOW + 1].map(|hint| (1, vec![hint])).into();
    assert_eq!(run(commands), (vec![2, 3, 4], vec![7, SLOW + 1, SLOW, 1]));
}

#[test]
fn the_rows_that_are_read_ahead_are_limited() {
    let commands = vec![(1, (10..5000).collect()), (2, vec![7, 8])];
    let reads = (10..10 + 2048).chain([1, 7, 8, 2]).collect();
    assert_eq!(run(commands), (vec![2, 1], reads));
}
