//! A direct-mapped cache of the positions of the fields in a digest, which avoids most searches.
//!
//! A hint may be outdated, or belong to another field. Its user compares the id at that position.

const SLOTS: usize = 1024;
/// The searches after which hints are worth their memory. A host has thousands of idle digesters.
const SEARCHES_MIN: u8 = 200;

#[derive(Clone, Debug, Default)]
pub(super) struct Hints {
    positions: Option<Box<[u16; SLOTS]>>,
    searches: u8,
}

impl Hints {
    /// Returns the probable position of a field.
    #[inline]
    pub(super) fn position(&self, id: u64) -> usize {
        self.positions.as_ref().map_or(0, |positions| positions[id as usize % SLOTS].into())
    }

    /// Notes the result of a search.
    #[inline]
    pub(super) fn on_found(&mut self, id: u64, position: usize) {
        match &mut self.positions {
            Some(positions) => positions[id as usize % SLOTS] = position as u16,
            None if self.searches < SEARCHES_MIN => self.searches += 1,
            None => self.positions = Some(Box::new([0; SLOTS])),
        }
    }
}
