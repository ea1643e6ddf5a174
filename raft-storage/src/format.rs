//! The encodings that the files of a log are built from. This layer does no I/O.

pub(crate) mod checksum;
pub(crate) mod frame;
pub(crate) mod preamble;
pub(crate) mod sector;
pub(crate) mod state;
