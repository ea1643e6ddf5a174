//! cargo run --example hosted_machine
//!
//! A state machine of your own in a group of a host. Its storage has an async interface. The group is
//! founded from the files of an earlier service, and then moves to another host.

use std::io::{self, Cursor, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki::host::HostedMachine;
use kontiki::machine::{self, Entry, StateMachine};
use kontiki::sessions::{Answer, Sessions};
use kontiki::{Consistency, Error, GroupId, Host, Index, Node};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

#[derive(Default, Serialize, Deserialize)]
struct State {
    applied: u64,
    lines: Vec<String>,
    /// The earlier service had none.
    #[serde(default)]
    sessions: Sessions,
}

/// Stands for a database with an async client. It replaces one file in a directory, atomically.
struct Storage(PathBuf);

impl Storage {
    fn load(&self) -> io::Result<State> {
        match std::fs::read(self.0.join("state.json")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(State::default()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }

    async fn commit(&self, state: &State) -> io::Result<()> {
        let bytes = serde_json::to_vec(state)?;
        let dir = self.0.clone();
        let write = move || {
            let mut file = tempfile::NamedTempFile::new_in(&dir)?;
            file.write_all(&bytes)?;
            file.as_file().sync_all()?;
            file.persist(dir.join("state.json"))?;
            std::fs::File::open(dir)?.sync_all()
        };
        spawn_blocking(write).await?
    }
}

struct Logbook {
    state: State,
    storage: Arc<Storage>,
    runtime: Handle,
}

impl Logbook {
    fn open(dir: &Path) -> io::Result<Self> {
        let storage = Arc::new(Storage(dir.to_owned()));
        Ok(Self { state: storage.load()?, storage, runtime: Handle::current() })
    }
}

impl StateMachine for Logbook {
    type Response = Answer;
    type Error = io::Error;

    fn applied(&self) -> Index {
        Index(self.state.applied)
    }

    fn durable(&self) -> Option<Index> {
        Some(self.applied())
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> io::Result<()> {
        let State { applied, lines, sessions } = &mut self.state;
        for entry in entries {
            answers.extend(sessions.apply(entry, |_, line| {
                lines.push(String::from_utf8_lossy(line).into());
                io::Result::Ok(lines.len().to_string().into())
            })?);
            *applied = entry.index.0;
        }
        self.runtime.block_on(self.storage.commit(&self.state))
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(serde_json::to_vec(&self.state)?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> io::Result<()> {
        self.state = State { applied: applied.0, ..serde_json::from_reader(state)? };
        self.runtime.block_on(self.storage.commit(&self.state))
    }
}

impl HostedMachine for Logbook {
    type Reader = Arc<Storage>;

    fn reader(&self) -> Arc<Storage> {
        Arc::clone(&self.storage)
    }
}

async fn start(id: u64, data: &Path) -> Result<Host<()>, Error> {
    let builder = Node::builder(id)
        .members([1, 2].map(|id| (id, format!("127.0.0.1:749{id}"))))
        .data_dir(data.join(id.to_string()));
    let host = builder.start_host((), |group| group.start_machine(Logbook::open)).await?;
    Ok(host)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let dir = tempfile::tempdir()?;
    let old = dir.path();
    std::fs::write(old.join("state.json"), r#"{"applied": 101, "lines": ["left the port"]}"#)?;
    let (one, two) = tokio::try_join!(start(1, dir.path()), start(2, dir.path()))?;
    let group = GroupId(7);

    let file = dir.path().join("backup");
    machine::import(&file, &Logbook::open(old)?)?;
    one.restore(group, [1], "logbook", &file).await?;

    two.remote_machine::<Logbook>(group, []).execute("saw a whale").await?;
    one.move_replica(group, 1, 2).await?;
    let node = two.open_machine::<Logbook>(group).await?;
    node.execute("reached the reef").await?;
    let lines = node.reader(Consistency::Linearizable).await?.load()?.lines;

    println!("{}", lines.join(", "));
    tokio::join!(one.shutdown(), two.shutdown());
    Ok(())
}
