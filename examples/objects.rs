//! cargo run --example objects
//!
//! The metadata of an object store, in four shards on three hosts. Each shard keeps its objects on disk, with an
//! *outbox*: a feed of their changes, which the leader delivers to another system.
//!
//! - **Bounded.** A change stays in the outbox until it is delivered, and a full outbox refuses new ones.
//! - **After a failover**, the new leader asks the consumer where to continue, and fences the old leader.
//! - **After a restore**, the consumer learns which changes were undone, and misses no new one.

#[path = "outbox/consumer.rs"]
mod consumer;
#[path = "outbox/feed.rs"]
mod feed;
#[cfg(test)]
#[path = "outbox/tests.rs"]
mod tests;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consumer::Consumer;
use feed::Feed;
use kontiki::{App, Context, GroupId, Host, Node, Table, Tables};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

type Error = Box<dyn std::error::Error + Send + Sync>;
type SharedConsumer = Arc<Mutex<Consumer<Change>>>;

const SHARDS: u64 = 4;
/// The most changes that wait for their delivery. Like all rules of `apply`, it changes only with a version.
const OUTBOX_MAX: u64 = if cfg!(test) { 20 } else { 100_000 };

/// The objects by bucket and name.
const OBJECTS: Table<(String, String), Object> = Table::new("objects");

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    tables: Tables,
    outbox: Feed,
}

impl App for Shard {
    type Command = Command;
    type Response = Result<(), OutboxFull>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        match command {
            Command::Change(_) if self.outbox.count() >= OUTBOX_MAX => return Err(OutboxFull),
            Command::Change(change) => {
                self.outbox.push(&mut self.tables, context, &change);
                let key = (&change.bucket, &change.name);
                match &change.object {
                    Some(object) => self.tables.insert(OBJECTS, key, object),
                    None => self.tables.remove(OBJECTS, key),
                };
            }
            Command::Delivered(number) => self.outbox.remove::<Change>(&mut self.tables, number),
        }
        Ok(())
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

#[derive(Serialize, Deserialize)]
enum Command {
    Change(Change),
    /// The consumer has all changes up to this number.
    Delivered(u64),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct OutboxFull;

#[derive(Debug, Serialize, Deserialize)]
struct Object {
    size: u64,
}

/// Puts an object, or deletes it.
#[derive(Serialize, Deserialize)]
struct Change {
    bucket: String,
    name: String,
    object: Option<Object>,
}

impl Shard {
    /// Returns the first names in a bucket that begin with `prefix`.
    fn list(&self, bucket: &str, prefix: &str) -> Vec<String> {
        let keys = self.tables.range(OBJECTS, (bucket, prefix)..).map(|(key, _)| key);
        let found = keys.take_while(|key| key.0 == bucket && key.1.starts_with(prefix));
        found.map(|(_, name)| name).take(1000).collect()
    }
}

/// Delivers the outbox whenever this replica leads, until it stops.
async fn relay(node: Node<Shard>, consumer: SharedConsumer) {
    let task = |token: kontiki::FencingToken| {
        let node = node.clone();
        let consumer = Arc::clone(&consumer);
        async move {
            loop {
                if let Err(error) = deliver_page(&node, &consumer, token.0).await {
                    eprintln!("cannot deliver: {error}");
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            }
        }
    };
    node.while_leader(task).await;
}

async fn deliver_page(
    node: &Node<Shard>,
    consumer: &SharedConsumer,
    token: u64,
) -> Result<(), Error> {
    let seen = consumer.lock().await.resume(token)?;
    node.wait_for(|shard| shard.outbox.count() > 0 || shard.outbox.last != seen).await?;
    let page = node.read(|shard| shard.outbox.page(&shard.tables, seen)).await?;
    let delivered = consumer.lock().await.receive(token, page)?;
    if let Some((_, number)) = delivered {
        execute(node, Command::Delivered(number)).await?;
    }
    Ok(())
}

async fn execute(node: &Node<Shard>, command: Command) -> Result<(), Error> {
    Ok(node.execute(command).await?.map_err(|OutboxFull| "the outbox is full; retry later")?)
}

fn shard_of(bucket: &str) -> GroupId {
    GroupId(1 + bucket.bytes().map(u64::from).sum::<u64>() % SHARDS)
}

/// Starts a host, from the backup if that exists. Each shard has its own consumer.
async fn start(
    id: u64,
    data: &Path,
    backup: &Path,
    consumers: &[SharedConsumer],
) -> Result<Host<()>, Error> {
    let mut builder = Node::builder(id)
        .members([1, 2, 3].map(|id| (id, format!("127.0.0.1:748{id}"))))
        .data_dir(data.join(id.to_string()));
    if backup.exists() {
        builder = builder.found_from_backup(backup);
    }
    let host = builder.start_host((), |group| group.start(Shard::default())).await?;
    for (shard, consumer) in (1..).map(GroupId).zip(consumers) {
        host.ensure(shard, [1, 2, 3], "shard").await?;
        tokio::spawn(relay(host.open(shard).await?, Arc::clone(consumer)));
    }
    Ok(host)
}

fn photo(name: &str, size: u64) -> Command {
    Command::Change(Change {
        bucket: "photos".into(),
        name: name.into(),
        object: Some(Object { size }),
    })
}

/// Puts a photo, and waits until its change is delivered.
async fn put(host: &Host<()>, name: &str) -> Result<Node<Shard>, Error> {
    let node = host.open(shard_of("photos")).await?;
    execute(&node, photo(name, 4000)).await?;
    node.wait_for(|shard| shard.outbox.count() == 0).await?;
    Ok(node)
}

fn names(events: &[(feed::Position, Change)]) -> Vec<String> {
    events.iter().map(|(_, change)| change.name.clone()).collect()
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let dir = tempfile::tempdir()?;
    let [old, new, backup] = ["old", "new", "backup"].map(|name| dir.path().join(name));
    let consumers: [SharedConsumer; SHARDS as usize] = Default::default();
    let start = |id, data| start(id, data, &backup, &consumers);

    let (one, two, three) = tokio::try_join!(start(1, &old), start(2, &old), start(3, &old))?;
    put(&one, "raft.jpg").await?;
    one.backup(&backup).await?;
    one.shutdown().await;
    put(&two, "reef.jpg").await?;
    tokio::join!(two.shutdown(), three.shutdown());

    let (one, two, three) = tokio::try_join!(start(1, &new), start(2, &new), start(3, &new))?;
    let node = put(&three, "sail.jpg").await?;
    println!("restored shard: {:?}", node.read(|shard| shard.list("photos", "")).await?);
    tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
    let consumer = consumers[shard_of("photos").0 as usize - 1].lock().await;
    println!("consumer: {:?}, undone: {:?}", names(&consumer.events), names(&consumer.undone));
    Ok(())
}
