//! Torn-write detection, the lowest layer of a segment: 512-byte sectors, each with its own
//! checksum.
//!
//! ```text
//!   0        4      6       8                                   512
//!   +--------+------+-------+-----------------------------------+
//!   | check  | tag  | stamp | 504 bytes of the stream of frames |
//!   +--------+------+-------+-----------------------------------+
//!   check  CRC-32C of the bytes 4..512, xor the sector number, xor a CRC-32C of the disk
//!          incarnation and the segment number, so that a misplaced sector is invalid
//!   tag    "K!": neither byte is zero. In a shared log, a sector in which a record begins has
//!          the offset of the first one instead: the low 7 bits, then the rest, each plus 0x80
//!   stamp  the lowest 16 bits of the number of the batch that the sector belongs to
//! ```
//!
//! A disk writes each sector completely or not at all, and a batch starts on a new sector that is
//! filled with zeros. After a power cut, a sector of an unsynced batch is therefore either all
//! zeros, or valid and stamped with that batch. Any other content is damage. Torn writes and damage
//! can thus be distinguished sector by sector. A single changed byte never turns a valid sector
//! into zeros, because the tag has two non-zero bytes.

use crate::format::checksum::crc;

pub(crate) const SECTOR_BYTES: usize = 512;
pub(crate) const HEAD_BYTES: usize = 8;
/// The number of bytes of frames in one sector.
pub(crate) const DATA_BYTES: usize = SECTOR_BYTES - HEAD_BYTES;

const TAG: [u8; 2] = *b"K!";
/// The largest buffer capacity that is kept for the next batch.
const KEPT_BYTES: usize = 4 << 20;
const ZEROS: [u8; SECTOR_BYTES] = [0; SECTOR_BYTES];

/// The state of a sector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SectorState {
    /// The sector was never written, or the write did not reach the disk.
    Zero,
    /// The sector is valid and belongs to a batch with this stamp.
    Written(u16),
    /// The sector is corrupt.
    Bad,
}

/// Binds the checksums of sectors to their disk and segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Salt(u32);

impl Salt {
    pub(crate) fn new(incarnation: u64, segment: u64) -> Self {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&incarnation.to_le_bytes());
        bytes[8..].copy_from_slice(&segment.to_le_bytes());
        Self(crc(&bytes))
    }

    fn check(self, sector: u64, bytes: &[u8]) -> u32 {
        // The sector number makes a checksum valid in one sector only (in segments of less than 2
        // TiB).
        crc(bytes) ^ self.0 ^ sector as u32
    }
}

/// The sectors of a batch that is being encoded.
#[derive(Debug, Default)]
pub(crate) struct Sectors(Vec<u8>);

impl Sectors {
    pub(crate) fn clear(&mut self) {
        if self.0.capacity() > KEPT_BYTES {
            self.0 = Vec::new();
        }
        self.0.clear();
    }

    /// Returns the number of complete sectors.
    pub(crate) fn count(&self) -> u64 {
        (self.0.len() / SECTOR_BYTES) as u64
    }

    /// Returns the stream offset of the next byte.
    #[inline]
    pub(crate) fn stream_offset(&self) -> u64 {
        let (sector, offset) = (self.0.len() / SECTOR_BYTES, self.0.len() % SECTOR_BYTES);
        (sector * DATA_BYTES + offset.saturating_sub(HEAD_BYTES)) as u64
    }

    #[inline]
    pub(crate) fn put(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(self.space().min(bytes.len()));
            self.0.extend_from_slice(now);
            bytes = later;
        }
    }

    /// Records in the tag that a record begins at the next byte, unless an earlier one does.
    pub(crate) fn mark_record_start(&mut self) {
        let offset = DATA_BYTES - self.space();
        let start = self.0.len() - offset - HEAD_BYTES;
        let head = &mut self.0[start..];
        if first_record(head).is_none() {
            head[4..6].copy_from_slice(&[0x80 | offset as u8, 0x80 | (offset >> 7) as u8]);
        }
    }

    /// Fills the last sector with zeros.
    pub(crate) fn pad(&mut self) {
        self.0.resize(self.0.len().next_multiple_of(SECTOR_BYTES), 0);
    }

    /// Completes the sector headers for this position.
    pub(crate) fn seal(&mut self, salt: Salt, first_sector: u64, batch: u64) {
        let stamp = stamp_of(batch);
        for (sector, bytes) in (first_sector..).zip(self.0.as_chunks_mut::<SECTOR_BYTES>().0) {
            seal(bytes, salt, sector, stamp);
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the free bytes of the last sector, after starting a new one if it is full.
    #[inline]
    fn space(&mut self) -> usize {
        if self.0.len().is_multiple_of(SECTOR_BYTES) {
            self.0.extend_from_slice(&[0; HEAD_BYTES]);
        }
        SECTOR_BYTES - self.0.len() % SECTOR_BYTES
    }
}

/// Returns the offset in the data of a sector at which its tag says that a record begins.
pub(crate) fn first_record(bytes: &[u8]) -> Option<usize> {
    let (low, high) = (bytes[4].checked_sub(0x80)?, bytes[5].checked_sub(0x80)?);
    Some(usize::from(low) | usize::from(high) << 7).filter(|offset| *offset < DATA_BYTES)
}

/// Returns the stamp of the sectors of a batch.
pub(crate) fn stamp_of(batch: u64) -> u16 {
    batch as u16
}

/// Writes the header of a sector whose data is complete.
pub(crate) fn seal(bytes: &mut [u8], salt: Salt, sector: u64, stamp: u16) {
    debug_assert_eq!(bytes.len(), SECTOR_BYTES);
    if first_record(bytes).is_none() {
        bytes[4..6].copy_from_slice(&TAG);
    }
    bytes[6..8].copy_from_slice(&stamp.to_le_bytes());
    let check = salt.check(sector, &bytes[4..]);
    bytes[..4].copy_from_slice(&check.to_le_bytes());
}

/// Returns the state of a sector.
pub(crate) fn state_of(bytes: &[u8], salt: Salt, sector: u64) -> SectorState {
    debug_assert_eq!(bytes.len(), SECTOR_BYTES);
    let check = salt.check(sector, &bytes[4..]).to_le_bytes();
    if bytes[..4] == check && (bytes[4..6] == TAG || first_record(bytes).is_some()) {
        SectorState::Written(u16::from_le_bytes([bytes[6], bytes[7]]))
    } else if is_zero(bytes) {
        SectorState::Zero
    } else {
        SectorState::Bad
    }
}

/// Returns whether `bytes`, at most one sector, are all zeros.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes == &ZEROS[..bytes.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_every_changed_bit() {
        let salt = Salt::new(7, 3);
        for batch in [0, 1, 0x1_0000, u64::MAX] {
            let mut bytes = [0; SECTOR_BYTES];
            seal(&mut bytes, salt, 9, stamp_of(batch));
            assert_eq!(state_of(&bytes, salt, 9), SectorState::Written(stamp_of(batch)));
            for bit in 0..SECTOR_BYTES * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(state_of(&bytes, salt, 9), SectorState::Bad, "bit {bit}");
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    #[test]
    fn detects_a_misplaced_sector() {
        let mut bytes = [5; SECTOR_BYTES];
        seal(&mut bytes, Salt::new(7, 3), 9, 1);
        for (salt, sector) in [(Salt::new(7, 3), 10), (Salt::new(7, 4), 9), (Salt::new(8, 3), 9)] {
            assert_eq!(state_of(&bytes, salt, sector), SectorState::Bad);
        }
        assert_eq!(state_of(&[0; SECTOR_BYTES], Salt::new(7, 3), 9), SectorState::Zero);
    }
}
