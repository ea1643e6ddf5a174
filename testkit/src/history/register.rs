//! The model of a register with read, write, compare-and-swap and delete.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::marker::PhantomData;

use super::{Call, Model};

/// A register. The check is fast only if each value is written once.
#[derive(Clone, Copy, Debug)]
pub struct Register<V = u64>(PhantomData<V>);

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<V = u64> {
    /// Reads the value.
    Read,
    /// Replaces the value.
    Write(V),
    /// Deletes the value.
    Delete,
    /// Replaces the value if it equals `from`.
    Cas {
        /// The expected value.
        from: Option<V>,
        /// The new value.
        to: V,
    },
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<V = u64> {
    /// The value, or `None` if there is none.
    Value(Option<V>),
    /// The operation was executed.
    Done,
    /// The compare-and-swap failed and found this value.
    Kept(Option<V>),
}

impl<V: Clone + Debug + Ord + Hash> Model for Register<V> {
    type State = Option<V>;
    type Input = Input<V>;
    type Output = Output<V>;

    fn step(held: &Option<V>, input: &Input<V>, output: Option<&Output<V>>) -> Option<Option<V>> {
        let (answer, after) = match input {
            Input::Read => (Output::Value(held.clone()), held.clone()),
            Input::Write(value) => (Output::Done, Some(value.clone())),
            Input::Delete => (Output::Done, None),
            Input::Cas { from, to } if from == held => (Output::Done, Some(to.clone())),
            Input::Cas { .. } => (Output::Kept(held.clone()), held.clone()),
        };
        output.is_none_or(|output| *output == answer).then_some(after)
    }

    fn is_pure(input: &Input<V>, output: Option<&Output<V>>) -> bool {
        matches!(input, Input::Read) || matches!(output, Some(Output::Kept(_)))
    }

    /// If only one call can have written a value, and another call has seen it, then the write
    /// happened before the end of the first call that saw it. If no call has seen the value, the
    /// write can be removed.
    fn settle(calls: &mut Vec<Call<Self>>) {
        let mut writers: BTreeMap<V, usize> = BTreeMap::new();
        for value in calls.iter().filter_map(|call| written(&call.input)) {
            *writers.entry(value.clone()).or_default() += 1;
        }
        loop {
            let seen = first_seen(calls);
            let mut has_changed = false;
            for call in calls.iter_mut().filter(|call| call.end.is_none()) {
                let Some(value) = written(&call.input) else { continue };
                let (Some(end), Some(1)) = (seen.get(value), writers.get(value)) else { continue };
                // An ended compare-and-swap shows that its old value was seen.
                (call.end, call.output) = (Some(call.begin.max(*end)), Some(Output::Done));
                has_changed = true;
            }
            if !has_changed {
                break;
            }
        }
        calls.retain(|call| {
            let alone = written(&call.input).and_then(|value| writers.get(value)) == Some(&1);
            call.end.is_some() || !alone
        });
    }
}

fn written<V>(input: &Input<V>) -> Option<&V> {
    match input {
        Input::Write(value) | Input::Cas { to: value, .. } => Some(value),
        Input::Read | Input::Delete => None,
    }
}

/// Returns the earliest time by which each value was seen.
fn first_seen<V: Clone + Debug + Ord + Hash>(calls: &[Call<Register<V>>]) -> BTreeMap<V, u64> {
    let mut first: BTreeMap<V, u64> = BTreeMap::new();
    for call in calls {
        let value = match (&call.input, &call.output) {
            (_, Some(Output::Value(value) | Output::Kept(value))) => value,
            (Input::Cas { from, .. }, Some(Output::Done)) => from,
            _ => &None, // The call shows no value.
        };
        if let (Some(value), Some(end)) = (value, call.end) {
            let seen = first.entry(value.clone()).or_insert(end);
            *seen = end.min(*seen);
        }
    }
    first
}
