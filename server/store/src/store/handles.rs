//! The two ways into an open store: `Store` writes, and `StoreReader` reads.

pub(super) mod glance;
mod hash;
pub(super) mod holders;
pub(super) mod reader;
pub(super) mod transfers;
pub(super) mod writer;
