//! The control plane for groups, with one operation in each file. Most files have a client part,
//! which sends RPCs to other hosts, and the handler of those RPCs.

pub(super) mod arranging;
pub(super) mod creating;
pub(super) mod departure;
pub(super) mod everywhere;
pub(super) mod health;
pub(super) mod locating;
pub(super) mod lost;
mod majorities;
mod moving;
pub(super) mod reclaiming;
pub(super) mod recovery;
pub(super) mod remnants;
pub(super) mod restored;
pub(super) mod search;
pub(super) mod status;
