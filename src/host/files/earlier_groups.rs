//! Rollback protection: the file that lists the groups of which a host may have forgotten a
//! replica, because its disk was restored from a copy. A new replica of such a group waits for the
//! reports of the other voters before it takes part, even after a restart.
//!
//! The file exists only while there are such groups, and is replaced atomically by a rename. A
//! damaged file fails the start, because an empty list would end the protection.
//!
//! ```text
//!   the id of each group: u64 │ CRC-32C of the ids: u32          Numbers are little-endian.
//! ```

use std::collections::BTreeSet;
use std::io;

use kontiki_core::GroupId;
use kontiki_driver::transfer::checksum;
use kontiki_storage::Access;
use kontiki_storage::internal::{read_full, write_full};

use super::{FileError, StateFiles, failed};

const NAME: &str = "kontiki-earlier-groups";
const NEW_NAME: &str = "kontiki-earlier-groups.new";

impl StateFiles {
    pub(in crate::host) fn read_earlier_groups(&self) -> Result<BTreeSet<GroupId>, FileError> {
        let path = self.data_dir.join(NAME);
        let read = self.disk.open(&path, Access::Read).and_then(|file| {
            let mut bytes = vec![0; file.len()? as usize];
            read_full(&*file, &mut bytes, 0)?;
            let advice = "it is damaged; start this host with Builder::rolled_back";
            decode(&bytes).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, advice))
        });
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            read => read.map_err(failed("read", &path)),
        }
    }

    /// Replaces the groups atomically and durably.
    pub(in crate::host) fn write_earlier_groups(
        &self,
        groups: &BTreeSet<GroupId>,
    ) -> Result<(), FileError> {
        let path = self.data_dir.join(NAME);
        let new = self.data_dir.join(NEW_NAME);
        let write = || {
            match self.disk.remove(if groups.is_empty() { &path } else { &new }) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            if !groups.is_empty() {
                let file = self.disk.create(&new)?;
                write_full(&*file, &encode(groups), 0)?;
                file.sync_data()?;
                self.disk.rename(&new, &path)?;
            }
            self.disk.sync_dir(&self.data_dir)
        };
        write().map_err(failed("write", &path))
    }
}

fn encode(groups: &BTreeSet<GroupId>) -> Vec<u8> {
    let mut bytes: Vec<_> = groups.iter().flat_map(|group| group.0.to_le_bytes()).collect();
    bytes.extend(checksum(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<BTreeSet<GroupId>> {
    let (ids, check) = bytes.split_last_chunk()?;
    let (groups @ [_, ..], []) = ids.as_chunks() else { return None };
    let groups = groups.iter().map(|id| GroupId(u64::from_le_bytes(*id)));
    (checksum(ids).to_le_bytes() == *check).then(|| groups.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_stays_and_damage_is_noticed() {
        let recorded = *b"\x07\0\0\0\0\0\0\0\x8e\xb7\x71\x76";
        let groups = BTreeSet::from([GroupId(7)]);
        assert_eq!(encode(&groups), recorded);
        assert_eq!(decode(&recorded), Some(groups));
        for at in 0..recorded.len() {
            let mut damaged = recorded;
            damaged[at] ^= 1;
            assert_eq!((decode(&damaged), decode(&recorded[..at])), (None, None));
        }
    }
}
