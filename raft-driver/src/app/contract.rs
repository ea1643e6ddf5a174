//! The interface that an application implements.

pub(super) mod query;
