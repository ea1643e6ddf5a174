//! Encodes and decodes the entries of a message: a list of payloads, with their terms and kinds in
//! run-length encoding.
//!
//! Eight or more consecutive commands of one term, of up to 256 bytes each, are
//! [packed](kontiki_core::run) into one payload.
//! Decoding fails at an unknown kind, or if the counts of the runs do not add up to the payloads.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Entries, Entry, Index, Membership, Payload, run};

use super::fields::{DecodeError, invalid, term};
use super::proto::{self, Kind};

/// The size of the largest command that is packed. Both sides copy it for that.
const PACKED_BYTES_MAX: usize = 256;
/// The number of commands from which packing saves more than its buffers cost.
const PACKED_COUNT_MIN: usize = 8;

/// The field names for errors in a list of entries.
pub(crate) struct Names {
    term: &'static str,
    count: &'static str,
    kind: &'static str,
    payloads: &'static str,
}

pub(crate) const APPEND: Names = Names {
    term: "append.runs.term",
    count: "append.runs.count",
    kind: "append.runs.kind",
    payloads: "append.payloads",
};

pub(crate) const PROPOSE: Names = Names {
    term: "propose.runs.term",
    count: "propose.runs.count",
    kind: "propose.runs.kind",
    payloads: "propose.payloads",
};

/// Returns the runs and the payloads of a message.
pub(crate) fn encode(mut entries: &[Entry]) -> (Vec<proto::Run>, Vec<Bytes>) {
    let mut runs: Vec<proto::Run> = Vec::new();
    let mut payloads = Vec::new();
    while let Some(first) = entries.first() {
        let (kind, payload, count) = match (pack(entries), &first.payload) {
            (Some((packed, count)), _) => (Kind::Packed, packed, count),
            (None, Payload::Command(command)) => (Kind::Command, command.clone(), 1),
            (None, Payload::Empty) => (Kind::Empty, Bytes::new(), 1),
            (None, Payload::Membership(members)) => (Kind::Membership, members.encode().into(), 1),
        };
        match runs.last_mut() {
            Some(run) if run.term == first.term.0 && run.kind == kind as i32 => run.count += 1,
            _ => runs.push(proto::Run { term: first.term.0, count: 1, kind: kind.into() }),
        }
        payloads.push(payload);
        entries = &entries[count..];
    }
    (runs, payloads)
}

/// Combines runs and payloads into entries with these indexes.
pub(crate) fn decode(
    runs: Vec<proto::Run>,
    payloads: Vec<Bytes>,
    mut indexes: impl Iterator<Item = Index>,
    names: Names,
) -> Result<Entries, DecodeError> {
    let mut entries = Vec::with_capacity(payloads.len());
    let mut payloads = payloads.into_iter();
    for run in runs {
        let term = term(names.term, run.term)?;
        let unknown = |_| invalid(names.kind, run.kind as u64, "from a newer protocol version");
        let kind = Kind::try_from(run.kind).map_err(unknown)?;
        if run.count == 0 || run.count > payloads.len() as u64 {
            let rule = "the counts of the runs must be positive and add up to the payloads";
            return Err(invalid(names.count, run.count, rule));
        }
        let mut entry =
            |payload| Entry { index: indexes.next().unwrap_or_default(), term, payload };
        for bytes in payloads.by_ref().take(run.count as usize) {
            let malformed = |rule| invalid(names.payloads, bytes.len() as u64, rule);
            match kind {
                Kind::Command => entries.push(entry(Payload::Command(bytes))),
                Kind::Packed => {
                    let rule = "a payload of kind PACKED must be a run of commands";
                    let commands = unpack(&bytes).ok_or_else(|| malformed(rule))?;
                    entries.extend(commands.map(Payload::Command).map(&mut entry));
                }
                Kind::Membership => {
                    entries.push(entry(Payload::Membership(Arc::new(Membership::decode(&bytes)?))));
                }
                Kind::Empty if bytes.is_empty() => entries.push(entry(Payload::Empty)),
                Kind::Empty => {
                    return Err(malformed("an entry of kind EMPTY must not have a payload"));
                }
            }
        }
    }
    match payloads.len() {
        0 => Ok(entries.into()),
        more => Err(invalid(names.payloads, more as u64, "more payloads than the runs count")),
    }
}

/// Returns the small commands of one term with which `entries` begin as one payload, and their number.
/// `None` if they are few.
fn pack(entries: &[Entry]) -> Option<(Bytes, usize)> {
    let commands = entries.iter().map_while(|entry| match &entry.payload {
        Payload::Command(command) if entry.term == entries[0].term => Some(&**command),
        Payload::Command(_) | Payload::Empty | Payload::Membership(_) => None,
    });
    let small = commands.take_while(|command| command.len() <= PACKED_BYTES_MAX);
    small.clone().nth(PACKED_COUNT_MIN - 1)?;
    let mut packed = Vec::with_capacity(PACKED_COUNT_MIN * PACKED_BYTES_MAX);
    let count = run::encode(small, &mut packed);
    Some((packed.into(), count))
}

/// Returns the commands of a packed payload, as views into one buffer.
fn unpack(packed: &[u8]) -> Option<impl Iterator<Item = Bytes> + use<>> {
    let (commands, lengths) = run::decode(packed)?;
    let mut commands = Bytes::from(commands);
    Some(lengths.into_iter().map(move |length| commands.split_to(length)))
}

#[cfg(test)]
mod tests {
    use kontiki_core::Term;

    use super::*;

    /// Returns commands of these terms and lengths, from index 1 on.
    fn commands(shapes: impl IntoIterator<Item = (u64, usize)>) -> Vec<Entry> {
        let entry = |(index, (term, length))| Entry {
            index: Index(index),
            term: Term(term),
            payload: Payload::Command(vec![index as u8; length].into()),
        };
        (1..).zip(shapes).map(entry).collect()
    }

    /// Returns the kinds and counts of the runs. The entries must come back.
    fn runs_of(entries: &[Entry]) -> Vec<(Kind, u64)> {
        let (runs, payloads) = encode(entries);
        let kinds = runs.iter().map(|run| (run.kind(), run.count)).collect();
        let decoded = decode(runs, payloads, (1..).map(Index), APPEND).expect("decodes");
        assert!(*decoded == *entries);
        kinds
    }

    #[test]
    fn many_small_commands_of_one_term_are_packed() {
        let small = |term, count| vec![(term, PACKED_BYTES_MAX); count];
        let large = vec![(1, PACKED_BYTES_MAX + 1)];
        let entries = commands([small(1, 8), large, small(1, 7), small(2, 300)].concat());
        let packed = [(Kind::Packed, 1), (Kind::Command, 8), (Kind::Packed, 2)];
        assert_eq!(runs_of(&entries), packed);
    }

    #[test]
    fn reads_a_packed_payload_and_refuses_a_part_of_it() {
        const PACKED: &[u8] = b"\x04\0\0\0\0no 1\x01\0\x04\x032!";
        let read = |payload| {
            let run = proto::Run { term: 1, count: 1, kind: 3 };
            decode(vec![run], vec![Bytes::from_static(payload)], (1..).map(Index), APPEND)
        };
        let entries = read(PACKED).expect("decodes");
        let expected = ["no 1", "no 2!"].map(|command| Payload::Command(command.into()));
        assert!(entries.iter().map(|entry| &entry.payload).eq(&expected));
        let error = read(&PACKED[..14]).expect_err("incomplete").to_string();
        assert!(error.starts_with("append.payloads is 14"), "{error}");
    }
}
