//! The wire format of the RPCs between members, and of their replies.
//!
//! The first byte names the variant, and numbers are little-endian. Add variants, and never change
//! one: in a rolling upgrade, members refuse a request that they do not know.

use bytes::{Buf, Bytes};
use kontiki_core::Index;

/// A request, by the handler that it is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Rpc {
    /// An RPC of the application. The reply is a [`Reply`].
    ForLeader(Bytes),
    /// The sender's encoded log summary. The reply is that of the receiver, or empty.
    LogSummary(Bytes),
    /// An encoded [`ReplicaRpc`]. The reply is a [`Reply`].
    ForReplica(Bytes),
    /// An RPC of a host, which applies limits of its own. The reply is a [`Reply`].
    ForHost(Bytes),
    /// Asks for the replicated clock. The reply is a [`Reply`] with a reading, or without bytes if
    /// the receiver has none.
    Time,
}

/// A request to the replica of an `App`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaRpc {
    /// Asks whether the replica can read this command with its header. The reply is empty, or the
    /// error.
    DecodeTest(Bytes),
    /// Begins a snapshot that has reached this index, for a diverged replica. The reply is its
    /// index.
    BeginFetch(Index),
    /// Asks for the version that the replica runs. The reply is a `u32`.
    Version,
    /// Asks for this many bytes of the snapshot of `BeginFetch`, followed by their CRC-32C. A shorter chunk
    /// is the last. The request may be repeated, and a request for no bytes ends the transfer.
    FetchChunk { offset: u64, bytes: u32 },
    /// Asks whether the commands at these ascending indexes may be rejected. The reply is an
    /// `Option<RejectReply>` in bincode.
    MayReject(Vec<Index>),
}

/// The payload that a handler has returned, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Given(Bytes),
    Refused(Refusal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    NotLeader = 1,
    NotAnswering = 2,
    Busy = 3,
    TooLarge = 4,
    TimedOut = 5,
}

impl Rpc {
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::ForLeader(body) => tagged(0, body),
            Self::LogSummary(body) => tagged(1, body),
            Self::ForReplica(body) => tagged(2, body),
            Self::ForHost(body) => tagged(3, body),
            Self::Time => tagged(4, &[]),
        }
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        Some(match bytes.try_get_u8().ok()? {
            0 => Self::ForLeader(bytes),
            1 => Self::LogSummary(bytes),
            2 => Self::ForReplica(bytes),
            3 => Self::ForHost(bytes),
            4 => Self::Time,
            _ => return None,
        })
    }
}

impl ReplicaRpc {
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::DecodeTest(command) => tagged(0, command),
            Self::BeginFetch(index) => tagged(1, &index.0.to_le_bytes()),
            Self::Version => tagged(3, &[]),
            Self::FetchChunk { offset, bytes } => {
                tagged(5, &[&offset.to_le_bytes()[..], &bytes.to_le_bytes()].concat())
            }
            Self::MayReject(commands) => {
                tagged(6, &Vec::from_iter(commands.iter().flat_map(|index| index.0.to_le_bytes())))
            }
        }
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        Some(match bytes.try_get_u8().ok()? {
            0 => Self::DecodeTest(bytes),
            1 => Self::BeginFetch(Index(number(&bytes)?)),
            3 => Self::Version,
            5 => Self::FetchChunk {
                offset: bytes.try_get_u64_le().ok()?,
                bytes: bytes.try_get_u32_le().ok()?,
            },
            6 => Self::MayReject(
                bytes.chunks(8).map(|index| number(index).map(Index)).collect::<Option<_>>()?,
            ),
            _ => return None,
        })
    }
}

impl Reply {
    pub(crate) fn encode(&self) -> Bytes {
        match self {
            Self::Given(body) => tagged(0, body),
            Self::Refused(refusal) => tagged(*refusal as u8, &[]),
        }
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        use Refusal::{Busy, NotAnswering, NotLeader, TimedOut, TooLarge};
        let mut refusals = [NotLeader, NotAnswering, Busy, TooLarge, TimedOut].into_iter();
        match bytes.try_get_u8().ok()? {
            0 => Some(Self::Given(bytes)),
            tag => refusals.find(|it| *it as u8 == tag).map(Self::Refused),
        }
    }
}

fn tagged(tag: u8, body: &[u8]) -> Bytes {
    [&[tag], body].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    macro_rules! assert_bytes {
        ($kind:ident :: $variant:ident $(($field:expr))?, $bytes:literal) => {
            let value = $kind::$variant$(($field))?;
            assert_eq!(value.encode(), $bytes);
            assert_eq!($kind::decode($bytes.into()), Some(value));
        };
    }

    #[test]
    fn the_bytes_stay_for_the_next_release() {
        assert_bytes!(Rpc::ForLeader("x".into()), "\0x");
        assert_bytes!(Rpc::LogSummary("x".into()), "\x01x");
        assert_bytes!(Rpc::ForReplica("x".into()), "\x02x");
        assert_bytes!(Rpc::ForHost("x".into()), "\x03x");
        assert_bytes!(Rpc::Time, "\x04");
        assert_bytes!(ReplicaRpc::DecodeTest("x".into()), "\0x");
        assert_bytes!(ReplicaRpc::BeginFetch(Index(7)), "\x01\x07\0\0\0\0\0\0\0");
        assert_bytes!(ReplicaRpc::Version, "\x03");
        assert_bytes!(ReplicaRpc::MayReject(vec![Index(7)]), "\x06\x07\0\0\0\0\0\0\0");
        assert_bytes!(Reply::Given("x".into()), "\0x");
        assert_bytes!(Reply::Refused(Refusal::NotLeader), "\x01");
        assert_bytes!(Reply::Refused(Refusal::TimedOut), "\x05");
    }
}
