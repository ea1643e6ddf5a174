//! cargo run --example sqlite
//!
//! A bank whose accounts are in SQLite, for a state that does not fit into memory. A transfer, the
//! table of the sessions and the index of the last entry are written in one transaction: so a transfer
//! that arrives twice is executed once, also after a restart.
//!
//! Commands and the database name their format. A node stops at a format that is newer than its own.

use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use kontiki::machine::{Entry, StateMachine};
use kontiki::sessions::{Answer, Session, Sessions};
use kontiki::{Consistency, Index, Node};
use kontiki_driver::sessions::{Frame, Outcome, Request};
use rusqlite::backup::Backup;
use rusqlite::{Connection, OptionalExtension, Transaction, params};
use serde::{Deserialize, Serialize};

/// The newest format of commands and of the database that this release can read.
const FORMAT: u8 = 1;

/// Every node begins with the same accounts.
const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    BEGIN;
    PRAGMA user_version = 1;
    CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, balance INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS sessions (key BLOB PRIMARY KEY, value BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS applied (id INTEGER PRIMARY KEY, last INTEGER NOT NULL);
    INSERT OR IGNORE INTO accounts VALUES ('alice', 100), ('bob', 0);
    INSERT OR IGNORE INTO applied VALUES (1, 0);
    COMMIT;
";

#[derive(Serialize, Deserialize)]
struct Transfer {
    from: String,
    to: String,
    amount: u32,
}

impl Transfer {
    /// Encodes the command after one byte that names its format. JSON names its fields, so a later
    /// release can add one with `#[serde(default)]`, and still read the commands in the log.
    fn encode(&self) -> serde_json::Result<Bytes> {
        Ok([&[FORMAT], &serde_json::to_vec(self)?[..]].concat().into())
    }
}

/// The response: the balance that is left, or the reason why nothing was transferred.
type Response = Result<i64, String>;

struct Bank {
    path: PathBuf,
    database: Connection,
    sessions: Sessions,
    applied: Index,
}

impl Bank {
    fn open(path: &Path) -> Result<Self, Box<dyn Error>> {
        let database = Connection::open(path)?;
        check_database(&database)?;
        database.execute_batch(SCHEMA)?;
        let mut bank = Self {
            path: path.to_owned(),
            database,
            sessions: Sessions::default(),
            applied: Index::ZERO,
        };
        bank.load()?;
        Ok(bank)
    }

    /// Loads what this process keeps in memory.
    fn load(&mut self) -> Result<(), Box<dyn Error>> {
        let mut records = self.database.prepare("SELECT key, value FROM sessions")?;
        let records = records.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
        let records = records.collect::<Result<Vec<(Vec<u8>, Vec<u8>)>, _>>()?;
        self.sessions = Sessions::from_records(records)?;
        let applied = self.database.query_row("SELECT last FROM applied", [], |row| row.get(0))?;
        self.applied = Index(applied);
        Ok(())
    }
}

impl StateMachine for Bank {
    type Response = Answer;
    type Error = Box<dyn Error>;

    fn applied(&self) -> Index {
        self.applied
    }

    /// SQLite has synced every transaction, so the log may be removed up to the last one.
    fn durable(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), Self::Error> {
        let transaction = self.database.transaction()?;
        for entry in entries {
            let answer = self.sessions.apply(entry, |_, command| {
                let response = execute(&transaction, command)?;
                Ok::<_, Self::Error>(serde_json::to_vec(&response)?.into())
            })?;
            answers.extend(answer);
            self.applied = entry.index;
        }
        for (key, value) in self.sessions.take_changes() {
            match value {
                Some(value) => transaction.execute(
                    "INSERT OR REPLACE INTO sessions VALUES (?, ?)",
                    params![key, value],
                )?,
                None => transaction.execute("DELETE FROM sessions WHERE key = ?", [key])?,
            };
        }
        transaction.execute("UPDATE applied SET last = ?", [self.applied.0])?;
        Ok(transaction.commit()?)
    }

    /// Returns at once. The copy is made when another thread reads it.
    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Self::Error> {
        let database = Connection::open(&self.path)?;
        // From here on this connection sees the state of now, whatever is written meanwhile.
        database.execute_batch("BEGIN; SELECT last FROM applied;")?;
        Ok(Box::new(Snapshot { pinned: database, copy: None }))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Self::Error> {
        let mut copy = tempfile::NamedTempFile::new()?;
        io::copy(state, &mut copy)?;
        let copy = Connection::open(copy.path())?;
        check_database(&copy)?;
        copy.execute("UPDATE applied SET last = ?", [applied.0])?; // An imported state may have none.
        Backup::new(&copy, &mut self.database)?.step(-1)?; // One transaction, so all or nothing.
        self.load()
    }
}

/// Executes a command. An error stops this node, and a response is the same on every node.
fn execute(database: &Transaction<'_>, command: &[u8]) -> Result<Response, Box<dyn Error>> {
    let Some((&format, body)) = command.split_first() else {
        return Ok(Err("the command is empty".into()));
    };
    check_format(format)?; // Upgraded nodes execute this command, so this one must not skip it.
    match serde_json::from_slice(body) {
        Ok(command) => Ok(transfer(database, command)?),
        Err(_) => Ok(Err("the command is malformed".into())),
    }
}

fn check_format(format: u8) -> Result<(), Box<dyn Error>> {
    if format > FORMAT {
        return Err(format!("format {format} is newer than {FORMAT}; upgrade this node").into());
    }
    Ok(())
}

fn check_database(database: &Connection) -> Result<(), Box<dyn Error>> {
    check_format(database.query_row("PRAGMA user_version", [], |row| row.get(0))?)
}

/// Moves money. An error means that SQLite failed, and stops this node.
fn transfer(database: &Transaction<'_>, transfer: Transfer) -> Result<Response, rusqlite::Error> {
    let Transfer { from, to, amount } = transfer;
    let withdraw = "UPDATE accounts SET balance = balance - ?2
                    WHERE name = ?1 AND balance >= ?2 RETURNING balance";
    let left = database.query_row(withdraw, params![from, amount], |row| row.get(0)).optional()?;
    let Some(left) = left else { return Ok(Err(format!("{from} does not have {amount}"))) };
    let deposit = "INSERT INTO accounts VALUES (?1, ?2)
                   ON CONFLICT DO UPDATE SET balance = balance + ?2";
    database.execute(deposit, params![to, amount])?;
    Ok(Ok(left))
}

/// The database as it was when `pinned` began to read it.
struct Snapshot {
    pinned: Connection,
    copy: Option<File>,
}

impl Read for Snapshot {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.copy.is_none() {
            let file = tempfile::NamedTempFile::new()?;
            let mut copy = Connection::open(file.path()).map_err(io::Error::other)?;
            let backup = Backup::new(&self.pinned, &mut copy).map_err(io::Error::other)?;
            backup.step(-1).map_err(io::Error::other)?;
            self.copy = Some(file.reopen()?);
        }
        self.copy.as_mut().map_or(Ok(0), |copy| copy.read(buffer))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = std::env::temp_dir().join("kontiki-bank");
    // Once the log is open, no other process uses this directory.
    let opened = Node::builder(1).data_dir(&data).open().await?;
    let path = data.join("bank.sqlite");
    let node = opened.start(Bank::open(&path)?)?;

    // A session executes each command once, even if it has to propose it several times.
    let session = Session::new(&node);
    let command = Transfer { from: "alice".into(), to: "bob".into(), amount: 10 };
    let response = session.execute(command.encode()?).await?;
    match serde_json::from_slice::<Response>(&response)? {
        Ok(left) => println!("alice gives 10 to bob and has {left} left"),
        Err(reason) => println!("not transferred: {reason}"),
    }

    // The same by hand: the second proposal gets the first response.
    let propose = async |request: Request| {
        let applied = node.propose(Frame { clock_ms: 0, request }.encode()).await;
        applied.map(|applied| applied.response.outcome)
    };
    if let Outcome::Opened(session) = propose(Request::Open { lifetime_ms: 60_000 }).await? {
        let command = command.encode()?;
        let request = Request::Execute { session, number: 1, answered: 1, command };
        let (first, second) = (propose(request.clone()).await?, propose(request).await?);
        println!("a transfer that is proposed twice: {first:?}, {second:?}");
    }

    // Any connection may read, once the node has confirmed that its state is up to date.
    node.read(Consistency::Linearizable).await?;
    let balance = "SELECT balance FROM accounts WHERE name = 'bob'";
    let balance: i64 = Connection::open(path)?.query_row(balance, [], |row| row.get(0))?;
    println!("bob has {balance}; run this again, and the bank goes on");
    node.shutdown().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_holds_the_state_of_its_moment() -> Result<(), Box<dyn Error>> {
        let dir = tempfile::tempdir()?;
        let bank = Bank::open(&dir.path().join("one"))?;
        let snapshot = bank.snapshot()?;
        bank.database.execute("UPDATE accounts SET balance = 7", [])?;
        let mut other = Bank::open(&dir.path().join("two"))?;
        other.database.execute("UPDATE accounts SET balance = 8", [])?;

        other.restore(Index::ZERO, &mut { snapshot })?;

        let sum = "SELECT sum(balance) FROM accounts";
        assert_eq!(other.database.query_row(sum, [], |row| row.get::<_, i64>(0))?, 100);
        Ok(())
    }

    #[tokio::test]
    async fn a_command_of_a_newer_format_stops_the_node() -> Result<(), Box<dyn Error>> {
        let dir = tempfile::tempdir()?;
        let opened = Node::builder(1).data_dir(dir.path()).open().await?;
        let node = opened.start(Bank::open(&dir.path().join("bank"))?)?;
        let session = Session::new(&node);

        let malformed = session.execute(vec![FORMAT]).await?;
        assert!(serde_json::from_slice::<Response>(&malformed)?.is_err());
        assert!(session.execute(vec![FORMAT + 1]).await.is_err());

        assert!(node.stopped().await.to_string().contains("upgrade this node"));
        Ok(())
    }

    #[test]
    fn a_release_with_a_new_field_reads_the_old_commands() -> Result<(), Box<dyn Error>> {
        #[derive(Deserialize)]
        struct Later {
            #[serde(default)]
            fee: u32,
            amount: u32,
        }
        let command = Transfer { from: "alice".into(), to: "bob".into(), amount: 10 }.encode()?;
        assert!(matches!(serde_json::from_slice(&command[1..])?, Later { fee: 0, amount: 10 }));
        Ok(())
    }

    #[test]
    fn a_database_of_a_newer_format_is_refused() -> Result<(), Box<dyn Error>> {
        let dir = tempfile::tempdir()?;
        let newer = Bank::open(&dir.path().join("newer"))?;
        newer.database.pragma_update(None, "user_version", FORMAT + 1)?;
        let mut older = Bank::open(&dir.path().join("older"))?;

        assert!(older.restore(Index::ZERO, &mut newer.snapshot()?).is_err());
        assert!(Bank::open(&newer.path).is_err());
        Ok(())
    }
}
