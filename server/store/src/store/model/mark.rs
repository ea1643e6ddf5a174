//! The metadata of the store, which is written atomically with its keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki::Index;
use prost::Message;

use super::alarm::Alarms;
use super::auth::Auth;
use super::lease::{Lease, Leases};
use crate::proto::kontiki::{SetMember, StoreMark, SweepMark};
use crate::store::error::StoreError;

/// The store format that this release writes. Format 1 has no leases or alarms, and format 2 no users.
const FORMAT: u32 = 3;

/// The replicated metadata of the store. `compacted < revision`, and all fields reflect the entries
/// up to `applied`.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::store) struct Mark {
    pub applied: Index,
    pub revision: i64,
    pub compacted: i64,
    pub members: Arc<BTreeMap<u64, SetMember>>,
    pub leases: Arc<Leases>,
    pub alarms: Alarms,
    pub auth: Arc<Auth>,
}

impl Mark {
    /// Returns the metadata of an empty store.
    pub fn empty() -> Self {
        Self {
            applied: Index::ZERO,
            revision: 1,
            compacted: -1,
            members: Arc::default(),
            leases: Arc::default(),
            alarms: Alarms::default(),
            auth: Arc::default(),
        }
    }
}

/// Local metadata, used only by the thread that writes the tables.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::store) struct LocalMark {
    pub sweep: SweepMark,
    pub kept_bytes: u64,
    /// The number of rows in `keys`.
    pub keys: u64,
}

/// Encodes the row [`MARK`](super::format::MARK).
pub(in crate::store) fn encode_mark(mark: &Mark, local: &LocalMark) -> Vec<u8> {
    StoreMark {
        format: FORMAT,
        applied: mark.applied.0,
        revision: mark.revision,
        compacted: mark.compacted,
        members: mark.members.values().cloned().collect(),
        sweep: Some(local.sweep),
        kept_bytes: local.kept_bytes,
        leases: mark.leases.iter().map(|(id, lease)| lease.encode(*id)).collect(),
        auth: mark.auth.encode(),
        alarms: mark.alarms.all(),
        keys: local.keys,
    }
    .encode_to_vec()
}

/// Decodes the row [`MARK`](super::format::MARK).
pub(in crate::store) fn decode_mark(row: &[u8]) -> Result<(Mark, LocalMark), StoreError> {
    let mark =
        StoreMark::decode(row).map_err(|_| StoreError::Corrupt("the mark cannot be decoded"))?;
    if mark.format > FORMAT {
        return Err(StoreError::NewerFormat { found: mark.format, known: FORMAT });
    }
    let (kept_bytes, keys) = (mark.kept_bytes, mark.keys);
    let local = LocalMark { sweep: mark.sweep.unwrap_or_default(), kept_bytes, keys };
    let leases = mark.leases.iter().map(Lease::decode).collect::<Result<_, _>>()?;
    let members = mark.members.into_iter().map(|member| (member.id, member));
    let mark = Mark {
        applied: Index(mark.applied),
        revision: mark.revision,
        compacted: mark.compacted,
        members: Arc::new(members.collect()),
        leases: Arc::new(leases),
        alarms: mark.alarms.into_iter().collect(),
        auth: Arc::new(Auth::decode(mark.auth)?),
    };
    Ok((mark, local))
}
