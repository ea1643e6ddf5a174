//! A sparse index from log indexes to positions in segments. It has one anchor for about 64 KiB of
//! log instead of one for each entry, so 10 GB of log need about 4 MB of memory.
//!
//! An anchor gives the position of the frame that begins with one entry. The entries up to the next
//! anchor follow it contiguously. After a truncation or at the start of a segment, the next entry
//! gets a new anchor, so a reader that starts at an anchor never encounters truncated entries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kontiki_core::{Index, TermRuns};

use crate::files::segment::Segment;
use crate::format::state::LogChange;

/// The maximum distance between anchors in bytes, and so the most that a reader has to skip.
const ANCHOR_INTERVAL_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Anchor {
    first: Index,
    segment: u64,
    stream_offset: u64,
}

/// The map that the writer shares with all readers.
#[derive(Debug)]
pub(crate) struct Map {
    segments: BTreeMap<u64, Arc<Segment>>,
    anchors: VecDeque<Anchor>,
    /// The index before the first available entry.
    base: Index,
    last: Index,
    /// The number of truncations so far.
    truncations: u64,
    /// Set if the next entry needs a new anchor.
    needs_anchor: bool,
}

/// The entries from one anchor to the next, which are contiguous in one segment.
#[derive(Clone, Debug)]
pub(crate) struct EntrySpan {
    pub(crate) segment: Arc<Segment>,
    /// The stream offset of the anchor.
    pub(crate) stream_offset: u64,
    /// The last index of the span.
    pub(crate) last: Index,
    /// See [`Map::truncations`]. Spans with the same value belong to the same version of the log.
    pub(crate) truncations: u64,
}

impl Map {
    /// Creates the map of an empty log that starts after `base`.
    pub(crate) fn starting_after(base: Index) -> Self {
        let (segments, anchors) = (BTreeMap::new(), VecDeque::new());
        Self { segments, anchors, base, last: base, truncations: 0, needs_anchor: true }
    }

    pub(crate) fn add_segment(&mut self, segment: Arc<Segment>) {
        self.segments.insert(segment.number, segment);
        self.needs_anchor = true;
    }

    /// Applies a durable step. Offsets in the step are relative to `origin` in this segment. `log`
    /// is the log after the step.
    pub(crate) fn apply(&mut self, step: &LogChange, segment: u64, origin: u64, log: &TermRuns) {
        match step {
            LogChange::Truncate(last) => self.truncate(last.index),
            LogChange::Entries { first, last, stream_offset } => {
                let anchor =
                    Anchor { first: first.index, segment, stream_offset: origin + stream_offset };
                let is_covered = self.anchors.back().is_some_and(|back| {
                    !self.needs_anchor
                        && anchor.stream_offset < back.stream_offset + ANCHOR_INTERVAL_BYTES
                });
                if !is_covered {
                    self.anchors.push_back(anchor);
                }
                (self.last, self.needs_anchor) = (*last, false);
            }
            LogChange::Mark(_) => self.begin_after(log.base().index, log.last_index()),
            LogChange::Members(_) | LogChange::HardState(_) => {}
        }
    }

    fn truncate(&mut self, last: Index) {
        while self.anchors.back().is_some_and(|anchor| anchor.first > last) {
            self.anchors.pop_back();
        }
        (self.last, self.needs_anchor) = (last, true);
        // If replay started at a later segment, a truncation may reach before the first known
        // entry.
        self.base = self.base.min(last);
        self.truncations += 1;
    }

    /// Removes the entries up to `base`, or all of them if the log ends there.
    fn begin_after(&mut self, base: Index, last: Index) {
        if last == base {
            self.anchors.clear();
            (self.base, self.last, self.needs_anchor) = (base, last, true);
            self.truncations += 1;
            return;
        }
        self.base = self.base.max(base);
        while self.anchors.get(1).is_some_and(|next| next.first <= self.base.next()) {
            self.anchors.pop_front();
        }
    }

    /// Removes and returns the segments before the one that contains the first entry, oldest first.
    /// The newest segment is always kept.
    pub(crate) fn take_unused(&mut self) -> Vec<Arc<Segment>> {
        let newest = self.segments.last_key_value().map_or(0, |(number, _)| *number);
        let first = self.anchors.front().map_or(newest, |anchor| anchor.segment);
        let used = self.segments.split_off(&first);
        std::mem::replace(&mut self.segments, used).into_values().collect()
    }

    pub(crate) fn into_segments(self) -> impl Iterator<Item = Arc<Segment>> {
        self.segments.into_values()
    }

    /// Returns the first full segment whose number is at least `number`.
    pub(crate) fn full_segment(&self, number: u64) -> Option<Arc<Segment>> {
        let newest = self.segments.last_key_value().map(|(newest, _)| *newest)?;
        let mut full = self.segments.range(number..newest.max(number));
        full.next().map(|(_, segment)| Arc::clone(segment))
    }

    /// Returns the first and the last index.
    pub(crate) fn range(&self) -> (Index, Index) {
        (self.base.next(), self.last)
    }

    /// Returns the span that contains `index`.
    pub(crate) fn span(&self, index: Index) -> Option<EntrySpan> {
        if index <= self.base || index > self.last {
            return None;
        }
        let after = self.anchors.partition_point(|anchor| anchor.first <= index);
        let anchor = self.anchors.get(after.checked_sub(1)?)?;
        let last = self.anchors.get(after).map_or(self.last, |next| next.first.prev());
        let segment = Arc::clone(self.segments.get(&anchor.segment)?);
        Some(EntrySpan {
            segment,
            stream_offset: anchor.stream_offset,
            last,
            truncations: self.truncations,
        })
    }
}
