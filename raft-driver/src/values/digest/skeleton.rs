//! The *skeleton* of a value: the sums that it would add if each scalar were only empty or not, and if its
//! collections had no keys and no order. [Responses](crate::values::responses) are compared by their skeletons.

use serde::Serialize;

use super::location::mix;
use super::{Digester, FORMAT_IDS};
use crate::codec::CodecError;

/// The most sums that are recorded for one skeleton, before those of one field are merged.
const RECORDED_MAX: usize = 16 << 10;

/// The sums of one skeleton, with a weight of one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Skeleton {
    sums: Vec<(u64, u64)>,
    pub(crate) structure: u64,
}

/// The state of a walk that adds a skeleton.
#[derive(Clone, Debug)]
pub(super) struct Weighing {
    weight: u64,
    /// `None` if the skeleton is not wanted, or is too large.
    recorded: Option<Vec<(u64, u64)>>,
}

impl Skeleton {
    pub(crate) fn len(&self) -> usize {
        self.sums.len()
    }
}

impl Weighing {
    /// Records a hash for a field, and returns the amount to add.
    #[inline]
    pub(super) fn weigh(&mut self, id: u64, hash: u64) -> u64 {
        self.recorded.take_if(|recorded| recorded.len() == RECORDED_MAX);
        if let Some(recorded) = self.recorded.as_mut().filter(|_| hash != 0) {
            recorded.push((id, hash));
        }
        hash.wrapping_mul(self.weight)
    }
}

impl Digester {
    /// Adds the skeleton of a value with a weight, and leaves the hash of the whole as it is. Returns the
    /// skeleton if it `is_wanted`, unless it is too large.
    #[inline(never)]
    pub(crate) fn add_skeleton<T: Serialize>(
        &mut self,
        value: &T,
        weight: u64,
        is_wanted: bool,
    ) -> Result<Option<Skeleton>, CodecError> {
        let Self { whole, structure, .. } = *self;
        self.weighing = Some(Box::new(Weighing { weight, recorded: is_wanted.then(Vec::new) }));
        let added = self.add(0, value);
        let recorded = self.weighing.take().and_then(|weighing| weighing.recorded);
        self.whole = whole;
        let structure = self.structure.wrapping_sub(structure);
        added.map(|_| recorded.map(|sums| Skeleton { sums: merged(sums), structure }))
    }

    /// Adds the sums of a skeleton that this digester has returned, with a further weight.
    pub(crate) fn repeat_skeleton(&mut self, skeleton: &Skeleton, weight: u64) {
        for (id, hash) in &skeleton.sums {
            // A field that is missing is beyond the limit.
            if let Ok(at) = self.digest.position(*id) {
                let (_, sum) = &mut self.digest.fields[at];
                *sum = sum.wrapping_add(hash.wrapping_mul(weight));
            }
        }
    }

    /// Adds the fields of another completed digester, with ids that depend on `salt`. The ids keep their order, so a
    /// hash of the whole stays below the fields with names.
    pub(crate) fn append(&mut self, other: Self, salt: u64) {
        let offset = FORMAT_IDS + (mix(salt, salt) >> 20);
        let own = std::mem::take(&mut self.digest.fields).into_iter();
        let own = own.zip(self.paths.take().unwrap_or_default());
        let others =
            other.digest.fields.into_iter().map(|(id, sum)| (id.saturating_add(offset), sum));
        let mut all = Vec::from_iter(own.chain(others.zip(other.paths.unwrap_or_default())));
        all.sort_by_key(|((id, _), _)| *id);
        let (fields, paths) = all.into_iter().unzip();
        self.digest.fields = fields;
        self.paths = Some(paths);
    }
}

/// Returns whether a text of this type may name the variant of an enum with `#[serde(tag)]`. Serde passes a bare `str`
/// for those. A skeleton keeps such a text, because another variant would otherwise look like a new field.
#[inline]
pub(crate) fn is_tag(type_name: &str) -> bool {
    type_name == "str"
}

fn merged(mut sums: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    sums.sort_unstable_by_key(|(id, _)| *id);
    sums.dedup_by(|(id, hash), (kept_id, sum)| {
        let is_same = id == kept_id;
        if is_same {
            *sum = sum.wrapping_add(*hash);
        }
        is_same
    });
    sums.shrink_to_fit();
    sums
}
