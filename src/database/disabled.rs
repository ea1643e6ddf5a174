//! A stub for `btree` in builds without the feature `tables`. No file can be opened or created.

use std::sync::Arc;

use kontiki_driver::protocol::{Change, StoreView};
use kontiki_storage::DiskFile;

use super::Fault;
use super::file::Health;

pub(super) enum Btree {}

impl Btree {
    pub(super) fn open(
        _: Arc<dyn DiskFile>,
        _: u64,
        _: Option<usize>,
        _: &Arc<Health>,
    ) -> Result<Self, Fault> {
        Err(Fault::Failed("kontiki was built without its feature `tables`".into()))
    }

    pub(super) fn create(
        file: Arc<dyn DiskFile>,
        owner: u64,
        cache_bytes: Option<usize>,
        health: &Arc<Health>,
    ) -> Result<Self, Fault> {
        Self::open(file, owner, cache_bytes, health)
    }

    pub(super) fn view(&self) -> Arc<dyn StoreView> {
        match *self {}
    }

    pub(super) fn write(&mut self, _: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), Fault> {
        match *self {}
    }

    pub(super) fn append(&mut self, _: u64, _: &[(&[u8], &[u8])]) -> Result<(), Fault> {
        match *self {}
    }

    pub(super) fn clear(&mut self, _: u64, _: usize) -> Result<bool, Fault> {
        match *self {}
    }

    pub(super) fn merge(&mut self) -> Result<bool, Fault> {
        match *self {}
    }

    pub(super) fn scrub(&self, _: u64) -> Result<Option<u64>, Fault> {
        match *self {}
    }
}
