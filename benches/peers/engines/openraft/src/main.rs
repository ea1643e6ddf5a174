//! Three nodes of openraft in one process, with logs in memory and direct calls between them.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::{fmt, io};

use bytes::Bytes;
use engines_load::{Error, Member, Program};
use futures_util::{Stream, StreamExt, TryStreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{
    EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf,
};
use openraft::{
    Config, EntryPayload, LogState, RaftLogReader, RaftNetworkFactory, RaftNetworkV2,
    RaftSnapshotBuilder, ReadPolicy, SnapshotPolicy,
};

openraft::declare_raft_types!(Types: D = Command, R = u64, Node = ());

type Raft = openraft::Raft<Types, Machine>;

static NODES: OnceLock<Vec<Node>> = OnceLock::new();

fn main() -> Result<(), Error> {
    let program = Program::start()?;
    let runtime = &program.runtime;
    let config = Config {
        heartbeat_interval: 100,
        election_timeout_min: 1000,
        election_timeout_max: 2000,
        // These two are from openraft's own benchmark.
        max_payload_entries: 1024,
        purge_batch_size: 1024,
        // As for Kontiki. The default is a snapshot every 5,000 entries.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(100_000),
        max_in_snapshot_log_to_keep: 100_000,
        ..Config::default()
    };
    let config = Arc::new(config.validate()?);
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let machine = Machine::default();
        let count = Arc::clone(&machine.count);
        let raft = Raft::new(id, Arc::clone(&config), Network, Log::default(), machine);
        nodes.push(Node { raft: runtime.block_on(raft)?, count });
    }
    let nodes = NODES.get_or_init(|| nodes);
    // The node that initializes the group leads it.
    runtime.block_on(nodes[0].raft.initialize(BTreeSet::from([1, 2, 3])))?;
    program.serve(nodes)
}

#[derive(Clone)]
struct Node {
    raft: Raft,
    count: Arc<AtomicU64>,
}

impl Member for Node {
    async fn write(&self, command: Bytes) -> Result<(), Error> {
        Ok(self.raft.client_write(Command(command)).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await?;
        Ok(self.count.load(Relaxed))
    }

    async fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    fn term(&self) -> u64 {
        self.raft.metrics().borrow_watched().current_term
    }
}

#[derive(Clone, Debug)]
struct Command(Bytes);

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

struct Network;

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, (): &()) -> Peer {
        Peer(NODES.get().expect("set before the first election")[target as usize - 1].raft.clone())
    }
}

struct Peer(Raft);

type Reply<T> = Result<T, RPCError<Types>>;

fn unreachable(error: impl std::error::Error + 'static) -> RPCError<Types> {
    Unreachable::new(&error).into()
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = u64;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Reply<AppendResult<Types>> {
        self.0.append_entries(request).await.map_err(unreachable)
    }

    /// Pipelines the appends. The default would send one at a time.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Reply<BoxStream<'s, Reply<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async { Ok(self.0.stream_append(requests).map_err(unreachable).boxed()) })
    }

    async fn vote(&mut self, vote: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        self.0.vote(vote).await.map_err(unreachable)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, u64>,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.0.install_full_snapshot(vote, snapshot).await.map_err(unreachable)?)
    }
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Stored>>);

#[derive(Default)]
struct Stored {
    vote: Option<VoteOf<Types>>,
    purged: Option<LogIdOf<Types>>,
    entries: VecDeque<EntryOf<Types>>,
}

impl Log {
    fn lock(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().expect("not poisoned")
    }
}

impl Stored {
    /// Returns the number of entries before this index.
    fn before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(0, |entry| entry.log_id.index);
        self.entries.len().min(index.saturating_sub(first) as usize)
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let log = self.lock();
        let start = match range.start_bound() {
            Bound::Included(index) => log.before(*index),
            Bound::Excluded(index) => log.before(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => log.before(index + 1),
            Bound::Excluded(index) => log.before(*index),
            Bound::Unbounded => log.entries.len(),
        };
        Ok(log.entries.range(start..end.max(start)).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.lock().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.lock();
        let last_log_id = log.entries.back().map(|entry| entry.log_id).or(log.purged);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        self.lock().entries.extend(entries);
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut log = self.lock();
        let kept = last.map_or(0, |last| log.before(last.index + 1));
        log.entries.truncate(kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        let mut log = self.lock();
        let removed = log.before(last.index + 1);
        log.entries.drain(..removed);
        log.purged = Some(last);
        Ok(())
    }
}

#[derive(Default)]
struct Machine {
    count: Arc<AtomicU64>,
    meta: SnapshotMetaOf<Types>,
    snapshot: Option<SnapshotOf<Types, u64>>,
}

struct Taken(SnapshotOf<Types, u64>);

impl RaftSnapshotBuilder<Types> for Taken {
    type SnapshotData = u64;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, u64>> {
        Ok(self.0.clone())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = u64;
    type SnapshotBuilder = Taken;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut count = self.count.load(Relaxed);
        while let Some((entry, responder)) = entries.try_next().await? {
            self.meta.last_log_id = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => count += command.0.len() as u64,
                EntryPayload::Membership(members) => {
                    let members = StoredMembershipOf::<Types>::new(Some(entry.log_id), members);
                    self.meta.last_membership = members;
                }
            }
            self.count.store(count, Relaxed);
            if let Some(responder) = responder {
                responder.send(count);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Taken {
        let (meta, snapshot) = (self.meta.clone(), self.count.load(Relaxed));
        Taken(self.snapshot.insert(openraft::Snapshot { meta, snapshot }).clone())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        count: u64,
    ) -> io::Result<()> {
        self.count.store(count, Relaxed);
        self.meta = meta.clone();
        self.snapshot = Some(openraft::Snapshot { meta: meta.clone(), snapshot: count });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, u64>>> {
        Ok(self.snapshot.clone())
    }
}
