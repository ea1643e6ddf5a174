//! The digest of the responses between two checks, by which replicas compare them.
//!
//! The first responses after a check add their data to the [sum of each field](super::digest), so a light load
//! is compared in full detail. From format 6 on, a later response adds only these:
//!
//! - **Its [hash as a whole](super::lean).** Two replicas compare the sum of those hashes if their responses have had the same
//!   structure. A release may add a field without raising its version, so another structure alone is no divergence.
//! - **Its skeleton**: for each field the variants, lengths and presence, and whether a scalar is empty. These sums
//!   show another structure in the fields that both releases have.
//!
//! Invariant: replicas of one release compare every response, either as a whole or by its skeleton.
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
    digester: Digester,
    /// The last entry whose response is added in detail.
    last_detailed: u64,
    /// `None` until a later response is added.
    layouts: Option<Box<Layouts>>,
}

#[derive(Debug, Default)]
struct Layouts {
    /// For each layout its skeleton, and the weight of the responses that the sums still lack.
    skeletons: FxHashMap<u64, (Skeleton, u64)>,
    sum_count: usize,
}

impl ResponseSums {
    /// Returns sums to which all responses are added in detail.
    pub(crate) fn detailed(rules: Rules) -> Self {
        Self { digester: Digester::for_responses(rules), last_detailed: u64::MAX, layouts: None }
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
        self.digester.rules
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
        if self.is_detailed(index) {
            return self.digester.add(index, response).map(drop);
        }
        let Self { digester, layouts, .. } = self;
        let Layouts { skeletons, sum_count } = &mut **layouts.get_or_insert_default();
        digester.whole = digester.whole.wrapping_add(mix(index, hashes.whole));
        let weight = mix(index, 0) | 1;
        if let Some((skeleton, sum)) = hashes.layout().and_then(|layout| skeletons.get_mut(&layout))
        {
            digester.structure = digester.structure.wrapping_add(skeleton.structure);
            *sum = sum.wrapping_add(weight);
            return Ok(());
        }
        let layout = hashes.layout().filter(|_| *sum_count < KEPT_SUMS_MAX.get());
        let skeleton = digester.add_skeleton(response, weight, layout.is_some())?;
        if let Some((layout, skeleton)) = layout.zip(skeleton) {
            *sum_count += skeleton.len();
            skeletons.insert(layout, (skeleton, 0));
        }
        Ok(())
    }

    /// Returns the digest, without these fields.
    pub(crate) fn completed(self, unstable: &Places) -> Digester {
        let Self { mut digester, layouts, .. } = self;
        digester.leave_out(unstable);
        let Some(layouts) = layouts else { return digester.completed() };
        for (skeleton, weight) in layouts.skeletons.values() {
            digester.repeat_skeleton(skeleton, *weight);
        }
        // A replica that adds all responses in detail has other sums, and must have other ids.
        digester.completed().with_other_ids(DETAILED_ENTRIES.get())
    }
}
