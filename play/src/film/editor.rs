//! Adds the records and the faults of a run to its film, in the order of their times.

use std::collections::BTreeSet;

use kontiki_core::NodeId;
use kontiki_testkit::sim::Action;
use kontiki_testkit::trace::{
    EntryMark, MembersMark, MessageSummary as Says, Persist, Position, Record, RecordKind, Role,
};

use super::{Event, Faults, Film, Flight, State, Tone, message, millis};

/// The number of terms that a state keeps of its log. The page shows fewer entries than that.
const TERMS_MAX: usize = 16;
/// The number of messages on a link that may still arrive. Older ones count as lost.
const IN_FLIGHT_MAX: usize = 256;

impl Film {
    pub fn advance(&mut self, nanos: u64) {
        self.end = self.end.max(millis(nanos));
    }

    pub fn tell(&mut self, tone: Tone, text: String) {
        self.events.push(Event { at: self.end, tone, text });
    }

    pub fn set(&mut self, node: usize, state: State) {
        let states = &mut self.states[node];
        if states.last() != Some(&state) {
            states.pop_if(|last| last.at == self.end);
            states.push(State { at: self.end, ..state });
        }
    }

    pub fn on_record(&mut self, record: Record) {
        let Some(node) = self.node(record.node) else { return };
        self.on_message(node, &record.what);
        let mut state = self.state(node, self.end);
        if let Some((tone, text)) = self.update(record.node, &mut state, &record.what) {
            self.tell(tone, format!("{} {text}", self.names[node]));
        }
        self.set(node, state);
        self.records.push(record);
    }

    pub fn finish(&mut self, title: String, failure: Option<String>) {
        if let Some(line) = failure.as_ref().and_then(|text| text.lines().next()) {
            self.tell(Tone::Bad, format!("failure: {line}"));
        }
        self.title = title;
        self.failure = failure;
    }

    pub fn on_action(&mut self, action: &Action) {
        // A node without records is not drawn.
        let node = |id: &NodeId| self.node(id.get()).unwrap_or(usize::MAX);
        let nodes = |ids: &[NodeId]| ids.iter().map(node).collect();
        let present = (0..self.ids.len()).filter(|node| !self.states[*node].is_empty());
        let mut faults = self.faults().clone();
        match action {
            Action::Cut((from, to)) => _ = faults.cut.insert((node(from), node(to))),
            Action::HealLink((from, to)) => _ = faults.cut.remove(&(node(from), node(to))),
            Action::Isolate(id) => faults.split(nodes(&[*id]), present.collect()),
            Action::Split(left, right) => faults.split(nodes(left), nodes(right)),
            Action::Heal => faults.cut.clear(),
            Action::Pause(id) => _ = faults.paused.insert(node(id)),
            Action::Resume(id) | Action::Restart(id) | Action::Crash(id) | Action::PowerCut(id) => {
                faults.paused.remove(&node(id));
            }
            Action::Slow(id, _) | Action::Stall(id) => _ = faults.slow.insert(node(id)),
            Action::Work(id) => _ = faults.slow.remove(&node(id)),
            Action::Calm => faults = Faults::default(),
            _ => {}
        }
        self.faults.push(Faults { at: self.end, ..faults });
        self.tell(Tone::Step, sentence(action));
    }

    fn node(&self, id: u64) -> Option<usize> {
        self.ids.binary_search(&id).ok()
    }

    /// Begins a flight, or ends the one that matches.
    fn on_message(&mut self, node: usize, what: &RecordKind) -> Option<()> {
        if let RecordKind::Send { to, term, says } = what {
            let to = self.node(*to)?;
            let link = self.links.entry((node, to)).or_default();
            link.sent += 1;
            link.unreceived.push_front((self.flights.len(), *term, says.clone()));
            link.unreceived.truncate(IN_FLIGHT_MAX);
            self.flights.push(Flight {
                from: node,
                to,
                sent: self.end,
                received: None,
                number: link.sent,
                label: message::label(says),
                content: message::content(*term, says),
                kind: message::kind(says),
            });
        } else if let RecordKind::Receive { from, term, says } = what {
            let from = self.node(*from)?;
            if let Says::Vote { last, .. } = says {
                self.requests.insert((from, node), (*term, *last));
            }
            let link = &mut self.links.get_mut(&(from, node))?.unreceived;
            let found = link.iter().position(|sent| (sent.1, &sent.2) == (*term, says))?;
            self.flights[link.remove(found)?.0].received = Some(self.end);
        }
        None
    }

    /// Applies a record to the state of its node. Returns an event that the reader should know of.
    fn update(&self, id: u64, state: &mut State, what: &RecordKind) -> Option<(Tone, String)> {
        match what {
            RecordKind::Start(start) => {
                if state.term != start.hard_state.term {
                    // The records lack this term, so its vote is shown as it is stored.
                    state.granted = [id].into();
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
                if std::mem::replace(&mut state.term, *term) != *term {
                    state.vote = None;
                    state.granted.clear();
                }
                state.leader = leader.and_then(|id| self.node(id));
                state.granted.extend(matches!(role, Role::Candidate | Role::Leader).then_some(id));
                return Some(match role {
                    Role::Leader => (Tone::Good, format!("leads term {term}")),
                    Role::Candidate => (Tone::Plain, format!("campaigns in term {term}")),
                    Role::PreCandidate => (Tone::Plain, "asks for pre-votes".into()),
                    Role::Follower if was == Some(Role::Leader) => (Tone::Bad, "steps down".into()),
                    Role::Follower => return None,
                });
            }
            RecordKind::Receive { from, term, says: Says::VoteReply { granted: true } } => {
                state.granted.extend((*term == state.term).then_some(from));
            }
            RecordKind::Send { to, term, says: Says::VoteReply { granted: false } } => {
                let candidate = self.node(*to)?;
                let (asked, last) = *self.requests.get(&(candidate, self.node(id)?))?;
                // The record of a new term may follow that of the reply.
                let vote = state.vote.filter(|_| state.term == *term);
                let reason =
                    message::refusal(&State { term: *term, vote, ..state.clone() }, asked, last);
                let text = format!("refuses to vote for {}: {reason}", self.names[candidate]);
                return Some((Tone::Bad, text));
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
}

impl Faults {
    fn split(&mut self, left: BTreeSet<usize>, right: BTreeSet<usize>) {
        for one in left {
            self.cut.extend(right.iter().flat_map(|other| [(one, *other), (*other, one)]));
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
