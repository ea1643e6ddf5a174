//! The state space: states and the transitions between them.
//!
//! ```text
//!   state = for each node (its own state, its inbox), the record, the used limits
//!   (node, action) ── executed once by the core ──▶ (new node state, packets, facts)
//! ```

mod work;

use super::action::{Action, Cost, Packet};
use super::bounds::{Bounds, Counting};
use super::intern::{Map, Pool};
use super::local::{Local, Timing};
use super::names::Names;
use super::network::{Network, Receiver};
use super::record::{self, Record};
use super::rules::Facts;
use super::text::Text;
use crate::hunt::catch;

/// The largest number of nodes in a group.
pub(super) const NODES_MAX: usize = 5;

/// A state of the whole group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) nodes: [NodeSlot; NODES_MAX],
    pub(super) record: u32,
    /// The number of actions of each limited kind so far, four bits each.
    pub(super) spent: u64,
}

/// The state of a node and its inbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeSlot {
    pub(super) local: u32,
    pub(super) inbox: u32,
}

/// The effect of an action on one node.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) timing: Timing,
    local: u32,
    facts: u32,
    /// The range of its packets in `Space::sent`.
    sent: (u32, u32),
}

/// An action with its node and timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transition {
    pub(super) node: usize,
    pub(super) action: Action,
    pub(super) timing: Timing,
}

/// A violated rule.
#[derive(Clone, Debug)]
pub(super) struct RuleViolation {
    pub(super) by: Transition,
    pub(super) rule: String,
}

/// A transition to another state.
#[derive(Clone, Copy, Debug)]
pub(super) struct SuccessorId {
    node: usize,
    step: u32,
    /// The number of the action among all that are possible in the state.
    pub(super) ordinal: u32,
}

/// A range of `Space::steps`.
type Steps = (u32, u32);

const VIOLATION: u32 = u32::MAX;

/// All distinct parts of states and all transitions found so far.
#[derive(Debug)]
pub(super) struct Space<'a> {
    pub(super) bounds: &'a Bounds,
    names: Names,
    /// The limits do not apply yet, because the initial state is being prepared.
    pub(super) is_opening: bool,
    pub(super) locals: Pool<Local>,
    /// The durable term of each node state.
    terms: Vec<u64>,
    network: Network,
    records: Pool<Record>,
    facts: Vec<Facts>,
    facts_numbers: Map<Facts, u32>,
    steps: Vec<Step>,
    sent: Vec<u32>,
    rules: Vec<String>,
    /// The steps of a node that receives a packet.
    received: Map<(u32, u32), Steps>,
    read: Map<(u32, u32), Steps>,
    /// The other steps of a node.
    own: Map<u32, Steps>,
    /// The steps of a node with an inbox, as a range of `edges`.
    pairs: Map<(u32, u32), (u32, u32)>,
    edges: Vec<u32>,
    recorded: Map<(u32, u32), u32>,
    text: Text,
}

impl<'a> Space<'a> {
    pub(super) fn new(bounds: &'a Bounds) -> Self {
        let free = if bounds.symmetry { bounds.founders as u8 } else { 1 };
        let names = Names::new(bounds.nodes(), free);
        Self {
            bounds,
            names,
            is_opening: true,
            locals: Pool::default(),
            terms: Vec::new(),
            network: Network::default(),
            records: Pool::default(),
            facts: Vec::new(),
            facts_numbers: Map::default(),
            steps: Vec::new(),
            sent: Vec::new(),
            rules: Vec::new(),
            received: Map::default(),
            read: Map::default(),
            own: Map::default(),
            pairs: Map::default(),
            edges: Vec::new(),
            recorded: Map::default(),
            text: Text::default(),
        }
    }

    /// Returns the state before the initial actions.
    pub(super) fn root(&mut self, counting: Counting) -> State {
        let inbox = self.network.inbox(Vec::new(), self.names.len());
        let mut nodes = [NodeSlot::default(); NODES_MAX];
        for (place, number) in nodes.iter_mut().zip(1..=self.bounds.nodes() as u64) {
            let local = self.local(Local::new(self.bounds, counting, number));
            *place = NodeSlot { local, inbox };
        }
        let record = self.records.number(Record::default(), self.names.all(), &mut self.text);
        State { nodes, record, spent: 0 }
    }

    /// Returns the numbers of distinct node states, packets and steps.
    pub(super) fn sizes(&self) -> (usize, usize, usize) {
        (self.locals.len(), self.network.packets.len(), self.steps.len())
    }

    pub(super) fn local_at(&self, state: &State, node: usize) -> &Local {
        self.locals.get(state.nodes[node].local)
    }

    pub(super) fn inbox_of(&self, state: &State, node: usize) -> &[u32] {
        self.network.inboxes.get(state.nodes[node].inbox)
    }

    /// Returns the fingerprint of a state, which is equal for states that count as equal.
    pub(super) fn fingerprint(&self, state: &State) -> u64 {
        let names = self.names.len();
        let mut nodes = [&[] as &[u64]; 2 * NODES_MAX];
        for (pair, place) in nodes.chunks_mut(2).zip(&state.nodes[..self.bounds.nodes()]) {
            pair[0] = self.locals.prints(place.local, names);
            pair[1] = self.network.inboxes.prints(place.inbox, names);
        }
        let record = self.records.prints(state.record, names);
        self.names.fingerprint(&nodes, record, state.spent)
    }

    /// Calls `visit` with every state that one action leads to.
    pub(super) fn successors(
        &mut self,
        state: &State,
        mut visit: impl FnMut(&Self, SuccessorId, State),
    ) -> Result<(), RuleViolation> {
        let mut ordinal = 0;
        for node in 0..self.bounds.nodes() {
            let (start, end) = self.edges_of(state.nodes[node]);
            let mut go = |space: &mut Self, step: u32| {
                if let Some(next) = space.follow(state, node, step)? {
                    visit(space, SuccessorId { node, step, ordinal }, next);
                }
                ordinal += 1;
                Ok(())
            };
            for edge in start..end {
                let step = self.edges[edge as usize];
                go(self, step)?;
            }
            if self.bounds.reads > 0 && self.local_at(state, node).can_read() {
                let floor = self.records.get(state.record).committed();
                let (start, end) = self.read_steps(state.nodes[node].local, floor);
                for step in start..end {
                    go(self, step)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the action with this number in `state`, and the state that it leads to.
    pub(super) fn successor(&mut self, state: &State, ordinal: u32) -> Option<(Transition, State)> {
        let mut found = None;
        let all = self.successors(state, |space, successor, next| {
            if successor.ordinal == ordinal {
                let Step { action, timing, .. } = space.steps[successor.step as usize];
                found = Some((Transition { node: successor.node, action, timing }, next));
            }
        });
        drop(all); // The search reports violations of later actions.
        found
    }

    /// Performs an action. Returns `None` if it changes nothing.
    pub(super) fn perform(
        &mut self,
        state: &State,
        node: usize,
        action: Action,
    ) -> Result<Option<State>, RuleViolation> {
        let local = state.nodes[node].local;
        let (start, end) = match action {
            Action::Receive(packet) => self.received_steps(local, packet),
            _ => self.own_steps(local),
        };
        match (start..end).find(|&step| self.steps[step as usize].action == action) {
            Some(step) => self.follow(state, node, step),
            None => Ok(None),
        }
    }

    fn follow(
        &mut self,
        state: &State,
        node: usize,
        step: u32,
    ) -> Result<Option<State>, RuleViolation> {
        let Step { action, timing, local, facts, sent } = self.steps[step as usize];
        let Some(spent) = self.spend(state.spent, action, timing) else { return Ok(None) };
        let broken = |rule: String| RuleViolation { by: Transition { node, action, timing }, rule };
        if facts == VIOLATION {
            return Err(broken(self.rules[local as usize].clone()));
        }
        let mut next = State { spent, ..*state };
        next.nodes[node].local = local;
        if let (Action::Receive(packet), false) = (action, self.bounds.repeats) {
            let (names, place) = (self.names.len(), &mut next.nodes[node]);
            place.inbox = self.network.without(place.inbox, packet, names);
        }
        let (before, after) = (self.settled(state), self.settled(&next));
        if before == after {
            self.prune(&mut next.nodes[node], after);
        } else {
            for place in &mut next.nodes[..self.bounds.nodes()] {
                self.prune(place, after);
            }
        }
        for at in sent.0..sent.1 {
            let packet = self.sent[at as usize];
            let to = self.network.packets.get(packet).to().get() as usize - 1;
            if to < self.bounds.nodes() {
                let receiver = self.receiver(next.nodes[to], after);
                let place = &mut next.nodes[to];
                place.inbox = self.network.with(place.inbox, packet, receiver);
            }
        }
        if facts != 0 {
            next.record = self.note(state, &next, node, facts).map_err(broken)?;
        }
        Ok((next != *state).then_some(next))
    }

    fn spend(&self, mut spent: u64, action: Action, timing: Timing) -> Option<u64> {
        if self.is_opening {
            return Some(spent);
        }
        let stall = (timing == Timing::Stalled).then_some(Cost::Stall);
        for cost in [action.cost(), stall].into_iter().flatten() {
            if cost == Cost::Timeout && self.bounds.timeouts.is_none() {
                continue;
            }
            let shift = 4 * cost as u32;
            let already = spent >> shift & 15;
            // Membership changes are requested in order.
            let is_next = if let Action::Change(number) = action {
                already == u64::from(number)
            } else {
                true
            };
            if already >= u64::from(self.bounds.most(cost)) || !(is_next || cost == Cost::Stall) {
                return None;
            }
            spent += 1 << shift;
        }
        Some(spent)
    }

    /// Checks the facts of a step and returns the new record.
    fn note(
        &mut self,
        state: &State,
        next: &State,
        node: usize,
        facts: u32,
    ) -> Result<u32, String> {
        let (before, key) = (self.records.get(state.record), (state.record, facts));
        let noted = &self.facts[facts as usize];
        if noted.wrote || !noted.commits.is_empty() {
            let locals: Vec<&Local> =
                (0..self.bounds.nodes()).map(|at| self.local_at(next, at)).collect();
            let known = before.committed();
            catch(|| record::check_group(&locals, node, noted, known))?;
        }
        if let Some(&known) = self.recorded.get(&key) {
            return Ok(known);
        }
        let after = catch(|| before.after(noted))?;
        let number = self.records.number(after, self.names.all(), &mut self.text);
        self.recorded.insert(key, number);
        Ok(number)
    }

    /// Returns the nodes that have durably reached the last term, as a bit set.
    fn settled(&self, state: &State) -> u32 {
        let nodes = state.nodes[..self.bounds.nodes()].iter().enumerate();
        let last = self.bounds.term_max;
        nodes.fold(0, |bits, (node, place)| {
            bits | u32::from(self.terms[place.local as usize] >= last) << node
        })
    }

    fn receiver(&self, place: NodeSlot, settled: u32) -> Receiver {
        let term = self.terms[place.local as usize];
        Receiver { term, settled, names: self.names.len() }
    }

    fn prune(&mut self, place: &mut NodeSlot, settled: u32) {
        let receiver = self.receiver(*place, settled);
        place.inbox = self.network.prune(place.inbox, receiver);
    }

    pub(super) fn packet(&self, number: u32) -> &Packet {
        self.network.packets.get(number)
    }
}
