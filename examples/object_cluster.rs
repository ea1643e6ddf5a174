//! cargo run --example object_cluster
//!
//! The object store of `objects.rs` on several processes, with a client that is no member. While the client
//! writes, one host joins, one is killed for good and one leaves. Then all is restored from a backup.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use kontiki::outbox::{Gap, Outbox, Page, Position};
use kontiki::{
    App, Caller, CallerLimits, Context, GroupId, JoinAs, Node, Placement, Queries, Query, Secret,
    Table, Tables,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Changes = std::result::Result<Page<Change>, Gap>;

const SHARDS: u64 = 10;

/// Make your own with `openssl rand -hex 32`, and read it from a file.
const SECRET: &str = "example-7c1e9b04d2a85f36e0b7c4a91d";

/// The objects by bucket and name.
const OBJECTS: Table<(String, String), Object> = Table::new("objects");

#[derive(Default, Serialize, Deserialize)]
struct Shard {
    tables: Tables,
    /// The newest changes.
    feed: Outbox<Change>,
}

const LIST: Query<Shard, (String, String), Vec<String>> =
    Query::new("list", |shard, (bucket, prefix)| shard.list(&bucket, &prefix));

/// Waits for the changes after a position.
const CHANGES: Query<Shard, Position, Changes> = Query::waiting("changes", |shard, seen| {
    (shard.feed.last() != seen).then(|| shard.feed.page(seen, 1000))
});

impl App for Shard {
    const QUERIES: Queries<Self> = &[&LIST, &CHANGES];
    type Command = Change;
    type Response = Option<Object>;

    fn apply(&mut self, context: &Context, change: Change) -> Option<Object> {
        self.feed.force_push(context, change.clone());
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

fn shard_of(bucket: &str) -> GroupId {
    GroupId(1 + bucket.bytes().map(u64::from).sum::<u64>() % SHARDS)
}

fn address(id: u64) -> String {
    format!("127.0.0.1:761{id}")
}

/// Runs a host until its input ends. The lines of the input stand in for an operator.
async fn serve(id: u64, data: &Path, backup: &Path) -> Result<()> {
    let zone = ["east", "west", "north"][id as usize % 3];
    let mut builder = Node::builder(id)
        .members((1..=3).map(|id| (id, address(id))))
        .address(address(id))
        .auto_join(JoinAs::Learner)
        .secret(&Secret::new(SECRET)?)
        .data_dir(data.join(id.to_string()))
        .placement(Placement::new(3).zone(zone).gone_after(Duration::from_secs(3)))
        .serve_callers(CallerLimits::default());
    if backup.exists() {
        builder = builder.found_from_backup(backup);
    }
    let host = builder.start_host((), |group| group.start(Shard::default())).await?;
    for shard in 1..=SHARDS {
        host.ensure(GroupId(shard), [], "shard").await?;
    }
    let mut orders = BufReader::new(tokio::io::stdin()).lines();
    while let Some(order) = orders.next_line().await? {
        match order.as_str() {
            "leave" => host.leave().await?,
            "back up" => drop(host.backup(backup).await?),
            _ => while !host.placement().await?.is_at_rest {},
        }
        println!();
    }
    Ok(())
}

async fn spawn(ids: &[u64], data: &Path, backup: &Path) -> Result<Vec<Child>> {
    let mut hosts = Vec::new();
    for id in ids {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(id.to_string()).args([data, backup]).kill_on_drop(true);
        hosts.push(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    }
    for host in &mut hosts {
        order(host, "rest").await?;
    }
    Ok(hosts)
}

async fn order(host: &mut Child, line: &str) -> Result<()> {
    host.stdin.as_mut().ok_or("no pipe")?.write_all(format!("{line}\n").as_bytes()).await?;
    host.stdout.as_mut().ok_or("no pipe")?.read_u8().await?;
    Ok(())
}

/// Returns a bucket in each shard.
fn buckets() -> impl Iterator<Item = String> {
    (0..SHARDS).map(|digit| format!("photos{digit}"))
}

/// Puts objects into all buckets until `is_done`. Returns their names.
async fn write(caller: &Caller, is_done: impl Fn() -> bool) -> Result<Vec<String>> {
    let mut names = Vec::new();
    while !is_done() {
        let name = format!("{:04}.jpg", names.len());
        for bucket in buckets() {
            let shard = caller.remote::<Shard>(shard_of(&bucket));
            let object = Some(Object { size: 4000 });
            shard.execute(Change { bucket, name: name.clone(), object }).await?;
        }
        names.push(name);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(names)
}

async fn connect() -> Result<Caller> {
    let secret = Secret::new(Secret::new(SECRET)?.for_callers()?)?;
    Ok(Caller::builder([address(1), address(2)]).secret(&secret).connect().await?)
}

#[tokio::main]
async fn main() -> Result<()> {
    if let [_, id, data, backup] = &std::env::args().collect::<Vec<_>>()[..] {
        return serve(id.parse()?, data.as_ref(), backup.as_ref()).await;
    }
    let dir = tempfile::tempdir()?;
    let [old, new, backup] = ["old", "new", "backup"].map(|name| dir.path().join(name));
    let mut hosts = spawn(&[1, 2, 3, 4], &old, &backup).await?;
    println!("{SHARDS} shards run on four hosts");

    let caller = connect().await?;
    let is_done = std::cell::Cell::new(false);
    let operations = async {
        hosts.extend(spawn(&[5], &old, &backup).await?);
        println!("host 5 has joined, and has its share of the replicas");
        hosts.remove(2).kill().await?;
        order(&mut hosts[0], "rest").await?;
        println!("host 3 is dead, and its replicas are rebuilt");
        order(&mut hosts[2], "leave").await?;
        println!("host 4 has left");
        is_done.set(true);
        Ok(())
    };
    let (names, ()) = tokio::try_join!(write(&caller, || is_done.get()), operations)?;

    order(&mut hosts[0], "back up").await?;
    for host in &mut hosts {
        host.kill().await?;
    }
    let hosts = spawn(&[1, 2, 3], &new, &backup).await?;
    let caller = connect().await?;
    for bucket in buckets() {
        let shard = caller.remote::<Shard>(shard_of(&bucket));
        assert_eq!(shard.query(LIST, (bucket, String::new())).await?, names);
        assert_eq!(shard.query(CHANGES, Position::default()).await??.events.len(), names.len());
    }
    println!("three new hosts have restored the backup, with every write exactly once");
    for mut host in hosts {
        host.kill().await?;
    }
    Ok(())
}
