//! The control plane of a multi-Raft host, with one operation on groups in each file. Most files
//! have a client part, which sends RPCs to other hosts, and the handler of those RPCs.
//!
//! The *root*, the group of all hosts, records that a group was created or removed. It does not
//! record where the replicas are now, so an operation asks the hosts themselves.
//!
//! | modules | job |
//! |---|---|
//! | `creating`, `health` | create and remove a group |
//! | `arranging`, `moving` | move a replica, or prefer a leader |
//! | `everywhere`, `succession` | keep a replica of some groups on every host |
//! | `locating`, `search`, `lost`, `status` | find and describe replicas |
//! | `departure`, `majorities` | refuse to remove a host that a group needs |
//! | `reclaiming`, `recovery`, `restored` | recover from a lost, damaged or restored disk |
//! | `remnants` | fences the replicas that are left of a removed group |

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
mod succession;
