//! CRC-32C, which the store's files and hashes use.

use crc_fast::{CrcAlgorithm, Digest};

pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Returns the checksum of the bytes whose checksum is `sum`, followed by `bytes`.
pub(crate) fn crc32c_append(sum: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!sum));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checksum_in_parts_is_the_reference_value() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let parts = [&b"1234"[..], b"", b"56789"];
        assert_eq!(parts.into_iter().fold(0, crc32c_append), 0xe306_9283);
    }
}
