//! The life of a member as pure decisions: how a node founds a group, joins it, and returns to it.
//!
//! An empty directory is ambiguous: the group may be new, or the node may have lost its disk, and with
//! it its votes and entries. [`decide`] chooses each step of a start from the node's settings, its disk
//! and the answers of the other nodes. The engine only performs the steps.

mod decide;
mod facts;
mod ids;
mod step;

pub use decide::{decide, superseding};
pub use facts::{Answer, Disk, Heard, Intent, Knows, Log, Provisional, Recovery};
pub use ids::{ID_STEP, current_id, is_known, next_id};
pub use step::{Need, Obstacle, OldLog, Standing, Step};
