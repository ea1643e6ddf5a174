//! Takes the place of `btree` without the feature `tables`. No file can be opened or created.

use std::sync::Arc;

use kontiki_driver::protocol::{Change, StoreView};
use kontiki_storage::DiskFile;

use super::Fault;
use super::file::Health;

pub(super) enum Btree {}

impl Btree {
    pub(super) fn open(_: Arc<dyn DiskFile>, _: u64, _: &Arc<Health>) -> Result<Self, Fault> {
        Err(Fault::Failed("kontiki was built without its feature `tables`".into()))
    }

    pub(super) fn create(
        file: Arc<dyn DiskFile>,
        owner: u64,
        health: &Arc<Health>,
    ) -> Result<Self, Fault> {
        Self::open(file, owner, health)
    }

    pub(super) fn view(&self) -> Result<Arc<dyn StoreView>, Fault> {
        match *self {}
    }

    pub(super) fn write(&self, _: &mut dyn Iterator<Item = Change<'_>>) -> Result<(), Fault> {
        match *self {}
    }

    pub(super) fn append(&self, _: u64, _: &[(&[u8], &[u8])]) -> Result<(), Fault> {
        match *self {}
    }

    pub(super) fn clear(&self, _: u64, _: usize) -> Result<bool, Fault> {
        match *self {}
    }
}
