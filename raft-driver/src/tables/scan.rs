//! A merging iterator over a range of rows, from either end. The writes in memory override the
//! stored rows.
//!
//! A scan takes a new view of the store from time to time. That changes no result, because a
//! checkpoint only stores writes that the scan has in memory, or keeps the old versions of the rows
//! for the scan's *pin* (a copy-on-write snapshot).
//!
//! A scan that has passed several tombstones in a row notes their range as [vacant](super::vacant),
//! and later scans jump over it.

use std::iter::{self, Peekable};
use std::ops::{Bound, Range};
use std::sync::Arc;

use super::database::{Direction, Pin};
use super::rows::{Base, Blob, Layer, Rows, Source};
use super::vacant::after;
use crate::threshold::Threshold;

/// The size of the rows that are read from one view of the store.
const VIEW_BYTES: Threshold = Threshold { usual: 256 << 10, shrunk: 4 << 10 };
/// The number of consecutive tombstones that cost about as much as a jump.
const JUMP_TOMBSTONES: Threshold = Threshold { usual: 8, shrunk: 2 };

pub(super) struct Scan {
    rows: Arc<Rows>,
    /// The newest first.
    layers: [Arc<Layer>; 2],
    stored: Option<Base>,
    keys: Range<Vec<u8>>,
    /// The state of each direction.
    ends: [End; 2],
    /// The size of the rows since the last pause.
    bytes: usize,
    /// False once the scan may outlive a write. The vacant ranges describe only the present rows.
    is_current: bool,
}

#[derive(Default)]
struct End {
    /// The newest first. Empty until this end is read, and after a pause.
    sources: Vec<Peekable<Source>>,
    last_key: Option<Blob>,
}

impl Scan {
    pub(super) fn new(
        rows: Arc<Rows>,
        layers: [Arc<Layer>; 2],
        stored: Option<Base>,
        keys: Range<Vec<u8>>,
    ) -> Self {
        Self { rows, layers, stored, keys, ends: Default::default(), bytes: 0, is_current: true }
    }

    /// Makes the result independent of later writes. Returns the pin, if that takes a new one.
    pub(super) fn pin(&mut self) -> Option<Arc<Pin>> {
        self.is_current = false;
        let Some(Base::Live(space)) = &self.stored else { return None };
        let pin = Pin::new(Arc::clone(space));
        self.stored = Some(Base::Pinned(Arc::clone(&pin)));
        Some(pin)
    }

    /// Drops the views of the store until the next step. Returns the last key that was read from the front.
    pub(super) fn pause(&mut self) -> Option<Blob> {
        self.bytes = 0;
        self.ends.iter_mut().for_each(|end| end.sources.clear());
        for direction in [Direction::Ascending, Direction::Descending] {
            if self.ends[direction as usize].last_key.is_some() {
                self.narrow(self.bound(direction), direction);
            }
        }
        self.ends[Direction::Ascending as usize].last_key.clone()
    }

    fn pop(&mut self, direction: Direction) -> Result<Option<(Blob, Option<Blob>)>, String> {
        let own = direction as usize;
        if self.bytes >= VIEW_BYTES.get() {
            self.pause();
        }
        if self.ends[own].sources.is_empty() {
            self.jump(direction);
            self.ends[own].sources = self.sources(direction)?;
        }
        self.ends[own].pop(direction)
    }

    /// Returns the start of the keys that were not read yet if they ascend, and otherwise their end.
    fn bound(&self, direction: Direction) -> Vec<u8> {
        match (direction, &self.ends[direction as usize].last_key) {
            (Direction::Ascending, Some(key)) => after(key),
            (Direction::Ascending, None) => self.keys.start.clone(),
            (Direction::Descending, Some(key)) => key.to_vec(),
            (Direction::Descending, None) => self.keys.end.clone(),
        }
    }

    /// Moves one end of the range inwards.
    fn narrow(&mut self, bound: Vec<u8>, direction: Direction) {
        let bound = bound.clamp(self.keys.start.clone(), self.keys.end.clone());
        match direction {
            Direction::Ascending => self.keys.start = bound,
            Direction::Descending => self.keys.end = bound,
        }
    }

    /// Leaves out the vacant range in which this end stands, if there is one.
    fn jump(&mut self, direction: Direction) {
        if !self.is_current {
            return;
        }
        let bound = self.bound(direction);
        if let Some(far) = self.rows.with_vacant(|vacant| vacant.jump(&bound, direction)) {
            self.narrow(far, direction);
            self.ends[direction as usize].sources.clear();
        }
    }

    fn step(&mut self, direction: Direction) -> Result<Option<(Blob, Blob)>, String> {
        let own = direction as usize;
        // The bound before the tombstones of this step, and their number.
        let mut near = None;
        let mut tombstones = 0;
        let mut found = None;
        while let Some((key, row)) = self.pop(direction)? {
            self.bytes += key.len() + row.as_deref().map_or(0, <[u8]>::len);
            if self.ends[1 - own]
                .last_key
                .as_ref()
                .is_some_and(|met| !precedes(&key, met, direction))
            {
                break;
            }
            if let Some(row) = row {
                found = Some((key, row));
                break;
            }
            near.get_or_insert_with(|| self.bound(direction));
            self.ends[own].last_key = Some(key);
            self.rows.on_skipped();
            tombstones += 1;
            if tombstones % JUMP_TOMBSTONES.get() == 0 {
                self.jump(direction);
            }
        }
        if let Some(near) = near.filter(|_| self.is_current && tombstones >= JUMP_TOMBSTONES.get())
        {
            let passed = match direction {
                Direction::Ascending => near..self.bound(direction),
                Direction::Descending => self.bound(direction)..near,
            };
            self.rows.with_vacant(|vacant| vacant.add(passed));
        }
        if let Some((key, _)) = &found {
            self.ends[own].last_key = Some(Arc::clone(key));
        }
        Ok(found)
    }

    fn sources(&self, direction: Direction) -> Result<Vec<Peekable<Source>>, String> {
        let mut sources =
            Vec::from(self.layers.clone().map(|it| writes(it, &self.keys, direction)));
        if let Some(stored) = &self.stored {
            stored.view()?.add_sources(&self.keys, direction, &mut sources)?;
        }
        Ok(sources.into_iter().map(Iterator::peekable).collect())
    }
}

impl End {
    /// Removes the next key from all sources, and returns it with its newest row.
    fn pop(&mut self, direction: Direction) -> Result<Option<(Blob, Option<Blob>)>, String> {
        let mut first: Option<(Blob, Option<Blob>)> = None;
        for next in self.sources.iter_mut().filter_map(Peekable::peek) {
            let next = next.as_ref()?;
            if first.as_ref().is_none_or(|(key, _)| precedes(&next.0, key, direction)) {
                first = Some(next.clone());
            }
        }
        if let Some((key, _)) = &first {
            for source in &mut self.sources {
                source.next_if(|next| next.as_ref().is_ok_and(|(other, _)| other == key));
            }
        }
        Ok(first)
    }
}

impl Iterator for Scan {
    type Item = Result<(Blob, Blob), String>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step(Direction::Ascending).transpose()
    }
}

impl DoubleEndedIterator for Scan {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.step(Direction::Descending).transpose()
    }
}

fn precedes(key: &[u8], other: &[u8], direction: Direction) -> bool {
    match direction {
        Direction::Ascending => key < other,
        Direction::Descending => key > other,
    }
}

fn writes(layer: Arc<Layer>, keys: &Range<Vec<u8>>, direction: Direction) -> Source {
    let mut start = Bound::Included(Blob::from(&keys.start[..]));
    let mut end = Bound::Excluded(Blob::from(&keys.end[..]));
    Box::new(iter::from_fn(move || {
        let mut rest = layer.range::<Blob, _>((start.as_ref(), end.as_ref()));
        let ((key, row), passed) = match direction {
            Direction::Ascending => (rest.next()?, &mut start),
            Direction::Descending => (rest.next_back()?, &mut end),
        };
        *passed = Bound::Excluded(Arc::clone(key));
        Some(Ok((Arc::clone(key), row.clone())))
    }))
}

#[cfg(test)]
mod tests;
