//! The states of a whole group, and all steps between them.
//!
//! Raft is a list here. Each member applies it at its own pace, but only as far as its next step needs: a member
//! that has applied less can still do all that it could do later. So each step is taken at the first position in
//! the log that gives its result.

use std::rc::Rc;

use kontiki_core::Index;

use super::node::{Entry, Fate, MEMBERS};
use super::nodes::{EntryRef, Input, NodeRef, Nodes, Output};
use crate::app::entry::{Contents, Control};
use crate::app::supervisor::duties::{Duty, EffectResult};
use crate::app::supervisor::veto::RejectReply;

/// The number of steps of each kind that a search may still take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) checks: u8,
    pub(super) polls: u8,
    /// Replies that are lost, or come after the poll has ended.
    pub(super) silences: u8,
    /// Proposals that fail, and are appended at any later time or never.
    pub(super) delays: u8,
    pub(super) refusals: u8,
    pub(super) restarts: u8,
    /// Snapshots of a leader that replace the state of a member that lags.
    pub(super) snapshots: u8,
}

/// The faults that have happened, as far as the guarantees depend on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Faults {
    pub(super) has_silence: bool,
    pub(super) has_restart: bool,
    /// True if a snapshot with an undecided panic has replaced a state that had executed the command.
    pub(super) has_lost_veto: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) log: Vec<EntryRef>,
    pub(super) nodes: [NodeRef; 3],
    /// The commands that callers have not proposed yet.
    pub(super) commands: std::ops::Range<usize>,
    pub(super) delayed: Option<Rc<[EntryRef]>>,
    /// True if the leader or a started member would propose a check.
    pub(super) needs_check: bool,
    pub(super) budget: Budget,
    pub(super) faults: Faults,
}

/// A world after a step, with the position of the member that has acted, and the name of the step.
pub(super) type Successor = (World, Option<usize>, &'static str);

/// One way in which a member takes part in a poll.
#[derive(Clone, Copy)]
struct Answer {
    node: NodeRef,
    reply: Option<RejectReply>,
}

impl World {
    pub(super) fn append(&mut self, nodes: &Nodes, entries: &[EntryRef]) {
        for entry in entries {
            self.needs_check = match nodes.entry(*entry) {
                Entry::Command(_) => true,
                Entry::Check => false,
                Entry::Proposed(bytes) => {
                    self.needs_check
                        || matches!(Contents::control(bytes), Some(Control::Reject { .. }))
                }
            };
            self.log.push(*entry);
        }
    }

    /// Appends the entries of a duty, which ends when its member has applied them.
    pub(super) fn propose(
        &mut self,
        nodes: &mut Nodes,
        at: usize,
        duty: Duty,
        entries: &[EntryRef],
    ) {
        self.append(nodes, entries);
        self.nodes[at] = nodes.after(self.nodes[at], Input::Appended(duty, self.log.len()));
    }

    /// Returns the states of a member at each position from its present one to the end of the log.
    pub(super) fn ahead(&self, nodes: &mut Nodes, at: usize) -> Vec<NodeRef> {
        let mut node = self.nodes[at];
        let mut states = vec![node];
        for entry in &self.log[nodes.get(node).applied..] {
            node = nodes.after(node, Input::Apply(*entry));
            states.push(node);
        }
        states
    }

    pub(super) fn successors(&self, nodes: &mut Nodes) -> Vec<Successor> {
        let mut next = Vec::new();
        self.grow_log(nodes, &mut next);
        let ahead = [0, 1, 2].map(|at| self.ahead(nodes, at));
        for at in 0..ahead.len() {
            for duty in [Duty::Report, Duty::Reject, Duty::Confirm, Duty::Skip, Duty::Repair] {
                let mut last = Output::Nothing;
                for node in &ahead[at] {
                    let (node, output) = begin(nodes, *node, duty);
                    if output == last {
                        continue;
                    }
                    let world = self.with(at, node);
                    match &output {
                        Output::Propose(entries) => {
                            world.offer(nodes, at, duty, entries, &mut next)
                        }
                        Output::Poll(commands) => {
                            world.poll(nodes, at, commands, &ahead, &mut next)
                        }
                        Output::Fetch => world.fetch(nodes, at, &ahead, &mut next),
                        _ => {}
                    }
                    last = output;
                }
            }
            self.restart(nodes, at, &ahead[at], &mut next);
            self.send_snapshot(nodes, at, &ahead[at], &mut next);
        }
        next
    }

    fn with(&self, at: usize, node: NodeRef) -> Self {
        let mut world = self.clone();
        world.nodes[at] = node;
        world
    }

    fn grow_log(&self, nodes: &mut Nodes, next: &mut Vec<Successor>) {
        let mut world = self.clone();
        if let Some(number) = world.commands.next() {
            let command = nodes.add_entry(Entry::Command(number));
            world.append(nodes, &[command]);
            next.push((world, None, "a command"));
        }
        if self.budget.checks > 0 && !self.log.is_empty() {
            let mut world = self.clone();
            world.budget.checks -= 1;
            let check = nodes.add_entry(Entry::Check);
            world.append(nodes, &[check]);
            next.push((world, None, "a check"));
        }
        if let Some(entries) = &self.delayed {
            let mut world = Self { delayed: None, ..self.clone() };
            world.append(nodes, entries);
            next.push((world, None, "the delayed proposal arrives"));
        }
    }

    fn offer(
        mut self,
        nodes: &mut Nodes,
        at: usize,
        duty: Duty,
        entries: &Rc<[EntryRef]>,
        next: &mut Vec<Successor>,
    ) {
        if self.budget.delays > 0 && self.delayed.is_none() {
            let failed = nodes.after(self.nodes[at], Input::End(duty, EffectResult::Failed));
            let mut world = self.with(at, failed);
            world.budget.delays -= 1;
            world.delayed = Some(Rc::clone(entries));
            next.push((world, Some(at), "proposes, and that is delayed"));
        }
        self.propose(nodes, at, duty, entries);
        next.push((self, Some(at), "proposes"));
    }

    fn poll(
        &self,
        nodes: &mut Nodes,
        at: usize,
        commands: &Rc<[Index]>,
        ahead: &[Vec<NodeRef>; 3],
        next: &mut Vec<Successor>,
    ) {
        let Some(polls) = self.budget.polls.checked_sub(1) else { return };
        let peers = peers_of(at);
        let [first, second] = peers.map(|peer| answers(nodes, &ahead[peer], commands));
        for pair in first.iter().flat_map(|one| second.iter().map(move |other| [*one, *other])) {
            let silent = pair.iter().filter(|answer| answer.reply.is_none()).count() as u8;
            let Some(silences) = self.budget.silences.checked_sub(silent) else { continue };
            let mut world =
                Self { budget: Budget { polls, silences, ..self.budget }, ..self.clone() };
            world.faults.has_silence |= silent > 0;
            let mut replies = Vec::new();
            for (peer, answer) in peers.into_iter().zip(pair) {
                world.nodes[peer] = answer.node;
                replies.extend(answer.reply.map(|reply| (MEMBERS[peer], reply)));
            }
            let polled = Input::End(Duty::Reject, EffectResult::Polled(replies));
            world.nodes[at] = nodes.after(world.nodes[at], polled);
            next.push((
                world,
                Some(at),
                ["polls", "polls, and one is silent", "polls in vain"][usize::from(silent)],
            ));
        }
    }

    fn fetch(
        &self,
        nodes: &mut Nodes,
        at: usize,
        ahead: &[Vec<NodeRef>; 3],
        next: &mut Vec<Successor>,
    ) {
        let fetcher = self.nodes[at];
        let peers = peers_of(at);
        let [first, second] = peers.map(|peer| {
            let mut sources = ahead[peer].clone();
            sources.retain(|source| nodes.get(*source).applied >= nodes.get(fetcher).applied);
            sources.dedup_by_key(|source| {
                let source = nodes.get(*source);
                (source.can_snapshot(), source.supervisor.evidence(), source.state, source.serves())
            });
            sources
        });
        for (peer, sources) in peers.into_iter().zip([&first, &second]) {
            for source in sources {
                if nodes.get(*source).can_snapshot() {
                    let mut world = self.with(peer, *source);
                    world.nodes[at] = nodes.after(fetcher, Input::Install(*source));
                    next.push((world, Some(at), "fetches a state"));
                }
            }
        }
        let Some(refusals) = self.budget.refusals.checked_sub(1) else { return };
        for pair in first.iter().flat_map(|one| second.iter().map(move |other| [*one, *other])) {
            // A refusal without evidence changes nothing.
            let [Some(one), Some(other)] =
                pair.map(|source| nodes.get(source).supervisor.evidence())
            else {
                continue;
            };
            let mut world = self.with(peers[0], pair[0]).with(peers[1], pair[1]);
            world.budget.refusals = refusals;
            let evidence = vec![(MEMBERS[peers[0]], one), (MEMBERS[peers[1]], other)];
            let refused =
                nodes.after(fetcher, Input::End(Duty::Repair, EffectResult::NotFetched(evidence)));
            let (node, output) = nodes.step(refused, Input::Begin(Duty::Repair));
            let world = world.with(at, node);
            match output {
                Output::Nothing => next.push((world, Some(at), "keeps its state")),
                Output::Propose(report) => world.offer(nodes, at, Duty::Repair, &report, next),
                _ => {}
            }
        }
    }

    fn send_snapshot(
        &self,
        nodes: &mut Nodes,
        at: usize,
        ahead: &[NodeRef],
        next: &mut Vec<Successor>,
    ) {
        let Some(snapshots) = self.budget.snapshots.checked_sub(1) else { return };
        for source in ahead {
            for peer in peers_of(at) {
                let leader = nodes.get(*source);
                let follower = nodes.get(self.nodes[peer]);
                if leader.can_snapshot() && leader.reached() > follower.reached() {
                    let mut fates = follower.state.into_iter().zip(leader.state);
                    let loses_veto =
                        fates.any(|fates| fates == (Fate::Executed, Fate::NotExecuted));
                    let restored = nodes.after(self.nodes[peer], Input::Restore(*source));
                    let mut world = self.with(at, *source).with(peer, restored);
                    world.budget.snapshots = snapshots;
                    world.faults.has_lost_veto |= loses_veto;
                    next.push((world, Some(peer), "takes the snapshot of a leader"));
                }
            }
        }
    }

    fn restart(&self, nodes: &mut Nodes, at: usize, ahead: &[NodeRef], next: &mut Vec<Successor>) {
        if self.budget.restarts == 0 || self.log.is_empty() {
            return;
        }
        let mut victims = ahead.to_vec();
        victims.dedup_by_key(|node| {
            let node = nodes.get(*node);
            (node.can_snapshot(), node.released.len(), node.state)
        });
        for node in victims {
            for has_snapshot in [false, true] {
                let victim = nodes.get(node);
                let is_possible =
                    if has_snapshot { victim.can_snapshot() } else { !victim.is_restored };
                if !is_possible {
                    continue;
                }
                let restart = Input::Restart { log: self.log.clone(), has_snapshot };
                let mut world = self.with(at, nodes.after(node, restart));
                world.budget.restarts -= 1;
                world.faults.has_restart = true;
                world.needs_check = true;
                next.push((
                    world,
                    Some(at),
                    if has_snapshot { "restarts from a snapshot" } else { "restarts" },
                ));
            }
        }
    }
}

pub(super) fn peers_of(at: usize) -> [usize; 2] {
    [(at + 1) % 3, (at + 2) % 3]
}

/// Begins a duty. Its own checks are left out, because the search proposes checks at any time.
fn begin(nodes: &mut Nodes, node: NodeRef, duty: Duty) -> (NodeRef, Output) {
    let (node, output) = nodes.step(node, Input::Begin(duty));
    if output != Output::Check {
        return (node, output);
    }
    let checked = nodes.after(node, Input::End(duty, EffectResult::Done));
    nodes.step(checked, Input::Begin(duty))
}

/// Returns the ways in which a member can answer a poll: not at all, or at some position, in time or too late.
fn answers(nodes: &mut Nodes, ahead: &[NodeRef], commands: &Rc<[Index]>) -> Vec<Answer> {
    let mut answers = vec![Answer { node: ahead[0], reply: None }];
    let mut last = None;
    for before in ahead {
        let (node, output) = nodes.step(*before, Input::Poll(Rc::clone(commands)));
        let Output::Reply(reply) = output else { continue };
        let has_contested = node != *before;
        if last.replace((reply, has_contested)) != Some((reply, has_contested)) {
            answers.push(Answer { node, reply: Some(reply) });
            if has_contested {
                answers.push(Answer { node, reply: None });
            }
        }
    }
    answers
}
