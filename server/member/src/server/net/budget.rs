//! Resource budgets shared by all clients of this process.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tonic::Status;

/// A limited amount, such as bytes of memory, shared by all connections.
pub(crate) struct Budget {
    max: usize,
    used: AtomicUsize,
}

impl Budget {
    pub(crate) const fn new(max: usize) -> Self {
        Self { max, used: AtomicUsize::new(0) }
    }

    /// Returns true if more than half of the budget is used.
    pub(crate) fn is_crowded(&self) -> bool {
        self.used.load(Ordering::Relaxed) > self.max / 2
    }

    /// Charges `data` to the budget until its last part is dropped. `guard` is dropped with it.
    ///
    /// # Errors
    /// Fails if the budget is exhausted.
    pub(crate) fn hold<T>(&'static self, data: Bytes, guard: T) -> Result<Bytes, Status>
    where
        T: Send + 'static,
    {
        let mut share = Share::of(self);
        share.set(data.len())?;
        Ok(Bytes::from_owner(Held { data, _share: share, _guard: guard }))
    }
}

struct Held<T> {
    data: Bytes,
    _share: Share,
    _guard: T,
}

impl<T> AsRef<[u8]> for Held<T> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A part of a budget, returned on drop.
pub(crate) struct Share {
    budget: &'static Budget,
    amount: usize,
}

impl Share {
    /// Creates an empty share.
    pub(crate) fn of(budget: &'static Budget) -> Self {
        Self { budget, amount: 0 }
    }

    /// Changes the share to `amount`.
    ///
    /// # Errors
    /// Fails if the budget is exhausted. The share is then unchanged.
    pub(crate) fn set(&mut self, amount: usize) -> Result<(), Status> {
        let Budget { max, used } = self.budget;
        if amount <= self.amount {
            used.fetch_sub(self.amount - amount, Ordering::Relaxed);
        } else {
            let more = amount - self.amount;
            if used.fetch_add(more, Ordering::Relaxed).saturating_add(more) > *max {
                used.fetch_sub(more, Ordering::Relaxed);
                return Err(Status::resource_exhausted("etcdserver: too many requests"));
            }
        }
        self.amount = amount;
        Ok(())
    }

    /// Like [`set`](Self::set), for an amount in addition to the current one.
    pub(crate) fn add(&mut self, amount: usize) -> Result<(), Status> {
        self.set(self.amount.saturating_add(amount))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_never_exceed_their_budget() {
        static BUDGET: Budget = Budget::new(10);
        let (mut first, mut second) = (Share::of(&BUDGET), Share::of(&BUDGET));
        first.set(7).expect("there is room");
        second.set(4).expect_err("7 and 4 are more than 10");
        second.set(3).expect("7 and 3 are 10");
        first.set(6).expect("a share may shrink");
        second.set(4).expect("there is room again");
        drop(first);
        second.set(10).expect("the whole budget is free");
    }

    #[test]
    fn data_is_charged_until_it_is_dropped() {
        static BUDGET: Budget = Budget::new(10);
        let mut data = BUDGET.hold(Bytes::from_static(b"1234567"), ()).expect("there is room");
        assert_eq!(data.split_to(3), "123");
        BUDGET.hold(Bytes::from_static(b"1234"), ()).expect_err("the rest is still charged");
        drop(data);
        BUDGET.hold(Bytes::from_static(b"1234567890"), ()).expect("there is room again");
    }
}
