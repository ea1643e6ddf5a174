//! Fair queueing: shares the connection to each host among the groups that call it. Waiting groups
//! are served round-robin, and the calls of one group keep their order.
//!
//! A call counts as its size, and at least as 8 KiB. A group may hold three times as many bytes as
//! remain free. So a single group gets three quarters, and groups whose calls hang always leave
//! some bytes to others.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kontiki_core::{GroupId, NodeId};
use kontiki_driver::threshold::Threshold;
use kontiki_grpc::CallerLimits;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The size of the calls in flight to one host. Their lane carries 64 MiB at a time, so this leaves room for
/// queries.
const BYTES_MAX: Threshold = Threshold { usual: 32 << 20, shrunk: 2 << 20 };
/// The size that a call counts as, at least. The transport counts a small call as less.
const CALL_BYTES_MIN: usize = 8 << 10;
const HELD_PER_FREE: usize = 3;

/// Returns the size that so many commands of a caller that is no member count as. They then leave an eighth of
/// a node's default limit to queries.
pub(super) fn bytes_of_calls(calls: usize) -> usize {
    calls * (BYTES_MAX.get() / (CallerLimits::default().calls / 8 * 7))
}

/// The calls of this process to each host.
#[derive(Default)]
pub(super) struct Shares(Mutex<BTreeMap<NodeId, Arc<Mutex<Connection>>>>);

/// The right to one call in flight.
pub(super) struct Permit {
    /// `None` if the permit was never handed over.
    connection: Option<Arc<Mutex<Connection>>>,
    group: GroupId,
    bytes: usize,
}

#[derive(Default)]
struct Connection {
    /// The size of the calls in flight, in each group that has any, and in total.
    held: BTreeMap<GroupId, usize>,
    total: usize,
    /// The groups with waiting calls, in the order in which they are served.
    turns: VecDeque<(GroupId, VecDeque<Waiter>)>,
}

struct Waiter {
    bytes: usize,
    caller: oneshot::Sender<Permit>,
}

impl Shares {
    /// Waits until a call may be sent. Groups take turns, and the calls of one group keep their order.
    pub(super) async fn acquire(&self, host: NodeId, group: GroupId, bytes: usize) -> Permit {
        let connection = Arc::clone(self.0.lock().entry(host).or_default());
        let (caller, granted) = oneshot::channel();
        connection.lock().enqueue(group, Waiter { bytes: bytes.max(CALL_BYTES_MIN), caller });
        grant(&connection);
        granted.await.expect("the queue keeps the sender until it is used")
    }
}

impl Connection {
    fn enqueue(&mut self, group: GroupId, waiter: Waiter) {
        match self.turns.iter_mut().find(|(other, _)| *other == group) {
            Some((_, queue)) => queue.push_back(waiter),
            None => self.turns.push_back((group, [waiter].into())),
        }
    }

    /// Removes the next call that may be sent.
    fn next(&mut self) -> Option<(GroupId, Waiter)> {
        let free = BYTES_MAX.get().saturating_sub(self.total);
        let fits = |(group, queue): &(GroupId, VecDeque<Waiter>)| {
            let held = self.held.get(group).copied().unwrap_or(0);
            let first = &queue[0];
            // A very large call may exceed the free bytes. Otherwise it would wait for an idle connection.
            let needed = first.bytes.min(BYTES_MAX.get() / HELD_PER_FREE);
            // A call that was given up takes no bytes, and must not hold up the later ones.
            first.caller.is_closed() || held + needed <= HELD_PER_FREE * free.saturating_sub(needed)
        };
        let (group, mut queue) = self.turns.remove(self.turns.iter().position(fits)?)?;
        let waiter = queue.pop_front()?;
        if !queue.is_empty() {
            self.turns.push_back((group, queue));
        }
        Some((group, waiter))
    }

    fn hold(&mut self, group: GroupId, bytes: usize) {
        *self.held.entry(group).or_default() += bytes;
        self.total += bytes;
    }

    fn release(&mut self, group: GroupId, bytes: usize) {
        let held = self.held.get_mut(&group).expect("the permit was counted");
        *held -= bytes;
        if *held == 0 {
            self.held.remove(&group);
        }
        self.total -= bytes;
    }
}

fn grant(connection: &Arc<Mutex<Connection>>) {
    let mut locked = connection.lock();
    while let Some((group, Waiter { bytes, caller })) = locked.next() {
        match caller.send(Permit { connection: Some(Arc::clone(connection)), group, bytes }) {
            Ok(()) => locked.hold(group, bytes),
            Err(mut unwanted) => unwanted.connection = None,
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        connection.lock().release(self.group, self.bytes);
        grant(&connection);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_group_whose_calls_hang_leaves_a_share_to_others() {
        let shares = Shares::default();
        let host = NodeId::new(1).expect("not zero");
        let take_all = async |group, bytes| {
            let mut taken = Vec::new();
            let acquire = || shares.acquire(host, GroupId(group), bytes);
            while let Ok(permit) = timeout(Duration::from_secs(1), acquire()).await {
                taken.push(permit);
            }
            taken
        };
        let mut taken = Vec::new();
        for group in 1..=4 {
            taken.push(take_all(group, 1 << 20).await);
        }
        assert_eq!(Vec::from_iter(taken.iter().map(Vec::len)), [24, 6, 1, 0]);
        assert_eq!(take_all(4, 16).await.len(), 96, "small calls still have room");
        drop(taken);
        assert_eq!(take_all(4, 16).await.len(), 3072, "all bytes were returned");
    }
}
