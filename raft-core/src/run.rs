//! Prefix compression for a *run*: consecutive commands that the log stores and the transport sends
//! as one record.
//!
//! ```text
//!   length u16 │ shared u8 │ position u8 │ byte u8 │ own bytes │ length u16 │ …
//!   length    the number of the command's own bytes, little-endian
//!   shared    the number of bytes before those, which are taken from the previous command; at most 129
//!   position  the one place among the shared bytes that has `byte` instead; unused if none are shared
//! ```
//!
//! The commands of a batch begin with the same session header, apart from their sequence number.
//! The encoding stores that header once.
//!
//! # Examples
//! ```
//! use kontiki_core::run;
//!
//! let mut encoded = Vec::new();
//! assert_eq!(run::encode([&b"one"[..], b"three"], &mut encoded), 2);
//! assert_eq!(run::decode(&encoded), Some((b"onethree".to_vec(), vec![3, 5])));
//! ```

use alloc::vec::Vec;

/// The size of the commands of a run, each with its header. A reader decodes all of them.
const BYTES_MAX: usize = u16::MAX as usize;
const HEADER_BYTES: usize = 5;
/// The most words of eight bytes that the writer compares, before the changed byte and after it.
const SHARED_WORDS_MAX: usize = 8;
/// Limits how much larger the commands are than their encoding.
const SHARED_BYTES_MAX: usize = 2 * 8 * SHARED_WORDS_MAX + 1;

/// Replaces `encoded` by a run of the first commands, as many as fit into 64 KiB. Returns their number.
pub fn encode<'a>(commands: impl IntoIterator<Item = &'a [u8]>, encoded: &mut Vec<u8>) -> usize {
    encoded.clear();
    let mut previous: &[u8] = &[];
    let mut bytes = 0;
    let mut count = 0;
    for command in commands {
        bytes += HEADER_BYTES + command.len();
        if bytes > BYTES_MAX {
            break;
        }
        append(previous, command, encoded);
        previous = command;
        count += 1;
    }
    count
}

/// Returns the commands of a run in one buffer, and their lengths. `None` if the run is malformed or
/// empty.
pub fn decode(encoded: &[u8]) -> Option<(Vec<u8>, Vec<usize>)> {
    let lengths = lengths(encoded)?;
    let mut commands = Vec::with_capacity(lengths.iter().sum());
    let mut previous = 0;
    let mut rest = encoded;
    while let Some(Record { shared, position, byte, own }) = Record::take(&mut rest) {
        let start = commands.len();
        commands.extend_from_within(previous..previous + shared);
        if shared > 0 {
            commands[start + position] = byte;
        }
        commands.extend_from_slice(own);
        previous = start;
    }
    Some((commands, lengths))
}

/// One encoded command.
struct Record<'a> {
    shared: usize,
    position: usize,
    byte: u8,
    own: &'a [u8],
}

impl<'a> Record<'a> {
    /// Removes the first record from `encoded`, if it is complete.
    #[inline]
    fn take(encoded: &mut &'a [u8]) -> Option<Self> {
        let (&[low, high, shared, position, byte], rest) = encoded.split_first_chunk()?;
        let (own, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        *encoded = rest;
        Some(Self { shared: shared.into(), position: position.into(), byte, own })
    }
}

/// Checks a run, and returns the lengths of its commands.
fn lengths(mut encoded: &[u8]) -> Option<Vec<usize>> {
    let mut lengths = Vec::new();
    let mut previous = 0;
    let mut bytes = 0;
    while let Some(Record { shared, position, own, .. }) = Record::take(&mut encoded) {
        let length = shared + own.len();
        bytes += HEADER_BYTES + length;
        if shared > previous.min(SHARED_BYTES_MAX) || position >= shared.max(1) || bytes > BYTES_MAX
        {
            return None;
        }
        lengths.push(length);
        previous = length;
    }
    (encoded.is_empty() && !lengths.is_empty()).then_some(lengths)
}

#[inline]
fn append(previous: &[u8], command: &[u8], encoded: &mut Vec<u8>) {
    let changed = shared_bytes(previous, command);
    let (shared, position) = match (previous.get(changed + 1..), command.get(changed + 1..)) {
        (Some(previous), Some(command)) => (changed + 1 + shared_bytes(previous, command), changed),
        _ => (changed, 0),
    };
    let [low, high] = ((command.len() - shared) as u16).to_le_bytes();
    let byte = command.get(position).copied().unwrap_or(0);
    encoded.extend_from_slice(&[low, high, shared as u8, position as u8, byte]);
    encoded.extend_from_slice(&command[shared..]);
}

#[inline]
fn shared_bytes(previous: &[u8], command: &[u8]) -> usize {
    let words = previous.as_chunks().0.iter().zip(command.as_chunks().0).take(SHARED_WORDS_MAX);
    let mut shared = 0;
    for (one, other) in words {
        let difference = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if difference != 0 {
            return shared + difference.trailing_zeros() as usize / 8;
        }
        shared += 8;
    }
    shared
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    /// Returns the size of the encoded commands, which must all come back.
    fn round_trip(commands: &[&[u8]]) -> usize {
        let mut encoded = Vec::new();
        assert_eq!(encode(commands.iter().copied(), &mut encoded), commands.len());
        let lengths = commands.iter().map(|command| command.len()).collect();
        assert_eq!(decode(&encoded), Some((commands.concat(), lengths)));
        encoded.len()
    }

    #[test]
    fn the_bytes_around_a_number_are_stored_once() {
        let size =
            round_trip(&[b"command 1 of session 7: first", b"command 2 of session 7: other"]);
        assert_eq!(size, 2 * HEADER_BYTES + 29 + "other".len());
        assert_eq!(round_trip(&[&[9; 200], &[9; 200]]), 2 * HEADER_BYTES + 200 + (200 - 129));
    }

    #[test]
    fn commands_come_back_whatever_their_lengths_and_wherever_they_differ() {
        for (one, other) in (0..20).flat_map(|one| (0..20).map(move |other| (one, other))) {
            for differences in 0..1_u32 << 6 {
                let byte =
                    |at: usize| u8::from(at.is_multiple_of(3) && differences >> (at / 3) & 1 == 1);
                round_trip(&[&vec![0; one], &Vec::from_iter((0..other).map(byte)), &vec![0; one]]);
            }
        }
    }

    #[test]
    fn a_run_ends_at_its_size() {
        for (length, count) in
            [(BYTES_MAX - 2 * HEADER_BYTES - 1, 2), (BYTES_MAX - 2 * HEADER_BYTES, 1)]
        {
            assert_eq!(encode([&b"a"[..], &vec![0; length], b""], &mut Vec::new()), count);
        }
    }

    #[test]
    fn rejects_malformed_runs() {
        let repeating = |shared, count| {
            [&[255, 0, 0, 0, 0][..], &[7; 255], &[0, 0, shared, 0, 0].repeat(count)].concat()
        };
        assert!(decode(&repeating(129, 400)).is_some());
        assert_eq!(decode(&repeating(129, 500)), None);
        assert_eq!(decode(&repeating(130, 1)), None);
        let shares_too_much = [1, 0, 0, 0, 0, 7, 0, 0, 2, 0, 0];
        let changes_outside = [1, 0, 0, 0, 0, 7, 0, 0, 1, 1, 0];
        let incomplete = [&[][..], &[1, 0, 0, 0, 0], &[0; 6]];
        for run in incomplete.into_iter().chain([&shares_too_much[..], &changes_outside]) {
            assert_eq!(decode(run), None, "{run:?}");
        }
    }
}
