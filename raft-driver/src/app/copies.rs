//! Second copies of the state, for rollback and for snapshots that do not block commands. A
//! *capture* is a pass over the whole state, for a snapshot or a digest.
//!
//! | module | job |
//! |---|---|
//! | `savepoint` | rolls back a command that has panicked |
//! | `standby` | keeps a second copy, which is captured in place of the serving one, and must equal it |
//! | `surveys` | computes the digest of a copy, and tests its order if that is in doubt |
//! | `steps` | records commands, so that a copy can replay them |
//! | `pauses` | measures how long captures block commands |

pub(super) mod pauses;
pub(super) mod savepoint;
pub(super) mod standby;
pub(super) mod steps;
pub(super) mod surveys;
