//! cargo run --example unsynced
//!
//! A database that never syncs, and is therefore fast. Only the log and the snapshots of Raft are durable.
//! After a crash the database may be damaged, so the node deletes it, and the engine rebuilds it.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::path::Path;

use kontiki::machine::{Entry, Handle, Payload, StateMachine};
use kontiki::{Consistency, Index, Node};
use rusqlite::Connection;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const SCHEMA: &str = "
    PRAGMA synchronous = OFF;
    CREATE TABLE IF NOT EXISTS visits (page BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS applied AS SELECT 0 AS last;
";

struct Visits {
    database: Connection,
    applied: Index,
}

impl Visits {
    /// Opens the database in `dir`. It is kept only if the last run has [closed](close) it.
    fn open(dir: &Path) -> Result<Self> {
        if fs::remove_file(dir.join("closed")).is_ok() {
            File::open(dir)?.sync_all()?; // The mark must be gone before the first change.
        } else if dir.exists() {
            fs::remove_dir_all(dir)?;
        }
        fs::create_dir_all(dir)?;
        let database = Connection::open(dir.join("visits.sqlite"))?;
        database.execute_batch(SCHEMA)?;
        let applied = Index(database.query_row("SELECT last FROM applied", [], |row| row.get(0))?);
        Ok(Self { database, applied })
    }

    fn add<'a>(&mut self, pages: impl Iterator<Item = &'a [u8]>, applied: Index) -> Result<()> {
        let transaction = self.database.transaction()?;
        for page in pages {
            transaction.execute("INSERT INTO visits VALUES (?)", [page])?;
        }
        transaction.execute("UPDATE applied SET last = ?", [applied.0])?;
        self.applied = applied;
        Ok(transaction.commit()?)
    }
}

/// Marks the database as whole. Call it after the node has stopped.
fn close(dir: &Path) -> io::Result<()> {
    File::open(dir.join("visits.sqlite"))?.sync_all()?;
    File::open(dir)?.sync_all()?;
    File::create(dir.join("closed")).map(drop)
}

// Without `durable`, the engine takes snapshots, and keeps the log after the last one.
impl StateMachine for Visits {
    type Response = ();
    type Error = Box<dyn Error>;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<()>) -> Result<()> {
        let pages = entries.iter().filter_map(|entry| match &entry.payload {
            Payload::Command(page) => Some(&page[..]),
            _ => None,
        });
        responses.extend(pages.clone().map(drop));
        self.add(pages, entries.last().map_or(self.applied, |entry| entry.index))
    }

    /// Copies all rows. `sqlite.rs` shows how to copy a large database without holding up commands.
    fn snapshot(&self) -> Result<Box<dyn Read + Send>> {
        let mut select = self.database.prepare("SELECT page FROM visits ORDER BY rowid")?;
        let pages: rusqlite::Result<Vec<Vec<u8>>> =
            select.query_map([], |row| row.get(0))?.collect();
        Ok(Box::new(Cursor::new(serde_json::to_vec(&pages?)?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<()> {
        let pages: Vec<Vec<u8>> = serde_json::from_reader(state)?;
        self.database
            .execute_batch("BEGIN; DELETE FROM visits; UPDATE applied SET last = 0; COMMIT")?;
        self.add(pages.iter().map(Vec::as_slice), applied)
    }
}

/// Starts the node, and prints the number of visits.
async fn start(data: &Path, when: &str) -> Result<Handle<()>> {
    let opened = Node::builder(1).data_dir(data.join("raft")).open().await?;
    let visits = Visits::open(&data.join("database"))?;
    let origin = if visits.applied == Index::ZERO { "built" } else { "kept" };
    let node = opened.start(visits)?;
    node.read(Consistency::Linearizable).await?;
    let database = Connection::open(data.join("database/visits.sqlite"))?;
    let count: u64 = database.query_row("SELECT count(*) FROM visits", [], |row| row.get(0))?;
    println!("{when}, the database is {origin}, with {count} visits");
    Ok(node)
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let data = dir.path();
    let node = start(data, "at first").await?;
    node.propose("/home".into()).await?;
    node.snapshot().await?;
    node.propose("/prices".into()).await?;
    node.shutdown().await;
    close(&data.join("database"))?;

    let node = start(data, "after an orderly stop").await?;
    node.propose("/contact".into()).await?;
    node.shutdown().await;
    fs::write(data.join("database/visits.sqlite"), "what a power failure has left")?;

    start(data, "after a crash").await?.shutdown().await;
    Ok(())
}
