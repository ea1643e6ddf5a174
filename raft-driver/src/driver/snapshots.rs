//! The log compaction policy (Raft §7): decides when to build a snapshot, and which files to send
//! or remove. Does no I/O after the start.
//!
//! ```text
//!                 due, or a peer needs one
//!      Idle ────────────────────────────▶ Capturing   (the state machine, between two batches)
//!       ▲                                     │
//!       └──────── built, or failed ─────── Building   (a separate thread)
//! ```
//!
//! A snapshot is due after a number of applied entries or bytes. For a state in memory, it also
//! waits until the log is as large as the last file, or as slow to replay (thesis §5.1.2). Older
//! files are removed only once the log has durably recorded the new snapshot.
//!
//! For a durable state machine, the log is compacted without a snapshot file, and a peer gets the
//! state as a stream. A file is built only for a backup or for a peer that takes no stream, and is
//! removed when no peer has needed it for a while.
//!
//! An *extra* snapshot serves a backup or a change of an `App`, and must not shorten the history.
//! It removes no entry for its age, and none after the last regular snapshot. The policy does not
//! count it, so the log is compacted when it would have been. After a restart, the newest snapshot
//! counts as a regular one, so the limit in bytes bounds the log of a node that restarts before the
//! policy is due.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::time::Duration;

use kontiki_core::transfer::Extent;
use kontiki_core::{
    Index, Instant, LogPosition, NodeId, Raft, Saved, Snapshot, SnapshotSource, SnapshotStore,
    Term, Ticket, Write,
};

use super::work::{Progress, SnapshotJob};

/// The pause after a snapshot could not be built.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The time after which a file for peers is removed if no peer has needed it.
const FILE_IDLE: Duration = Duration::from_secs(600);

/// The size of a snapshot that takes about as long to write and to read as a second of `apply`.
const BYTES_PER_SECOND: f64 = 10e6;

/// The size of the chunks in which a file is verified.
const VERIFY_BYTES: usize = 64 << 10;

/// The thresholds at which a snapshot is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(alias("log compaction", "snapshot threshold"))]
pub struct SnapshotPolicy {
    /// The number of applied entries since the last snapshot.
    pub entries: u64,
    /// The size of the applied entries since the last snapshot, if it is reached earlier.
    pub bytes: u64,
}

/// The durable state at the start of the node.
#[derive(Clone, Copy, Debug, Default)]
pub struct DurableState {
    /// The last entry of the newest snapshot file.
    pub file: Option<LogPosition>,
    /// The result of [`StateMachine::durable`](crate::StateMachine::durable).
    pub durable: Option<Index>,
}

impl DurableState {
    /// Finds the newest snapshot file. A missing or damaged file is an error only if the state
    /// machine needs it. If the log still has the entries, they are applied instead.
    ///
    /// # Errors
    /// Returns the reason why the required snapshot cannot be used.
    pub fn at_start(
        saved: &Saved,
        durable: Option<Index>,
        snapshots: &dyn SnapshotStore,
    ) -> Result<Self, String> {
        let (applied, base) = (saved.applied, saved.log.base().index);
        let is_optional = durable.is_none() && base <= applied && applied < saved.snapshot.index;
        let newest = snapshots.newest().and_then(|newest| match newest {
            // Restoring cannot be undone, so look for damage first.
            Some(source) if is_optional => read_all(&*source).map(|()| Some(source)),
            newest => Ok(newest),
        });
        let file = match newest {
            Ok(newest) => newest.map(|source| source.snapshot().last),
            Err(error) if applied < base => return Err(format!("that cannot be read ({error})")),
            Err(error) => {
                tracing::error!(%error, "a snapshot is damaged, but not needed now");
                None
            }
        };
        if applied < base && file.is_none_or(|last| last.index < base) {
            return Err("that is missing".into());
        }
        Ok(Self { file, durable })
    }

    /// Returns the snapshot from which a state in memory starts although the log still has the
    /// entries before it. Those may be in a format that the state machine no longer reads.
    pub(crate) fn first_install(&self, raft: &Raft) -> Option<LogPosition> {
        let (applied, last) = (raft.applied_index(), raft.snapshot());
        let is_retained = raft.base().index <= applied && applied < last.index;
        let has_file = self.file.is_some_and(|file| file.index >= last.index);
        (self.durable.is_none() && is_retained && has_file).then_some(last)
    }
}

/// Reads a snapshot to its end, which lets its store verify it.
fn read_all(source: &dyn SnapshotSource) -> Result<(), Box<dyn Error + Send + Sync>> {
    let mut chunk = vec![0; VERIFY_BYTES];
    let mut offset = 0;
    while offset < source.len_bytes() {
        match source.read_at(offset, &mut chunk)? {
            0 => return Err("the end of the snapshot is missing".into()),
            count => offset += count as u64,
        }
    }
    Ok(())
}

#[derive(Debug)]
pub(crate) struct Snapshots {
    policy: SnapshotPolicy,
    durable_state: DurableState,
    /// The last entry of the newest snapshot that the log has recorded.
    taken: Index,
    /// The last entry of the newest regular snapshot.
    compacted: Index,
    /// The last entry of the newest extra snapshot.
    extra: Option<Index>,
    requested_extra: Option<Extra>,
    is_capture_extra: bool,
    /// The size of the entries that were applied since `compacted`.
    bytes: u64,
    /// The time that applying those entries has taken, and the size of the last file. Both are zero
    /// unless the engine calls `Driver::follow_snapshot_size`.
    apply_time: Duration,
    file_bytes: u64,
    /// Whether a snapshot was due but could not be taken.
    is_overdue: bool,
    /// True if a caller needs a file of a state that is not captured yet.
    is_file_requested: bool,
    stage: Stage,
    /// The end of the pause after a failure, until a step has passed it.
    retry_at: Option<Instant>,
    /// The peers that wait for a file, and the term of their requests.
    wanted: BTreeMap<NodeId, Term>,
    sending: BTreeMap<NodeId, Extent>,
    has_streams: bool,
    /// True if the newest file was received. A durable state machine may have taken it without its bytes.
    is_received: bool,
    idle_since: Instant,
    /// Snapshots whose record in the log is not durable yet, and the oldest file to keep
    /// afterwards.
    marks: VecDeque<(Ticket, LogPosition)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Idle,
    Capturing,
    Building,
}

/// The result that the caller of an extra snapshot needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extra {
    /// A state from which the next start begins.
    State,
    File,
}

/// The work that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Capture the state machine to build a file.
    Capture,
    /// Compact the log: the state machine itself is durable up to this index.
    Compact(Index),
}

impl Snapshots {
    pub(crate) fn new(policy: SnapshotPolicy, durable_state: DurableState, taken: Index) -> Self {
        Self {
            policy,
            durable_state,
            taken,
            compacted: taken,
            extra: None,
            requested_extra: None,
            is_capture_extra: false,
            bytes: 0,
            apply_time: Duration::ZERO,
            file_bytes: 0,
            is_overdue: false,
            is_file_requested: false,
            stage: Stage::Idle,
            retry_at: None,
            wanted: BTreeMap::new(),
            sending: BTreeMap::new(),
            has_streams: false,
            is_received: false,
            idle_since: Instant(0),
            marks: VecDeque::new(),
        }
    }

    pub(crate) fn on_applied(&mut self, progress: Progress) {
        self.bytes = self.bytes.saturating_add(progress.bytes);
        self.on_durable(progress.durable);
    }

    pub(crate) fn follow_size(&mut self, file_bytes: u64, apply_time: Duration) {
        self.file_bytes = file_bytes;
        self.apply_time += apply_time;
    }

    /// Handles a durable index of the state machine. Two threads report it, possibly out of order.
    pub(crate) fn on_durable(&mut self, index: Option<Index>) {
        self.durable_state.durable = index.max(self.durable_state.durable);
    }

    pub(crate) fn durable(&self) -> Option<Index> {
        self.durable_state.durable
    }

    /// Makes a snapshot due, unless one is in progress.
    ///
    /// # Errors
    /// The end of the last snapshot, if nothing was applied after it.
    pub(crate) fn request(&mut self, applied: Index) -> Result<(), Index> {
        // The caller wants a shorter log, also if an extra snapshot serves it.
        self.extra = None;
        self.is_capture_extra = false;
        if self.must_begin(applied)? {
            self.is_overdue = true;
            self.retry_at = None;
        }
        Ok(())
    }

    /// Makes an extra snapshot due. Fails like [`request`](Self::request), unless a file is needed.
    pub(crate) fn request_extra(&mut self, extra: Extra, applied: Index) -> Result<(), Index> {
        if extra == Extra::File || self.must_begin(applied)? {
            self.requested_extra = self.requested_extra.max(Some(extra));
            self.retry_at = None;
        }
        Ok(())
    }

    /// Returns whether only extra snapshots cover this index.
    pub(crate) fn is_extra(&self, index: Index) -> bool {
        self.compacted < index && index <= self.taken.max(self.extra.unwrap_or_default())
    }

    /// Returns the index after which the snapshot at `last` must keep all entries, if it is an extra one.
    pub(crate) fn history_of(&self, last: Index) -> Option<Index> {
        self.is_extra(last).then_some(self.compacted)
    }

    fn must_begin(&self, applied: Index) -> Result<bool, Index> {
        if self.stage != Stage::Idle {
            return Ok(false);
        }
        if self.durable_state.durable.map_or(applied, |durable| durable.min(applied)) <= self.taken
        {
            return Err(self.taken);
        }
        Ok(true)
    }

    /// Makes a file due, after the one in progress.
    pub(crate) fn request_file(&mut self) {
        self.is_file_requested = true;
        self.retry_at = None;
    }

    /// Returns whether the last snapshot could not be built, and the next attempt is not due.
    pub(crate) fn has_failed(&self, now: Instant) -> bool {
        self.stage == Stage::Idle && self.retry_at.is_some_and(|at| now < at)
    }

    /// Returns whether the log or a peer waits for a file, or an attempt at one has just failed.
    pub(crate) fn is_file_needed(&self, now: Instant) -> bool {
        let log_waits = self.is_overdue && self.durable_state.durable.is_none();
        log_waits || self.stage != Stage::Idle || !self.wanted.is_empty() || self.has_failed(now)
    }

    /// Returns the last entry of the newest file, unless that file is being removed.
    pub(crate) fn file(&self) -> Option<LogPosition> {
        self.durable_state.file
    }

    /// Returns the work that is due, once. Must be called after every step.
    pub(crate) fn due(&mut self, now: Instant, applied: Index) -> Option<Due> {
        self.retry_at.take_if(|at| *at <= now);
        let may_build = self.stage == Stage::Idle && self.retry_at.is_none();
        let is_needed = self.is_file_requested || !self.wanted.is_empty();
        let is_regular = is_needed || self.is_file_due(applied);
        let needs_file = |extra| extra == Extra::File || self.durable_state.durable.is_none();
        if may_build && (is_regular || self.requested_extra.is_some_and(needs_file)) {
            self.requested_extra = None;
            self.is_capture_extra = !is_regular;
            self.is_file_requested = false;
            self.stage = Stage::Capturing;
            if is_regular {
                (self.bytes, self.is_overdue) = (0, false);
                self.apply_time = Duration::ZERO;
            }
            return Some(Due::Capture);
        }
        let durable = self.durable_state.durable?.min(applied);
        // Building a file for a peer has failed, and the log was kept meanwhile.
        let is_overdue = self.is_overdue && durable > self.taken;
        let extra = self.requested_extra.take_if(|extra| *extra == Extra::State);
        if !is_overdue && !self.is_due(durable) {
            extra?;
            self.extra = Some(durable);
            return Some(Due::Compact(durable));
        }
        self.compacted = durable;
        (self.taken, self.bytes, self.is_overdue) = (durable, 0, false);
        Some(Due::Compact(durable))
    }

    /// Removes a peer that waits for a snapshot while none can be built. The caller must tell the
    /// leader, which does not truncate the log while it expects a snapshot to be sent.
    pub(crate) fn pop_undeliverable(&mut self, now: Instant) -> Option<NodeId> {
        self.has_failed(now).then(|| self.wanted.pop_first())?.map(|(peer, _)| peer)
    }

    fn is_file_due(&self, applied: Index) -> bool {
        let is_due = self.is_due(applied) && self.has_outgrown_file();
        self.durable_state.durable.is_none() && (self.is_overdue || is_due)
    }

    /// Thesis §5.1.2: a file is worth its cost once the log is as large, or as slow to replay.
    fn has_outgrown_file(&self) -> bool {
        let replay_bytes = (self.apply_time.as_secs_f64() * BYTES_PER_SECOND) as u64;
        self.bytes.max(replay_bytes) >= self.file_bytes
    }

    fn is_due(&self, covered: Index) -> bool {
        let entries = covered.0.saturating_sub(self.compacted.0);
        covered > self.taken && (entries >= self.policy.entries || self.bytes >= self.policy.bytes)
    }

    /// Handles a captured state, of which a file is being built.
    pub(crate) fn on_captured(&mut self) {
        self.stage = Stage::Building;
    }

    pub(crate) fn on_built(&mut self, now: Instant, snapshot: &Snapshot, jobs: &mut Jobs) {
        self.stage = Stage::Idle;
        if std::mem::take(&mut self.is_capture_extra) {
            self.extra = Some(snapshot.last.index);
        }
        self.on_file(now, snapshot.last);
        for (peer, term) in std::mem::take(&mut self.wanted) {
            self.send(peer, term, Extent::File, jobs);
        }
    }

    /// Handles a file that could not be built. Building is retried later.
    pub(crate) fn on_build_failed(&mut self, now: Instant) {
        self.stage = Stage::Idle;
        self.pause(now);
        self.is_overdue |= !std::mem::take(&mut self.is_capture_extra);
        self.requested_extra = None;
        self.is_file_requested = false; // Its callers are told of the failure.
    }

    /// Delays the next attempt at a snapshot.
    pub(crate) fn pause(&mut self, now: Instant) {
        self.retry_at = Some(now + RETRY_AFTER);
    }

    /// Handles a new file whose last entry is `last`.
    fn on_file(&mut self, now: Instant, last: LogPosition) {
        if self.durable_state.file.is_none_or(|file| file.index <= last.index) {
            self.durable_state.file = Some(last);
            self.is_received = false;
        }
        self.idle_since = now;
    }

    /// Handles the snapshot of a peer, whose last entry is `last`.
    pub(crate) fn on_received(&mut self, now: Instant, last: LogPosition) {
        self.on_file(now, last);
        self.is_received |= self.durable_state.file == Some(last);
    }

    /// Handles a damaged file. It is replaced by a new one, or removed if the state machine is
    /// durable.
    pub(crate) fn on_damaged(&mut self, jobs: &mut Jobs) {
        let Some(LogPosition { term, index }) = self.durable_state.file.take() else { return };
        match self.durable_state.durable {
            None => self.is_overdue = true,
            Some(_) => jobs.push(SnapshotJob::Retain(LogPosition { term, index: index.next() })),
        }
    }

    pub(crate) fn allow_streams(&mut self) {
        self.has_streams = true;
    }

    pub(crate) fn is_stream(&self, peer: NodeId) -> bool {
        self.sending.get(&peer) == Some(&Extent::Stream)
    }

    /// Handles a peer that needs a snapshot.
    pub(crate) fn on_wanted(
        &mut self,
        now: Instant,
        wanted: SnapshotRequest,
        base: LogPosition,
        jobs: &mut Jobs,
    ) {
        if self.sends_streams() && !self.has_failed(now) {
            self.send(wanted.peer, wanted.term, Extent::Stream, jobs);
        } else {
            self.on_file_wanted(wanted, base, jobs);
        }
    }

    /// Sends the newest file if the log continues from it, and lets the peer wait for another otherwise.
    pub(crate) fn on_file_wanted(
        &mut self,
        wanted: SnapshotRequest,
        base: LogPosition,
        jobs: &mut Jobs,
    ) {
        let SnapshotRequest { peer, term, at_least } = wanted;
        let fits = |file: LogPosition| file.index >= at_least.index && file.index >= base.index;
        let has_bytes = !(self.is_received && self.sends_streams());
        if self.durable_state.file.is_some_and(fits) && has_bytes {
            self.send(peer, term, Extent::File, jobs);
        } else {
            self.sending.remove(&peer);
            self.wanted.insert(peer, term);
        }
    }

    fn sends_streams(&self) -> bool {
        self.has_streams && self.durable_state.durable.is_some()
    }

    fn send(&mut self, peer: NodeId, term: Term, extent: Extent, jobs: &mut Jobs) {
        self.sending.insert(peer, extent);
        jobs.push(SnapshotJob::Send { peer, term });
    }

    pub(crate) fn on_sent(&mut self, now: Instant, peer: NodeId) {
        self.sending.remove(&peer);
        self.idle_since = now;
    }

    pub(crate) fn on_cancelled(&mut self, jobs: &mut Jobs) {
        self.wanted.clear();
        if !self.sending.is_empty() {
            self.sending.clear();
            jobs.push(SnapshotJob::Cancel);
        }
    }

    /// Handles the record of a snapshot in the log. Older files are removed once it is durable. For
    /// a durable state machine, the newest file is kept for peers while the log continues from it.
    pub(crate) fn on_write(&mut self, write: &Write) {
        let Some(mark) = &write.snapshot else { return };
        let last = mark.snapshot.last;
        self.taken = self.taken.max(last.index);
        if self.extra != Some(last.index) {
            self.compacted = self.compacted.max(last.index);
        }
        let keep = if self.durable_state.file == Some(last) { last } else { mark.base };
        self.marks.push_back((write.ticket, keep));
    }

    /// Returns the write that records the newest snapshot, unless it is durable.
    pub(crate) fn pending_record(&self) -> Option<Ticket> {
        self.marks.back().map(|(ticket, _)| *ticket)
    }

    pub(crate) fn on_persisted(&mut self, ticket: Ticket, jobs: &mut Jobs) {
        let mut keep = None;
        while let Some((_, position)) = self.marks.pop_front_if(|(noted, _)| *noted <= ticket) {
            keep = keep.max(Some(position));
        }
        if let Some(position) = keep {
            self.retain(position, jobs);
        }
    }

    /// Removes a file that no peer has needed for a while.
    pub(crate) fn on_timer(&mut self, now: Instant, jobs: &mut Jobs) {
        if self.file_goes_at().is_some_and(|at| at <= now)
            && let Some(LogPosition { term, index }) = self.durable_state.file
        {
            self.retain(LogPosition { term, index: index.next() }, jobs);
        }
    }

    fn retain(&mut self, position: LogPosition, jobs: &mut Jobs) {
        self.durable_state.file =
            self.durable_state.file.filter(|file| file.index >= position.index);
        jobs.push(SnapshotJob::Retain(position));
    }

    fn file_goes_at(&self) -> Option<Instant> {
        let file = self.durable_state.file?;
        let is_spare = self.durable_state.durable.is_some_and(|durable| file.index <= durable);
        (self.is_quiet() && is_spare).then(|| self.idle_since + FILE_IDLE)
    }

    /// Returns whether no snapshot is being built or sent.
    pub(crate) fn is_quiet(&self) -> bool {
        self.stage == Stage::Idle && self.wanted.is_empty() && self.sending.is_empty()
    }

    /// Returns when the next retry or removal is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        [self.retry_at, self.file_goes_at()].into_iter().flatten().min()
    }
}

pub(crate) type Jobs = Vec<SnapshotJob>;

/// A snapshot that a peer needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotRequest {
    pub(crate) peer: NodeId,
    pub(crate) term: Term,
    pub(crate) at_least: LogPosition,
}

#[cfg(test)]
mod tests;
