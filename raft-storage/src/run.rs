//! The payload of a frame with a *run*: consecutive commands of one term.
//!
//! ```text
//!   shared u8 │ length u16 │ bytes │ shared u8 │ …
//!   shared    the number of bytes with which the command begins like the one before it
//!   length    the number of the other bytes, which follow
//! ```
//! The commands of a batch begin with nearly the same bytes of their session, which are so stored once.

use kontiki_core::{Entry, Payload};

/// The size of the commands of a run, each with its two numbers. A reader decodes all of them.
const BYTES_MAX: usize = u16::MAX as usize;
const NUMBERS_BYTES: usize = 3;
/// The most words of eight bytes that the writer compares.
const SHARED_WORDS_MAX: usize = 8;

/// Encodes the run with which `entries` begin into `payload`. Returns the number of its entries, which
/// is zero if the first one is no small command.
pub(crate) fn encode(entries: &[Entry], payload: &mut Vec<u8>) -> usize {
    payload.clear();
    let mut previous: &[u8] = &[];
    let mut bytes = 0;
    for (count, entry) in entries.iter().enumerate() {
        let Payload::Command(command) = &entry.payload else { return count };
        bytes += NUMBERS_BYTES + command.len();
        let first = &entries[0];
        let follows = entry.term == first.term && entry.index.0 == first.index.0 + count as u64;
        if bytes > BYTES_MAX || !follows {
            return count;
        }
        let shared = shared_bytes(previous, command);
        let [low, high] = ((command.len() - shared) as u16).to_le_bytes();
        payload.extend_from_slice(&[shared as u8, low, high]);
        payload.extend_from_slice(&command[shared..]);
        previous = command;
    }
    entries.len()
}

/// Returns the commands of a run in one buffer, and their lengths. `None` if the payload is malformed.
pub(crate) fn decode(mut payload: &[u8]) -> Option<(Vec<u8>, Vec<usize>)> {
    let mut commands = Vec::with_capacity(payload.len().min(BYTES_MAX));
    let mut lengths: Vec<usize> = Vec::new();
    while let Some((&[shared, low, high], rest)) = payload.split_first_chunk() {
        let shared = usize::from(shared);
        let (own, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        let previous = lengths.last().copied().filter(|length| *length >= shared);
        let start = commands.len() - previous.or((shared == 0).then_some(0))?;
        commands.extend_from_within(start..start + shared);
        commands.extend_from_slice(own);
        lengths.push(shared + own.len());
        if commands.len() + NUMBERS_BYTES * lengths.len() > BYTES_MAX {
            return None;
        }
        payload = rest;
    }
    (payload.is_empty() && !lengths.is_empty()).then_some((commands, lengths))
}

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
    use kontiki_core::{Index, Term};

    use super::*;

    fn entries(commands: &[&[u8]]) -> Vec<Entry> {
        let entry = |(index, command): (u64, &&[u8])| Entry {
            index: Index(index),
            term: Term(1),
            payload: Payload::Command(command.to_vec().into()),
        };
        (5..).zip(commands).map(entry).collect()
    }

    #[test]
    fn commands_come_back_and_their_common_beginning_is_stored_once() {
        let commands: [&[u8]; 5] =
            [b"session 7, no. 1", b"session 7, no. 2", b"", &[9; 99], &[9; 99]];
        let mut payload = Vec::new();
        assert_eq!(encode(&entries(&commands), &mut payload), 5);
        assert_eq!(payload.len(), 5 * NUMBERS_BYTES + 16 + 1 + 99 + (99 - 64));
        assert_eq!(decode(&payload), Some((commands.concat(), vec![16, 16, 0, 99, 99])));
    }

    #[test]
    fn a_run_ends_at_another_term_a_gap_another_kind_and_its_size() {
        let changes: [fn(&mut Entry); 4] = [
            |entry| entry.term = Term(2),
            |entry| entry.index = Index(9),
            |entry| entry.payload = Payload::Empty,
            |entry| entry.payload = Payload::Command(vec![0; BYTES_MAX - 10].into()),
        ];
        for change in changes {
            let mut entries = entries(&[b"a", b"b", b"c", b"d"]);
            change(&mut entries[2]);
            let mut payload = Vec::new();
            assert_eq!(encode(&entries, &mut payload), 2);
            assert_eq!(decode(&payload), Some((b"ab".to_vec(), vec![1, 1])));
        }
    }

    #[test]
    fn rejects_malformed_payloads() {
        let growing = [&[0, 255, 0][..], &[7; 255], &[255, 0, 0].repeat(300)].concat();
        for payload in
            [&[][..], &[0, 1, 0], &[1, 0, 0], &[0, 1, 0, 7, 2, 0, 0], &[0, 0, 0, 0], &growing]
        {
            assert_eq!(decode(payload), None, "{payload:?}");
        }
    }
}
