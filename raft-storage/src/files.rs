//! The files that both formats of a log use: segments, the meta files and preallocated space.
//! [`Store`](store::Store) is the open directory, to which a log appends its encoded batches.

mod heap;
pub(crate) mod meta;
pub(crate) mod meter;
pub(crate) mod outage;
pub(crate) mod preallocate;
pub(crate) mod removal;
pub(crate) mod segment;
pub(crate) mod store;
pub(crate) mod stream;
