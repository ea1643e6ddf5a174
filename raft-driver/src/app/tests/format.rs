//! Entries and a snapshot of formats 2 and 3, as they were first written. Every release must read them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::group::{Log, Node};
use super::*;
use crate::protocol::Format;

/// One entry per line, in hexadecimal. The last line is the snapshot after them.
const FORMAT_2: &str = include_str!("format-2.txt");
const FORMAT_3: &str = include_str!("format-3.txt");

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Notes {
    notes: BTreeMap<String, BTreeSet<i64>>,
    timers: Timers<Note>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Note {
    Add {
        name: String,
        number: i64,
    },
    Later(u64, Box<Note>),
    /// Is written in bincode in format 2. It panicked in the release that wrote it.
    Clear(Option<()>),
}

impl App for Notes {
    const VERSION: u32 = 2;
    type Command = Note;
    type Response = (usize, u32);

    fn apply(&mut self, context: &Context, note: Note) -> (usize, u32) {
        match note {
            Note::Add { name, number } => self.notes.entry(name).or_default().extend([number]),
            Note::Later(ms, note) => {
                self.timers.schedule(Duration::from_millis(ms), *note);
            }
            Note::Clear(_) => self.notes.clear(),
        }
        (self.notes.len(), context.version())
    }

    fn timers(&mut self) -> Option<&mut Timers<Note>> {
        Some(&mut self.timers)
    }
}

#[test]
fn recorded_entries_and_their_snapshot_give_the_recorded_state() {
    check_recording(FORMAT_2, Format::Two);
    check_recording(FORMAT_3, Format::Three);
}

/// Returns the bytes of each line of a recording.
pub(super) fn unhex(recorded: &str) -> Vec<Bytes> {
    let unhex_line = |line: &str| -> Bytes {
        let byte = |at| u8::from_str_radix(&line[at..at + 2], 16).expect("hexadecimal");
        (0..line.len()).step_by(2).map(byte).collect()
    };
    recorded.lines().map(unhex_line).collect()
}

/// Returns the entries and the snapshot of a recording.
pub(super) fn read(recorded: &str) -> (Vec<Bytes>, Bytes) {
    let mut lines = unhex(recorded);
    let snapshot = lines.pop().expect("not empty");
    (lines, snapshot)
}

fn check_recording(recorded: &str, format: Format) {
    let (lines, snapshot) = read(recorded);
    let log = Log::recorded(lines);
    let mut replayed = Node::restarted(1, Notes::default(), &log);
    for end in 1..=log.entries.len() {
        replayed.0.apply(&log.entries[end - 1..end], &mut Vec::new()).expect("readable");
        assert_eq!(replayed.standing(), "sound", "the recorded digests agree at entry {end}");
    }
    let mut restored = Node::new(1, Notes::default());
    restored.0.restore(replayed.0.applied(), &mut &snapshot[..]).expect("readable");
    for node in [replayed, restored] {
        let notes = [("anna".into(), [-7, 8, 1 << 40].into()), ("first".into(), [1].into())];
        node.state(|state| assert_eq!(state.notes, notes.into()));
        let overview = node.overview();
        assert_eq!(overview.format, format);
        assert_eq!(overview.active_version, 2);
        assert_eq!(
            overview.timers.time_left(Default::default()),
            Some(std::time::Duration::from_millis(99))
        );
    }
}
