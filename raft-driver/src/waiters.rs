//! The table of pending requests and their callers: a sliding window over request numbers. The
//! numbers are consecutive and never reused, so a lookup is an array access.
//!
//! Each caller is taken exactly once, so a late or repeated result finds no caller and is ignored.
//! Requests may end in any order, but the window advances only past the oldest open one.

use std::collections::VecDeque;

use kontiki_core::{RequestId, Requests};

/// The waiting callers by request. Each is taken exactly once.
#[derive(Debug)]
pub(crate) struct Waiters<W> {
    first: RequestId,
    slots: VecDeque<Option<W>>,
    /// The number of waiters.
    open: usize,
}

impl<W> Waiters<W> {
    pub(crate) fn new() -> Self {
        Self { first: RequestId(1), slots: VecDeque::new(), open: 0 }
    }

    /// Adds callers, and returns the numbers of their requests.
    pub(crate) fn add(&mut self, waiters: impl IntoIterator<Item = W>) -> Requests {
        let first = RequestId(self.first.0 + self.slots.len() as u64);
        let before = self.slots.len();
        self.slots.extend(waiters.into_iter().map(Some));
        let count = self.slots.len() - before;
        self.open += count;
        Requests { first, count: count as u64 }
    }

    /// Returns the number of a request without a caller.
    pub(crate) fn skip_one(&mut self) -> Requests {
        let requests = Requests { count: 1, ..self.add([]) };
        self.slots.push_back(None);
        self.take(requests, |_, _| {});
        requests
    }

    /// Removes the callers that still wait for `requests`, and passes each to `take` with its
    /// offset.
    pub(crate) fn take(&mut self, requests: Requests, mut take: impl FnMut(u64, W)) {
        for offset in 0..requests.count {
            let at = (requests.first.0 + offset).checked_sub(self.first.0);
            let slot = at.and_then(|at| self.slots.get_mut(at as usize));
            if let Some(waiter) = slot.and_then(Option::take) {
                self.open -= 1;
                take(offset, waiter);
            }
        }
        while let Some(None) = self.slots.front() {
            self.slots.pop_front();
            self.first = self.first.next();
        }
    }

    /// Returns whether no caller is waiting.
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the number of waiters.
    pub(crate) fn open(&self) -> usize {
        self.open
    }

    /// Frees unused slots.
    pub(crate) fn shrink(&mut self) {
        self.slots.shrink_to_fit();
    }

    /// Removes all callers.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = W> + '_ {
        self.first = RequestId(self.first.0 + self.slots.len() as u64);
        self.open = 0;
        self.slots.drain(..).flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_caller_is_taken_once() {
        let mut waiters = Waiters::new();
        let first = waiters.add(["a", "b", "c"]);
        let second = waiters.add(["d"]);
        let mut taken = Vec::new();
        waiters.take(second, |offset, who| taken.push((offset, who)));
        waiters.take(first, |offset, who| taken.push((offset, who)));
        waiters.take(first, |offset, who| taken.push((offset, who)));
        assert_eq!(taken, [(0, "d"), (0, "a"), (1, "b"), (2, "c")]);
        assert!(waiters.slots.is_empty(), "no slot remains");
        assert_eq!(waiters.add(["e"]).first, second.end(), "numbers are never reused");
    }
}
