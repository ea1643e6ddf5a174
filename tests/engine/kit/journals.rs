//! Nodes in memory that run an [`App`].

use std::time::Duration;

use kontiki::internal::bytes_handle;
use kontiki::{App, Context, Node};
use kontiki_driver::sessions::{Frame, Request};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};

use super::LIMIT;

/// Heartbeat interval and election timeout. They are short, because calls survive leader changes.
pub const HEARTBEAT: Duration = Duration::from_millis(20);
pub const ELECTION: Duration = Duration::from_millis(200);

/// An application that remembers every command.
#[derive(Default, Serialize, Deserialize)]
pub struct Journal {
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    Note(String),
    /// Changes the state and then panics.
    Spoil,
}

/// The number of notes so far, and the replicated clock.
pub type Place = (usize, Duration);

impl App for Journal {
    type Command = Command;
    type Response = Place;

    fn apply(&mut self, context: &Context, command: Command) -> Place {
        match command {
            Command::Note(note) => self.notes.push(note),
            Command::Spoil => {
                self.notes.clear();
                panic!("the state is incomplete");
            }
        }
        (self.notes.len(), context.time)
    }
}

pub fn note(text: impl Into<String>) -> Command {
    Command::Note(text.into())
}

pub type Journals = Nodes<Node<Journal>>;

/// Starts nodes that take snapshots often.
pub fn journals(size: u64) -> Journals {
    let builder = Nodes::builder(size).configure(|config| {
        config.raft.heartbeat_interval = HEARTBEAT;
        config.raft.election_timeout = ELECTION;
        config.raft.log_retention_bytes = 350;
        config.snapshot_entries = 20;
        config.call_timeout = LIMIT;
    });
    builder.start(Journal::default)
}

/// Returns the notes, after checking that all nodes have the same ones.
pub async fn notes(group: &Journals) -> Vec<String> {
    let mut all = Vec::new();
    for node in group.iter() {
        all.push(node.read(|journal| journal.notes.clone()).await.expect("running"));
    }
    assert!(all.windows(2).all(|pair| pair[0] == pair[1]), "the notes differ");
    all.remove(0)
}

/// Advances the replicated clock to `time`, so that sessions expire.
pub async fn advance_clock(node: &Node<Journal>, time: Duration) {
    let frame = Frame { clock_ms: time.as_millis() as u64, request: Request::Tick };
    bytes_handle(node).propose(frame.encode()).await.expect("committed");
}
