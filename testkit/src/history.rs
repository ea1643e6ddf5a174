//! Checks whether the calls of concurrent clients are linearizable (Herlihy and Wing, 1990):
//! whether a single copy of the data could have given the same answers.
//!
//! ```text
//!   client 1   |--- write 1 ---|
//!   client 2        |--- read: nothing ---|          valid: the read took effect first
//!   client 3                             |- read: 1 -|
//!   client 4                        |--- write 2 -- - - -     no answer: later or never
//! ```
//! An answered call takes effect at one point between its start and its end. A call without an
//! answer takes effect at any time after its start, or never. A refused call has no effect and is
//! removed from the history.
//!
//! Keys are independent, so each key is checked separately.
//!
//! ```
//! use kontiki_testkit::history::{History, ListAppend, list, check};
//!
//! let mut history: History<ListAppend> = History::new();
//! let append = history.call(1, 10, "x".into(), list::Input::Append(7));
//! let read = history.call(2, 20, "x".into(), list::Input::Read);
//! history.ok(append, 30, list::Output::Appended(1));
//! history.ok(read, 40, list::Output::List(vec![7]));
//! assert_eq!(check(&history).expect("the history is linearizable").calls, 2);
//!
//! let stale = history.call(2, 50, "x".into(), list::Input::Read);
//! history.ok(stale, 60, list::Output::List(vec![]));
//! println!("{}", check(&history).expect_err("the read misses 7"));
//! ```

mod call_list;
mod check;
mod explain;
pub mod list;
mod picture;
pub mod register;
mod save;
mod search;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;

pub use check::{Checked, Failure, GaveUp, STEPS_MAX, check, check_within};
pub use explain::NotLinearizable;
pub use list::ListAppend;
pub use register::Register;

/// A sequential model of the data of one key.
pub trait Model: Sized {
    /// The state. A key starts with the default value.
    type State: Clone + Debug + Eq + Hash + Default;
    /// The input of a call.
    type Input: Clone + Debug + PartialEq;
    /// The output of a call.
    type Output: Clone + Debug + PartialEq;

    /// Returns the state after `input` if the model gives this output, and `None` otherwise.
    /// Without an output, any answer is valid.
    fn step(
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Returns whether this call never changes the state. This only speeds up the search, so
    /// `false` is always correct.
    fn is_pure(_input: &Self::Input, _output: Option<&Self::Output>) -> bool {
        false
    }

    /// Simplifies calls without an answer, to speed up the search. It may end a call whose effect
    /// other answers have shown, start a call later if it had no effect before, or remove a call
    /// that explains no answer. The result of the check must not change.
    fn settle(_calls: &mut Vec<Call<Self>>) {}
}

/// One call, with its input, output and times.
///
/// Invariant: `begin <= end`.
pub struct Call<M: Model> {
    /// The ID of the call.
    pub id: CallId,
    /// The client that made the call.
    pub client: u64,
    /// The start time.
    pub begin: u64,
    /// The end time, or `None` if the call was not answered.
    pub end: Option<u64>,
    /// The input.
    pub input: M::Input,
    /// The output, if known.
    pub output: Option<M::Output>,
}

impl<M: Model> Clone for Call<M> {
    fn clone(&self) -> Self {
        let Self { id, client, begin, end, input, output } = self;
        let (input, output) = (input.clone(), output.clone());
        Self { id: *id, client: *client, begin: *begin, end: *end, input, output }
    }
}

impl<M: Model> Debug for Call<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "client {} at {}: {:?}", self.client, self.begin, self.input)?;
        match (&self.output, self.end) {
            (Some(output), Some(end)) => write!(f, " → {output:?} at {end}"),
            (_, Some(end)) => write!(f, " → done by {end}"),
            (_, None) => write!(f, " → no answer"),
        }
    }
}

/// The ID of a call in its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(u64);

/// The calls of all clients by key.
///
/// Invariant: `open` contains every call of `keys` that can still be answered.
#[derive(Debug)]
pub struct History<M: Model, K = String> {
    keys: BTreeMap<K, BTreeMap<CallId, Call<M>>>,
    open: BTreeMap<CallId, K>,
    calls: u64,
}

impl<M: Model, K: Ord + Clone> Default for History<M, K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: Model, K: Ord + Clone> History<M, K> {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self { keys: BTreeMap::new(), open: BTreeMap::new(), calls: 0 }
    }

    /// Records that `client` calls `input` on `key`.
    pub fn call(&mut self, client: u64, at_nanos: u64, key: K, input: M::Input) -> CallId {
        self.calls += 1;
        let id = CallId(self.calls);
        let call = Call { id, client, begin: at_nanos, end: None, input, output: None };
        self.keys.entry(key.clone()).or_default().insert(id, call);
        self.open.insert(id, key);
        id
    }

    /// Records the answer to a call.
    ///
    /// # Panics
    /// Panics if the call has already ended or started later than `at_nanos`.
    pub fn ok(&mut self, id: CallId, at_nanos: u64, output: M::Output) {
        let key = self.open.remove(&id).expect("a call ends once");
        let call = self.keys.get_mut(&key).and_then(|calls| calls.get_mut(&id));
        let call = call.expect("an open call is listed under its key");
        assert!(call.begin <= at_nanos, "a call ends after its start");
        (call.end, call.output) = (Some(at_nanos), Some(output));
    }

    /// Records that a call was refused and had no effect.
    ///
    /// # Panics
    /// Panics if the call has already ended.
    pub fn refused(&mut self, id: CallId) {
        let key = self.open.remove(&id).expect("a call ends once");
        let calls = self.keys.get_mut(&key).expect("an open call is listed under its key");
        calls.remove(&id);
    }

    /// Returns the number of calls, without refused ones.
    pub fn len(&self) -> usize {
        self.keys.values().map(BTreeMap::len).sum()
    }

    /// Returns whether there are no calls.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of calls without an answer.
    pub fn unanswered(&self) -> usize {
        self.open.len()
    }

    /// Returns the calls of each key in the order of their start.
    pub fn keys(&self) -> impl Iterator<Item = (&K, Vec<Call<M>>)> {
        self.keys.iter().map(|(key, calls)| (key, calls.values().cloned().collect()))
    }
}
