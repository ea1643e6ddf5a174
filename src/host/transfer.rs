//! Snapshot transfer (InstallSnapshot) between hosts, in chunks over their RPCs. The rules are in
//! `kontiki_driver::transfer`.

pub(super) mod receiving;
pub(super) mod sending;
