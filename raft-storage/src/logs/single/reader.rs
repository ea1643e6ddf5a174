//! Reads entries concurrently with the writer. A reader takes a lock only to look up where entries
//! are, and sees only durable batches. It verifies the checksums of the entries that it returns. A
//! read ends early if the log is truncated meanwhile, so it never mixes two versions of the log.

use bytes::Bytes;
use kontiki_core::{Entry, Index, LogPosition};
use parking_lot::Mutex;

use crate::disk::DiskError;
use crate::error::{Damage, WalError};
use crate::files::segment::Segment;
use crate::files::stream::{Stop, Stream};
use crate::format::frame::Kind;
use crate::logs::single::map::{EntrySpan, Map};

/// The state of one call to [`read`].
struct Read<'a> {
    first: Index,
    /// The index of the next entry to read.
    next: Index,
    last: Index,
    bytes_left: usize,
    /// The payloads of all entries of a span, in one allocation.
    payloads: Vec<u8>,
    found: Vec<(LogPosition, Kind, usize)>,
    entries: &'a mut Vec<Entry>,
}

/// Implements [`LogReader::read`](kontiki_core::LogReader::read) for the log that `map` describes.
pub(crate) fn read(
    map: &Mutex<Map>,
    first: Index,
    last: Index,
    bytes_max: usize,
    entries: &mut Vec<Entry>,
) -> Result<(), WalError> {
    let mut read = Read {
        first,
        next: first,
        last: last.max(first),
        bytes_left: bytes_max,
        payloads: Vec::new(),
        found: Vec::new(),
        entries,
    };
    let mut truncations = None;
    while read.is_incomplete() {
        let span = map.lock().span(read.next);
        let Some(span) = span else {
            // The end of the log is an error only if no entry was read.
            return if read.next == first { missing_entry(map, first) } else { Ok(()) };
        };
        if *truncations.get_or_insert(span.truncations) != span.truncations {
            return Ok(());
        }
        read.read_span(&span)?;
    }
    Ok(())
}

/// Returns the result for a missing entry: `Ok` if a snapshot has replaced it, an error otherwise.
fn missing_entry(map: &Mutex<Map>, index: Index) -> Result<(), WalError> {
    let (first, last) = map.lock().range();
    if index < first { Ok(()) } else { Err(WalError::Absent { index, first, last }) }
}

impl Read<'_> {
    /// The first entry is always returned, whatever its size.
    fn is_incomplete(&self) -> bool {
        self.next == self.first || (self.next <= self.last && self.bytes_left > 0)
    }

    /// Reads the requested entries of a span.
    fn read_span(&mut self, span: &EntrySpan) -> Result<(), WalError> {
        let mut stream = Stream::new(&span.segment, span.stream_offset);
        let last = self.last.min(span.last);
        while self.next <= last {
            if !self.frame(&mut stream, last).map_err(|stop| self.failure(&span.segment, stop))? {
                self.bytes_left = 0;
                break;
            }
        }
        self.deliver(&span.segment)
    }

    /// Reads one frame, up to the entry `last`. Returns `false` if an entry exceeds the size limit.
    fn frame(&mut self, stream: &mut Stream<'_>, last: Index) -> Result<bool, Stop> {
        let offset = stream.offset();
        let (frame, _) = stream.frame()?;
        match frame.kind {
            Kind::Commit => {
                stream.skip(&frame);
                stream.align();
            }
            Kind::Truncate | Kind::HardState | Kind::Mark => stream.skip(&frame),
            Kind::EmptyEntry | Kind::CommandEntry | Kind::MembershipEntry
                if frame.position.index < self.next =>
            {
                stream.skip(&frame);
            }
            _ if frame.position.index > self.next => {
                return Err(Stop::Bad { offset, reason: "the preceding entry is missing" });
            }
            Kind::EmptyEntry | Kind::CommandEntry | Kind::MembershipEntry => {
                if !self.fits(frame.payload_bytes as usize) {
                    return Ok(false);
                }
                let payloads = &mut self.payloads;
                stream.payload(&frame, |piece| payloads.extend_from_slice(piece))?;
                self.on_read(frame.position, frame.kind, frame.payload_bytes as usize);
            }
            Kind::Run => {
                let (commands, lengths) = stream.run(&frame)?;
                let mut end = 0;
                // The log may have been truncated within the run: the frame still has the entries
                // after `last`.
                for (index, length) in (frame.position.index.0..=last.0).map(Index).zip(lengths) {
                    end += length;
                    if index < self.next {
                        continue;
                    }
                    if !self.fits(length) {
                        return Ok(false);
                    }
                    self.payloads.extend_from_slice(&commands[end - length..end]);
                    self.on_read(
                        LogPosition { index, ..frame.position },
                        Kind::CommandEntry,
                        length,
                    );
                }
            }
        }
        Ok(true)
    }

    fn fits(&self, payload_bytes: usize) -> bool {
        Entry::OVERHEAD_BYTES + payload_bytes <= self.bytes_left || self.next == self.first
    }

    fn on_read(&mut self, position: LogPosition, kind: Kind, payload_bytes: usize) {
        self.found.push((position, kind, payload_bytes));
        self.bytes_left = self.bytes_left.saturating_sub(Entry::OVERHEAD_BYTES + payload_bytes);
        self.next = self.next.next();
    }

    fn deliver(&mut self, segment: &Segment) -> Result<(), WalError> {
        let mut payloads = Bytes::from(std::mem::take(&mut self.payloads));
        for (position, kind, length) in self.found.drain(..) {
            // The checksums are valid, so a membership was written like this, probably by a newer version.
            let payload = kind.payload(payloads.split_to(length)).map_err(|error| {
                Damage::new(&segment.path, 0, format!("entry {position:?}: {error}"))
            })?;
            let LogPosition { term, index } = position;
            self.entries.push(Entry { index, term, payload });
        }
        Ok(())
    }

    fn failure(&self, segment: &Segment, stop: Stop) -> WalError {
        let damage = |offset, reason: &str| {
            let intact = self.found.last().map_or(LogPosition::ZERO, |&(position, ..)| position);
            let reason = format!("{reason}, while reading entry {}", self.next);
            Damage { file: segment.path.clone(), offset, reason, intact }.into()
        };
        match stop.into_damage() {
            Ok((offset, reason)) => damage(offset, reason),
            Err(error) => WalError::from(DiskError { verb: "read", ..error }),
        }
    }
}
