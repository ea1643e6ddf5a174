//! The digest of the responses between two checks, by which replicas compare them.
//!
//! | a response | adds |
//! |---|---|
//! | among the first ones after the check, or before format 6 | its data to the [sum of each field](super::digest) |
//! | later, and *plain* | its [hash as a whole](super::lean), and its skeleton |
//! | later, with a part that [may change](Hashes::may_change) in a round trip | its data to a second sum of each field, and its skeleton |
//!
//! Invariant: replicas of one release compare every response, apart from its [unstable](super::stability) fields.
//! The row of a response follows from the response alone, and not from the unstable fields that a replica knows.
//!
//! A release may add a field without raising its version, so another structure alone is no divergence. Two replicas
//! therefore compare the hashes as a whole only if their responses have had the same structure, and the second sums only if
//! they cover the same entries. The *skeleton* shows any other difference in the fields that both releases have: it
//! has their variants, lengths and presence, and whether a scalar is empty.
//!
//! All responses with one layout have the same skeleton. So the skeleton is computed once, and a later response
//! only adds to a weight, by which that skeleton is multiplied at the check. The sums do not depend on which
//! skeletons a replica has kept.

use rustc_hash::FxHashMap;
use serde::Serialize;

use super::digest::{Digester, Rules, Skeleton, mix};
use super::lean::Hashes;
use super::stability::Places;
use crate::codec::CodecError;
use crate::threshold::Threshold;

/// The number of the entries after a check whose responses are compared in detail. The ids of the sums depend on it.
const DETAILED_ENTRIES: Threshold<u64> = Threshold { usual: 256, shrunk: 2 };
/// The most sums in the skeletons that are kept until the next check. Each takes 16 bytes.
const KEPT_SUMS_MAX: Threshold = Threshold { usual: 64 << 10, shrunk: 24 };

/// The sums over the responses since a check.
#[derive(Debug)]
pub(crate) struct ResponseSums {
    first: Digester,
    /// The last entry whose response counts among the first ones.
    last_detailed: u64,
    /// `None` until a later response is added.
    later: Option<Box<LaterSums>>,
}

#[derive(Debug)]
struct LaterSums {
    /// The skeletons of all later responses, and the hash of the plain ones.
    skeletal: Digester,
    /// For each layout its skeleton, and the weight of the responses that the sums still lack.
    skeletons: FxHashMap<u64, (Skeleton, u64)>,
    kept_sums: usize,
    /// The responses that are not plain, and a hash of their indexes.
    changeable: Digester,
    changeable_entries: u64,
}

impl ResponseSums {
    /// Returns sums to which all responses are added in detail.
    pub(crate) fn detailed(rules: Rules) -> Self {
        Self { first: Digester::for_responses(rules), last_detailed: u64::MAX, later: None }
    }

    /// Returns sums to which only the first responses after this check are added in detail.
    pub(crate) fn lean(rules: Rules, check: u64) -> Self {
        Self {
            last_detailed: check.saturating_add(DETAILED_ENTRIES.get()),
            ..Self::detailed(rules)
        }
    }

    #[inline]
    pub(crate) fn rules(&self) -> Rules {
        self.first.rules
    }

    #[inline]
    pub(crate) fn is_detailed(&self, index: u64) -> bool {
        index <= self.last_detailed
    }

    /// Adds the response at this index.
    #[inline]
    pub(crate) fn add<T: Serialize>(
        &mut self,
        index: u64,
        response: &T,
        hashes: &Hashes,
    ) -> Result<(), CodecError> {
        let rules = self.rules();
        let detailed = if self.is_detailed(index) {
            &mut self.first
        } else {
            let later = self.later.get_or_insert_with(|| LaterSums::new(rules));
            let weight = mix(index, 0) | 1;
            later.add_skeleton(response, hashes, weight)?;
            if !hashes.may_change {
                later.skeletal.whole = later.skeletal.whole.wrapping_add(mix(index, hashes.whole));
                return Ok(());
            }
            later.changeable_entries = later.changeable_entries.wrapping_add(weight);
            &mut later.changeable
        };
        detailed.add(index, response).map(drop)
    }

    /// Returns the digest, without these fields.
    pub(crate) fn completed(self, unstable: &Places) -> Digester {
        let complete = |mut digester: Digester| {
            digester.leave_out(unstable);
            digester.completed()
        };
        let mut all = complete(self.first);
        let Some(later) = self.later else { return all };
        let LaterSums { mut skeletal, skeletons, changeable, changeable_entries, .. } = *later;
        for (skeleton, weight) in skeletons.values() {
            skeletal.repeat_skeleton(skeleton, *weight);
        }
        // A plain response has no unstable field, so its hash stays.
        skeletal.remove_places(unstable);
        skeletal.structure = skeletal.structure.wrapping_add(changeable_entries);
        let salt = DETAILED_ENTRIES.get();
        all.append(skeletal.completed(), salt);
        all.append(complete(changeable), mix(salt, changeable_entries));
        all
    }
}

impl LaterSums {
    #[cold]
    fn new(rules: Rules) -> Box<Self> {
        Box::new(Self {
            skeletal: Digester::for_responses(rules),
            skeletons: FxHashMap::default(),
            kept_sums: 0,
            changeable: Digester::for_responses(rules),
            changeable_entries: 0,
        })
    }

    #[inline]
    fn add_skeleton<T: Serialize>(
        &mut self,
        response: &T,
        hashes: &Hashes,
        weight: u64,
    ) -> Result<(), CodecError> {
        let Self { skeletal, skeletons, kept_sums, .. } = self;
        if let Some((skeleton, sum)) = hashes.layout().and_then(|layout| skeletons.get_mut(&layout))
        {
            skeletal.structure = skeletal.structure.wrapping_add(skeleton.structure);
            *sum = sum.wrapping_add(weight);
            return Ok(());
        }
        let layout = hashes.layout().filter(|_| *kept_sums < KEPT_SUMS_MAX.get());
        let skeleton = skeletal.add_skeleton(response, weight, layout.is_some())?;
        if let Some((layout, skeleton)) = layout.zip(skeleton) {
            *kept_sums += skeleton.len();
            skeletons.insert(layout, (skeleton, 0));
        }
        Ok(())
    }
}
