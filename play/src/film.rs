//! A film is a run as the page shows it: the states of the nodes over time, the messages between
//! them, and a list of events. Times are in milliseconds, and nodes are counted from zero.

mod editor;

use std::collections::{BTreeMap, BTreeSet};

use kontiki_testkit::trace::{Position, Role, SavedRun};
use serde::Serialize;

/// The most trace records of a film. The test kit saves as many.
pub const RECORDS_MAX: usize = 200_000;
const NODES_MAX: usize = 16;

#[derive(Default, Serialize)]
pub struct Film {
    pub title: String,
    pub failure: Option<String>,
    pub names: Vec<String>,
    pub end: f64,
    /// The states of each node. A node that is added later has none before that.
    pub states: Vec<Vec<State>>,
    /// The start and the end of each election timer of each node. Traces have none.
    pub timers: Vec<Vec<[f64; 2]>>,
    /// The text of each entry, by `term:index`.
    pub labels: BTreeMap<String, String>,
    pub flights: Vec<Flight>,
    pub cuts: Vec<Cuts>,
    pub events: Vec<Event>,
    pub stored: Vec<Stored>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct State {
    pub at: f64,
    /// `None` while the node is down.
    pub role: Option<Role>,
    pub term: u64,
    pub vote: Option<usize>,
    /// The last term in which the node campaigned. In another, a vote for itself is an abstention.
    pub campaigned: u64,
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
    pub is_paused: bool,
    pub is_slow: bool,
}

/// A message.
#[derive(Serialize)]
pub struct Flight {
    pub from: usize,
    pub to: usize,
    pub sent: f64,
    /// `None` if the message is lost.
    pub received: Option<f64>,
    pub kind: Kind,
    pub label: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Heartbeat,
    Vote,
    Append,
    Rejection,
    Request,
}

/// The links that lose all messages from a time on, as sender and receiver.
#[derive(Clone, Default, Serialize)]
pub struct Cuts {
    pub at: f64,
    pub links: BTreeSet<(usize, usize)>,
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
    pub fn of(run: &SavedRun) -> Result<Self, String> {
        let names = names(run);
        if names.len() > NODES_MAX {
            return Err(format!("the trace has over {NODES_MAX} nodes; pass that of one group"));
        }
        editor::edit(run, names)
    }

    pub fn tell(&mut self, at: f64, tone: Tone, text: String) {
        self.events.push(Event { at, tone, text });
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
            self.labels.get(&format!("{term}:{index}")).is_some_and(|it| it == label)
        })
    }
}

/// Returns the name of each node by its id. The long ids of real nodes are shortened.
pub fn names(run: &SavedRun) -> BTreeMap<u64, String> {
    let ids: BTreeSet<u64> = run.records.iter().map(|record| record.node).collect();
    let name = |id| if id < 1000 { format!("N{id}") } else { format!("{id:04x}")[..4].to_owned() };
    ids.into_iter().map(|id| (id, name(id))).collect()
}

/// Converts nanoseconds, rounded to a microsecond.
pub fn millis(nanos: u64) -> f64 {
    (nanos / 1000) as f64 / 1000.0
}
