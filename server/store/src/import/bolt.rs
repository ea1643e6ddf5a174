//! Reads bbolt databases, the file format of etcd.
//!
//! ```text
//! page     id:8 flags:2 count:2 overflow:4   elements   data
//!            flags: 1 branch, 2 leaf, 4 meta; an overflowing page continues in the next ones
//! meta     magic:4 version:4 page size:4 flags:4   root:8 sequence:8
//!          freelist:8 pages:8 transaction:8   FNV-1a of the preceding 56 bytes:8
//! branch   position:4 key length:4 page:8
//! leaf     flags:4 position:4 key length:4 value length:4
//!            flags: 1 if the value is a bucket: root:8 sequence:8, and its page if root is 0
//! ```
//! Numbers are little-endian. A position counts from the start of its element. The first two pages
//! hold the last two states of the database; the one with the higher transaction is current.
//!
//! The reader trusts no number in the file. It holds one page of each level of a tree in memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::{Buf, Bytes};

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
const HEADER_BYTES: usize = 16;
const META_BYTES: usize = 64;
const ELEMENT_BYTES: usize = 16;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const BUCKET: u32 = 1;
const PAGE_SIZES: std::ops::RangeInclusive<u64> = 512..=1 << 16;
/// The maximum size of a page with its overflow. It holds at least one row, and etcd limits requests
/// to a few megabytes.
const PAGE_BYTES_MAX: u64 = 256 << 20;
/// The maximum height of a tree. A page refers to two pages or more.
const HEIGHT_MAX: usize = 64;

/// The file cannot be read as a bbolt database.
#[derive(Debug, thiserror::Error)]
pub enum BoltError {
    /// Reading the file failed.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// The file does not start with a valid page.
    #[error("it is not a database of etcd")]
    NotBolt,
    /// A page is invalid.
    #[error("page {page} is damaged")]
    Damaged {
        /// The number of the page.
        page: u64,
    },
}

/// An open database.
#[derive(Debug)]
pub struct Bolt {
    file: File,
    page_size: u64,
    /// The number of pages in the file.
    pages: u64,
    /// The number of pages that the database has written.
    pages_used: u64,
    root: u64,
}

impl Bolt {
    /// Opens the database in the first `len` bytes of a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or has no valid meta page.
    pub fn open(file: File, len: u64) -> Result<Self, BoltError> {
        let meta_at = |at: u64| {
            let mut meta = [0; HEADER_BYTES + META_BYTES];
            if len < at + meta.len() as u64 {
                return Ok(None);
            }
            file.read_exact_at(&mut meta, at)?;
            Ok::<_, BoltError>(Meta::decode(&meta[HEADER_BYTES..]))
        };
        let first = meta_at(0)?;
        // A power cut may have torn the first page, which tells where the second one is.
        let mut second = None;
        for page_size in (9..=16).map(|power| 1 << power) {
            if second.is_none() && first.as_ref().is_none_or(|it| it.page_size == page_size) {
                second = meta_at(page_size)?.filter(|second| second.page_size == page_size);
            }
        }
        let newest = second.into_iter().chain(first).max_by_key(|meta| meta.transaction);
        let Meta { page_size, root, pages_used, .. } = newest.ok_or(BoltError::NotBolt)?;
        Ok(Self { file, page_size, pages: len / page_size, pages_used, root })
    }

    /// Returns false if the file is truncated.
    pub(super) fn is_complete(&self) -> bool {
        self.pages_used <= self.pages
    }

    pub(super) fn has_bucket(&self, name: &[u8]) -> Result<bool, BoltError> {
        self.rows(self.root).try_fold(false, |found, row| Ok(found || row?.key == name))
    }

    /// Returns the rows of a top-level bucket, ordered by key. A missing bucket has none.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is damaged.
    pub fn bucket(&self, name: &[u8]) -> Result<Rows<'_>, BoltError> {
        for row in self.rows(self.root) {
            let row = row?;
            if !row.is_bucket || row.key != name {
                continue;
            }
            let damaged = || BoltError::Damaged { page: self.root };
            let mut value = row.value;
            let root = value.try_get_u64_le().map_err(|_| damaged())?;
            value.try_get_u64_le().map_err(|_| damaged())?;
            if root != 0 {
                return Ok(self.rows(root));
            }
            let page = Page::decode(value, 0).ok_or_else(damaged)?;
            return Ok(Rows { bolt: self, next: None, path: vec![(page, 0)], visits: 0 });
        }
        Ok(Rows { bolt: self, next: None, path: Vec::new(), visits: 0 })
    }

    fn rows(&self, root: u64) -> Rows<'_> {
        Rows { bolt: self, next: Some(root), path: Vec::new(), visits: 0 }
    }

    fn page(&self, id: u64) -> Result<Page, BoltError> {
        let damaged = || BoltError::Damaged { page: id };
        if id >= self.pages {
            return Err(damaged());
        }
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, id * self.page_size)?;
        let overflow = u64::from((&header[12..]).get_u32_le());
        let bytes = (1 + overflow) * self.page_size;
        if overflow >= self.pages - id || bytes > PAGE_BYTES_MAX {
            return Err(damaged());
        }
        let mut page = vec![0; usize::try_from(bytes).map_err(|_| damaged())?];
        self.file.read_exact_at(&mut page, id * self.page_size)?;
        Page::decode(page.into(), id).ok_or_else(damaged)
    }
}

/// The current state of a database.
struct Meta {
    page_size: u64,
    root: u64,
    pages_used: u64,
    transaction: u64,
}

impl Meta {
    fn decode(meta: &[u8]) -> Option<Self> {
        let (hashed, mut checksum) = meta.split_at(META_BYTES - 8);
        let number = |at: usize| (&hashed[at..]).get_u32_le();
        let page_size = u64::from(number(8));
        let is_valid = number(0) == MAGIC
            && number(4) == VERSION
            && checksum.get_u64_le() == fnv1a(hashed)
            && PAGE_SIZES.contains(&page_size);
        let [root, pages_used, transaction] = [16, 40, 48].map(|at| (&hashed[at..]).get_u64_le());
        is_valid.then_some(Self { page_size, root, pages_used, transaction })
    }
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// A branch or leaf page, with its overflow.
struct Page {
    id: u64,
    is_leaf: bool,
    count: usize,
    bytes: Bytes,
}

/// A row of a leaf page.
pub struct Row {
    /// The key.
    pub key: Bytes,
    /// The value. It shares the memory of its page.
    pub value: Bytes,
    is_bucket: bool,
}

impl Page {
    fn decode(bytes: Bytes, id: u64) -> Option<Self> {
        let mut header = bytes.get(..HEADER_BYTES)?;
        let stored_id = header.get_u64_le();
        let (flags, count) = (header.get_u16_le(), usize::from(header.get_u16_le()));
        let is_valid = stored_id == id
            && (flags == LEAF || flags == BRANCH && count > 0)
            && HEADER_BYTES + count * ELEMENT_BYTES <= bytes.len();
        is_valid.then_some(Self { id, is_leaf: flags == LEAF, count, bytes })
    }

    /// Returns the page to which an element of a branch page refers.
    fn child(&self, at: usize) -> u64 {
        let mut element = &self.bytes[HEADER_BYTES + at * ELEMENT_BYTES + 8..];
        element.get_u64_le()
    }

    /// Returns an element of a leaf page.
    fn row(&self, at: usize) -> Option<Row> {
        let start = HEADER_BYTES + at * ELEMENT_BYTES;
        let mut element = &self.bytes[start..];
        let flags = element.get_u32_le();
        let [position, key_len, value_len] = [(); 3].map(|()| element.get_u32_le() as usize);
        let key_at = start.checked_add(position)?;
        let value_at = key_at.checked_add(key_len)?;
        let end = value_at.checked_add(value_len)?;
        if end > self.bytes.len() {
            return None;
        }
        let (key, value) = (self.bytes.slice(key_at..value_at), self.bytes.slice(value_at..end));
        Some(Row { key, value, is_bucket: flags & BUCKET != 0 })
    }
}

/// Iterates over the rows of a bucket. Ends after the first error.
pub struct Rows<'a> {
    bolt: &'a Bolt,
    /// The next page to read.
    next: Option<u64>,
    /// The pages from the root to the current leaf, each with its next element.
    path: Vec<(Page, usize)>,
    /// The number of pages read. A tree has no page twice.
    visits: u64,
}

impl Rows<'_> {
    fn advance(&mut self) -> Result<Option<Row>, BoltError> {
        loop {
            if let Some(id) = self.next.take() {
                self.visits += 1;
                if self.visits > self.bolt.pages || self.path.len() >= HEIGHT_MAX {
                    return Err(BoltError::Damaged { page: id });
                }
                self.path.push((self.bolt.page(id)?, 0));
            }
            let Some((page, at)) = self.path.last_mut() else { return Ok(None) };
            if *at == page.count {
                self.path.pop();
                continue;
            }
            *at += 1;
            if page.is_leaf {
                let row = page.row(*at - 1);
                return row.map(Some).ok_or(BoltError::Damaged { page: page.id });
            }
            self.next = Some(page.child(*at - 1));
        }
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<Row, BoltError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.advance();
        if row.is_err() {
            self.path.clear();
        }
        row.transpose()
    }
}
