//! Protobuf messages and gRPC services: those of etcd, which `kontiki-client` exports, and those of
//! Kontiki, which the build script generates from `proto/`.
#![allow(missing_docs, unused_qualifications, clippy::all)]

pub use kontiki_client::proto::{
    DESCRIPTORS, authpb, etcdserverpb, mvccpb, v3electionpb, v3lockpb,
};

/// The encoded descriptors of [`kontiki`], and of the messages that it uses.
pub const OWN_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The replicated commands of the store, and the operator API.
pub mod kontiki {
    tonic::include_proto!("kontiki");
}
