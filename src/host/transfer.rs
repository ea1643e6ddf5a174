//! Moves the state of a replica to another host, as questions. The rules are in `kontiki_driver::transfer`.

pub(super) mod receiving;
pub(super) mod sending;
