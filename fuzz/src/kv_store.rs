//! Compares the key-value store with the model from its own tests. Inputs choose puts, deletions,
//! transactions, compactions, reads of old revisions, flushes, and crashes followed by replaying
//! the log.

#[path = "../../server/store/src/store/tests/model.rs"]
mod model;
mod requests;

use std::time::Duration;

use kontiki::machine::{Entry, Payload};
use kontiki::{Index, Term};
use kontiki_searches::fuzz::Input;
use tempfile::TempDir;

use crate::proto::etcdserverpb::LeaseTimeToLiveRequest;
use crate::proto::kontiki::command::Action;
use crate::proto::mvccpb::Event;
use crate::store::{
    Caller, Failure, HistoryLimits, KvError, Options, Response, Store, StoreReader, encode,
    validate_delete_range, validate_put, validate_txn,
};
use model::Model;

const ANYONE: &Caller = &Caller::Anonymous;
const STEPS_MAX: usize = 48;
const OPERATIONS_MAX: usize = 128;

/// Runs the operations that the input describes on the store and the model.
///
/// # Panics
/// Panics if their results differ.
pub fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let mut comparison = Comparison::new(input.flag());
    for _ in 0..STEPS_MAX {
        if input.is_empty() {
            break;
        }
        comparison.step(&mut input);
        assert_eq!(comparison.reader().revision(), comparison.model.revision());
        assert_eq!(comparison.reader().keys(), comparison.model.keys());
        for (id, ..) in comparison.model.leases() {
            let request = LeaseTimeToLiveRequest { id, keys: true };
            let lease = comparison.reader().lease_time_to_live(ANYONE, &request);
            let lease = lease.expect("anyone may ask");
            assert_eq!(lease.keys, comparison.model.lease_keys(id));
        }
    }
}

/// A store in a temporary directory, and its model.
struct Comparison {
    directory: TempDir,
    options: Options,
    /// `None` only during a simulated crash.
    open: Option<(Store, StoreReader)>,
    model: Model,
    log: Vec<Entry>,
    answers: Vec<Response>,
}

impl Comparison {
    /// Creates an empty store. If `is_eager`, it flushes as often as possible.
    fn new(is_eager: bool) -> Self {
        // Use an in-memory file system if there is one; this target does not test durability.
        let memory = tempfile::tempdir_in("/dev/shm");
        let directory =
            memory.or_else(|_| tempfile::tempdir()).expect("cannot create a temporary directory");
        let flush_bytes = if is_eager { 2 << 10 } else { 64 << 20 };
        let flush_interval = Duration::from_secs(3600);
        let options = Options { flush_bytes, flush_interval, cache_bytes: 1 << 20 };
        let open = Some(Store::open(directory.path(), &options).expect("cannot create a store"));
        let (log, answers) = (Vec::new(), Vec::new());
        Self { directory, options, open, model: Model::new(), log, answers }
    }

    fn store(&mut self) -> &mut Store {
        &mut self.open.as_mut().expect("the store is open").0
    }

    fn reader(&self) -> &StoreReader {
        &self.open.as_ref().expect("the store is open").1
    }

    fn step(&mut self, input: &mut Input<'_>) {
        match input.below(16) {
            0..9 => {
                let actions = (0..=input.below(4)).map(|_| requests::action(input));
                self.apply(actions.filter(is_valid).collect());
            }
            9..13 => {
                let request = requests::range(input);
                let answer = kv_error(self.reader().range(ANYONE, &request));
                assert_eq!(answer, self.model.range(&request), "{request:?}");
            }
            13 => {
                let request = requests::read_txn(input);
                let answer = kv_error(self.reader().txn(ANYONE, request.clone()));
                assert_eq!(answer, self.model.read_txn(&request), "{request:?}");
            }
            14 => {
                let from = input.below(48) as i64;
                let answer = events(self.reader(), from, 1 + input.place(5));
                assert_eq!(answer, self.model.events(from), "from {from}");
            }
            _ if input.flag() => self.store().flush().expect("the store failed"),
            _ => self.crash(),
        }
    }

    fn apply(&mut self, actions: Vec<Action>) {
        let first = self.log.len();
        let mut expected = Vec::new();
        for action in actions {
            expected.push(self.model.apply(&action));
            let index = Index(self.log.len() as u64 + 1);
            let payload = Payload::Command(encode(ANYONE, action));
            self.log.push(Entry { index, term: Term(1), payload });
        }
        let mut answers = Vec::new();
        let (store, _) = self.open.as_mut().expect("the store is open");
        store.apply(&self.log[first..], &mut answers).expect("the store failed");
        assert_eq!(answers, expected, "{:?}", &self.log[first..]);
        self.answers.extend(answers);
    }

    /// Simulates a crash: reopens the store and applies the entries that it has lost.
    fn crash(&mut self) {
        self.open = None;
        let opened = Store::open(self.directory.path(), &self.options);
        let (mut store, reader) = opened.expect("cannot reopen the store");
        let applied = usize::try_from(store.applied().0).expect("the applied index fits usize");
        let mut again = Vec::new();
        store.apply(&self.log[applied..], &mut again).expect("the store failed");
        assert_eq!(again[..], self.answers[applied..], "replayed entries have the same results");
        self.open = Some((store, reader));
    }
}

/// Reads all events from revision `from` on, `page_size` at a time.
fn events(reader: &StoreReader, mut from: i64, page_size: usize) -> Result<Vec<Event>, KvError> {
    let mut all: Vec<Event> = Vec::new();
    loop {
        let page =
            kv_error(reader.events(from, HistoryLimits { events: page_size, bytes: usize::MAX }))?;
        if page.events.is_empty() {
            return Ok(all);
        }
        from = page.until + 1;
        all.extend(page.events);
    }
}

fn is_valid(action: &Action) -> bool {
    match action {
        Action::Put(request) => validate_put(request).is_ok(),
        Action::DeleteRange(request) => validate_delete_range(request).is_ok(),
        Action::Txn(request) => validate_txn(request, OPERATIONS_MAX).is_ok(),
        Action::LeaseGrant(_) | Action::LeaseRevoke(_) | Action::LeaseCheckpoint(_) => true,
        Action::Compact(_) | Action::Alarm(_) | Action::SetMember(_) => true,
        Action::HashCheck(_) | Action::HashReport(_) | Action::Auth(_) => true,
    }
}

/// Returns a result whose only errors are rejected requests.
///
/// # Panics
/// Panics if the store itself failed.
fn kv_error<T>(result: Result<T, Failure>) -> Result<T, KvError> {
    result.map_err(|failure| match failure {
        Failure::Refused(error) => error,
        Failure::Store(error) => panic!("the store failed: {error}"),
    })
}
