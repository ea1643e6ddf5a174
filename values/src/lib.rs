//! The encoding of the values that Kontiki replicates, and the checks that it loses nothing.
//!
//! Serde does not say whether a sequence is a set, or whether a text is canonical. The rule of this crate is:
//! **a guess may excuse a difference between replicas, but never causes one, and never lets a changed value pass.**
//!
//! Only the [typed walk](codec::Encoder) is compiled for each type. It encodes a value, and hashes it exactly.
//! Everything else reads bytes.
//!
//! | module | job |
//! |---|---|
//! | [`survey`] | computes the digest of a state, and vouches for its order by round trips |
//! | [`round_trip`] | decides whether a value has come back |
//! | [`reading`] | decides whether this release has read all that another one has written |
//! | [`diff`] | lists the differences between two encodings |
//! | [`digest`] | sums up encoded bytes: for each field of a state, as a whole, or as the structure of a command |
//! | `tokens` | reads the items of an encoding |
//! | [`codec`] | encodes and decodes |
//!
//! This crate is internal, and any release may change it.

#![allow(clippy::missing_errors_doc, reason = "serde cannot encode or decode the value")]

pub mod codec;
pub mod diff;
pub mod digest;
pub mod reading;
pub mod round_trip;
pub mod survey;
pub mod threshold;
mod tokens;
