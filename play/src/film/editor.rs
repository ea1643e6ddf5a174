//! Makes a film from the records and the faults of a run.

use std::collections::{BTreeMap, VecDeque};

use kontiki_core::NodeId;
use kontiki_testkit::sim::Action;
use kontiki_testkit::trace::{
    EntryMark, MembersMark, MessageSummary, Persist, Position, Record, RecordKind, Role, SavedRun,
};

use super::{Cuts, Film, Flight, Kind, State, Tone, millis};

/// The number of terms that a state keeps of its log. The page shows fewer entries than that.
const TERMS_MAX: usize = 16;
/// The number of messages on a link that may still arrive. Older ones count as lost.
const IN_FLIGHT_MAX: usize = 256;

pub fn edit(run: &SavedRun, names: BTreeMap<u64, String>) -> Result<Film, String> {
    let label = |(at, text): &(Position, String)| (format!("{}:{}", at.0, at.1), text.clone());
    let film = Film {
        title: run.title.clone(),
        failure: run.failure.clone(),
        states: vec![Vec::new(); names.len()],
        labels: run.commands.iter().map(label).collect(),
        names: names.values().cloned().collect(),
        ..Film::default()
    };
    let mut editor = Editor { film, ids: names.into_keys().collect(), sent: BTreeMap::new() };
    let began = run.records.first().map_or(0, |record| record.at);
    let mut actions = run.actions.iter().peekable();
    for record in run.records.iter().map(Some).chain([None]) {
        let until = record.map_or(u64::MAX, |record| record.at);
        // An action precedes its effects, but not the start of the first nodes.
        while let Some((at, text)) = actions.next_if(|(at, _)| *at <= until && until > began) {
            editor.advance(at.saturating_sub(began));
            editor.on_action(text.parse().map_err(|reason| format!("invalid fault: {reason}"))?);
        }
        if let Some(record) = record {
            editor.advance(record.at.saturating_sub(began));
            editor.on_record(record);
        }
    }
    if let Some(line) = run.failure.as_ref().and_then(|text| text.lines().next()) {
        editor.film.tell(editor.film.end, Tone::Bad, format!("failure: {line}"));
    }
    editor.film.events.dedup_by(|one, other| one.at == other.at && one.text == other.text);
    Ok(editor.film)
}

struct Editor<'a> {
    /// The film so far. Its end is the present.
    film: Film,
    ids: Vec<u64>,
    sent: BTreeMap<(usize, usize), VecDeque<Sent<'a>>>,
}

/// The number, the term and the content of a message that has not arrived.
type Sent<'a> = (usize, u64, &'a MessageSummary);

impl<'a> Editor<'a> {
    fn advance(&mut self, nanos: u64) {
        self.film.end = self.film.end.max(millis(nanos));
    }

    fn node(&self, id: u64) -> Option<usize> {
        self.ids.binary_search(&id).ok()
    }

    fn on_record(&mut self, record: &'a Record) {
        let Some(node) = self.node(record.node) else { return };
        match &record.what {
            RecordKind::Send { to, term, says } => {
                let Some(to) = self.node(*to) else { return };
                let link = self.sent.entry((node, to)).or_default();
                link.push_front((self.film.flights.len(), *term, says));
                link.truncate(IN_FLIGHT_MAX);
                let (kind, label) = describe(says);
                let sent = self.film.end;
                let flight = Flight { from: node, to, sent, received: None, kind, label };
                self.film.flights.push(flight);
            }
            RecordKind::Receive { from, term, says } => {
                let link = self.node(*from).and_then(|from| self.sent.get_mut(&(from, node)));
                let Some(link) = link else { return };
                let found = link.iter().position(|sent| (sent.1, sent.2) == (*term, says));
                if let Some((flight, ..)) = found.and_then(|at| link.remove(at)) {
                    self.film.flights[flight].received = Some(self.film.end);
                }
            }
            what => {
                let mut state = self.film.states[node].last().cloned().unwrap_or_default();
                if let Some((tone, text)) = self.update(record.node, &mut state, what) {
                    let text = format!("{} {text}", self.film.names[node]);
                    self.film.tell(self.film.end, tone, text);
                }
                self.set(node, state);
            }
        }
    }

    /// Applies a record to the state of its node. Returns an event that the reader should know of.
    fn update(&self, id: u64, state: &mut State, what: &RecordKind) -> Option<(Tone, String)> {
        match what {
            RecordKind::Start(start) => {
                if state.term < start.hard_state.term {
                    // The records lack this term, so its vote is shown as it is stored.
                    state.campaigned = start.hard_state.term;
                }
                state.role = Some(Role::Follower);
                state.is_removed = false;
                state.term = start.hard_state.term;
                state.vote = start.hard_state.vote.and_then(|id| self.node(id));
                state.commit = start.hard_state.commit;
                state.leader = None;
                state.base = start.base.1;
                state.last = start.last.1;
                state.terms = start.terms[start.terms.len().saturating_sub(TERMS_MAX)..].to_vec();
                state.on_members(id, &start.members);
            }
            RecordKind::Crash => state.role = None,
            RecordKind::Stop => {
                state.role = None;
                state.is_removed = state.voters > 0 && !state.is_voter && !state.is_learner;
                let text = if state.is_removed { "is removed, and stops" } else { "stops" };
                return Some((Tone::Bad, text.into()));
            }
            RecordKind::Members(members) => state.on_members(id, members),
            RecordKind::Role { term, role, leader, .. } => {
                let was = state.role.replace(*role);
                state.vote = state.vote.filter(|_| state.term == *term);
                state.term = *term;
                state.leader = leader.and_then(|id| self.node(id));
                if matches!(role, Role::Candidate | Role::Leader) {
                    state.campaigned = *term;
                }
                return match (role, was) {
                    (Role::Leader, _) => Some((Tone::Good, format!("leads term {term}"))),
                    (Role::Candidate, _) => {
                        Some((Tone::Plain, format!("campaigns in term {term}")))
                    }
                    (Role::PreCandidate, _) => Some((Tone::Plain, "asks for pre-votes".into())),
                    (Role::Follower, Some(Role::Leader)) => Some((Tone::Bad, "steps down".into())),
                    (Role::Follower, _) => None,
                };
            }
            RecordKind::Persist(write) => {
                if let Some(hard_state) = write.hard_state {
                    state.vote = hard_state.vote.and_then(|id| self.node(id));
                }
                let dropped = write.truncate.filter(|last| *last < state.last);
                state.on_write(write);
                return dropped.map(|last| (Tone::Bad, format!("truncates its log after {last}")));
            }
            RecordKind::Commit { index } => {
                state.commit = *index;
                let leads = state.role == Some(Role::Leader);
                return leads.then(|| (Tone::Plain, format!("commits up to {index}")));
            }
            _ => {}
        }
        None
    }

    fn on_action(&mut self, action: Action) {
        let all: Vec<usize> =
            (0..self.ids.len()).filter(|node| !self.film.states[*node].is_empty()).collect();
        let nodes = |ids: &[NodeId]| -> Vec<usize> {
            ids.iter().filter_map(|id| self.node(id.get())).collect()
        };
        let mut links = self.film.cuts.last().map(|cuts| cuts.links.clone()).unwrap_or_default();
        match &action {
            Action::Cut((from, to)) => links.extend(pairs(&nodes(&[*from]), &nodes(&[*to]))),
            Action::HealLink((from, to)) => {
                links.retain(|link| !pairs(&nodes(&[*from]), &nodes(&[*to])).contains(link));
            }
            Action::Isolate(id) => links.extend(both_ways(&nodes(&[*id]), &all)),
            Action::Split(left, right) => links.extend(both_ways(&nodes(left), &nodes(right))),
            Action::Heal | Action::Calm => links.clear(),
            _ => {}
        }
        self.film.cuts.push(Cuts { at: self.film.end, links });
        for node in all {
            let mut state = self.film.states[node].last().cloned().unwrap_or_default();
            state.on_action(self.ids[node], &action);
            self.set(node, state);
        }
        self.film.tell(self.film.end, Tone::Step, sentence(&action));
    }

    fn set(&mut self, node: usize, mut state: State) {
        let states = &mut self.film.states[node];
        if states.last() != Some(&state) {
            state.at = self.film.end;
            states.pop_if(|last| last.at == state.at);
            states.push(state);
        }
    }
}

impl State {
    fn on_members(&mut self, id: u64, members: &MembersMark) {
        self.voters = members.voters.len();
        self.is_voter = members.voters.contains(&id) || members.outgoing.contains(&id);
        self.is_learner = members.learners.contains(&id);
    }

    fn on_write(&mut self, write: &Persist) {
        if let Some(last) = write.truncate {
            self.last = self.last.min(last);
            self.terms.retain(|first| first.1 <= last);
        }
        for &EntryMark(index, term, _) in &write.entries {
            self.last = index;
            if self.terms.last().is_none_or(|newest| newest.0 != term) {
                self.terms.push(Position(term, index));
            }
        }
        self.terms.drain(..self.terms.len().saturating_sub(TERMS_MAX));
        if let Some(snapshot) = write.snapshot {
            self.base = snapshot.base.1;
            self.last = self.last.max(self.base);
        }
    }

    fn on_action(&mut self, own: u64, action: &Action) {
        match *action {
            Action::Pause(id) if id.get() == own => self.is_paused = true,
            Action::Resume(id) | Action::Restart(id) | Action::Crash(id) | Action::PowerCut(id)
                if id.get() == own =>
            {
                self.is_paused = false;
            }
            Action::Slow(id, _) | Action::Stall(id) if id.get() == own => self.is_slow = true,
            Action::Work(id) if id.get() == own => self.is_slow = false,
            Action::Calm => {
                self.is_paused = false;
                self.is_slow = false;
            }
            _ => {}
        }
    }
}

fn pairs(from: &[usize], to: &[usize]) -> Vec<(usize, usize)> {
    from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))).collect()
}

fn both_ways(left: &[usize], right: &[usize]) -> Vec<(usize, usize)> {
    [pairs(left, right), pairs(right, left)].concat()
}

fn sentence(action: &Action) -> String {
    match action {
        Action::Crash(id) => format!("{id:?} crashes"),
        Action::PowerCut(id) => format!("{id:?} loses power"),
        Action::Restart(id) => format!("{id:?} restarts"),
        Action::Pause(id) => format!("{id:?} is paused"),
        Action::Resume(id) => format!("{id:?} resumes"),
        Action::Isolate(id) => format!("{id:?} is isolated"),
        Action::Campaign(id) => format!("the timer of {id:?} is cut short"),
        Action::Slow(id, ms) => format!("the disk of {id:?} takes {ms} ms more"),
        Action::Work(id) => format!("the disk of {id:?} is repaired"),
        Action::Cut((from, to)) => format!("link {from:?} → {to:?} is cut"),
        Action::HealLink((from, to)) => format!("link {from:?} → {to:?} is healed"),
        Action::Heal => "all links are healed".into(),
        Action::Calm => "all faults are repaired".into(),
        other => other.to_string(),
    }
}

fn describe(says: &MessageSummary) -> (Kind, &'static str) {
    use MessageSummary as Says;
    match says {
        Says::Heartbeat { .. } | Says::HeartbeatReply { .. } => (Kind::Heartbeat, ""),
        Says::PreVote { .. } => (Kind::Vote, "pre-vote?"),
        Says::Vote { .. } => (Kind::Vote, "vote?"),
        Says::PreVoteReply { granted, .. } | Says::VoteReply { granted } => match granted {
            true => (Kind::Vote, "yes"),
            false => (Kind::Rejection, "no"),
        },
        Says::TimeoutNow => (Kind::Vote, "take over"),
        Says::Append { .. } => (Kind::Append, "append"),
        Says::Accept { .. } => (Kind::Append, "ok"),
        Says::Reject { .. } => (Kind::Rejection, "mismatch"),
        Says::Commit { .. } => (Kind::Append, "commit"),
        Says::Read { .. } => (Kind::Request, "read"),
        Says::Propose { .. } | Says::Admin { .. } => (Kind::Request, "forward"),
        Says::ReadReply { .. } | Says::ProposeReply { .. } | Says::AdminReply { .. } => {
            (Kind::Request, "reply")
        }
    }
}
