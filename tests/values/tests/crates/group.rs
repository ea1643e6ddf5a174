//! Three replicas on one log, which keep a value as a command, a response, a row and a state.

use std::fmt::Debug;

use bytes::Bytes;
use fastrand::Rng;
use kontiki_core::{Entry, Index, Payload, Term};
use kontiki_driver::protocol::{Control, Response, Roster, Standing};
use kontiki_driver::sessions::{Context, Frame, Outcome, Request};
use kontiki_driver::tables::{Table, Tables};
use kontiki_driver::{App, Runner, StateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The values that a state keeps, and the commands of one seed.
const SLOTS: u8 = 3;
const COMMANDS: usize = 12;
/// The entries after a check from which only the reader checks a response, as under a heavy load.
const DETAILED_ENTRIES: usize = 256;

/// A type whose values are the results of random operations.
pub trait Subject:
    Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static
{
    fn compute(random: &mut Rng) -> Self;
}

#[derive(Serialize, Deserialize)]
struct Keeper<T> {
    slots: Vec<Option<T>>,
    tables: Tables,
}

#[derive(Serialize, Deserialize)]
enum Command<T> {
    /// Lets each replica compute the value from a seed, so that it has not been through a parser.
    Compute(u8, u64),
    Keep(u8, T),
}

impl<T: Subject> Keeper<T> {
    const ROWS: Table<u8, T> = Table::new("rows");
}

impl<T: Subject> App for Keeper<T> {
    type Command = Command<T>;
    type Response = T;

    fn apply(&mut self, _: &Context, command: Command<T>) -> T {
        let (slot, value) = match command {
            Command::Compute(slot, seed) => (slot, T::compute(&mut Rng::with_seed(seed))),
            Command::Keep(slot, value) => (slot, value),
        };
        self.tables.insert(Self::ROWS, slot, &value);
        self.slots[usize::from(slot)].insert(value).clone()
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

struct Group<T> {
    log: Vec<Entry>,
    session: u64,
    nodes: [Runner<Keeper<T>>; 3],
}

/// Runs all seeds for a type. `KONTIKI_TEST_SEED` is the first one, and `KONTIKI_TEST_ROUNDS` their number.
pub fn replicate<T: Subject>() {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let first: u64 = setting("KONTIKI_TEST_SEED", 0);
    for seed in first..first + setting("KONTIKI_TEST_ROUNDS", 12) {
        let has_failed = std::panic::catch_unwind(|| run::<T>(&mut Rng::with_seed(seed))).is_err();
        assert!(!has_failed, "repeat it with KONTIKI_TEST_SEED={seed}");
    }
}

fn run<T: Subject>(random: &mut Rng) {
    let mut group = Group::<T>::founded();
    for _ in 0..COMMANDS {
        let slot = random.u8(..SLOTS);
        let seed = random.u64(..);
        let value = T::compute(&mut Rng::with_seed(seed));
        let command = match random.bool() {
            true => Command::Compute(slot, seed),
            false => Command::Keep(slot, value.clone()),
        };
        if random.bool() {
            (0..DETAILED_ENTRIES).for_each(|_| drop(group.append(Bytes::new())));
        }
        assert_eq!(group.execute(&command), value, "the response");
        match random.u8(..4) {
            0 => group.restart(random.usize(..3), None),
            1 | 2 => group.restart(random.usize(..3), Some(random.usize(..3))),
            _ => {}
        }
        group.compare();
        for node in &group.nodes {
            node.view().read(|keeper| {
                assert_eq!(keeper.slots[usize::from(slot)].as_ref(), Some(&value), "the state");
                assert_eq!(keeper.tables.get(Keeper::ROWS, slot).as_ref(), Some(&value), "the row");
            });
        }
    }
}

fn start<T: Subject>(at: usize) -> Runner<Keeper<T>> {
    let keeper = Keeper { slots: vec![None; SLOTS.into()], tables: Tables::default() };
    let node = Runner::new(keeper).expect("the first state is empty");
    node.view().change(|replica| replica.identify(at as u64 + 1));
    node
}

impl<T: Subject> Group<T> {
    fn founded() -> Self {
        let mut group = Self { log: Vec::new(), session: 0, nodes: [0, 1, 2].map(start) };
        let founding = group.nodes[0].view().look(|replica| replica.founding(1));
        for part in founding.expect("encodable").entries(1 << 20) {
            group.append(part.expect("decodable").encode());
        }
        group.append(
            Frame { clock_ms: 0, request: Request::Open { lifetime_ms: u64::MAX } }.encode(),
        );
        group.session = group.log.len() as u64;
        group.compare();
        group
    }

    /// Lets all nodes apply an entry, and returns its outcome on the last one.
    fn append(&mut self, entry: Bytes) -> Outcome {
        let index = Index(self.log.len() as u64 + 1);
        self.log.push(Entry { index, term: Term(1), payload: Payload::Command(entry) });
        let mut answers = Vec::new();
        for node in &mut self.nodes {
            let applied = node.applied().0 as usize;
            node.apply(&self.log[applied..], &mut answers).expect("the node does not stop");
        }
        answers.pop().expect("an answer").outcome
    }

    fn execute(&mut self, command: &Command<T>) -> T {
        let shapes = self.nodes[2].view().look(|replica| replica.shape_lists().clone());
        let mut prepared = shapes.prepare();
        let encoded = prepared.encode::<Keeper<T>>(command).flatten();
        encoded.expect("the command is accepted");
        let number = self.log.len() as u64;
        let command = Bytes::copy_from_slice(prepared.command());
        let request = Request::Execute { session: self.session, number, answered: number, command };
        let entry = Frame { clock_ms: 0, request }.encode_after(prepared.label());
        let Outcome::Executed(response) = self.append(entry) else { panic!("not executed") };
        match shapes.response::<Keeper<T>>(&response) {
            Ok(Response::Executed(value)) => value,
            other => panic!("the response is {other:?}"),
        }
    }

    /// Starts a node again, from the snapshot of a node or else from the log.
    fn restart(&mut self, at: usize, source: Option<usize>) {
        let mut node = start(at);
        if let Some(source) = source.map(|source| &self.nodes[source]) {
            let mut snapshot = source.snapshot().expect("the source is sound");
            node.restore(source.applied(), &mut snapshot).expect("the snapshot passes its check");
        }
        self.nodes[at] = node;
    }

    fn compare(&mut self) {
        let roster = Roster { voters: vec![1, 2, 3], learners: Vec::new() };
        self.append(Control::Check { roster, unix_ms: 0, is_start: false }.encode());
        for at in 0..3 {
            let report = self.nodes[at].view().look(|replica| replica.report(usize::MAX));
            self.append(report.expect("the node has not diverged").encode());
        }
        for node in &self.nodes {
            assert_eq!(node.view().look(|replica| replica.standing().clone()), Standing::Sound);
        }
    }
}
