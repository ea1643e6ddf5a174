//! cargo run --example objects
//!
//! The metadata of an object store, in four shards on three hosts. Each shard keeps its objects on disk, with an
//! *outbox*: a feed of their changes, which the leader delivers to another system.
//!
//! - **Bounded.** A change stays in the outbox until it is delivered, and a full outbox refuses new ones.
//! - **After a failover**, the new leader asks the consumer where to continue, and fences the old leader.
//! - **After a restore**, the consumer takes back the changes that were undone, and misses no new one.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use kontiki::outbox::{Consumer, ConsumerError, Outbox, OutboxFull, Page, Position, relay};
use kontiki::status::FencingToken;
use kontiki::{App, Context, GroupId, Host, Node, Table, Tables};
use serde::{Deserialize, Serialize};

type Error = Box<dyn std::error::Error + Send + Sync>;

const SHARDS: u64 = 4;

/// The objects by bucket and name.
const OBJECTS: Table<(String, String), Object> = Table::new("objects");

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    tables: Tables,
    outbox: Outbox<Change>,
}

impl App for Shard {
    type Command = Command;
    type Response = Result<(), OutboxFull>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        match command {
            Command::Change(change) => {
                self.outbox.push(context, change.clone())?;
                let key = (&change.bucket, &change.name);
                match &change.object {
                    Some(object) => self.tables.insert(OBJECTS, key, object),
                    None => self.tables.remove(OBJECTS, key),
                };
            }
            Command::Delivered(position) => self.outbox.acknowledge(position),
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
    /// The consumer has all changes up to this position.
    Delivered(Position),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Object {
    size: u64,
}

/// Puts an object, or deletes it.
#[derive(Clone, Serialize, Deserialize)]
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

/// Stands for the system that receives the changes of one shard, such as a database.
#[derive(Clone, Default)]
struct Journal(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    token: u64,
    /// The position of the last rebuild, and the objects at that time.
    base: Option<(Position, Vec<(String, String)>)>,
    changes: Vec<(Position, Change)>,
    undone: Vec<(Position, Change)>,
}

impl Journal {
    /// Begins a transaction, unless a later leader has begun one.
    fn begin(&self, token: FencingToken) -> Result<MutexGuard<'_, Records>, ConsumerError> {
        let mut records = self.0.lock().expect("not poisoned");
        if token.0 < records.token {
            return Err("a later leader delivers the changes".into());
        }
        records.token = token.0;
        Ok(records)
    }
}

impl Records {
    fn position(&self) -> Option<Position> {
        Some(self.changes.last().map_or(self.base.as_ref()?.0, |(position, _)| *position))
    }
}

impl Consumer<Shard> for Journal {
    type Event = Change;
    type Contents = Vec<(String, String)>;

    fn outbox(shard: &Shard) -> &Outbox<Change> {
        &shard.outbox
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(position)
    }

    fn contents(shard: &Shard) -> Self::Contents {
        shard.tables.range(OBJECTS, ..).map(|(key, _)| key).collect()
    }

    async fn resume(&self, token: FencingToken) -> Result<Option<Position>, ConsumerError> {
        Ok(self.begin(token)?.position())
    }

    async fn receive(&self, token: FencingToken, page: Page<Change>) -> Result<(), ConsumerError> {
        let mut records = self.begin(token)?;
        if records.position() != Some(page.after) {
            return Err("the page does not continue the journal".into());
        }
        records.changes.extend(page.events);
        Ok(())
    }

    async fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        objects: Self::Contents,
    ) -> Result<(), ConsumerError> {
        let mut records = self.begin(token)?;
        records.base = Some((position, objects));
        records.changes.clear();
        Ok(())
    }

    async fn rewind(&self, token: FencingToken, to: Position) -> Result<(), ConsumerError> {
        let Records { changes, undone, .. } = &mut *self.begin(token)?;
        undone.extend(changes.extract_if(.., |(position, _)| *position > to));
        Ok(())
    }
}

fn shard_of(bucket: &str) -> GroupId {
    GroupId(1 + bucket.bytes().map(u64::from).sum::<u64>() % SHARDS)
}

/// Starts a host, from the backup if that exists. Each shard has its own consumer.
async fn start(
    id: u64,
    data: &Path,
    backup: &Path,
    consumers: &[Journal],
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
        tokio::spawn(relay(host.open(shard).await?, consumer.clone()));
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
    let node = host.open::<Shard>(shard_of("photos")).await?;
    node.execute(photo(name, 4000)).await??;
    node.wait_for(|shard| shard.outbox.is_empty()).await?;
    Ok(node)
}

fn names(events: &[(Position, Change)]) -> Vec<String> {
    events.iter().map(|(_, change)| change.name.clone()).collect()
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let dir = tempfile::tempdir()?;
    let [old, new, backup] = ["old", "new", "backup"].map(|name| dir.path().join(name));
    let consumers: [Journal; SHARDS as usize] = Default::default();
    let start = |id, data| start(id, data, &backup, &consumers);

    let (one, two, three) = tokio::try_join!(start(1, &old), start(2, &old), start(3, &old))?;
    // A new consumer begins with a copy of the state. Wait for that, so that it gets each photo as a change.
    let journal = &consumers[shard_of("photos").0 as usize - 1];
    while journal.0.lock().expect("not poisoned").base.is_none() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    put(&one, "raft.jpg").await?;
    one.backup(&backup).await?;
    one.shutdown().await;
    put(&two, "reef.jpg").await?;
    tokio::join!(two.shutdown(), three.shutdown());

    let (one, two, three) = tokio::try_join!(start(1, &new), start(2, &new), start(3, &new))?;
    let node = put(&three, "sail.jpg").await?;
    println!("restored shard: {:?}", node.read(|shard| shard.list("photos", "")).await?);
    tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
    let records = journal.0.lock().expect("not poisoned");
    println!("consumer: {:?}, undone: {:?}", names(&records.changes), names(&records.undone));
    Ok(())
}
