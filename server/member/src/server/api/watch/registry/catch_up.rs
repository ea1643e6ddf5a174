//! Sends history to unsynced watches. Watches that need the same part share a single read,
//! and streams take turns, so that a watch with a long way to catch up does not delay others.

use std::sync::Arc;

use super::{Registry, Slot, StreamSlot};
use crate::server::api::watch::index::Keys;
use crate::server::api::watch::queue::{Change, Content, EventFormat};
use crate::server::api::watch::ranges::End;

/// A part of the history for unsynced watches; see [`Registry::deliver`].
pub(in crate::server::api::watch) struct HistoryPart<'a> {
    pub from: i64,
    pub until: i64,
    pub changes: &'a [Arc<Change>],
    /// The revision of the store when the part was read.
    pub revision: i64,
}

/// The maximum numbers of streams and watches that share a part of the history.
const STREAMS_MAX: usize = 64;
const WATCHES_MAX: usize = 1024;

impl Registry {
    /// Handles free space in the queue of a stream.
    pub fn on_room(&mut self, stream: StreamSlot) {
        if let Some(it) = self.streams.get_mut(stream)
            && !it.unsynced.is_empty()
            && !std::mem::replace(&mut it.is_ready, true)
        {
            self.ready.push_back(stream);
        }
    }

    /// Returns true if history has to be read.
    pub fn needs_history(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns the revision from which to read history for the next stream.
    pub fn next_history_read(&mut self) -> Option<i64> {
        loop {
            let stream = &mut self.streams[*self.ready.front()?];
            match stream.unsynced.first() {
                Some((next, _)) if stream.queue.check_room() => return Some(*next),
                Some(_) | None => stream.is_ready = false,
            }
            self.ready.pop_front();
        }
    }

    /// Sends a part of the history to all watches that need it, starting with the next stream. That
    /// stream then moves to the end of the list.
    pub fn deliver(&mut self, part: &HistoryPart<'_>) {
        let mut by_key: Vec<u32> = (0..).take(part.changes.len()).collect();
        by_key.sort_by_key(|number| part.changes[*number as usize].key());
        let mut left = WATCHES_MAX;
        // The other streams keep their positions in the list.
        let sharing: Vec<_> = self.ready.iter().copied().take(STREAMS_MAX).collect();
        let first = self.ready.pop_front();
        for at in sharing {
            let unsynced = &self.streams[at].unsynced;
            let lacking = unsynced.range((part.from, 0)..=(part.until, usize::MAX));
            let lacking: Vec<_> = lacking.take(left).copied().collect();
            left -= lacking.len();
            for (_, slot) in lacking {
                if !self.catch_up(slot, part, &by_key) {
                    break;
                }
            }
            self.answer_progress(at);
        }
        first.into_iter().for_each(|at| self.end_turn(at));
    }

    /// Sends the events in `part` to a watch. Returns false if the queue is full.
    fn catch_up(&mut self, slot: Slot, part: &HistoryPart<'_>, by_key: &[u32]) -> bool {
        let watch = &mut self.watches[slot];
        let wanted = changes_of(&watch.keys, part.changes, by_key);
        let wanted: Vec<_> = wanted.into_iter().filter(|it| watch.wants(it)).collect();
        if !wanted.is_empty() {
            let content = Content::Events(wanted, EventFormat::from(&*watch));
            let reply = watch.reply(part.revision, content);
            if self.streams[watch.stream].queue.offer(reply).is_err() {
                return false;
            }
            watch.had_events = true;
        }
        let stream = &mut self.streams[watch.stream];
        stream.unsynced.remove(&(watch.next, slot));
        watch.next = part.until + 1;
        self.register(slot);
        true
    }

    /// Cancels the watches of the next stream that need compacted revisions.
    pub fn cancel_compacted(&mut self, compacted: i64) {
        let Some(at) = self.ready.pop_front() else { return };
        let lost = self.streams[at].unsynced.range(..(compacted, 0)).take(WATCHES_MAX);
        let lost: Vec<_> = lost.copied().collect();
        for (_, slot) in lost {
            let (watch, stream) = (&self.watches[slot], &mut self.streams[at]);
            if stream.queue.offer(watch.reply(0, Content::Compacted(compacted))).is_err() {
                break;
            }
            stream.watches.remove(&watch.id);
            self.remove(slot);
        }
        self.end_turn(at);
    }

    /// Ends the turn of a stream.
    fn end_turn(&mut self, at: StreamSlot) {
        self.streams[at].is_ready = false;
        // If the queue is full, it reports when there is room.
        if self.streams[at].queue.check_room() {
            self.on_room(at);
        }
        self.answer_progress(at);
    }
}

/// Returns the events of these keys in their original order. `by_key` contains the positions of all
/// events, sorted by key.
fn changes_of(keys: &Keys, changes: &[Arc<Change>], by_key: &[u32]) -> Vec<Arc<Change>> {
    let key = |number: &u32| changes[*number as usize].key();
    let before = |end: &[u8]| by_key.partition_point(|number| key(number) < end);
    let (start, end) = match keys {
        Keys::One(one) => (before(one), by_key.partition_point(|number| key(number) <= &one[..])),
        Keys::Range(start, End::Before(end)) => (before(start), before(end)),
        Keys::Range(start, End::Unbounded) => (before(start), by_key.len()),
    };
    let mut numbers = by_key[start..end].to_vec();
    numbers.sort_unstable();
    numbers.into_iter().map(|number| Arc::clone(&changes[number as usize])).collect()
}
