//! The Raft log in memory: the term of every index, and a cache of the recent entries. Older
//! entries are in storage, which the core never reads itself; it requests them with
//! [`Effect::Load`].
//!
//! A leader's entries truncate the log only at the first conflict (Raft §5.3). A truncation also
//! limits the writes in flight, so that their completion cannot mark newer entries as durable. Only
//! durable entries are evicted from the cache.
//!
//! ```text
//!        base                    recent                    durable        last
//!   ──────┼────────────────────────┼──────────────────────────┼─────────────┤
//!   snap- │ terms in memory,       │ entries in memory        │ being       │
//!   shot  │ entries in storage     │                          │ written     │
//! ```
//!
//! [`Effect::Load`]: crate::Effect::Load

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::untracked::Untracked;
use crate::{Entries, Entry, Index, Instant, LogPosition, Term, TermRuns, Ticket};

/// The size of the recent entries that stay in memory although nothing waits for them. A new leader
/// sends them without reading storage.
const UNNEEDED_BYTES_MAX: usize = 2 << 20;
/// The same size on a host, whose busy replicas would otherwise overflow the processor's cache.
const UNNEEDED_BYTES_ON_HOST_MAX: usize = 16 << 10;
/// The number of entries from which a chunk is passed on as it is, rather than copied into a larger one.
const CHUNK_ENTRIES_MIN: usize = 128;

/// Invariants: `base <= durable <= last`; `recent` is consecutive and ends at `last`; the indexes
/// in `writing` never decrease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    terms: TermRuns,
    recent: VecDeque<Chunk>,
    recent_bytes: usize,
    unneeded_bytes_max: usize,
    durable: Index,
    /// The writes in flight: the ticket, the last index that the write makes durable, and its
    /// start.
    writing: VecDeque<(Ticket, Index, Untracked<Instant>)>,
}

/// Entries that were appended together, and their indexes. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Chunk {
    entries: Entries,
    first: Index,
    last: Index,
}

/// A change of the log that must be written to storage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LogChange {
    pub(crate) truncate: Option<Index>,
    pub(crate) entries: Entries,
}

impl Chunk {
    fn new(entries: Entries) -> Self {
        let (first, last) = (entries[0].index, entries[entries.len() - 1].index);
        Self { entries, first, last }
    }

    fn bytes(&self) -> usize {
        self.entries.size_bytes()
    }
}

impl Log {
    /// Returns the log that was found in storage. All of it is durable.
    pub(crate) fn restore(terms: TermRuns) -> Self {
        let durable = terms.last_index();
        let (recent, writing) = (VecDeque::new(), VecDeque::new());
        let unneeded_bytes_max = UNNEEDED_BYTES_MAX;
        Self { terms, recent, recent_bytes: 0, unneeded_bytes_max, durable, writing }
    }

    /// Caches entries of a restored log. Ignores them unless they end where the log ends.
    pub(crate) fn cache_recent(&mut self, entries: Entries) {
        if self.recent.is_empty() && entries.last().map(Entry::position) == Some(self.last()) {
            self.recent_bytes = entries.size_bytes();
            self.recent.push_back(Chunk::new(entries));
        }
    }

    /// Keeps fewer unneeded entries from now on, because many logs share the memory.
    pub(crate) fn share_memory(&mut self) {
        self.unneeded_bytes_max = UNNEEDED_BYTES_ON_HOST_MAX;
    }

    /// Returns the position of the last entry, which elections compare (Raft §5.4.1).
    pub(crate) fn last(&self) -> LogPosition {
        self.terms.last()
    }

    pub(crate) fn last_index(&self) -> Index {
        self.terms.last_index()
    }

    pub(crate) fn base(&self) -> LogPosition {
        self.terms.base()
    }

    /// Returns the last index that is durable on this node.
    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        self.terms.term_at(index)
    }

    pub(crate) fn position_at(&self, index: Index) -> Option<LogPosition> {
        self.term_at(index).map(|term| LogPosition { term, index })
    }

    /// Returns whether this log has the entry at `position`. By the Log Matching Property, all
    /// earlier entries then match as well (Raft §5.3).
    pub(crate) fn agrees_at(&self, position: LogPosition) -> bool {
        self.term_at(position.index) == Some(position.term)
    }

    /// Returns the last position at which this log may agree with one whose entry at `limit` has
    /// `term`.
    pub(crate) fn latest_agreement(&self, limit: Index, term: Term) -> LogPosition {
        self.terms.latest_agreement(limit, term)
    }

    /// Appends entries at the end of the log.
    #[inline(always)]
    pub(crate) fn append(&mut self, entries: Entries) {
        if entries.is_empty() {
            return;
        }
        for run in entries.chunk_by(|one, next| one.term == next.term) {
            self.terms.push(run[0].index, run[run.len() - 1].index, run[0].term);
        }
        self.recent_bytes += entries.size_bytes();
        self.recent.push_back(Chunk::new(entries));
    }

    /// Appends a leader's entries after `previous` (Raft §5.3, AppendEntries steps 2 to 4). Returns
    /// `None` if the log does not match at `previous`.
    ///
    /// Entries that are already in the log stay. The first conflicting entry and all that follow it
    /// are truncated, so a late or repeated append never shortens the log.
    pub(crate) fn extend(&mut self, previous: LogPosition, entries: Entries) -> Option<LogChange> {
        if !self.agrees_at(previous) {
            return None;
        }
        let known = if previous.index == self.last_index() {
            0
        } else {
            entries.iter().take_while(|entry| self.agrees_at(entry.position())).count()
        };
        let entries = if known == 0 { entries } else { entries.slice(known..entries.len()) };
        let Some(first) = entries.first().map(|entry| entry.index) else {
            return Some(LogChange::default());
        };
        let truncate = (first <= self.last_index()).then_some(first.prev());
        if let Some(last) = truncate {
            self.truncate(last);
        }
        self.append(entries.clone());
        Some(LogChange { truncate, entries })
    }

    fn truncate(&mut self, last: Index) {
        self.terms.truncate(last);
        self.durable = self.durable.min(last);
        for (_, index, _) in &mut self.writing {
            *index = (*index).min(last);
        }
        while let Some(chunk) = self.recent.back_mut() {
            if chunk.last <= last {
                break;
            }
            self.recent_bytes -= chunk.bytes();
            if chunk.first > last {
                self.recent.pop_back();
                continue;
            }
            let kept = (last.0 - chunk.first.0 + 1) as usize;
            *chunk = Chunk::new(chunk.entries.slice(0..kept));
            self.recent_bytes += chunk.bytes();
        }
    }

    /// Removes the entries up to `base`, which a durable snapshot covers (Raft §7).
    pub(crate) fn compact(&mut self, base: LogPosition) {
        self.terms.compact(base);
        while let Some(chunk) = self.recent.front_mut() {
            if chunk.first > base.index {
                break;
            }
            self.recent_bytes -= chunk.bytes();
            if chunk.last <= base.index {
                self.recent.pop_front();
                continue;
            }
            let gone = (base.index.0 - chunk.first.0 + 1) as usize;
            *chunk = Chunk::new(chunk.entries.slice(gone..chunk.entries.len()));
            self.recent_bytes += chunk.bytes();
        }
    }

    /// Replaces the whole log by a durable snapshot that ends at `base`.
    pub(crate) fn reset(&mut self, base: LogPosition) {
        self.terms = TermRuns::starting_after(base);
        self.recent.clear();
        self.recent_bytes = 0;
        self.durable = base.index;
        for (_, index, _) in &mut self.writing {
            *index = base.index;
        }
    }

    /// Records that `ticket` will make the log durable up to its current end.
    pub(crate) fn on_write(&mut self, ticket: Ticket, now: Instant) {
        let last = self.last_index();
        self.writing.push_back((ticket, last, Untracked(now)));
    }

    /// Returns the start of the oldest write in flight.
    pub(crate) fn writing_since(&self) -> Option<Instant> {
        self.writing.front().map(|(_, _, began)| began.0)
    }

    /// Handles the completion of `ticket` and of all earlier writes. Truncations have lowered the
    /// indexes of these writes, so they cannot confirm entries that were written later.
    pub(crate) fn on_persisted(&mut self, ticket: Ticket) {
        while let Some(&(oldest, last, _)) = self.writing.front() {
            if oldest > ticket {
                break;
            }
            self.durable = self.durable.max(last);
            self.writing.pop_front();
        }
    }

    /// Returns the index of the first entry in memory, or the one after the last entry.
    pub(crate) fn recent_first(&self) -> Index {
        self.recent.front().map_or(self.last_index().next(), |chunk| chunk.first)
    }

    /// Returns the entries `first..=last` up to `bytes_max`, but at least one, or `None` if `first`
    /// is not in memory. A whole chunk is shared; otherwise only the payloads are.
    pub(crate) fn recent(&self, first: Index, last: Index, bytes_max: usize) -> Option<Entries> {
        let newest = self.recent.back()?;
        if (newest.first, newest.last) == (first, last) && newest.bytes() <= bytes_max {
            return Some(newest.entries.clone());
        }
        self.search_recent(first, last, bytes_max)
    }

    #[inline(never)]
    fn search_recent(&self, first: Index, last: Index, bytes_max: usize) -> Option<Entries> {
        if first < self.recent_first() || first > last || last > self.last_index() {
            return None;
        }
        let newest = self.recent.len() - 1;
        let at = if self.recent[newest].first <= first {
            newest
        } else {
            self.recent.partition_point(|chunk| chunk.first <= first) - 1
        };
        let chunk = &self.recent[at];
        let start = (first.0 - chunk.first.0) as usize;
        let count = (last.0 - first.0 + 1) as usize;
        let (taken, bytes) = if start == 0 && chunk.last <= last && chunk.bytes() <= bytes_max {
            (chunk.entries.len(), chunk.bytes())
        } else {
            fitting(&chunk.entries[start..], count, bytes_max)
        };
        let whole = start + taken == chunk.entries.len();
        // Combine small chunks into one message. Large chunks are sent alone.
        if taken == count || !whole || bytes >= bytes_max / 2 || taken >= CHUNK_ENTRIES_MIN {
            return Some(chunk.entries.slice(start..start + taken));
        }
        let (mut all, mut bytes): (Vec<Entry>, usize) = (chunk.entries[start..].to_vec(), bytes);
        for chunk in self.recent.range(at + 1..) {
            let bytes_left = bytes_max.saturating_sub(bytes);
            if chunk.entries[0].size_bytes() > bytes_left || all.len() == count {
                break;
            }
            let (taken, more) = fitting(&chunk.entries, count - all.len(), bytes_left);
            all.extend_from_slice(&chunk.entries[..taken]);
            bytes += more;
            if taken < chunk.entries.len() {
                break;
            }
        }
        Some(all.into())
    }

    /// Returns the size of the entries after `index` that are in memory.
    pub(crate) fn bytes_after(&self, index: Index) -> usize {
        let newer = self.recent.iter().rev().take_while(|chunk| chunk.last > index);
        let size = |chunk: &Chunk| match chunk.first > index {
            true => chunk.bytes(),
            false => {
                chunk.entries.iter().filter(|it| it.index > index).map(Entry::size_bytes).sum()
            }
        };
        newer.map(size).sum()
    }

    /// Removes the oldest durable entries from memory while they exceed `bytes_max`.
    pub(crate) fn evict(&mut self, bytes_max: usize) {
        self.evict_up_to(self.durable, bytes_max);
    }

    /// Removes most of the entries up to `last` from memory, because they are applied and replicated.
    /// New entries then get memory that is still in the processor's cache.
    pub(crate) fn evict_unneeded(&mut self, last: Index) {
        self.evict_up_to(last.min(self.durable), self.unneeded_bytes_max);
    }

    fn evict_up_to(&mut self, last: Index, bytes_max: usize) {
        while self.recent_bytes > bytes_max {
            let Some(oldest) = self.recent.front() else { break };
            if oldest.last > last {
                break;
            }
            self.recent_bytes -= oldest.bytes();
            self.recent.pop_front();
        }
    }

    pub(crate) fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// Removes all durable entries from memory.
    pub(crate) fn free_memory(&mut self) {
        self.evict(0);
        self.recent.shrink_to_fit();
        self.writing.shrink_to_fit();
    }

    /// Checks the invariants.
    pub(crate) fn check(&self) {
        assert!(self.base().index <= self.durable, "the log begins after a durable snapshot");
        assert!(self.durable <= self.last_index(), "the durable index is within the log");
        let covered = |&(ticket, last, _): &(Ticket, Index, _)| (ticket, last);
        assert!(
            self.writing.iter().is_sorted_by_key(covered),
            "tickets and the indexes they make durable grow together"
        );
        let mut next = self.recent_first();
        for chunk in &self.recent {
            for entry in chunk.entries.iter() {
                assert_eq!(entry.index, next, "recent entries are consecutive");
                assert_eq!(
                    Some(entry.term),
                    self.term_at(next),
                    "entries match the recorded terms"
                );
                next = next.next();
            }
        }
        assert_eq!(next, self.last_index().next(), "recent entries end where the log ends");
        let bytes: usize = self.recent.iter().map(|chunk| chunk.bytes()).sum();
        assert_eq!(bytes, self.recent_bytes, "the size of the recent entries is correct");
    }
}

/// Returns how many of the first `count` entries fit in `bytes_max` (at least one), and their size.
fn fitting(entries: &[Entry], count: usize, bytes_max: usize) -> (usize, usize) {
    let mut bytes = 0;
    for (taken, entry) in entries.iter().take(count).enumerate() {
        let size = entry.size_bytes();
        if taken > 0 && bytes + size > bytes_max {
            return (taken, bytes);
        }
        bytes += size;
    }
    (count.min(entries.len()), bytes)
}

#[cfg(test)]
mod tests;
