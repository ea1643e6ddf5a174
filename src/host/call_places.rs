//! Shares the places for remote calls to each host among the groups.
//!
//! A group may hold three times as many places as are free. So a single group gets three quarters,
//! and one whose calls hang leaves the rest to others.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use kontiki_core::{GroupId, NodeId};
use tokio::sync::oneshot;

use crate::sync::lock;

/// The maximum number of calls in flight to one host. It leaves room for other questions.
const CALLS_MAX: usize = 24;
const HELD_PER_FREE: usize = 3;

#[derive(Default)]
pub(super) struct CallPlaces(Mutex<BTreeMap<NodeId, Arc<Mutex<Places>>>>);

/// The right to one call in flight.
pub(super) struct Place {
    /// `None` if the place was never handed over.
    places: Option<Arc<Mutex<Places>>>,
    group: GroupId,
}

#[derive(Default)]
struct Places {
    /// The group of each call in flight.
    held: Vec<GroupId>,
    waiting: BTreeMap<GroupId, VecDeque<oneshot::Sender<Place>>>,
    /// The keys of `waiting`, in the order in which they are served.
    turns: VecDeque<GroupId>,
}

impl CallPlaces {
    /// Waits for a place. Groups take turns, and the calls of one group keep their order.
    pub(super) async fn take(&self, host: NodeId, group: GroupId) -> Place {
        let places = Arc::clone(lock(&self.0).entry(host).or_default());
        let (caller, granted) = oneshot::channel();
        lock(&places).enqueue(group, caller);
        grant(&places);
        granted.await.expect("the queue keeps the sender until it is used")
    }
}

impl Places {
    fn enqueue(&mut self, group: GroupId, caller: oneshot::Sender<Place>) {
        let queue = self.waiting.entry(group).or_default();
        if queue.is_empty() {
            self.turns.push_back(group);
        }
        queue.push_back(caller);
    }

    /// Removes the next caller that may have a place.
    fn next(&mut self) -> Option<(GroupId, oneshot::Sender<Place>)> {
        let free = Some(CALLS_MAX - self.held.len()).filter(|free| *free > 0)?;
        let held = |group| self.held.iter().filter(|it| *it == group).count();
        let at = self.turns.iter().position(|group| held(group) < HELD_PER_FREE * free)?;
        let group = self.turns.remove(at)?;
        let queue = self.waiting.get_mut(&group)?;
        let caller = queue.pop_front()?;
        match queue.is_empty() {
            true => _ = self.waiting.remove(&group),
            false => self.turns.push_back(group),
        }
        Some((group, caller))
    }
}

fn grant(shared: &Arc<Mutex<Places>>) {
    let mut places = lock(shared);
    while let Some((group, caller)) = places.next() {
        match caller.send(Place { places: Some(Arc::clone(shared)), group }) {
            Ok(()) => places.held.push(group),
            Err(mut unwanted) => unwanted.places = None,
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Some(shared) = self.places.take() else { return };
        let mut places = lock(&shared);
        if let Some(at) = places.held.iter().position(|group| *group == self.group) {
            places.held.swap_remove(at);
        }
        drop(places);
        grant(&shared);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_group_whose_calls_hang_leaves_places_to_others() {
        let places = CallPlaces::default();
        let host = NodeId::new(1).expect("not zero");
        let take_all = async |group| {
            let mut taken = Vec::new();
            while let Ok(place) =
                tokio::time::timeout(Duration::from_secs(1), places.take(host, GroupId(group)))
                    .await
            {
                taken.push(place);
            }
            taken
        };
        let taken = [take_all(1).await, take_all(2).await, take_all(3).await, take_all(4).await];
        assert_eq!(taken.map(|places| places.len()), [18, 5, 1, 0]);
        assert_eq!(take_all(4).await.len(), 18, "all places were returned");
    }
}
