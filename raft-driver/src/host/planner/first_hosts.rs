//! Rendezvous hashing with zone spreading: chooses the hosts of a new group. The choice needs no
//! knowledge of the load, and every host that has the same candidates makes the same choice.
//!
//! Each replica goes to a zone that has the fewest replicas of the group so far. The lowest hash of
//! group and host breaks ties. A host without a known zone is the last resort.

use kontiki_core::{GroupId, NodeId};

/// A host that may get a replica.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The host.
    pub id: NodeId,
    /// Its zone, or `None` if it does not answer or has not named one. It is then the last resort.
    pub zone: Option<&'a str>,
}

/// Returns up to `count` hosts, in as many zones as possible.
#[doc(alias = "rendezvous hashing")]
pub fn first_hosts(
    group: GroupId,
    mut candidates: Vec<Candidate<'_>>,
    count: usize,
) -> Vec<NodeId> {
    let mut chosen: Vec<Candidate<'_>> = Vec::new();
    for _ in 0..count {
        let rank = |it: &Candidate<'_>| {
            let in_zone = chosen.iter().filter(|other| other.zone == it.zone).count();
            (it.zone.is_none(), in_zone, mix(mix(group.0) ^ it.id.get()))
        };
        let best = (0..candidates.len()).min_by_key(|at| rank(&candidates[*at]));
        chosen.extend(best.map(|at| candidates.swap_remove(at)));
    }
    chosen.iter().map(|it| it.id).collect()
}

fn mix(number: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes())
}
