//! The log on disk, in the crate `raft-log`. Its thread writes and syncs all queued appends together,
//! and only then reports them to openraft. Recent entries are read from its cache.

use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;
use std::{fs, io};

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{EntryOf, EntryPayloadOf, LogIdOf, VoteOf};
use openraft::{Entry, EntryPayload, LogState, RaftLogReader};
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::codeq::{Decode, Encode};
use raft_log::{Callback, Config, RaftLog};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Types, wire};

/// The time for which the thread collects appends for a sync. The default of 1 ms is longer than a
/// sync, and zero would give each append its own.
const LINGER: Duration = Duration::from_micros(20);

#[derive(Clone)]
pub struct Log(Arc<RwLock<RaftLog<Records>>>);

impl Log {
    pub fn create(dir: &Path) -> io::Result<Self> {
        fs::create_dir(dir)?;
        let mut config = Config::new(dir.display());
        config.wal.flush_batch_wait = Some(LINGER);
        Ok(Self(Arc::new(RwLock::new(RaftLog::open(Arc::new(config))?))))
    }

    fn read(&self) -> RwLockReadGuard<'_, RaftLog<Records>> {
        self.0.read().expect("not poisoned")
    }

    fn write(&self) -> RwLockWriteGuard<'_, RaftLog<Records>> {
        self.0.write().expect("not poisoned")
    }
}

/// Returns the first index of a range, and the index after its last one.
pub fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    (start, end.max(start))
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let (start, end) = half_open(&range);
        let entry = |(Coded(log_id), Coded(payload))| Entry { log_id, payload };
        self.read().read(start, end).map(|record| record.map(entry)).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.read().log_state().vote().map(|vote| vote.0))
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.read();
        let last_purged_log_id = log.log_state().purged().map(|id| id.0);
        let last_log_id = log.log_state().last().map(|id| id.0).or(last_purged_log_id);
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let (sender, synced) = Types::oneshot();
        self.write().save_vote(Coded(*vote))?;
        self.write().flush(true, Some(Synced(IOFlushed::signal(sender))))?;
        synced.await.map_err(io::Error::other)?
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let mut log = self.write();
        log.append(entries.into_iter().map(|entry| (Coded(entry.log_id), Coded(entry.payload))))?;
        log.flush(true, Some(Synced(flushed)))
    }

    // A truncation or a purge is a record too, which the next append syncs.
    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.write().truncate(last.map_or(0, |last| last.index + 1)).map(drop)
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.write().purge(Coded(last)).map(drop)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Records;

impl raft_log::Types for Records {
    type LogId = Coded<LogIdOf<Types>>;
    type LogPayload = Coded<EntryPayloadOf<Types>>;
    type Vote = Coded<VoteOf<Types>>;
    type Callback = Synced;
    type UserData = Coded<()>;

    fn log_index(id: &Self::LogId) -> u64 {
        id.0.index
    }

    fn payload_size(payload: &Self::LogPayload) -> u64 {
        match &payload.0 {
            EntryPayload::Normal(command) => command.0.len() as u64,
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
    }
}

struct Synced(IOFlushed<Types>);

impl Callback for Synced {
    fn send(self, result: io::Result<()>) {
        self.0.io_completed(result);
    }
}

/// A value that the log stores in bincode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Coded<T>(T);

impl<T: Serialize> Encode for Coded<T> {
    fn encode<W: io::Write>(&self, mut to: W) -> io::Result<usize> {
        wire::encode_into(&self.0, &mut to)
    }
}

impl<T: DeserializeOwned> Decode for Coded<T> {
    fn decode<R: io::Read>(mut from: R) -> io::Result<Self> {
        wire::decode_from(&mut from).map(Self)
    }
}
