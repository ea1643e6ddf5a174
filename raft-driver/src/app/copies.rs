//! Second copies of the state, for rollback and for snapshots that do not block commands. A
//! *capture* is a pass over the whole state, for a snapshot or a digest.
//!
//! | module | job |
//! |---|---|
//! | `savepoint` | rolls back a command that has panicked |
//! | `standby` | keeps a second copy, which is captured in place of the serving one, and must equal it |
//! | `steps` | records commands, so that a copy can replay them |
//! | `pauses` | measures how long captures block commands |

pub(super) mod pauses;
pub(super) mod savepoint;
pub(super) mod standby;
pub(super) mod steps;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::any::AnyApp;
use crate::values::digest::{Digester, Rules};
use crate::values::stability::StateStability;

/// The most checks that wait for their digest: those of the last reports in the log at the start,
/// and the newest one.
pub(super) const DIGESTS_MAX: usize = 8;

/// Computes the digest of a state. A state that cannot be serialized gets an empty digest, and is
/// not compared.
pub(super) fn digest_state(
    state: &dyn AnyApp,
    rules: Rules,
    stability: &StateStability,
) -> Digester {
    /// A state that fails does so at each check, so the warnings become rarer.
    static FAILURES: AtomicU64 = AtomicU64::new(1);
    (state.app_type().digest)(state, rules, stability).unwrap_or_else(|error| {
        if FAILURES.fetch_add(1, Relaxed).is_power_of_two() {
            tracing::warn!(%error, "the state is neither compared nor saved");
        }
        Digester::default()
    })
}
