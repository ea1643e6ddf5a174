//! The bytes of the peer protocol: its protobuf messages, their conversion from and to the core's types,
//! and their sizes. Nothing here performs I/O.

pub(crate) mod admin;
pub(crate) mod checksum;
pub(crate) mod codec;
pub(crate) mod decode;
pub(crate) mod encode;
pub(crate) mod entries;
pub(crate) mod fields;
pub(crate) mod hello;
pub(crate) mod hosts;
pub(crate) mod offer;
mod reason;
pub(crate) mod refusal;
pub(crate) mod split;

/// The code that `tests/transport/generated.rs` generates from the files in `proto/`.
pub(crate) mod proto {
    #![allow(missing_docs, unused_qualifications, clippy::all)]
    include!("protocol/generated.rs");
}

/// The beginning of the names of all services.
pub(crate) const PACKAGE: &str = "kontiki.raft.v1.";

/// The version of the protocol. Nodes of different versions refuse each other.
pub(crate) const VERSION: u32 = 3;

/// The revision within that version, by which a later release knows what this one can do. 0.2.0 has 7.
pub(crate) const REVISION: u32 = 7;
