//! The two formats of the write-ahead log. Each encodes batches, appends them to the newest
//! segment, and keeps the index with which other threads read entries. A log begins as a [`single`]
//! log, which has only one group, the *root*. The first write of another group converts it to a
//! [`shared`] log.

pub(crate) mod shared;
pub(crate) mod single;
