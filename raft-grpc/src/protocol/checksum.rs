//! The checksums of a request or a response: CRC-32C, over its headers, its body and its trailers.
//!
//! The sender cuts the body into *pieces*, each of which is a gRPC message to a proxy:
//!
//! ```text
//!   0   1        5   6          9          13
//!   | 0 | length | 0 | !length  | checksum | up to 128 KiB of the body |      big-endian
//! ```
//!
//! The length appears twice, so that a receiver never waits for bytes that will not come. The second zero is
//! no valid protobuf, so a release without checksums executes nothing.
//!
//! Each checksum continues the one before it, and that of a response continues that of its request's
//! headers. So the receiver also notices a piece that is missing, or that belongs to another stream.

use crc_fast::{CrcAlgorithm, Digest, crc32_iscsi};
use http::{HeaderMap, HeaderValue};

/// The size of the header of a piece.
pub(crate) const HEADER_BYTES: usize = 13;
/// The most bytes of the body in one piece.
pub(crate) const PIECE_BYTES_MAX: usize = 128 << 10;
/// The bytes of the header that gRPC counts as part of the message.
const COUNTED_BYTES: usize = 8;

/// The first and the last header. One damaged bit cannot remove both.
const ALGORITHM: &str = "kontiki-checksum-algorithm";
const CHECKSUM: &str = "kontiki-checksum";

/// The checksum of all that a stream has carried so far in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checksum(u32);

/// The error for bytes that differ from those that were sent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Damaged;

impl Checksum {
    /// Returns the checksum with which a request to `path` begins.
    pub(crate) fn of_path(path: &str) -> Self {
        Self(crc32_iscsi(path.as_bytes()))
    }

    /// Adds the checksum to headers or trailers.
    pub(crate) fn seal_headers(&mut self, headers: &mut HeaderMap) {
        let mut sealed = HeaderMap::with_capacity(headers.len() + 2);
        sealed.insert(ALGORITHM, HeaderValue::from_static("crc32c"));
        sealed.extend(headers.drain());
        self.add_headers(&sealed);
        sealed.insert(CHECKSUM, self.0.into());
        *headers = sealed;
    }

    pub(crate) fn check_headers(&mut self, headers: &HeaderMap) -> Result<(), Damaged> {
        self.add_headers(headers);
        let is_intact = headers.get(CHECKSUM) == Some(&self.0.into());
        if is_intact { Ok(()) } else { Err(Damaged) }
    }

    /// Returns the header of the next piece.
    pub(crate) fn seal_piece(&mut self, piece: &[u8]) -> [u8; HEADER_BYTES] {
        self.add(crc32_iscsi(piece));
        let mut header = [0; HEADER_BYTES];
        header[..9].copy_from_slice(&lengths(piece.len()));
        header[9..].copy_from_slice(&self.0.to_be_bytes());
        header
    }

    pub(crate) fn check_piece(
        &mut self,
        header: &[u8; HEADER_BYTES],
        piece: &[u8],
    ) -> Result<(), Damaged> {
        let is_intact = self.seal_piece(piece) == *header;
        if is_intact { Ok(()) } else { Err(Damaged) }
    }

    /// Covers the headers on which a receiver acts. A proxy may change the others, and the order.
    fn add_headers(&mut self, headers: &HeaderMap) {
        let is_covered = |name: &str| {
            name.starts_with("kontiki-") && name != CHECKSUM
                || name.starts_with("grpc-status")
                || name == "grpc-message"
        };
        let all = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
        let mut covered: Vec<_> = all.filter(|(name, _)| is_covered(name)).collect();
        covered.sort_unstable();
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        for (name, value) in covered {
            [name.as_bytes(), b":", value, b"\n"].into_iter().for_each(|part| digest.update(part));
        }
        self.add(digest.finalize() as u32);
    }

    fn add(&mut self, next: u32) {
        self.0 = self.0.rotate_left(1) ^ next;
    }
}

/// Returns whether the sender of these headers uses checksums.
pub(crate) fn is_sealed(headers: &HeaderMap) -> bool {
    headers.contains_key(ALGORITHM) || headers.contains_key(CHECKSUM)
}

/// Returns the size of the piece that follows a header.
pub(crate) fn piece_bytes(header: &[u8; HEADER_BYTES]) -> Result<usize, Damaged> {
    let counted = u32::from_be_bytes([header[1], header[2], header[3], header[4]]) as usize;
    let bytes = counted.wrapping_sub(COUNTED_BYTES);
    let is_intact = (1..=PIECE_BYTES_MAX).contains(&bytes) && header[..9] == lengths(bytes);
    if is_intact { Ok(bytes) } else { Err(Damaged) }
}

fn lengths(piece_bytes: usize) -> [u8; 9] {
    let [_, high, middle, low] = ((piece_bytes + COUNTED_BYTES) as u32).to_be_bytes();
    [0, 0, high, middle, low, 0, !high, !middle, !low]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layout_stays() {
        let header = Checksum::default().seal_piece(b"123456789");
        assert_eq!(header, [0, 0, 0, 0, 17, 0, 255, 255, 238, 0xe3, 0x06, 0x92, 0x83]);
    }

    #[test]
    fn a_damaged_length_is_noticed_before_the_piece_arrives() {
        let header = Checksum::default().seal_piece(&[7; 300]);
        assert_eq!(piece_bytes(&header), Ok(300));
        for bit in 0..9 * 8 {
            let mut damaged = header;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(piece_bytes(&damaged), Err(Damaged), "bit {bit}");
        }
    }

    #[test]
    fn a_proxy_may_add_and_reorder_headers_but_change_no_status() {
        let mut sent = HeaderMap::new();
        sent.insert("grpc-status", 14.into());
        sent.insert("kontiki-hello-bin", 1.into());
        Checksum::of_path("/a").seal_headers(&mut sent);
        let check = |path, headers: &HeaderMap| Checksum::of_path(path).check_headers(headers);

        let reversed = Vec::from_iter(sent.clone()).into_iter().rev();
        let mut passed: HeaderMap =
            reversed.map(|(name, value)| (name.expect("one"), value)).collect();
        passed.insert("server", HeaderValue::from_static("nginx"));
        assert_eq!(check("/a", &passed), Ok(()));
        assert_eq!(check("/b", &passed), Err(Damaged));
        for name in sent.keys() {
            let mut changed = sent.clone();
            changed.insert(name, 10.into());
            assert_eq!(check("/a", &changed), Err(Damaged), "{name}");
            changed.remove(name);
            assert!(is_sealed(&changed) && check("/a", &changed).is_err(), "{name}");
        }
    }
}
