//! The operations on groups, one in each file. Most have a part that asks other hosts, and a part that answers
//! them.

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
