//! A film is a run as the page shows it: the states of the nodes over time, the messages between
//! them, and a list of events. Times are in milliseconds, and nodes are counted from zero.

mod editor;
mod message;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kontiki_testkit::trace::{MessageSummary, Position, Record, Role, SavedRun};
use serde::Serialize;

/// The most trace records of a film. The test kit saves as many.
pub const RECORDS_MAX: usize = 200_000;

#[derive(Default, Serialize)]
pub struct Film {
    pub title: String,
    pub failure: Option<String>,
    pub names: Vec<String>,
    /// The end, which is the present while the film is made.
    pub end: f64,
    /// The states of each node. A node that is added later has none before that.
    pub states: Vec<Vec<State>>,
    /// The start and the end of each election timer of each node. Traces have none.
    pub timers: Vec<Vec<[f64; 2]>>,
    /// The text of each entry.
    pub labels: BTreeMap<String, String>,
    pub flights: Vec<Flight>,
    pub faults: Vec<Faults>,
    pub events: Vec<Event>,
    pub stored: Vec<Stored>,
    #[serde(skip)]
    pub records: Vec<Record>,
    #[serde(skip)]
    ids: Vec<u64>,
    #[serde(skip)]
    links: BTreeMap<(usize, usize), Link>,
    /// The term and the last entry of the newest request that a voter has from a candidate.
    #[serde(skip)]
    requests: BTreeMap<(usize, usize), (u64, Position)>,
}

/// The messages from one node to another.
#[derive(Default)]
struct Link {
    sent: u64,
    /// The flight, the term and the content of each message that has not arrived, newest first.
    unreceived: VecDeque<(usize, u64, MessageSummary)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct State {
    pub at: f64,
    /// `None` while the node is down.
    pub role: Option<Role>,
    pub term: u64,
    pub vote: Option<usize>,
    /// The ids whose votes the node has received in this term. Without its own, a vote for itself
    /// is an abstention.
    pub granted: BTreeSet<u64>,
    pub leader: Option<usize>,
    pub commit: u64,
    /// The index before the first entry of the log.
    pub base: u64,
    pub last: u64,
    /// The first entry of each recent term in the log.
    pub terms: Vec<Position>,
    /// The number of voters in the node's configuration.
    pub voters: usize,
    pub is_voter: bool,
    pub is_learner: bool,
    /// The node has stopped outside of its configuration.
    pub is_removed: bool,
}

/// A message.
#[derive(Default, Serialize)]
pub struct Flight {
    pub from: usize,
    pub to: usize,
    pub sent: f64,
    /// `None` if the message is lost.
    pub received: Option<f64>,
    /// The number of the message on its link, from one.
    pub number: u64,
    pub label: &'static str,
    pub content: String,
    /// The kind under which the comparison counts the message.
    #[serde(skip)]
    pub kind: &'static str,
}

/// The faults that are in force from a time on.
#[derive(Clone, Default, Serialize)]
pub struct Faults {
    pub at: f64,
    /// The links that lose all messages, as sender and receiver.
    pub cut: BTreeSet<(usize, usize)>,
    pub paused: BTreeSet<usize>,
    pub slow: BTreeSet<usize>,
}

#[derive(Serialize)]
pub struct Event {
    pub at: f64,
    pub tone: Tone,
    pub text: String,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Tone {
    Plain,
    /// A step of the scene.
    Step,
    Good,
    Bad,
}

/// The content of the database outside of the group, from a time on.
#[derive(Serialize)]
pub struct Stored {
    pub at: f64,
    pub text: String,
    pub token: Option<u64>,
}

impl Film {
    /// Begins the film of the nodes with these ids. The long ids of real nodes are shortened.
    pub fn new(ids: BTreeSet<u64>) -> Self {
        let name = |id: &u64| match id {
            ..1000 => format!("N{id}"),
            _ => format!("{id:04x}")[..4].to_owned(),
        };
        Self {
            names: ids.iter().map(name).collect(),
            states: vec![Vec::new(); ids.len()],
            timers: vec![Vec::new(); ids.len()],
            faults: vec![Faults::default()],
            ids: ids.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Returns the page of HTML with the space-time diagram.
    pub fn diagram(&self) -> String {
        let mut run = SavedRun::default();
        run.title = self.title.clone();
        run.failure = self.failure.clone();
        run.records = self.records.clone();
        run.diagram(self.ids.iter().copied().zip(self.names.clone()).collect())
    }

    pub fn faults(&self) -> &Faults {
        self.faults.last().expect("a film begins with an empty set")
    }

    pub fn state(&self, node: usize, at: f64) -> State {
        self.states[node].iter().rfind(|state| state.at <= at).cloned().unwrap_or_default()
    }

    /// Returns the nodes that believe that they lead.
    pub fn leaders(&self, at: f64) -> Vec<usize> {
        let leads = |node: &usize| self.state(*node, at).role == Some(Role::Leader);
        (0..self.states.len()).filter(leads).collect()
    }

    /// Returns the first node whose state passes a test after a time, and that state.
    pub fn first(&self, after: f64, test: impl Fn(&State) -> bool) -> Option<(usize, &State)> {
        let firsts = self.states.iter().enumerate().filter_map(|(node, states)| {
            Some((node, states.iter().find(|state| state.at > after && test(state))?))
        });
        firsts.min_by(|(_, one), (_, other)| one.at.total_cmp(&other.at))
    }

    /// Returns the winner of the first election after a time.
    pub fn elected(&self, after: f64) -> Option<(usize, &State)> {
        let terms = self.leaders(after).into_iter().map(|node| self.state(node, after).term);
        let old = terms.max().unwrap_or(0);
        self.first(after, |state| state.role == Some(Role::Leader) && state.term > old)
    }

    /// Returns the index of the entry with this text in a log.
    pub fn index_of(&self, state: &State, label: &str) -> Option<u64> {
        (1..=state.last).find(|index| {
            let term = state.terms.iter().rfind(|first| first.1 <= *index).map_or(0, |it| it.0);
            self.labels.get(&key(Position(term, *index))).is_some_and(|it| it == label)
        })
    }
}

impl State {
    pub fn last_entry(&self) -> Position {
        Position(self.terms.last().map_or(0, |first| first.0), self.last)
    }
}

/// Returns the key of an entry in [`Film::labels`].
pub fn key(Position(term, index): Position) -> String {
    format!("{term}:{index}")
}

/// Converts nanoseconds, rounded to a microsecond.
pub fn millis(nanos: u64) -> f64 {
    (nanos / 1000) as f64 / 1000.0
}
