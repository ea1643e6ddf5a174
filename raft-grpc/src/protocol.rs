//! The bytes of the peer protocol: its protobuf messages, their conversion from and to the core's types,
//! and their sizes. Nothing here performs I/O.

pub(crate) mod admin;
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

pub(crate) const VERSION: u32 = 2;
/// The revision of the protocol within its version. Nodes of different revisions are compatible.
pub(crate) const REVISION: u32 = 4;
/// The first revision with `Message::Admin`.
pub(crate) const ADMIN_REVISION: u32 = 1;
/// The first revision with the service in `questions.proto`.
pub(crate) const QUESTIONS_REVISION: u32 = 2;
/// The first revision whose rejections show the disk of their sender.
pub(crate) const DISK_PROOF_REVISION: u32 = 3;
/// The first revision with the service in `lines.proto`.
pub(crate) const CALL_STREAMS_REVISION: u32 = 3;
/// The first revision whose nodes read runs of commands, in a message and in a log.
pub(crate) const RUNS_REVISION: u32 = 4;
/// The first revision that takes a snapshot as a stream.
pub(crate) const STREAMS_REVISION: u32 = 4;
