//! Dispatches new events to the synced watches. A watch whose queue is full becomes unsynced.

use std::sync::Arc;

use super::{Registry, Slot, WatchState};
use crate::server::api::watch::queue::{Change, Content, EventFormat};

impl Registry {
    /// Returns true if the events match synced watches at most `matches_max` times.
    pub fn matches_at_most(&self, changes: &[Change], matches_max: usize) -> bool {
        let mut matches = 0;
        changes.len().saturating_mul(self.watches.len()) <= matches_max
            || changes.iter().all(|change| {
                self.index.for_each_watch(change.key(), |_| matches += 1);
                matches <= matches_max
            })
    }

    /// Returns true if a synced watch needs the previous value for this event.
    pub fn wants_previous(&self, change: &Change) -> bool {
        let mut wants = false;
        if self.previous > 0 {
            let watches = &self.watches;
            self.index.for_each_watch(change.key(), |slot| {
                wants |= watches[slot].options.previous && watches[slot].wants(change);
            });
        }
        wants
    }

    /// Dispatches the events after `dispatched` up to revision `until`.
    pub fn dispatch(&mut self, changes: &[Arc<Change>], until: i64) {
        let mut matches: Vec<(Slot, usize)> = Vec::new();
        for revision in changes.chunk_by(|a, b| a.revision() == b.revision()) {
            matches.clear();
            for (number, change) in revision.iter().enumerate() {
                if change.revision() > self.dispatched {
                    self.index.for_each_watch(change.key(), |slot| matches.push((slot, number)));
                }
            }
            if revision.len() > 1 {
                matches.sort_unstable();
            }
            for matches in matches.chunk_by(|a, b| a.0 == b.0) {
                self.send(matches[0].0, matches.iter().map(|(_, number)| &revision[*number]));
            }
        }
        self.advance(until);
    }

    /// Sends the events of one revision to a watch.
    fn send<'a>(&mut self, slot: Slot, changes: impl Iterator<Item = &'a Arc<Change>>) {
        let watch = &mut self.watches[slot];
        let wanted = changes.filter(|change| watch.wants(change));
        let wanted: Vec<_> = wanted.cloned().collect();
        let Some(revision) = wanted.first().map(|first| first.revision()) else { return };
        watch.had_events = true;
        let reply = watch.reply(revision, Content::Events(wanted, EventFormat::from(&*watch)));
        if self.streams[watch.stream].queue.offer(reply).is_err() {
            self.mark_unsynced(slot, revision);
        }
    }

    /// Skips to revision `until`, because the events up to there are no longer available in memory.
    /// All synced watches that could match them become unsynced.
    pub fn skip_to(&mut self, until: i64) {
        let from = self.dispatched + 1;
        let lost: Vec<_> = self
            .watches
            .iter()
            .filter(|(_, watch)| matches!(watch.state, WatchState::Synced(_)))
            .filter(|(_, watch)| watch.next <= until)
            .map(|(slot, watch)| (slot, watch.next.max(from)))
            .collect();
        lost.into_iter().for_each(|(slot, next)| self.mark_unsynced(slot, next));
        self.advance(until);
    }
}
