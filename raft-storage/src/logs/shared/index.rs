//! The in-memory index of a *shared log*, the log-structured store for all groups of a host. It has
//! the location of every live entry, in 12 bytes each, and the live bytes of every segment, for
//! garbage collection.
//!
//! An entry is *live* while it is in its replica's log: not compacted, truncated or removed with
//! the replica. Each live entry has one location, and a newer copy replaces the older one. A
//! segment is given up only if it has no live bytes, and is not the newest one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use kontiki_core::{Entry, GroupId, Index, NodeId, ReplicaId};

use crate::error::WalError;
use crate::files::segment::Segment;
use crate::format::sector::DATA_BYTES;
use crate::logs::shared::record::HEADER_BYTES;

/// The location of an entry. Its address is its stream offset plus the *origin* of its segment,
/// a number that exists only in memory.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
pub(crate) struct Location {
    pub(crate) address: u64,
    pub(crate) payload_bytes: u32,
}

impl Location {
    /// The location of an entry that was not found yet. A segment has its header at this address.
    const UNKNOWN: Self = Self { address: 0, payload_bytes: 0 };

    fn is_known(self) -> bool {
        self.address != 0
    }

    fn bytes(self) -> u64 {
        HEADER_BYTES as u64 + u64::from(self.payload_bytes)
    }
}

/// Entries to read from one segment: the replica, the index and the stream offset of each.
#[derive(Debug)]
pub(crate) struct SegmentRead {
    pub(crate) segment: Arc<Segment>,
    pub(crate) entries: Vec<(ReplicaId, Index, u64)>,
}

/// The index that the writer shares with all readers.
#[derive(Debug, Default)]
pub(crate) struct EntryIndex {
    logs: BTreeMap<GroupId, Log>,
    space: Space,
    /// The highest removed generation of each group.
    tombstones: BTreeMap<GroupId, u16>,
}

/// The locations of the entries of one replica after `base`.
#[derive(Debug)]
struct Log {
    member: NodeId,
    base: Index,
    locations: VecDeque<Location>,
    live_bytes: u64,
}

/// The segments, and the parts of them that are live.
#[derive(Debug, Default)]
pub(crate) struct Space {
    /// The segments by their origin, which ascends with their number.
    segments: BTreeMap<u64, Usage>,
    /// The size of all segments.
    pub(crate) bytes: u64,
    pub(super) live_bytes: u64,
    /// Set if a full segment may have lost its last live entry.
    has_unused: bool,
}

/// The live part of one segment, by which garbage collection chooses its victims.
#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) segment: Arc<Segment>,
    pub(super) live_bytes: u64,
    /// The stream offset of the last entry that was added.
    pub(super) used_bytes: u64,
    /// For each group, indexes that include all of its live entries in this segment.
    spans: BTreeMap<GroupId, RangeInclusive<u64>>,
}

impl EntryIndex {
    pub(crate) fn space(&mut self) -> &mut Space {
        &mut self.space
    }

    /// Adds a log with entries up to `last`, whose locations are unknown.
    pub(crate) fn create(&mut self, replica: ReplicaId, base: Index, last: Index) {
        let locations = vec![Location::UNKNOWN; (last.0 - base.0) as usize].into();
        let log = Log { member: replica.member, base, locations, live_bytes: 0 };
        self.logs.insert(replica.group, log);
    }

    /// Records a tombstone and removes the log that it covers. Returns the replica of that log.
    pub(crate) fn remove(&mut self, replica: ReplicaId) -> Option<ReplicaId> {
        let ReplicaId { group, member } = replica;
        let removed = self.tombstones.entry(group).or_default();
        *removed = member.generation().max(*removed);
        let found = ReplicaId { group, member: self.logs.get(&group)?.member };
        let log = self.is_removed(found).then(|| self.logs.remove(&group))??;
        log.locations.into_iter().for_each(|location| _ = self.space.release(location));
        Some(found)
    }

    pub(super) fn is_removed(&self, replica: ReplicaId) -> bool {
        let removed = self.tombstones.get(&replica.group);
        removed.is_some_and(|removed| replica.member.generation() <= *removed)
    }

    /// Removes the entries up to `base` and after `last`.
    pub(crate) fn keep(&mut self, group: GroupId, base: Index, last: Index) {
        let log = self.logs.get_mut(&group).expect("the replica exists");
        let mut release = |location| log.live_bytes -= self.space.release(location);
        let count =
            |index: Index| log.locations.len().min(index.0.saturating_sub(log.base.0) as usize);
        let (before, kept) = (count(base), count(last));
        log.locations.drain(kept..).for_each(&mut release);
        log.locations.drain(..before).for_each(&mut release);
        log.base = base;
        if log.locations.len() < log.locations.capacity() / 4 {
            log.locations.shrink_to(2 * log.locations.len());
        }
    }

    /// Appends or moves consecutive entries. Their addresses are relative to the stream offset
    /// `start` of the newest segment.
    pub(crate) fn put(&mut self, group: GroupId, first: Index, locations: &[Location], start: u64) {
        let log = self.logs.get_mut(&group).expect("the replica exists");
        let origin = *self.space.segments.last_key_value().expect("a segment exists").0;
        for (at, location) in ((first.0 - log.base.0 - 1) as usize..).zip(locations) {
            let location = Location { address: origin + start + location.address, ..*location };
            match log.locations.get_mut(at) {
                Some(old) => log.live_bytes -= self.space.release(std::mem::replace(old, location)),
                None => log.locations.push_back(location),
            }
        }
        let bytes = locations.iter().map(|location| location.bytes()).sum::<u64>();
        let last = first.0 + locations.len() as u64 - 1;
        let usage = self.space.segments.get_mut(&origin).expect("a segment exists");
        let span = usage.spans.entry(group).or_insert(first.0..=last);
        *span = first.0.min(*span.start())..=last.max(*span.end());
        usage.used_bytes = start + locations.last().map_or(0, |location| location.address);
        usage.live_bytes += bytes;
        log.live_bytes += bytes;
        self.space.live_bytes += bytes;
    }

    /// Returns the indexes of the entries that were not found, in ascending order.
    pub(crate) fn missing(&self, group: GroupId) -> impl Iterator<Item = Index> {
        let log = &self.logs[&group];
        let locations = (log.base.0 + 1..).zip(&log.locations);
        locations.filter(|(_, location)| !location.is_known()).map(|(index, _)| Index(index))
    }

    /// Returns the entries of a [read](kontiki_core::LogReader::read).
    pub(super) fn locate(
        &self,
        replica: ReplicaId,
        first: Index,
        last: Index,
        mut bytes_left: usize,
    ) -> Result<Vec<SegmentRead>, WalError> {
        let absent = |base: Index, count| WalError::Absent {
            index: first,
            first: base.next(),
            last: Index(base.0 + count as u64),
        };
        let log = self.logs.get(&replica.group).filter(|log| log.member == replica.member);
        let log = log.ok_or_else(|| absent(Index::ZERO, 0))?;
        let Some(skipped) = first.0.checked_sub(log.base.0 + 1) else { return Ok(Vec::new()) };
        if skipped >= log.locations.len() as u64 {
            return Err(absent(log.base, log.locations.len()));
        }
        let mut reads: Vec<SegmentRead> = Vec::new();
        let locations = log.locations.range(skipped as usize..);
        for (index, location) in (first.0..=last.max(first).0).map(Index).zip(locations) {
            let size = Entry::OVERHEAD_BYTES + location.payload_bytes as usize;
            if size > bytes_left && index != first {
                break;
            }
            bytes_left = bytes_left.saturating_sub(size);
            let found = self.space.segments.range(..=location.address).next_back();
            let (origin, Usage { segment, .. }) = found.expect("a live entry has a segment");
            let entry = (replica, index, location.address - origin);
            match reads.last_mut().filter(|read| read.segment.number == segment.number) {
                Some(read) => read.entries.push(entry),
                None => {
                    reads.push(SegmentRead { segment: Arc::clone(segment), entries: vec![entry] })
                }
            }
        }
        Ok(reads)
    }

    /// Returns live entries of the segment at `origin`, until they have used up `bytes_left`. The
    /// caller must move them: later calls do not return them again.
    pub(super) fn take_live(&mut self, origin: u64, bytes_left: &mut u64) -> SegmentRead {
        let usage = self.space.segments.get_mut(&origin).expect("the segment exists");
        let addresses = origin..origin + stream_bytes(&usage.segment);
        let mut entries = Vec::new();
        while *bytes_left > 0
            && let Some((group, span)) = usage.spans.pop_first()
        {
            let Some(log) = self.logs.get(&group) else { continue };
            let last = *span.end().min(&(log.base.0 + log.locations.len() as u64));
            for index in *span.start().max(&(log.base.0 + 1))..=last {
                if *bytes_left == 0 {
                    usage.spans.insert(group, index..=last);
                    break;
                }
                let location = log.locations[(index - log.base.0 - 1) as usize];
                if addresses.contains(&{ location.address }) {
                    let replica = ReplicaId { group, member: log.member };
                    entries.push((replica, Index(index), location.address - origin));
                    *bytes_left = bytes_left.saturating_sub(location.bytes());
                }
            }
        }
        SegmentRead { segment: Arc::clone(&usage.segment), entries }
    }

    /// Returns the live bytes of each replica.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (ReplicaId, u64)> {
        let logs = self.logs.iter();
        logs.map(|(group, log)| (ReplicaId { group: *group, member: log.member }, log.live_bytes))
    }
}

impl Space {
    /// Adds a segment that is newer than all others.
    pub(crate) fn add(&mut self, segment: Arc<Segment>) {
        let newest = self.segments.last_key_value();
        let origin = newest.map_or(0, |(origin, it)| origin + stream_bytes(&it.segment) + 1);
        self.bytes += segment.bytes();
        self.has_unused = true;
        self.segments.insert(
            origin,
            Usage { segment, live_bytes: 0, used_bytes: 0, spans: BTreeMap::new() },
        );
    }

    /// Returns all segments but the newest with their origins, oldest first.
    pub(super) fn full(&self) -> impl Iterator<Item = (u64, &Usage)> {
        let count = self.segments.len().saturating_sub(1);
        self.segments.iter().take(count).map(|(origin, usage)| (*origin, usage))
    }

    /// Removes and returns the full segments without live entries.
    pub(crate) fn take_unused(&mut self) -> Vec<Arc<Segment>> {
        if !std::mem::take(&mut self.has_unused) {
            return Vec::new();
        }
        let unused = self.full().filter(|(_, it)| it.live_bytes == 0);
        let origins: Vec<u64> = unused.map(|(origin, _)| origin).collect();
        let taken = origins.iter().filter_map(|origin| self.segments.remove(origin));
        taken.map(|usage| usage.segment).inspect(|it| self.bytes -= it.bytes()).collect()
    }

    /// Records that an entry is no longer live at this location. Returns its size.
    fn release(&mut self, location: Location) -> u64 {
        if !location.is_known() {
            return 0;
        }
        let found = self.segments.range_mut(..=location.address).next_back();
        let (_, usage) = found.expect("a live entry has a segment");
        usage.live_bytes -= location.bytes();
        self.live_bytes -= location.bytes();
        self.has_unused |= usage.live_bytes == 0;
        location.bytes()
    }
}

impl Usage {
    /// Returns true if [`EntryIndex::take_live`] may return more entries of this segment.
    pub(super) fn has_more(&self) -> bool {
        self.live_bytes > 0 && !self.spans.is_empty()
    }
}

fn stream_bytes(segment: &Segment) -> u64 {
    segment.sectors * DATA_BYTES as u64
}
