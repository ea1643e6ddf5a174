//! Runs a scene on the simulator.

mod database;
mod map;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use kontiki_core::AdminRequest::Transfer;
use kontiki_core::TransferError::{Failed, InProgress, Lags};
use kontiki_core::{
    AdminRequest, Change, ChangeSet, Config, Entry, Envelope, Index, Instant, NewMember, NodeId,
    Payload, Refusal, RoleKind,
};
use kontiki_driver::RequestResult;
use kontiki_testkit::sim::{Action, Stepper};
use kontiki_testkit::trace::{Record, RecordKind, Resolution, Sink};

use crate::film::{Film, RECORDS_MAX, Tone, key, millis};
use crate::scene::{Scene, Step};
use map::Map;

/// The run of a scene.
pub struct Run {
    pub scene: Scene,
    pub film: Film,
    /// The writes, reads and requests to the leader, in the order of the scene.
    pub calls: Vec<Call>,
    cluster: Stepper<Map>,
    records: Receiver<Record>,
    unsent: Vec<database::Write>,
    /// The highest token of the writes that the database has taken.
    newest_token: u64,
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
    let mut run = Run::new(text.parse()?);
    let result = run.scene.steps.clone().into_iter().try_for_each(|(at, it)| run.perform(at, it));
    if run.film.records.len() > RECORDS_MAX {
        return Err(format!("the scene has over {RECORDS_MAX} events; end it earlier"));
    }
    run.film.finish("Scene".into(), result.err());
    Ok(run)
}

impl Run {
    fn new(scene: Scene) -> Self {
        let mut config = Config::new(NodeId::new(1).expect("not zero"));
        config.election_timeout = Duration::from_millis(scene.timeout_ms);
        config.heartbeat_interval = config.election_timeout / 10;
        config.pre_vote = scene.pre_vote;
        config.check_quorum = scene.check_quorum;
        config.check_invariants = false;
        let (sender, records) = mpsc::channel();
        // Ignore the error: the records of a finished run are not needed.
        let sink = Sink::new(move |record| drop(sender.send(record)));
        let Scene { founders, nodes, seed, latency_ms, .. } = scene;
        let mut cluster = Stepper::new(founders, seed, config, latency_ms, sink, Map::default);
        cluster.lose_if(is_dropped(&scene));
        let film = Film::new((1..=nodes).collect());
        Self {
            scene,
            cluster,
            records,
            film,
            calls: Vec::new(),
            unsent: Vec::new(),
            newest_token: 0,
        }
    }

    fn run_until(&mut self, ms: u64) -> Result<(), String> {
        let limit = Instant(0) + Duration::from_millis(ms);
        self.observe();
        loop {
            let until = self.deliver().map_or(limit, |due| due.min(limit));
            let has_stepped = self.cluster.step(until)?;
            self.observe();
            if !has_stepped && until == limit || self.film.records.len() > RECORDS_MAX {
                return Ok(());
            }
        }
    }

    fn perform(&mut self, ms: u64, step: Step) -> Result<(), String> {
        self.run_until(ms)?;
        match step {
            Step::Fault(action) => self.inject(ms, &action)?,
            Step::Write(id, text) => {
                let call = self.begin(format!("write {text} on {id:?}"), None);
                self.cluster.propose(id, call, text.into());
            }
            Step::Read(id, key) => {
                let call = self.begin(format!("read {key} on {id:?}"), Some((id, key)));
                self.cluster.read(id, call);
            }
            Step::Store(id, text) => self.store(id, &text),
            Step::Add(id) => {
                self.cluster.perform(Action::New(id));
                let member = NewMember { id, address: String::new() };
                self.ask_leader("add", id, change(Change::AddVoter(member)));
            }
            Step::Remove(id) => self.ask_leader("remove", id, change(Change::Remove(id))),
            Step::Transfer(id) => self.ask_leader("transfer to", id, Transfer(Some(id))),
            Step::Drop(from, to, number) => {
                let text = format!("message {number} on {from:?} → {to:?} is dropped");
                self.film.tell(Tone::Step, text);
            }
            Step::End => {}
        }
        Ok(())
    }

    fn inject(&mut self, ms: u64, action: &Action) -> Result<(), String> {
        use Action::{Campaign, Crash, Pause, PowerCut, Restart, Resume};
        let is_paused = |id: NodeId| self.film.faults().paused.contains(&(id.get() as usize - 1));
        let obstacle = match *action {
            Crash(id) | PowerCut(id) | Pause(id) | Resume(id) | Campaign(id)
                if self.cluster.raft(id).is_none() =>
            {
                Some("the node is down")
            }
            Pause(id) => is_paused(id).then_some("the node is paused"),
            Resume(id) => (!is_paused(id)).then_some("the node is not paused"),
            _ => None,
        };
        if let Some(reason) = obstacle {
            self.film.tell(Tone::Bad, format!("{action}: not executed, {reason}"));
            return Ok(());
        }
        if let Restart(id) = *action {
            self.cluster.perform(Crash(id));
        }
        if let Crash(id) | PowerCut(id) | Restart(id) = *action {
            self.unsent.retain(|write| write.node != id);
        }
        self.film.on_action(action);
        self.cluster.perform(action.clone());
        if let Campaign(id) = *action {
            // A follower's first timer only makes it give up on its leader.
            self.run_until(ms)?;
            if self.cluster.raft(id).is_some_and(|raft| raft.role() == RoleKind::Follower) {
                self.cluster.perform(action.clone());
            }
        }
        Ok(())
    }

    fn begin(&mut self, text: String, read: Option<(NodeId, String)>) -> u64 {
        self.film.tell(Tone::Step, text.clone());
        let (began, ended) = (self.film.end, self.scene.last_ms() as f64);
        self.calls.push(Call { text, began, ended, outcome: Outcome::Pending, read });
        self.calls.len() as u64 - 1
    }

    /// Sends a request about a node to the newest leader, or to a node that waits for one.
    fn ask_leader(&mut self, verb: &str, about: NodeId, request: AdminRequest) {
        let ids = (1..=self.scene.nodes).filter_map(NodeId::new);
        let rafts = ids.filter_map(|id| self.cluster.raft(id).filter(|_| self.cluster.is_up(id)));
        let best = rafts.max_by_key(|raft| (raft.role() == RoleKind::Leader, raft.term()));
        let id = best.map_or(about, |raft| raft.id());
        let call = self.begin(format!("{verb} {about:?}"), None);
        self.cluster.admin(id, call, request);
    }

    /// Films the records of the last event, and the facts that records do not contain.
    fn observe(&mut self) {
        let film = &mut self.film;
        film.advance(self.cluster.now().0);
        // The node of each write that another entry has replaced.
        let mut replaced = Vec::new();
        for record in self.records.try_iter() {
            if let RecordKind::Resolve { count, outcome: Resolution::Superseded } = record.what {
                replaced.extend(std::iter::repeat_n(record.node, count as usize));
            }
            film.on_record(record);
        }
        for (id, timers) in (1..).filter_map(NodeId::new).zip(&mut film.timers) {
            let Some(raft) = self.cluster.raft(id) else { continue };
            if raft.role() != RoleKind::Leader {
                let due = self.cluster.deadline(id).map(|due| millis(due.0));
                let due = due.filter(|due| timers.last().is_none_or(|[_, last]| last != due));
                timers.extend(due.map(|due| [film.end, due]));
                continue;
            }
            let indexes = (1..=raft.last().index.0).rev().map(Index);
            let entry = |at| raft.recent_entries(at, at, 1)?.iter().next().cloned();
            for entry in indexes.map_while(entry) {
                if film.labels.insert(key(entry.position().into()), label(&entry)).is_some() {
                    break;
                }
            }
        }
        for (number, result) in self.cluster.take_ended() {
            if matches!(result, Err(RequestResult::Superseded)) {
                replaced.pop(); // The write has no time left for a retry.
            }
            let call = &mut self.calls[number as usize];
            let value = call.read.as_ref().and_then(|(id, key)| {
                let value = self.cluster.look(*id, |map| map.values.get(key).cloned())?;
                Some(value.unwrap_or_else(|| "no value".into()))
            });
            call.ended = film.end;
            call.outcome = result.map_or_else(|it| outcome(it, value), |_| Outcome::Executed(None));
            let is_executed = matches!(call.outcome, Outcome::Executed(_));
            let tone = if is_executed { Tone::Good } else { Tone::Bad };
            film.tell(tone, format!("{}: {}", call.text, call.outcome.text()));
        }
        for node in replaced {
            let text =
                format!("N{node} proposes a write again, because another entry has replaced it");
            film.tell(Tone::Plain, text);
        }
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

/// Returns a function that counts the messages of each link, and selects those that the scene drops.
fn is_dropped(scene: &Scene) -> impl FnMut(&Envelope) -> bool + use<> {
    let dropped = scene.steps.iter().filter_map(|(_, step)| match *step {
        Step::Drop(from, to, number) => Some((from, to, number)),
        _ => None,
    });
    let dropped: BTreeSet<_> = dropped.collect();
    let mut sent = BTreeMap::new();
    move |&Envelope { from, to, .. }| {
        let number = sent.entry((from, to)).or_insert(0);
        *number += 1;
        dropped.contains(&(from, to, *number))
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
