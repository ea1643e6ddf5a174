//! A hash of the store's content, for comparing members.

use crate::store::background::flusher::Shared;
use crate::store::error::Failure;
use crate::store::model::lease;
use crate::store::state::history::{History, append_hash};

/// A hash of the store's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateHash {
    /// CRC-32C of all versions, ordered by revision.
    pub hash: u32,
    /// CRC-32C of all leases, ordered by id. 0 if there are none.
    pub leases: u32,
    /// CRC-32C of the users and roles. 0 if there have never been any.
    pub auth: u32,
    /// The newest revision in the hash.
    pub revision: i64,
    /// The compacted revision. Older versions are not in the hash.
    pub compacted: i64,
}

pub(in crate::store) fn hash(shared: &Shared, at: Option<i64>) -> Result<StateHash, Failure> {
    let at = at.filter(|at| *at > 0);
    let view = {
        let state = shared.checked()?;
        state.readable(at.unwrap_or(0))?;
        state.view()
    };
    let (revision, compacted) = (at.unwrap_or(view.mark.revision), view.mark.compacted);
    let (mut hash, leases) = (0, lease::hash(&view.mark.leases));
    let auth = view.mark.auth.hash();
    for change in History::new(view) {
        let change = change?;
        if change.at.main > revision {
            break;
        }
        hash = append_hash(hash, &change, &change.encode());
    }
    Ok(StateHash { hash, leases, auth, revision, compacted })
}
