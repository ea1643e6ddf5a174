//! Reduces an invalid history to a small part that is still invalid.
//!
//! First, the history is truncated after the first invalid answer. Then answers are removed, many
//! at once and later one by one, while the rest stays invalid. A call without an answer allows more
//! orders, so the calls whose answers were removed do not matter. Calls that the best order needs
//! are still shown.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use super::picture::picture;
use super::search::{Found, search};
use super::{Call, Model};

/// The limit of steps for one smaller part. If the search exceeds it, the part is rejected.
const TRIAL_STEPS_MAX: u64 = 20_000;
/// The limit of steps for all parts together. The result may then be larger than necessary.
const TRIALS_STEPS_MAX: u64 = 2_000_000;

/// A part of a history that is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotLinearizable {
    /// The key.
    pub key: String,
    /// The calls whose answers contradict each other.
    pub part: Vec<String>,
    /// The number of other calls, which do not matter.
    pub others: usize,
    /// The state after the longest valid order of the calls.
    pub state: String,
    picture: String,
}

impl Display for NotLinearizable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, part, others, state, picture } = self;
        writeln!(f, "key {key}: no order of these {} calls explains their answers", part.len())?;
        f.write_str(picture)?;
        writeln!(f, "the longest valid order ends in state {state}")?;
        write!(f, "{others} other calls do not matter")
    }
}

impl std::error::Error for NotLinearizable {}

/// Explains a history that is not linearizable.
pub(super) fn explain<M: Model>(key: String, calls: Vec<Call<M>>) -> NotLinearizable {
    let mut part = Part { calls: calls.clone(), steps: 0 };
    part.truncate_after_first_wrong_answer();
    part.remove_answers(|call| M::is_pure(&call.input, call.output.as_ref()));
    part.remove_answers(|_| true);
    let needed = part.calls.iter().filter(|call| call.end.is_some()).map(|call| call.id);
    let mut shown: BTreeSet<_> = needed.collect();
    let stuck = match search(part.calls, u64::MAX).found {
        Found::Nothing(stuck) => Some(stuck),
        Found::Order | Found::GaveUp => None,
    };
    shown.extend(stuck.iter().flat_map(|stuck| stuck.placed.iter().copied()));
    let all = calls.len();
    let mut calls = calls;
    calls.retain(|call| shown.contains(&call.id));
    calls.sort_by_key(|call| call.begin);
    NotLinearizable {
        key,
        part: calls.iter().map(|call| format!("{call:?}")).collect(),
        others: all - calls.len(),
        state: stuck.map_or_else(String::new, |stuck| format!("{:?}", stuck.state)),
        picture: picture(&calls),
    }
}

/// Invariant: the calls are not linearizable.
struct Part<M: Model> {
    calls: Vec<Call<M>>,
    /// The number of search steps so far.
    steps: u64,
}

impl<M: Model> Part<M> {
    /// Replaces the calls if the new ones are not linearizable either. Returns whether it did.
    fn try_instead(&mut self, calls: Vec<Call<M>>) -> bool {
        let outcome = search(calls.clone(), TRIAL_STEPS_MAX + calls.len() as u64);
        self.steps += outcome.steps;
        let is_wrong = matches!(outcome.found, Found::Nothing(_));
        if is_wrong {
            self.calls = calls;
        }
        is_wrong
    }

    /// Truncates the history after the first invalid answer. Later answers cannot make an invalid
    /// history valid, so a binary search finds it.
    fn truncate_after_first_wrong_answer(&mut self) {
        let mut ends: Vec<u64> = self.calls.iter().filter_map(|call| call.end).collect();
        ends.sort_unstable();
        let all = self.calls.clone();
        let (mut right, mut wrong) = (0, ends.len());
        while right < wrong {
            let middle = (right + wrong) / 2;
            if self.try_instead(beginning(&all, ends[middle])) {
                wrong = middle;
            } else {
                right = middle + 1;
            }
        }
    }

    fn remove_answers(&mut self, of: impl Fn(&Call<M>) -> bool) {
        let mut size = self.calls.len().next_power_of_two();
        while size > 0 {
            for start in (0..self.calls.len()).step_by(size) {
                let end = (start + size).min(self.calls.len());
                let mut fewer = self.calls.clone();
                let answered = fewer[start..end].iter_mut().filter(|call| call.end.is_some());
                let withheld = answered.filter(|call| of(call)).map(remove_answer).count();
                if withheld > 0 && self.steps < TRIALS_STEPS_MAX {
                    self.try_instead(fewer);
                }
            }
            size /= 2;
        }
    }
}

fn remove_answer<M: Model>(call: &mut Call<M>) {
    (call.end, call.output) = (None, None);
}

/// Returns the history at the time `until`.
fn beginning<M: Model>(calls: &[Call<M>], until: u64) -> Vec<Call<M>> {
    let begun = calls.iter().filter(|call| call.begin <= until).cloned();
    begun
        .map(|mut call| {
            if call.end.is_some_and(|end| end > until) {
                remove_answer(&mut call);
            }
            call
        })
        .collect()
}
