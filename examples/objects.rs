//! cargo run --example objects
//!
//! The metadata of an object store, in four shards on three hosts. Each shard keeps its objects and a
//! feed of their changes on disk. A subscriber loses its host, and resumes on another one.

use std::path::Path;

use kontiki::{App, Context, Error, GroupId, Host, Node, ReadError, Table, Tables};
use serde::{Deserialize, Serialize};

const SHARDS: u64 = 4;
/// The number of changes that a shard remembers.
const FEED_MAX: u64 = 100_000;

/// The objects by bucket and name, and their changes by number.
const OBJECTS: Table<(String, String), Object> = Table::new("objects");
const FEED: Table<u64, Change> = Table::new("feed");

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    tables: Tables,
    last_change: u64,
}

impl App for Shard {
    type Command = Change;
    type Response = Option<Object>;

    fn apply(&mut self, _: &Context, change: Change) -> Option<Object> {
        self.last_change += 1;
        self.tables.insert(FEED, self.last_change, &change);
        self.tables.remove(FEED, self.last_change.saturating_sub(FEED_MAX));
        let key = (&change.bucket, &change.name);
        match &change.object {
            Some(object) => self.tables.insert(OBJECTS, key, object),
            None => self.tables.remove(OBJECTS, key),
        }
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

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

/// Waits for the changes after `seen`. A gap in their numbers means that the feed has forgotten some.
async fn changes(node: &Node<Shard>, seen: u64) -> Result<Vec<(u64, Change)>, ReadError> {
    node.wait_for(|shard| shard.last_change > seen).await?;
    node.read(|shard| shard.tables.range(FEED, seen + 1..).take(1000).collect()).await
}

/// The root group, which has nothing to remember: a hash gives each bucket its shard.
#[derive(Serialize, Deserialize)]
struct Root;

impl App for Root {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}
}

fn shard_of(bucket: &str) -> GroupId {
    GroupId(1 + bucket.bytes().map(u64::from).sum::<u64>() % SHARDS)
}

async fn start(id: u64, data: &Path) -> Result<Host<Root>, Error> {
    let host = Node::builder(id)
        .members([1, 2, 3].map(|id| (id, format!("127.0.0.1:748{id}"))))
        .data_dir(data.join(id.to_string()))
        .start_host(Root, |group| group.start(Shard::default()))
        .await?;
    for shard in 1..=SHARDS {
        host.create(GroupId(shard), [1, 2, 3], "shard").await?;
    }
    Ok(host)
}

/// Prints the next changes of a bucket's shard, and returns the number of the last one.
async fn follow(host: &Host<Root>, bucket: &str, mut seen: u64) -> Result<u64, Error> {
    for (number, change) in changes(&host.open(shard_of(bucket)).await?, seen).await? {
        println!("change {number} from host {}: {} is {:?}", host.id(), change.name, change.object);
        seen = number;
    }
    Ok(seen)
}

fn photo(name: &str, size: Option<u64>) -> Change {
    Change { bucket: "photos".into(), name: name.into(), object: size.map(|size| Object { size }) }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let dir = tempfile::tempdir()?;
    let data = dir.path();
    let (one, two, three) = tokio::try_join!(start(1, data), start(2, data), start(3, data))?;

    let photos = one.remote::<Shard>(shard_of("photos"), []);
    photos.execute(photo("2026/raft.jpg", Some(4000))).await?;
    let seen = follow(&three, "photos", 0).await?;

    three.shutdown().await;
    photos.execute(photo("2026/reef.jpg", Some(7000))).await?;
    photos.execute(photo("2026/raft.jpg", None)).await?;
    follow(&two, "photos", seen).await?;

    let three = start(3, data).await?;
    let node: Node<Shard> = three.open(shard_of("photos")).await?;
    let names = node.read(|shard| shard.list("photos", "2026/")).await?;
    println!("host 3 is back, and lists {names:?}");
    tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
    Ok(())
}
