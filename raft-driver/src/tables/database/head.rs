//! The on-disk format of a *head*: the checkpoint record that points to the saved state of a
//! replica. One head has the applied index, the *space* (the numbered key range with the rows of
//! that state) and the *image* (the part of the state outside its tables), so all three change
//! together.
//!
//! A replica has one head of its own, and one for each *received* state: a snapshot from a peer.
//! Space 0 holds all heads. All numbers are u64 and big-endian.
//!
//! ```text
//!   key:            00 │ group │ member
//!   key, received:  01 │ group │ member │ index
//!   row:            applied index │ space │ sum of the rows │ their size │ image
//! ```

use bytes::Buf;
use kontiki_core::{GroupId, Index, NodeId, ReplicaId};

use crate::tables::rows::Size;

/// The space of the heads.
pub(super) const HEADS: u64 = 0;
const RECEIVED: u8 = 1;
const MALFORMED: &str = "the file of the tables has a malformed head; replace this node";

#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) index: Index,
    pub(super) space: u64,
    pub(super) size: Size,
}

impl Head {
    /// Returns the bytes before the image.
    pub(super) fn encode(self) -> Vec<u8> {
        [self.index.0, self.space, self.size.sum, self.size.bytes].map(u64::to_be_bytes).concat()
    }

    /// Returns the head and its image.
    pub(super) fn decode(row: &[u8]) -> Result<(Self, &[u8]), String> {
        let (mut numbers, image) = row.split_at_checked(32).ok_or(MALFORMED)?;
        let [index, space, sum, bytes] = [(); 4].map(|()| numbers.get_u64());
        Ok((Self { index: Index(index), space, size: Size { sum, bytes, compared: sum } }, image))
    }
}

pub(super) fn key_of(replica: ReplicaId) -> Vec<u8> {
    [&[0][..], &replica.group.0.to_be_bytes(), &replica.member.get().to_be_bytes()].concat()
}

pub(super) fn key_of_received(replica: ReplicaId, index: Index) -> Vec<u8> {
    [&[RECEIVED][..], &key_of(replica)[1..], &index.0.to_be_bytes()].concat()
}

pub(super) fn is_received(key: &[u8]) -> bool {
    key.first() == Some(&RECEIVED)
}

pub(super) fn replica_of(key: &[u8]) -> Result<ReplicaId, String> {
    let mut numbers = key.get(1..17).ok_or(MALFORMED)?;
    let group = GroupId(numbers.get_u64());
    Ok(ReplicaId { group, member: NodeId::new(numbers.get_u64()).ok_or(MALFORMED)? })
}
