//! Checks a whole history.

use std::fmt::{self, Debug, Display};

use super::explain::{NotLinearizable, explain};
use super::search::{Found, search};
use super::{Call, History, Model};

/// The default limit of search steps per key.
pub const STEPS_MAX: u64 = 20_000_000;

/// The statistics of a linearizable history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of keys.
    pub keys: usize,
    /// The number of calls, without refused ones.
    pub calls: usize,
    /// The number of calls without an answer.
    pub unanswered: usize,
    /// The number of states that the search visited.
    pub states: u64,
}

/// The reason why a history was not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The history is not linearizable.
    Violation(NotLinearizable),
    /// The search exceeded its limit without a result.
    GaveUp(GaveUp),
}

/// A search that exceeded its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GaveUp {
    /// The key.
    pub key: String,
    /// The number of calls on the key.
    pub calls: usize,
    /// The number of calls without an answer.
    pub unanswered: usize,
    /// The number of steps.
    pub steps: u64,
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(violation) => Display::fmt(violation, f),
            Self::GaveUp(GaveUp { key, calls, unanswered, steps }) => write!(
                f,
                "key {key}: no result for {calls} calls, {unanswered} of them unanswered, \
                 after {steps} steps"
            ),
        }
    }
}

impl std::error::Error for Failure {}

/// Checks whether a history is linearizable.
///
/// # Errors
/// Returns an error if it is not, or if the search for a key exceeds [`STEPS_MAX`].
pub fn check<M: Model, K: Ord + Clone + Debug>(
    history: &History<M, K>,
) -> Result<Checked, Failure> {
    check_within(history, STEPS_MAX)
}

/// Like [`check`], with a different limit of search steps per key.
///
/// # Errors
/// Returns an error if the history is not linearizable, or if the search for a key exceeds
/// `steps_max`.
pub fn check_within<M: Model, K: Ord + Clone + Debug>(
    history: &History<M, K>,
    steps_max: u64,
) -> Result<Checked, Failure> {
    let mut checked = Checked::default();
    for (key, calls) in history.keys() {
        let unanswered = calls.iter().filter(|call| call.end.is_none()).count();
        checked.keys += 1;
        checked.calls += calls.len();
        checked.unanswered += unanswered;
        checked.states += check_key(key, calls, unanswered, steps_max)?;
    }
    Ok(checked)
}

fn check_key<M: Model>(
    key: &impl Debug,
    calls: Vec<Call<M>>,
    unanswered: usize,
    steps_max: u64,
) -> Result<u64, Failure> {
    let outcome = search(calls.clone(), steps_max);
    match outcome.found {
        Found::Order => Ok(outcome.states),
        Found::Nothing(_) => Err(Failure::Violation(explain(format!("{key:?}"), calls))),
        Found::GaveUp => {
            let (key, calls, steps) = (format!("{key:?}"), calls.len(), outcome.steps);
            Err(Failure::GaveUp(GaveUp { key, calls, unanswered, steps }))
        }
    }
}
