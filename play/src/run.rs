//! Runs a scene on the simulator.

mod database;
mod map;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use kontiki_core::TransferError::{Failed, InProgress, Lags};
use kontiki_core::{
    AdminRequest, Change, ChangeSet, Config, Entry, Index, Instant, NewMember, NodeId, Payload,
    Refusal, RoleKind,
};
use kontiki_driver::RequestResult;
use kontiki_testkit::sim::{Action, Stepper};
use kontiki_testkit::trace::{Position, Record, SavedRun, Sink};

use crate::film::{Film, RECORDS_MAX, Tone, millis};
use crate::scene::{Scene, Step};
use database::Database;
use map::Map;

/// A scene that has been run.
pub struct Run {
    pub saved: SavedRun,
    pub film: Film,
    /// The writes, reads and requests to the leader, in the order of the scene.
    pub calls: Vec<Call>,
}

pub struct Call {
    pub text: String,
    pub began: f64,
    /// The end of the call, or of the scene while the call is pending.
    pub ended: f64,
    pub outcome: Outcome,
    /// The node and the key of a read.
    read: Option<(NodeId, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Pending,
    /// Executed; a read has a value.
    Executed(Option<String>),
    NotExecuted(String),
    Unknown,
}

/// Parses a scene and runs it. A violated rule ends the film, as its failure.
pub fn run(text: &str) -> Result<Run, String> {
    let scene: Scene = text.parse()?;
    let mut runner = Runner::new(&scene);
    let mut steps = scene.steps.iter();
    let failure = steps
        .try_for_each(|(at, step)| runner.run_until(*at).and_then(|()| runner.perform(*at, step)))
        .and_then(|()| runner.run_until(scene.end_ms));
    if runner.saved.records.len() > RECORDS_MAX {
        return Err(format!("the scene has over {RECORDS_MAX} events; end it earlier"));
    }
    runner.saved.failure = failure.err();
    runner.finish()
}

struct Runner {
    cluster: Stepper<Map>,
    nodes: Vec<NodeId>,
    paused: BTreeSet<NodeId>,
    records: Receiver<Record>,
    saved: SavedRun,
    labels: BTreeMap<Position, String>,
    timers: Vec<Vec<[f64; 2]>>,
    calls: Vec<Call>,
    database: Database,
}

impl Runner {
    fn new(scene: &Scene) -> Self {
        let nodes: Vec<NodeId> = (1..=scene.nodes).filter_map(NodeId::new).collect();
        let mut config = Config::new(nodes[0]);
        config.election_timeout = Duration::from_millis(scene.timeout_ms);
        config.heartbeat_interval = config.election_timeout / 10;
        config.pre_vote = scene.pre_vote;
        config.check_quorum = scene.check_quorum;
        config.check_invariants = false;
        let (sender, records) = mpsc::channel();
        // Ignore the error: the records of a finished run are not needed.
        let sink = Sink::new(move |record| drop(sender.send(record)));
        let Scene { seed, latency_ms, fencing, .. } = *scene;
        Self {
            cluster: Stepper::new(scene.nodes, seed, config, latency_ms, sink, Map::default),
            nodes,
            paused: BTreeSet::new(),
            records,
            saved: SavedRun::default(),
            labels: BTreeMap::new(),
            timers: Vec::new(),
            calls: Vec::new(),
            database: Database { fencing, ..Database::default() },
        }
    }

    fn run_until(&mut self, ms: u64) -> Result<(), String> {
        let limit = Instant(0) + Duration::from_millis(ms);
        loop {
            self.observe();
            let until = self.database.deliver(&self.cluster).map_or(limit, |due| due.min(limit));
            let is_done = !self.cluster.step(until)? && until == limit;
            if is_done || self.saved.records.len() > RECORDS_MAX {
                return Ok(());
            }
        }
    }

    fn perform(&mut self, ms: u64, step: &Step) -> Result<(), String> {
        match step.clone() {
            Step::Fault(action) => self.inject(ms, action)?,
            Step::Write(id, text) => {
                let call = self.begin(format!("write {text} on {id:?}"), None);
                self.cluster.propose(id, call, text.into());
            }
            Step::Read(id, key) => {
                let call = self.begin(format!("read {key} on {id:?}"), Some((id, key)));
                self.cluster.read(id, call);
            }
            Step::Store(id, text) => self.database.begin(&self.cluster, id, text),
            Step::Add(id) => {
                self.nodes.push(id);
                self.cluster.perform(Action::New(id));
                let member = NewMember { id, address: String::new() };
                self.ask_leader(format!("add {id:?}"), change(Change::AddVoter(member)));
            }
            Step::Remove(id) => {
                self.ask_leader(format!("remove {id:?}"), change(Change::Remove(id)))
            }
            Step::Transfer(id) => {
                self.ask_leader(format!("transfer to {id:?}"), AdminRequest::Transfer(Some(id)));
            }
            Step::End => {}
        }
        Ok(())
    }

    fn inject(&mut self, ms: u64, action: Action) -> Result<(), String> {
        use Action::{Campaign, Crash, Pause, PowerCut, Restart, Resume};
        let obstacle = match action {
            Crash(id) | PowerCut(id) | Pause(id) | Resume(id) | Campaign(id)
                if self.cluster.raft(id).is_none() =>
            {
                Some("the node is down")
            }
            Pause(id) => (!self.paused.insert(id)).then_some("the node is paused"),
            Resume(id) => (!self.paused.remove(&id)).then_some("the node is not paused"),
            _ => None,
        };
        if let Some(reason) = obstacle {
            let call = self.begin(action.to_string(), None);
            self.calls[call as usize].outcome = Outcome::NotExecuted(reason.into());
            return Ok(());
        }
        if let Restart(id) = action {
            self.cluster.perform(Crash(id));
        }
        if let Crash(id) | PowerCut(id) | Restart(id) = action {
            self.database.unsent.retain(|write| write.node != id);
            self.paused.remove(&id);
        }
        self.saved.actions.push((self.cluster.now().0, action.to_string()));
        self.cluster.perform(action.clone());
        if let Campaign(id) = action {
            // A follower's first timer only makes it give up on its leader.
            self.run_until(ms)?;
            if self.cluster.raft(id).is_some_and(|raft| raft.role() == RoleKind::Follower) {
                self.cluster.perform(action);
            }
        }
        Ok(())
    }

    fn begin(&mut self, text: String, read: Option<(NodeId, String)>) -> u64 {
        let began = millis(self.cluster.now().0);
        self.calls.push(Call { text, began, ended: began, outcome: Outcome::Pending, read });
        self.calls.len() as u64 - 1
    }

    /// Sends a request to the newest leader, or to a node that waits for one.
    fn ask_leader(&mut self, text: String, request: AdminRequest) {
        let up = self.nodes.iter().filter(|id| self.cluster.is_up(**id));
        let rafts = up.filter_map(|id| self.cluster.raft(*id));
        let best = rafts.max_by_key(|raft| (raft.role() == RoleKind::Leader, raft.term()));
        let id = best.map_or(self.nodes[0], |raft| raft.id());
        let call = self.begin(text, None);
        self.cluster.admin(id, call, request);
    }

    /// Collects the records of the last event, and the facts that records do not contain.
    fn observe(&mut self) {
        let now = millis(self.cluster.now().0);
        self.saved.records.extend(self.records.try_iter());
        self.timers.resize(self.nodes.len(), Vec::new());
        for (id, timers) in self.nodes.iter().zip(&mut self.timers) {
            let Some(raft) = self.cluster.raft(*id) else { continue };
            if raft.role() != RoleKind::Leader {
                let due = self.cluster.deadline(*id).map(|due| millis(due.0));
                let is_new = |due: &f64| timers.last().is_none_or(|[_, last]| last != due);
                let timer = due.filter(is_new).map(|due| [now, due]);
                timers.extend(timer);
            } else if !self.labels.contains_key(&raft.last().into()) {
                let indexes = (1..=raft.last().index.0).rev().map(Index);
                let entries =
                    indexes.map_while(|at| raft.recent_entries(at, at, 1)?.iter().next().cloned());
                for entry in entries {
                    if self.labels.insert(entry.position().into(), label(&entry)).is_some() {
                        break;
                    }
                }
            }
        }
        for (number, result) in self.cluster.take_ended() {
            let call = &mut self.calls[number as usize];
            let value = call.read.as_ref().and_then(|(id, key)| {
                let value = self.cluster.look(*id, |map| map.values.get(key).cloned())?;
                Some(value.unwrap_or_else(|| "no value".into()))
            });
            call.ended = now;
            call.outcome = result.map_or_else(|it| outcome(it, value), |_| Outcome::Executed(None));
        }
    }

    fn finish(mut self) -> Result<Run, String> {
        self.saved.title = "Scene".into();
        self.saved.commands = self.labels.into_iter().collect();
        let mut film = Film::of(&self.saved)?;
        film.end = millis(self.cluster.now().0);
        film.timers = self.timers;
        for call in &mut self.calls {
            film.tell(call.began, Tone::Step, call.text.clone());
            let tone = match call.outcome {
                Outcome::Executed(_) => Tone::Good,
                Outcome::NotExecuted(_) | Outcome::Unknown => Tone::Bad,
                Outcome::Pending => {
                    call.ended = film.end;
                    continue;
                }
            };
            film.tell(call.ended, tone, format!("{}: {}", call.text, call.outcome.text()));
        }
        self.database.notes.into_iter().for_each(|(at, tone, text)| film.tell(at, tone, text));
        film.stored = self.database.writes;
        film.events.sort_by(|one, other| one.at.total_cmp(&other.at));
        Ok(Run { saved: self.saved, film, calls: self.calls })
    }
}

impl Outcome {
    pub fn text(&self) -> String {
        match self {
            Self::Pending => "still pending".into(),
            Self::Executed(None) => "executed".into(),
            Self::Executed(Some(value)) => format!("returns {value}"),
            Self::NotExecuted(reason) => format!("not executed, {reason}"),
            Self::Unknown => "outcome unknown".into(),
        }
    }
}

fn outcome(result: RequestResult, value: Option<String>) -> Outcome {
    Outcome::NotExecuted(match result {
        RequestResult::Unknown => return Outcome::Unknown,
        RequestResult::Superseded => "another entry took its place".into(),
        RequestResult::Stopped => "the node is down".into(),
        RequestResult::Refused(Refusal::NotLeader { .. }) => "no leader was reached".into(),
        RequestResult::Refused(Refusal::Change(error)) => error.to_string(),
        RequestResult::Refused(Refusal::Transfer(Lags(id))) => format!("{id:?} does not keep up"),
        RequestResult::Refused(Refusal::Transfer(Failed(id))) => format!("{id:?} has not won"),
        RequestResult::Refused(Refusal::Transfer(InProgress) | Refusal::Transferring) => {
            "a leadership transfer is in progress".into()
        }
        RequestResult::Refused(Refusal::Transfer(_)) => "the node is not a voter".into(),
        RequestResult::Refused(refusal) => format!("{refusal:?}"),
        _ => return Outcome::Executed(value),
    })
}

fn change(change: Change) -> AdminRequest {
    AdminRequest::Change(ChangeSet { changes: vec![change], expected: None, force: false })
}

fn label(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Empty => "no-op".into(),
        Payload::Membership(_) => "config".into(),
        Payload::Command(bytes) => String::from_utf8_lossy(bytes).into_owned(),
    }
}
