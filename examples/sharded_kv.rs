//! cargo run --example sharded_kv
//!
//! A map of counters over 64 groups in three processes. While clients write, a fourth process joins
//! and takes a quarter of the replicas, and a shard is split. No write is lost or done twice.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Child, Command as Process, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kontiki::host::{HostError, Remote};
use kontiki::membership::{Change, NewMember};
use kontiki::{App, Builder, Context, GroupId, Host, Node, NodeId};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;
type Key = u16;
type Counters = BTreeMap<Key, u64>;

const SHARDS: u16 = 64;
const KEYS_PER_SHARD: u16 = 2;
const CLIENTS: u16 = 4;

/// The state of the root: the first key of each shard, and its group.
#[derive(Serialize, Deserialize)]
struct Routes(BTreeMap<Key, GroupId>);

impl Routes {
    fn even() -> Self {
        Self((0..SHARDS).map(|at| (at * KEYS_PER_SHARD, GroupId(u64::from(at) + 1))).collect())
    }

    fn group_of(&self, key: Key) -> GroupId {
        *self.0.range(..=key).next_back().expect("the first shard begins at zero").1
    }
}

impl App for Routes {
    type Command = (Key, GroupId);
    type Response = ();

    fn apply(&mut self, _: &Context, (first, group): (Key, GroupId)) {
        self.0.insert(first, group);
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    counters: Counters,
    /// The keys from this one on belong to another shard.
    end: Option<Key>,
    has_imported: bool,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(Key, u64),
    Freeze(Key),
    Import(Counters),
    Discard(Key),
}

#[derive(Debug, Serialize, Deserialize)]
enum Response {
    Count(u64),
    Moved,
    Frozen(Counters),
    Done,
}

impl App for Shard {
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, _: &Context, command: Command) -> Response {
        match command {
            Command::Add(key, _) if self.end.is_some_and(|end| key >= end) => Response::Moved,
            Command::Add(key, amount) => {
                let count = self.counters.entry(key).or_default();
                *count += amount;
                Response::Count(*count)
            }
            Command::Freeze(middle) => {
                self.end = Some(self.end.map_or(middle, |end| end.min(middle)));
                Response::Frozen(
                    self.counters.range(middle..).map(|(key, count)| (*key, *count)).collect(),
                )
            }
            // A repeated import must not undo the writes since the first one.
            Command::Import(..) if self.has_imported => Response::Done,
            Command::Import(counters) => {
                self.counters = counters;
                self.has_imported = true;
                Response::Done
            }
            Command::Discard(middle) => {
                self.counters.retain(|key, _| *key < middle);
                Response::Done
            }
        }
    }
}

async fn start(builder: Builder) -> Result<Host<Routes>, Error> {
    Ok(builder.start_host(Routes::even(), |group| group.start(Shard::default())).await?)
}

/// Moves the keys from `middle` on to a new group. If it is interrupted, repeat it.
async fn split(
    host: &Host<Routes>,
    old: GroupId,
    middle: Key,
    new: GroupId,
    hosts: &[u64],
) -> Result<(), Error> {
    let (from, to) = (host.remote::<Shard>(old, []), host.remote::<Shard>(new, []));
    host.create(new, hosts.iter().copied(), "shard").await?;
    let Response::Frozen(counters) = from.execute(Command::Freeze(middle)).await? else {
        unreachable!("a freeze returns the counters");
    };
    to.execute(Command::Import(counters)).await?;
    host.root().execute((middle, new)).await?;
    from.execute(Command::Discard(middle)).await?;
    Ok(())
}

/// A client of the map, which keeps a caller for each group that it has used.
struct Client(Host<Routes>, BTreeMap<GroupId, Remote<Shard>>);

impl Client {
    async fn add(&mut self, key: Key, amount: u64) -> Result<u64, Error> {
        let Self(host, shards) = self;
        loop {
            let group = host.root().read(|routes| routes.group_of(key)).await?;
            let shard = shards.entry(group).or_insert_with(|| host.remote(group, []));
            match shard.execute(Command::Add(key, amount)).await? {
                Response::Count(count) => return Ok(count),
                _ => host.root().wait_for(|routes| routes.group_of(key) != group).await?,
            }
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    match &std::env::args().collect::<Vec<_>>()[1..] {
        [] => demonstrate().await,
        [id, data] => {
            let _host = start(builder(id.parse()?, Path::new(data))).await?;
            // The first process closes this pipe when it ends.
            tokio::task::spawn_blocking(|| std::io::stdin().lines().count()).await?;
            Ok(())
        }
        _ => Err("this example takes no arguments".into()),
    }
}

fn address(id: u64) -> String {
    format!("127.0.0.1:760{id}")
}

fn builder(id: u64, data: &Path) -> Builder {
    let builder = Node::builder(id).data_dir(data.join(id.to_string()));
    let builder = builder.call_timeout(Duration::from_secs(30));
    match id {
        1..=3 => builder.members([1, 2, 3].map(|id| (id, address(id)))),
        _ => builder.join([1, 2, 3].map(address)),
    }
}

fn spawn(id: u64, data: &Path) -> std::io::Result<Child> {
    Process::new(std::env::current_exe()?)
        .arg(id.to_string())
        .arg(data)
        .stdin(Stdio::piped())
        .spawn()
}

async fn demonstrate() -> Result<(), Error> {
    let data = tempfile::tempdir()?;
    let host = start(builder(1, data.path())).await?;
    let mut processes = vec![spawn(2, data.path())?, spawn(3, data.path())?];
    for group in Routes::even().0.into_values() {
        host.create(group, [1, 2, 3], "shard").await?;
    }
    println!("{SHARDS} shards run on three hosts");

    let is_done = Arc::new(AtomicBool::new(false));
    let clients: JoinSet<_> = (0..CLIENTS)
        .map(|first| write(Client(host.clone(), BTreeMap::new()), first, Arc::clone(&is_done)))
        .collect();

    let four = NewMember { id: NodeId::new(4).ok_or("zero is not an id")?, address: address(4) };
    host.root().change_membership(Change::AddLearner(four).into()).await?;
    processes.push(spawn(4, data.path())?);
    let mut moves = JoinSet::new();
    for group in (1..=u64::from(SHARDS)).filter(|group| group % 4 != 0) {
        moves.spawn(move_to_four(host.clone(), GroupId(group), group % 4));
    }
    moves.join_all().await.into_iter().collect::<Result<(), _>>()?;
    println!("host 4 has joined; host 1 has {} replicas left", host.groups().await?.len());

    split(&host, GroupId(1), KEYS_PER_SHARD / 2, GroupId(100), &[2, 3, 4]).await?;
    println!("shard 1 is split");

    is_done.store(true, Ordering::Relaxed);
    let mut reader = Client(host.clone(), BTreeMap::new());
    for written in clients.join_all().await {
        for (key, count) in written? {
            assert_eq!(reader.add(key, 0).await?, count, "key {key}");
        }
    }
    println!("every write was executed exactly once");

    host.shutdown().await;
    processes.iter_mut().try_for_each(|process| process.wait().map(drop))?;
    Ok(())
}

/// Moves a replica to host 4. An election can interrupt the move, so it is retried a few times.
async fn move_to_four(host: Host<Routes>, group: GroupId, from: u64) -> Result<(), HostError> {
    let mut retries = 3;
    loop {
        match host.move_replica(group, from, 4).await {
            Err(HostError::Members(error)) if retries > 0 => eprintln!("retrying a move: {error}"),
            moved => return moved,
        }
        retries -= 1;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Increments every fourth key again and again, and returns the acknowledged counts.
async fn write(
    mut client: Client,
    first: Key,
    is_done: Arc<AtomicBool>,
) -> Result<Counters, Error> {
    let mut written = Counters::new();
    while !is_done.load(Ordering::Relaxed) {
        for key in (first..SHARDS * KEYS_PER_SHARD).step_by(CLIENTS.into()) {
            let count = written.entry(key).or_default();
            *count += 1;
            assert_eq!(client.add(key, 1).await?, *count, "key {key}");
        }
    }
    Ok(written)
}

#[tokio::test]
async fn a_split_that_is_interrupted_again_and_again_loses_no_write() -> Result<(), Error> {
    let data = tempfile::tempdir()?;
    let host = start(Node::builder(1).data_dir(data.path())).await?;
    let (old, new, middle) = (GroupId(1), GroupId(100), KEYS_PER_SHARD / 2);
    host.create(old, [1], "shard").await?;
    let mut client = Client(host.clone(), BTreeMap::new());
    let mut count = client.add(middle, 1).await?;
    // Drops the split after one wait more each time, so at each of its steps.
    for waits in 1.. {
        let mut splitting = std::pin::pin!(split(&host, old, middle, new, &[1]));
        let mut left = 0..waits;
        let ended = std::future::poll_fn(|context| match left.next() {
            Some(_) => splitting.as_mut().poll(context).map(Some),
            None => None.into(),
        });
        let ended = ended.await.transpose()?;
        if host.root().read(|routes| routes.group_of(middle)).await? == new {
            count += 1;
            assert_eq!(client.add(middle, 1).await?, count);
        }
        if ended.is_some() {
            break;
        }
    }
    split(&host, old, middle, new, &[1]).await?;
    assert_eq!(client.add(middle, 0).await?, count);
    let old = host.open::<Shard>(old).await?;
    assert!(matches!(old.execute(Command::Add(middle, 1)).await?, Response::Moved));
    assert!(old.read(|shard| shard.counters.is_empty()).await?);
    Ok(())
}
