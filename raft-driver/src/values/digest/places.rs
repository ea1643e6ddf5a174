//! Leaves fields out of a digest. A field is named by its [place](super::location::Location::place), so
//! digests of any rules can find it.

use std::collections::BTreeMap;

use super::Digester;
use super::location::mix;

/// The place of the outermost value. It also stands for the fields beyond the limit of a digest.
const ROOT: u64 = 0;

impl Digester {
    /// Returns the places and the paths of the fields in which another digest of the same rules differs.
    pub(crate) fn changed_places(&self, other: &Self) -> BTreeMap<u64, String> {
        let fields = self.digest.fields.iter().zip(self.paths.iter().flatten());
        let changed =
            fields.filter(|((id, sum), _)| other.digest.sum(*id).is_some_and(|it| it != *sum));
        let mut places: BTreeMap<_, _> =
            changed.map(|(_, (place, path))| (*place, path.to_string())).collect();
        if places.is_empty() && self.whole != other.whole {
            places.insert(ROOT, String::new());
        }
        places
    }

    /// Returns false if the value certainly has nothing at this place.
    pub(crate) fn may_have(&self, place: u64) -> bool {
        place == ROOT
            || self.digest.fields.len() == self.rules.fields_max()
            || self.paths.iter().flatten().any(|(own, _)| *own == place)
    }

    /// Makes the completed digest leave these fields out. Each call names at least those of the last one.
    pub(crate) fn leave_out(&mut self, fields: &BTreeMap<u64, String>) {
        if self.left_out.len() != fields.len() {
            self.left_out = fields.keys().copied().collect();
        }
    }

    /// Removes these fields at once. Unlike [`leave_out`](Self::leave_out), this keeps the hash of the whole.
    pub(crate) fn remove_places(&mut self, fields: &BTreeMap<u64, String>) {
        self.leave_out(fields);
        self.remove_left_out();
        self.left_out = Box::default();
    }

    pub(crate) fn is_partial(&self) -> bool {
        !self.left_out.is_empty()
    }

    /// Returns one hash of all that a completed digest compares.
    pub(crate) fn seal(&self) -> u64 {
        if !self.is_partial() {
            return self.whole;
        }
        self.digest.fields.iter().fold(0, |seal, (id, sum)| mix(seal ^ id, *sum))
    }

    pub(super) fn remove_left_out(&mut self) {
        let Some(paths) = &mut self.paths else { return };
        let is_kept = |(place, _): &(u64, Box<str>)| self.left_out.binary_search(place).is_err();
        let mut kept = paths.iter().map(is_kept);
        self.digest.fields.retain(|_| kept.next().unwrap_or(true));
        paths.retain(is_kept);
    }
}
