//! Searches for a sequential order of one key's calls that explains all answers. The algorithm is
//! that of Wing and Gong (1993): append a call that no other remaining call precedes, continue, and
//! backtrack when stuck. As in Lowe (2017), combinations of placed calls and state are not visited
//! twice.
//!
//! The search stores only a 128-bit fingerprint of each combination. A collision could hide part of
//! the search. It could reject a valid history, but never accept an invalid one.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::call_list::CallList;
use super::{Call, CallId, Model};

/// The result of a search.
pub(super) enum Found<M: Model> {
    /// A valid order exists.
    Order,
    /// No valid order exists.
    Nothing(Stuck<M>),
    /// The search exceeded its limit.
    GaveUp,
}

/// The longest valid order that the search has found.
pub(super) struct Stuck<M: Model> {
    /// The calls in this order.
    pub(super) placed: Vec<CallId>,
    /// The number of these calls that were answered.
    answered: usize,
    /// The state after these calls.
    pub(super) state: M::State,
}

impl<M: Model> Clone for Stuck<M> {
    fn clone(&self) -> Self {
        let Self { placed, answered, state } = self;
        Self { placed: placed.clone(), answered: *answered, state: state.clone() }
    }
}

/// The result of a search with its statistics.
pub(super) struct Searched<M: Model> {
    pub(super) found: Found<M>,
    /// The number of states visited.
    pub(super) states: u64,
    pub(super) steps: u64,
}

/// Searches for a valid order. Each step evaluates the model once.
pub(super) fn search<M: Model>(mut calls: Vec<Call<M>>, steps_max: u64) -> Searched<M> {
    M::settle(&mut calls);
    // An unanswered call that does not change the state cannot explain an answer.
    calls.retain(|call| call.end.is_some() || !M::is_pure(&call.input, call.output.as_ref()));
    calls.sort_by_key(|call| call.begin);
    let mut search = Search::new(&calls);
    let found = search.run(steps_max);
    Searched { found, states: search.tried.len() as u64, steps: search.steps }
}

/// One step of the order, with the alternatives to the chosen call.
struct Frame<M: Model> {
    candidates: Vec<usize>,
    next: usize,
    /// The chosen call, and the state before it.
    placed: Option<(usize, M::State)>,
}

struct Search<'a, M: Model> {
    calls: &'a [Call<M>],
    /// The remaining calls that have ended.
    ending: CallList,
    /// The remaining calls without an answer, which may be omitted.
    open: CallList,
    /// For each call without an answer, the previous such call with the same input.
    previous_equal: Vec<Option<usize>>,
    is_placed: Vec<bool>,
    state: M::State,
    /// Identifies the set of placed calls: the XOR of their numbers.
    set: u128,
    answered: usize,
    path: Vec<Frame<M>>,
    tried: HashSet<u128>,
    steps: u64,
    best: Stuck<M>,
}

impl<'a, M: Model> Search<'a, M> {
    fn new(calls: &'a [Call<M>]) -> Self {
        Self {
            calls,
            ending: CallList::new(calls.len(), |at| calls[at].end.is_some()),
            open: CallList::new(calls.len(), |at| calls[at].end.is_none()),
            previous_equal: previous_equal(calls),
            is_placed: vec![false; calls.len()],
            state: M::State::default(),
            set: 0,
            answered: 0,
            path: Vec::new(),
            tried: HashSet::new(),
            steps: 0,
            best: Stuck { placed: Vec::new(), answered: 0, state: M::State::default() },
        }
    }

    fn run(&mut self, steps_max: u64) -> Found<M> {
        while !self.ending.is_empty() {
            let candidates = self.candidates();
            self.path.push(Frame { candidates, next: 0, placed: None });
            while !self.place_next() {
                self.path.pop();
                self.note_if_best();
                if !self.take_back() {
                    return Found::Nothing(self.best.clone());
                }
                if self.steps > steps_max {
                    return Found::GaveUp;
                }
            }
        }
        Found::Order
    }

    fn note_if_best(&mut self) {
        if self.answered < self.best.answered || self.answered == 0 {
            return;
        }
        let placed = self.path.iter().filter_map(|frame| frame.placed.as_ref());
        let placed: Vec<CallId> = placed.map(|(at, _)| self.calls[*at].id).collect();
        let is_shorter = placed.len() < self.best.placed.len();
        if self.answered > self.best.answered || is_shorter {
            self.best = Stuck { placed, answered: self.answered, state: self.state.clone() };
        }
    }

    /// Returns the calls that may come next: those that started before any remaining call ended.
    /// Read-only calls come first, then calls that must be placed, by their end time, then calls
    /// without an answer.
    fn candidates(&self) -> Vec<usize> {
        let end = |at: usize| self.calls[at].end.unwrap_or(u64::MAX);
        let mut first_end = u64::MAX;
        let mut candidates = Vec::new();
        for at in self.ending.iter() {
            if self.calls[at].begin > first_end {
                break;
            }
            first_end = first_end.min(end(at));
            candidates.push(at);
        }
        candidates.sort_by_key(|at| (!self.is_pure(*at), end(*at)));
        let open = self.open.iter().take_while(|at| self.calls[*at].begin <= first_end);
        candidates.extend(open.filter(|at| self.is_first_of_its_kind(*at)));
        candidates
    }

    /// Returns whether all earlier calls with the same input and no answer are placed. The earliest
    /// one can replace any later one.
    fn is_first_of_its_kind(&self, at: usize) -> bool {
        self.previous_equal[at].is_none_or(|twin| self.is_placed[twin])
    }

    fn is_pure(&self, at: usize) -> bool {
        M::is_pure(&self.calls[at].input, self.calls[at].output.as_ref())
    }

    /// Places the next candidate of the newest frame that is valid and leads to a new combination.
    fn place_next(&mut self) -> bool {
        let Some(mut frame) = self.path.pop() else { return false };
        while let Some(&at) = frame.candidates.get(frame.next) {
            frame.next += 1;
            let call = &self.calls[at];
            self.steps += 1;
            let Some(after) = M::step(&self.state, &call.input, call.output.as_ref()) else {
                continue;
            };
            if call.end.is_none() && after == self.state {
                continue; // This equals omitting the call for now.
            }
            if self.is_pure(at) {
                // A read-only call that fits here never needs another position.
                frame.next = frame.candidates.len();
            } else if !self.tried.insert(fingerprint(self.set ^ number(at), &after)) {
                continue;
            }
            frame.placed = Some((at, std::mem::replace(&mut self.state, after)));
            self.path.push(frame);
            self.mark_placed(at);
            return true;
        }
        self.path.push(frame);
        false
    }

    fn mark_placed(&mut self, at: usize) {
        self.is_placed[at] = true;
        self.set ^= number(at);
        if self.calls[at].end.is_some() {
            self.answered += 1;
            self.ending.take_out(at);
        } else {
            self.open.take_out(at);
        }
    }

    /// Removes the call that the newest frame has placed. Returns `false` if there is none.
    fn take_back(&mut self) -> bool {
        let Some((at, before)) = self.path.last_mut().and_then(|frame| frame.placed.take()) else {
            return false;
        };
        self.state = before;
        self.is_placed[at] = false;
        self.set ^= number(at);
        if self.calls[at].end.is_some() {
            self.answered -= 1;
            self.ending.put_back(at);
        } else {
            self.open.put_back(at);
        }
        true
    }
}

fn previous_equal<M: Model>(calls: &[Call<M>]) -> Vec<Option<usize>> {
    let mut kinds: Vec<usize> = Vec::new();
    let mut previous_equal = vec![None; calls.len()];
    for (at, call) in calls.iter().enumerate().filter(|(_, call)| call.end.is_none()) {
        match kinds.iter_mut().find(|newest| calls[**newest].input == call.input) {
            Some(newest) => previous_equal[at] = Some(std::mem::replace(newest, at)),
            None => kinds.push(at),
        }
    }
    previous_equal
}

/// Returns a pseudorandom number for a call, so that sets of calls have distinct XORs (splitmix64,
/// twice).
fn number(at: usize) -> u128 {
    let half = |seed: u64| {
        let mut mixed = (at as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ seed;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    u128::from(half(0)) << 64 | u128::from(half(0x6a09_e667_f3bc_c909))
}

fn fingerprint<S: Hash>(set: u128, state: &S) -> u128 {
    let half = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, set, state).hash(&mut hasher);
        hasher.finish()
    };
    u128::from(half(0)) << 64 | u128::from(half(1))
}
