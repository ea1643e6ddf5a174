//! The checksums of the log: CRC-32C over bytes, and a hash *chain* over the records of a
//! single-group log.
//!
//! A CRC shows that one record is intact. The chain folds in the checksums of all records in their
//! order, so it also reveals a record that is valid by itself, but missing, stale or out of place.
//! Each step of the chain is a bijection, so a single changed number always changes the result.

use crc_fast::{CrcAlgorithm, Digest};

/// Returns the CRC-32C of `bytes`.
pub(crate) fn crc(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Computes a CRC-32C incrementally.
pub(crate) struct Crc32c(Digest);

impl Crc32c {
    pub(crate) fn new() -> Self {
        Self(Digest::new(CrcAlgorithm::Crc32Iscsi))
    }

    pub(crate) fn update(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    pub(crate) fn finish(&self) -> u32 {
        // The digest holds a 32-bit checksum in a u64.
        self.0.finalize() as u32
    }
}

/// Extends the chain by one number. The step is a bijection in both arguments, so a single changed
/// number always changes the chain.
pub(crate) fn link(chain: u32, number: u32) -> u32 {
    (chain ^ number).rotate_left(13).wrapping_mul(0x9e37_79b1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_crc_32c_at_once_and_in_pieces() {
        assert_eq!(crc(b"123456789"), 0xe306_9283);
        let mut crc32c = Crc32c::new();
        [&b"12345"[..], b"", b"6789"].into_iter().for_each(|piece| crc32c.update(piece));
        assert_eq!(crc32c.finish(), 0xe306_9283);
    }
}
