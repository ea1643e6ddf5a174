//! Reads traces and merges them by time.
//!
//! A killed process may leave an incomplete last line. The reader skips and counts such a line if
//! it is the last one, or if the next run starts after it.

use std::fmt;
use std::io::{self, BufRead};

use super::{Record, RecordKind, VERSION};

/// The position of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line {
    /// The number of the file, starting at zero.
    pub file: usize,
    /// The line number, starting at one.
    pub number: usize,
}

/// An error while reading a trace.
#[derive(Debug)]
pub struct Unreadable {
    /// The position of the error.
    pub line: Line,
    /// The reason.
    pub reason: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} of file {}: {}", self.line.number, self.line.file + 1, self.reason)
    }
}

impl std::error::Error for Unreadable {}

/// Merges several traces by time. The records of one file stay in order.
pub fn merge<R: BufRead>(files: impl IntoIterator<Item = R>) -> Merged<R> {
    let source = |(file, lines)| Source { lines, line: Line { file, number: 0 }, next: None };
    Merged { sources: files.into_iter().enumerate().map(source).collect(), cut_off: 0 }
}

/// An iterator over merged traces; see [`merge`].
#[derive(Debug)]
pub struct Merged<R> {
    sources: Vec<Source<R>>,
    cut_off: usize,
}

#[derive(Debug)]
struct Source<R> {
    lines: R,
    /// The last line that was read.
    line: Line,
    next: Option<(Line, Record)>,
}

impl<R> Merged<R> {
    /// Returns the number of incomplete lines that were skipped.
    pub fn cut_off(&self) -> usize {
        self.cut_off
    }
}

impl<R: BufRead> Iterator for Merged<R> {
    type Item = Result<(Line, Record), Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        for source in &mut self.sources {
            if source.next.is_none() {
                match source.read(&mut self.cut_off) {
                    Ok(next) => source.next = next,
                    Err(error) => return Some(Err(error)),
                }
            }
        }
        let first = self.sources.iter_mut().filter(|source| source.next.is_some());
        let at = |source: &Source<R>| source.next.as_ref().map(|(_, record)| record.at);
        first.min_by_key(|source| at(source)).and_then(|source| source.next.take()).map(Ok)
    }
}

impl<R: BufRead> Source<R> {
    fn read(&mut self, cut_off: &mut usize) -> Result<Option<(Line, Record)>, Unreadable> {
        let mut unfinished: Option<String> = None;
        loop {
            let mut text = String::new();
            self.line.number += 1;
            let length = self.lines.read_line(&mut text).map_err(|error| self.error(&error))?;
            if length == 0 {
                *cut_off += usize::from(unfinished.is_some());
                return Ok(None);
            }
            if text.trim().is_empty() {
                continue;
            }
            let record: Record = match serde_json::from_str(&text) {
                Ok(record) => record,
                Err(error) if unfinished.is_none() => {
                    unfinished = Some(error.to_string());
                    continue;
                }
                Err(error) => return Err(self.error(&error)),
            };
            match (&record.what, unfinished) {
                (RecordKind::Start(start), _) if start.version != VERSION => {
                    let reason =
                        format!("unsupported trace version {}, expected {VERSION}", start.version);
                    return Err(self.error(&reason));
                }
                (RecordKind::Start(_), Some(_)) => *cut_off += 1,
                (_, Some(reason)) => {
                    let number = self.line.number - 1;
                    return Err(Unreadable { line: Line { number, ..self.line }, reason });
                }
                (_, None) => {}
            }
            return Ok(Some((self.line, record)));
        }
    }

    fn error(&self, reason: &impl ToString) -> Unreadable {
        Unreadable { line: self.line, reason: reason.to_string() }
    }
}

impl From<Unreadable> for io::Error {
    fn from(error: Unreadable) -> Self {
        Self::new(io::ErrorKind::InvalidData, error.to_string())
    }
}
