//! The streaming format of a snapshot with rows. A state without rows has only its in-memory part.
//!
//! ```text
//!   ff 4b 04 │ records:   length of the key u16 │ length of the row u32 │ key │ row     little-endian
//! ```
//! The records with an empty key contain the *image*: the snapshot of the state in memory. The rows
//! follow by ascending key. The image has their sum, so a missing row is noticed.
//!
//! The sender reads from a copy-on-write snapshot of the rows (a *pin*), and checks the sum too. A
//! wrong sum or a failed read stops its replica, unless the pin was only abandoned for lack of disk
//! space.

use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::mem;
use std::sync::Arc;

use bytes::{Buf, BufMut};

use super::VALUE_BYTES_MAX;
use super::database::{ALL_KEYS, Pin, Space};
use super::rows::{Base, Contents, HASH_BYTES, Rows, Size};
use super::scan::Scan;
use crate::threshold::Threshold;

const MAGIC: [u8; 3] = [0xff, b'K', 4];
const LENGTHS_BYTES: usize = 6;
const CHUNK_BYTES: usize = 64 << 10;
/// The size of the rows that are stored in one transaction.
const BATCH_BYTES: Threshold = Threshold { usual: 4 << 20, shrunk: 64 << 10 };

/// Returns the snapshot that consists of an image and of the present rows.
pub(crate) fn snapshot(image: Box<dyn Read + Send>, rows: &Arc<Rows>) -> Box<dyn Read + Send> {
    let expected = rows.size();
    if expected.bytes == 0 {
        return image;
    }
    let mut scan = rows.scan(ALL_KEYS.start.to_vec()..ALL_KEYS.end.to_vec());
    Box::new(Outgoing {
        image,
        pin: scan.pin(),
        scan: Some(scan),
        rows: Arc::clone(rows),
        expected,
        found: Size::default(),
        chunk: Cursor::new(MAGIC.to_vec()),
    })
}

struct Outgoing {
    image: Box<dyn Read + Send>,
    /// `None` after the last row, so that a slow receiver of the end holds no pin.
    scan: Option<Scan>,
    pin: Option<Arc<Pin>>,
    rows: Arc<Rows>,
    expected: Size,
    found: Size,
    chunk: Cursor<Vec<u8>>,
}

impl Outgoing {
    fn add_rows(&mut self, chunk: &mut Vec<u8>) -> Result<(), String> {
        let Some(scan) = &mut self.scan else { return Ok(()) };
        while chunk.len() < CHUNK_BYTES {
            match scan.next().transpose()? {
                Some((key, row)) => {
                    self.found.add(&key, &row);
                    put_record(chunk, &key, &row);
                }
                None if (self.found.sum, self.found.bytes)
                    == (self.expected.sum, self.expected.bytes) =>
                {
                    self.scan = None;
                    self.pin = None;
                    return Ok(());
                }
                None => {
                    return Err(
                        "the stored rows do not match their checksum; replace this replica".into(),
                    );
                }
            }
        }
        let last = scan.pause();
        if let Some(pin) = &self.pin {
            pin.pass(last);
        }
        Ok(())
    }
}

impl Read for Outgoing {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.chunk.has_remaining() {
            let mut chunk = mem::take(&mut self.chunk).into_inner();
            chunk.clear();
            let mut part = Vec::new();
            if self.image.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut part)? > 0 {
                put_record(&mut chunk, &[], &part);
            } else if let Err(reason) = self.add_rows(&mut chunk) {
                if !self.pin.as_ref().is_some_and(|pin| pin.is_abandoned()) {
                    self.rows.fail(reason.clone());
                }
                return Err(io::Error::other(reason));
            }
            self.chunk = Cursor::new(chunk);
        }
        self.chunk.read(into)
    }
}

fn put_record(into: &mut Vec<u8>, key: &[u8], row: &[u8]) {
    into.put_u16_le(key.len() as u16);
    into.put_u32_le(row.len() as u32);
    into.extend_from_slice(key);
    into.extend_from_slice(row);
}

/// Removes the first record from `bytes` if it is complete, and returns its key and its row.
fn take_record<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let mut rest = *bytes;
    let key_bytes = rest.try_get_u16_le().ok()?.into();
    let row_bytes = rest.try_get_u32_le().ok()? as usize;
    let record = (rest.split_off(..key_bytes)?, rest.split_off(..row_bytes)?);
    *bytes = rest;
    Some(record)
}

/// Reads the records of a snapshot one by one.
pub(crate) struct Records<'a> {
    snapshot: BufReader<&'a mut dyn Read>,
    key: Vec<u8>,
    row: Vec<u8>,
    /// True if that record was read, but not returned yet.
    is_unread: bool,
}

/// A row of a table.
pub(crate) struct Row<'a> {
    pub(crate) table: &'a str,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> Records<'a> {
    /// Returns the image instead if the snapshot has no rows.
    pub(crate) fn open(snapshot: &'a mut dyn Read) -> io::Result<Result<Self, impl Read>> {
        let mut start = Vec::new();
        snapshot.take(MAGIC.len() as u64).read_to_end(&mut start)?;
        if start != MAGIC {
            return Ok(Err(Read::chain(Cursor::new(start), snapshot)));
        }
        let snapshot = BufReader::new(snapshot);
        Ok(Ok(Self { snapshot, key: Vec::new(), row: Vec::new(), is_unread: false }))
    }

    /// Returns the image. Call this first.
    pub(crate) fn image(&mut self) -> io::Result<Vec<u8>> {
        let mut image = Vec::new();
        while self.advance()? && self.key.is_empty() {
            image.extend_from_slice(&self.row);
        }
        self.is_unread = !self.key.is_empty();
        Ok(image)
    }

    pub(crate) fn next_row(&mut self) -> io::Result<Option<Row<'_>>> {
        if !mem::take(&mut self.is_unread) && !self.advance()? {
            return Ok(None);
        }
        let row = self.key.split_first().and_then(|(name_bytes, rest)| {
            let (table, key) = rest.split_at_checked((*name_bytes).into())?;
            Some(Row {
                table: str::from_utf8(table).ok()?,
                key,
                value: self.row.get(HASH_BYTES..)?,
            })
        });
        row.map(Some).ok_or_else(|| io::Error::other("a row is malformed"))
    }

    /// Reads the next record. Returns false at the end.
    fn advance(&mut self) -> io::Result<bool> {
        if self.snapshot.fill_buf()?.is_empty() {
            return Ok(false);
        }
        let mut lengths = [0; LENGTHS_BYTES];
        self.snapshot.read_exact(&mut lengths)?;
        let lengths = &mut &lengths[..];
        self.key.resize(lengths.get_u16_le().into(), 0);
        self.row.resize((lengths.get_u32_le() as usize).min(HASH_BYTES + VALUE_BYTES_MAX), 0);
        self.snapshot.read_exact(&mut self.key)?;
        self.snapshot.read_exact(&mut self.row).map(|()| true)
    }
}

/// Takes the rows out of a snapshot of any format as it arrives, and leaves the image.
pub struct Incoming {
    destination: Destination,
    /// `None` until the first bytes have arrived.
    has_rows: Option<bool>,
    buffer: Vec<u8>,
    contents: Contents,
}

pub(crate) enum Destination {
    Memory,
    Store(Arc<Space>),
    /// The rows are only summed up.
    Nowhere,
}

impl Incoming {
    pub(crate) fn new(destination: Destination) -> Self {
        Self { destination, has_rows: None, buffer: Vec::new(), contents: Contents::default() }
    }

    /// Takes the next bytes, or none at the end. Returns the next bytes of the image, if any.
    ///
    /// # Errors
    /// The records are malformed, or the store has failed.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<u8>, String> {
        let is_end = bytes.is_empty();
        self.buffer.extend_from_slice(bytes);
        if self.has_rows.is_none() && (is_end || self.buffer.len() >= MAGIC.len()) {
            let has_rows = *self.has_rows.insert(self.buffer.starts_with(&MAGIC));
            self.buffer.drain(..if has_rows { MAGIC.len() } else { 0 });
        }
        match self.has_rows {
            Some(false) => Ok(mem::take(&mut self.buffer)),
            Some(true) if is_end => self.take_records(0),
            Some(true) if self.buffer.len() >= BATCH_BYTES.get() => self
                .take_records(LENGTHS_BYTES + usize::from(u16::MAX) + HASH_BYTES + VALUE_BYTES_MAX),
            Some(true) | None => Ok(Vec::new()),
        }
    }

    /// Returns the rows, after the end was pushed.
    pub fn finish(self) -> Contents {
        match self.destination {
            Destination::Store(space) if self.contents.size.bytes > 0 => {
                Contents::stored(Base::Live(space), self.contents.size)
            }
            _ => self.contents,
        }
    }

    /// Returns the image in a snapshot. Reading it to its end takes all rows.
    pub(crate) fn image_in<'a>(&'a mut self, snapshot: &'a mut dyn Read) -> ImageReader<'a> {
        ImageReader {
            incoming: self,
            snapshot,
            part: Cursor::default(),
            has_ended: false,
            failure: None,
        }
    }

    /// Takes all complete records. Fails if more than `rest_bytes_max` remain.
    fn take_records(&mut self, rest_bytes_max: usize) -> Result<Vec<u8>, String> {
        let mut rest = &self.buffer[..];
        let mut image = Vec::new();
        let mut rows = Vec::new();
        while let Some((key, row)) = take_record(&mut rest) {
            if key.is_empty() {
                image.extend_from_slice(row);
            } else {
                self.contents.size.add(key, row);
                rows.push((key, row));
            }
        }
        let is_valid =
            |(key, row): &(&[u8], &[u8])| ALL_KEYS.contains(key) && row.len() >= HASH_BYTES;
        if rest.len() > rest_bytes_max || !rows.iter().all(is_valid) {
            return Err("the rows in the snapshot are malformed or incomplete".into());
        }
        match &self.destination {
            Destination::Store(space) => space.append(&rows)?,
            Destination::Memory => rows
                .into_iter()
                .for_each(|(key, row)| self.contents.set(key.into(), Some(row.into()))),
            Destination::Nowhere => {}
        }
        self.buffer.drain(..self.buffer.len() - rest.len());
        Ok(image)
    }
}

pub(crate) struct ImageReader<'a> {
    incoming: &'a mut Incoming,
    snapshot: &'a mut dyn Read,
    part: Cursor<Vec<u8>>,
    has_ended: bool,
    /// The error of the rows, which must not be mistaken for one of the image.
    pub(crate) failure: Option<String>,
}

impl Read for ImageReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while !self.part.has_remaining() && !self.has_ended && !into.is_empty() {
            let len = self.snapshot.read(into)?;
            self.has_ended = len == 0;
            let part =
                self.incoming.push(&into[..len]).inspect_err(|it| self.failure = Some(it.clone()));
            self.part = Cursor::new(part.map_err(io::Error::other)?);
        }
        self.part.read(into)
    }
}
