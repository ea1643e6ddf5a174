//! Fuzzes the decoders of storage files, memberships and sessions. A decoder must not panic.
//! Decoded data must survive another round trip, and canonical formats must accept only their
//! canonical encoding.

use bytes::Bytes;
use kontiki_core::Membership;
use kontiki_driver::codec;
use kontiki_driver::sessions::Frame;
use kontiki_storage::internal::formats::Format;

/// Headers are padded to a whole sector.
const PADDING_MAX: usize = 512;

/// Passes the bytes to all decoders, unchanged and with corrected checksums.
pub fn run(bytes: &[u8]) {
    for format in Format::ALL {
        file(format, bytes);
        let mut sealed = bytes.to_vec();
        format.seal(&mut sealed);
        file(format, &sealed);
    }
    members(bytes);
    session(bytes);
    typed(bytes);
}

fn file(format: Format, bytes: &[u8]) {
    let Some(again) = format.rewritten(bytes) else { return };
    assert!(again.len() <= bytes.len() + PADDING_MAX, "{format:?} grows to {}", again.len());
    if format.is_canonical() {
        assert_eq!(again, bytes[..again.len()], "{format:?} is canonical");
    }
    assert_eq!(format.rewritten(&again), Some(again), "{format:?} survives a round trip");
}

fn members(bytes: &[u8]) {
    let Ok(members) = Membership::decode(bytes) else { return };
    assert_eq!(members.encode(), bytes, "the encoding of a membership is canonical");
    assert_eq!(members.encoded_len(), bytes.len());
}

fn session(bytes: &[u8]) {
    let Some(frame) = Frame::decode(&Bytes::copy_from_slice(bytes)) else { return };
    assert_eq!(frame.encode(), bytes, "the encoding of {frame:?} is canonical");
}

/// A command with the types that the default codec supports.
type Shape = (u64, String, Vec<u8>, Option<i16>, Result<char, Vec<(bool, u128)>>);

fn typed(bytes: &[u8]) {
    let Ok(command) = codec::decode::<Shape>(bytes) else { return };
    let again = codec::encode(&command).expect("a decoded command can be encoded");
    assert_eq!(codec::decode::<Shape>(&again), Ok(command), "a command survives a round trip");
}
