//! The data of the store, and its encodings.

pub(super) mod alarm;
pub(super) mod auth;
pub(super) mod format;
pub(super) mod lease;
pub(super) mod mark;
pub(super) mod options;
pub(super) mod span;
