//! Format versioning: the first 16 bytes of every file, identical in all future formats.
//!
//! ```text
//!   0                8        12       16
//!   +----------------+--------+--------+
//!   | magic          | format | check  |   check: CRC-32C of the bytes 0..12
//!   +----------------+--------+--------+
//! ```
//!
//! The checksum distinguishes a newer format from a damaged format number.

use crate::format::checksum::crc;
use crate::format::frame::u32_at;

pub(crate) const PREAMBLE_BYTES: usize = 16;
/// The format that this version writes, and the newest that it reads.
pub(crate) const FORMAT: u32 = 1;
/// The format of the meta files, the catalog and the segments of a shared log.
pub(crate) const FORMAT_SHARED: u32 = 3;

/// The result of reading a preamble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preamble {
    /// The file has a supported format.
    Known,
    /// The file has this newer format, which is not supported.
    Newer(u32),
    /// The file is damaged or of a different kind.
    Bad,
}

/// Writes the preamble to the start of `file`.
pub(crate) fn put(file: &mut [u8], magic: [u8; 8]) {
    put_format(file, magic, FORMAT);
}

/// Writes the preamble of a format that exists for one kind of file only.
pub(crate) fn put_format(file: &mut [u8], magic: [u8; 8], format: u32) {
    file[..8].copy_from_slice(&magic);
    file[8..12].copy_from_slice(&format.to_le_bytes());
    let check = crc(&file[..12]);
    file[12..16].copy_from_slice(&check.to_le_bytes());
}

/// Reads the preamble at the start of `file`.
pub(crate) fn read(file: &[u8], magic: [u8; 8]) -> Preamble {
    if file.len() < PREAMBLE_BYTES || file[..8] != magic || u32_at(file, 12) != crc(&file[..12]) {
        return Preamble::Bad;
    }
    match u32_at(file, 8) {
        FORMAT => Preamble::Known,
        format if format > FORMAT => Preamble::Newer(format),
        _ => Preamble::Bad,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_a_newer_format_from_damage() {
        let mut file = [0; PREAMBLE_BYTES];
        put(&mut file, *b"SOMETHIN");
        assert_eq!(read(&file, *b"SOMETHIN"), Preamble::Known);
        assert_eq!(read(&file, *b"ELSEWISE"), Preamble::Bad);
        assert_eq!(read(&file[..15], *b"SOMETHIN"), Preamble::Bad);
        file[8] = 2;
        assert_eq!(read(&file, *b"SOMETHIN"), Preamble::Bad);
        put_format(&mut file, *b"SOMETHIN", 2);
        assert_eq!(read(&file, *b"SOMETHIN"), Preamble::Newer(2));
    }
}
