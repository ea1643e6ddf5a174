//! Serialization of commands, responses and states, in MessagePack or bincode. MessagePack has the
//! names of fields, so a type can gain fields. Bincode is smaller and faster, but has no names.
//!
//! An [`App`](crate::App) chooses the [`Encoding`] that it writes, and reads both. [`encode`] and
//! [`decode`] use the standard format of bincode. [`decode`] refuses trailing bytes, and limits its
//! memory by the size of its input, so that a false length cannot exhaust the memory of every node.

pub use kontiki_values::codec::{CodecError, Encoding, decode, encode, unpack};
