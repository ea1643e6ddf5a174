//! The state behind the store's lock: unflushed changes on top of the tables on disk.
//!
//! ```text
//!   active    changes since the last freeze; the only mutable layer
//!   frozen    changes that are being flushed
//!   flushed   the changes of the last flush, as a cache for single keys
//!   base      the tables as of the last flush
//! ```
//! A lookup goes through the layers from top to bottom, and uses the first one that has the key at
//! the requested revision.

mod attached;
pub(super) mod base;
mod claims;
pub(super) mod delta;
pub(super) mod history;

use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;

use crate::proto::etcdserverpb::RangeRequest;
use crate::store::error::{Failure, KvError, StoreError};
use crate::store::model::auth::Caller;
use crate::store::model::format::{Change, Revision, Version};
use crate::store::model::mark::Mark;
use crate::store::model::span::Span;
use attached::Attached;
use base::{Base, Scan};
use claims::Claims;
use delta::{Delta, Unflushed};

/// Reads at the newest revision.
pub(super) const NEWEST: i64 = i64::MAX;

/// The maximum size of changes that stay in memory after their flush. A single request can exceed
/// the usual size by far, if it deletes many keys.
pub(super) const CACHED_BYTES_MAX: usize = 16 << 20;

/// Changes that are being flushed, and the mark to write with them.
pub(super) struct Frozen {
    pub delta: Delta,
    pub mark: Mark,
}

/// The content of the store. `base.mark <= frozen.mark <= mark`.
pub(super) struct State {
    pub active: Delta,
    pub frozen: Option<Arc<Frozen>>,
    /// The newest changes in `base`, until the next freeze. Recently written keys are often used
    /// again, and searching the tables takes several times as long.
    flushed: Option<Arc<Frozen>>,
    pub base: Arc<Base>,
    pub mark: Mark,
    /// The keys currently attached to each lease.
    pub attached: Attached,
    /// The keys that may name the holder of a lock or an election.
    pub claims: Claims,
}

impl State {
    pub fn new(base: Base) -> Result<Self, StoreError> {
        let state = Self::of_tables(base);
        Ok(Self { attached: Attached::read(&state.base)?, ..state })
    }

    /// Returns a [view](Self::view) of tables without further changes.
    pub fn of_tables(base: Base) -> Self {
        let (mark, base, attached) = (base.mark.clone(), Arc::new(base), Attached::default());
        let claims = Claims::default();
        Self { active: Delta::default(), frozen: None, flushed: None, base, mark, attached, claims }
    }

    /// Returns an immutable view of the current state. It shares all data except the list of active
    /// changes, and has no information about attached keys.
    pub fn view(&self) -> Self {
        self.view_with(self.active.clone(), None)
    }

    /// Like [`view`](Self::view), but valid only for these keys at these revisions. It copies no
    /// other changes.
    pub fn view_of(&self, selections: &[(Span, i64)]) -> Self {
        self.view_with(self.active.excerpt(selections), self.flushed.clone())
    }

    fn view_with(&self, active: Delta, flushed: Option<Arc<Frozen>>) -> Self {
        Self {
            active,
            frozen: self.frozen.clone(),
            flushed,
            base: Arc::clone(&self.base),
            mark: self.mark.clone(),
            attached: Attached::default(),
            claims: Claims::default(),
        }
    }

    /// Returns the version of `key` at revision `at`.
    pub fn find(&self, key: &[u8], at: i64) -> Result<Option<Version>, StoreError> {
        match self.in_memory(key, at) {
            Some(change) => Ok(change.version()),
            None => self.base.find(key, at),
        }
    }

    /// Returns the revision to read for a requested `revision`. Zero or less means the newest.
    pub fn readable(&self, revision: i64) -> Result<i64, KvError> {
        match revision {
            ..=0 => Ok(NEWEST),
            _ if revision > self.mark.revision => Err(KvError::FutureRevision),
            _ if revision < self.mark.compacted => Err(KvError::Compacted),
            _ => Ok(revision),
        }
    }

    /// Selects the keys in `span` at revision `at`. The result can be read without the lock.
    pub fn select(&self, span: Span, at: i64) -> Selection {
        let unflushed = match &span {
            Span::Empty => Vec::new(),
            Span::Point(key) => self.in_memory(key, at).map(Unflushed::from).into_iter().collect(),
            Span::Range { .. } => self.unflushed_range(&span, at),
        };
        let revision = self.mark.revision;
        Selection { span, at, revision, unflushed, base: Arc::clone(&self.base) }
    }

    /// Selects the keys of a range request, if the caller may read them.
    pub fn select_for(
        &self,
        caller: &Caller,
        request: &RangeRequest,
    ) -> Result<Selection, Failure> {
        self.mark.auth.access(caller)?.check_read(&request.key, &request.range_end)?;
        let at = self.readable(request.revision)?;
        Ok(self.select(Span::new(&request.key, &request.range_end), at))
    }

    /// Moves the active changes to the frozen layer, to be flushed.
    ///
    /// # Panics
    ///
    /// Panics if the previous flush is not complete.
    pub fn freeze(&mut self) {
        assert!(self.frozen.is_none(), "one flush at a time");
        // After a pause of the writers, the memory is freed instead.
        let is_needed = |older: &Frozen| older.delta.bytes() <= 2 * self.active.bytes();
        let older = self.flushed.take().and_then(Arc::into_inner).filter(is_needed);
        let next = older.map_or_else(Delta::default, |older| older.delta.recycle());
        let delta = std::mem::replace(&mut self.active, next);
        self.frozen = Some(Arc::new(Frozen { delta, mark: self.mark.clone() }));
    }

    /// Replaces the view of the tables by a newer one, after a flush or a step of the sweep.
    pub fn advance(&mut self, base: Base) {
        if let Some(flushed) = self.frozen.take_if(|frozen| frozen.mark == base.mark) {
            self.flushed = (flushed.delta.bytes() <= CACHED_BYTES_MAX).then_some(flushed);
        }
        self.base = Arc::new(base);
    }

    /// Returns the unflushed changes from `from` on, ordered by revision.
    pub fn unflushed_changes(&self, from: Revision) -> impl Iterator<Item = &Change> {
        let frozen = self.frozen.as_ref().map(|frozen| frozen.delta.since(from));
        frozen.unwrap_or_default().iter().chain(self.active.since(from))
    }

    fn in_memory(&self, key: &[u8], at: i64) -> Option<&Change> {
        let older = self.frozen.as_ref().or(self.flushed.as_ref());
        self.active.find(key, at).or_else(|| older?.delta.find(key, at))
    }

    fn unflushed_range(&self, span: &Span, at: i64) -> Vec<Unflushed> {
        let active = self.active.scan(span, at);
        let Some(frozen) = &self.frozen else { return active.map(Unflushed::from).collect() };
        let (mut active, mut frozen) = (active.peekable(), frozen.delta.scan(span, at).peekable());
        let mut unflushed = Vec::new();
        loop {
            let change = match (active.peek(), frozen.peek()) {
                (None, None) => return unflushed,
                (Some(_), None) => active.next(),
                (Some(newer), Some(older)) if newer.key < older.key => active.next(),
                (Some(newer), Some(older)) if newer.key == older.key => {
                    frozen.next();
                    active.next()
                }
                (_, Some(_)) => frozen.next(),
            };
            unflushed.extend(change.map(Unflushed::from));
        }
    }
}

/// A range of keys at one revision, readable without the lock.
pub(super) struct Selection {
    /// The revision of the store when the selection was made.
    pub revision: i64,
    pub base: Arc<Base>,
    span: Span,
    at: i64,
    unflushed: Vec<Unflushed>,
}

impl Selection {
    /// Returns the selected versions, ordered by key.
    pub fn rows(self) -> Rows {
        let Self { span, at, unflushed, base, .. } = self;
        match span {
            Span::Empty => Rows::Point(None),
            Span::Point(key) => {
                let version = match unflushed.into_iter().next() {
                    Some(unflushed) => Ok(unflushed.version),
                    None => base.find(&key, at),
                };
                Rows::Point(version.transpose().map(|row| row.map(|row| (key, row))))
            }
            span @ Span::Range { .. } => {
                let (unflushed, base) = (unflushed.into_iter(), base.scan(&span, at));
                Rows::Range(Box::new(Merged {
                    unflushed: unflushed.peekable(),
                    base: base.peekable(),
                }))
            }
        }
    }
}

type Row = Result<(Bytes, Version), StoreError>;

/// The versions in a [`Selection`], ordered by key.
pub(super) enum Rows {
    Point(Option<Row>),
    Range(Box<Merged>),
}

impl Iterator for Rows {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        match self {
            Self::Point(row) => row.take(),
            Self::Range(rows) => rows.next(),
        }
    }
}

/// Merges unflushed versions with those in the tables.
pub(super) struct Merged {
    unflushed: Peekable<std::vec::IntoIter<Unflushed>>,
    base: Peekable<Scan>,
}

impl Iterator for Merged {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        let Self { unflushed, base } = self;
        loop {
            match (unflushed.peek(), base.peek()) {
                (None, _) | (_, Some(Err(_))) => return base.next(),
                (Some(newer), Some(Ok((key, _)))) if *key < newer.key => return base.next(),
                (Some(newer), Some(Ok((key, _)))) if *key == newer.key => {
                    base.next();
                }
                (Some(_), _) => {}
            }
            // A deletion hides the version in the tables.
            let Unflushed { key, version } = unflushed.next()?;
            if let Some(version) = version {
                return Some(Ok((key, version)));
            }
        }
    }
}
