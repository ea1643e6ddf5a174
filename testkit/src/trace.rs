//! Reads, checks and draws traces. A trace contains the [records](kontiki_driver::trace) of real or
//! simulated nodes, one JSON object per line.
//!
//! ```text
//!   kontiki serve --trace FILE ─┐
//!   a simulated cluster ────────┼─▶ NDJSON ─▶ Reader ─▶ Checker: violated rules
//!   any driver with a Recorder ─┘                  └──▶ diagram: one page of HTML
//! ```
//! The checker implements the rules of the protocol and shares no code with the core.

pub mod check;
mod description;
pub mod diagram;
mod read;
pub(crate) mod recording;
mod saved;

pub use check::{Checker, Figures, InvalidRecord};
pub use description::Description;
pub use kontiki_driver::trace::{
    EntryMark, HardStateMark, MembersMark, MessageSummary, Persist, Position, Record, RecordKind,
    Recorder, Resolution, Role, Run, Sink, SnapshotNote, Start, VERSION,
};
pub use read::{Line, Merged, Unreadable, merge};
pub use saved::SavedRun;

/// Formats records as lines of JSON.
pub fn to_lines<'a>(records: impl IntoIterator<Item = &'a Record>) -> String {
    let line = |record: &Record| {
        let mut line = serde_json::to_string(record).expect("a record is plain data");
        line.push('\n');
        line
    };
    records.into_iter().map(line).collect()
}
