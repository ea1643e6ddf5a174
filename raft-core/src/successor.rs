//! Cluster ids after disaster recovery: a group that is restored or recovered from a lost one is
//! its *successor*, and gets an id that is derived from the old one.
//!
//! ```text
//!   0xb, 4 bits │ salt, 28 bits │ the low 32 bits of the old id
//! ```
//!
//! The new id always differs from the old one, so the nodes of the two groups refuse each other.
//! The low bits survive any number of recoveries, so a node that is configured with the first id
//! still recognizes every successor.

/// The bits that a successor keeps of a cluster id.
const KEPT: u64 = 0xffff_ffff;
/// The highest four bits of a successor's id.
const MARK: u64 = 0xb;

/// Returns whether `found` is the id of a successor of `first`, or of a successor of that.
pub fn is_successor(found: u64, first: u64) -> bool {
    found >> 60 == MARK && found & KEPT == first & KEPT
}

/// Returns the id of a successor of `cluster_id`, which differs from it. It contains 28 bits of
/// `salt`.
pub fn successor_id(cluster_id: u64, salt: u32) -> u64 {
    let id = MARK << 60 | u64::from(salt >> 4) << 32 | cluster_id & KEPT;
    if id == cluster_id { id ^ 1 << 32 } else { id }
}
