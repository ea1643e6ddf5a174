//! Stores each state of a member once, and remembers each of its steps. Most worlds differ only in how they
//! combine those states, so the supervisors run far less often than the search takes a step.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;

use kontiki_core::Index;
use rustc_hash::FxHashMap;

use super::node::{Entry, Node};
use crate::app::supervisor::duties::{Duty, Effect, EffectResult};
use crate::app::supervisor::veto::RejectReply;

pub(super) type NodeRef = u32;
pub(super) type EntryRef = u16;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Input {
    Apply(EntryRef),
    Begin(Duty),
    Appended(Duty, usize),
    End(Duty, EffectResult),
    Poll(Rc<[Index]>),
    Install(NodeRef),
    Restore(NodeRef),
    Restart { log: Vec<EntryRef>, has_snapshot: bool },
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Output {
    Nothing,
    Propose(Rc<[EntryRef]>),
    Check,
    Poll(Rc<[Index]>),
    Fetch,
    Reply(RejectReply),
}

#[derive(Default)]
pub(super) struct Nodes {
    nodes: Vec<Node>,
    by_hash: FxHashMap<u64, NodeRef>,
    entries: Vec<Entry>,
    steps: FxHashMap<(NodeRef, Input), (NodeRef, Output)>,
}

impl Nodes {
    pub(super) fn get(&self, node: NodeRef) -> &Node {
        &self.nodes[node as usize]
    }

    pub(super) fn add(&mut self, node: Node) -> NodeRef {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&node);
        *self.by_hash.entry(hash).or_insert_with(|| {
            self.nodes.push(node);
            self.nodes.len() as NodeRef - 1
        })
    }

    pub(super) fn entry(&self, entry: EntryRef) -> &Entry {
        &self.entries[usize::from(entry)]
    }

    pub(super) fn add_entry(&mut self, entry: Entry) -> EntryRef {
        let known = self.entries.iter().position(|other| *other == entry);
        known.unwrap_or_else(|| {
            self.entries.push(entry);
            self.entries.len() - 1
        }) as EntryRef
    }

    /// Returns the state of a member after an input.
    pub(super) fn after(&mut self, node: NodeRef, input: Input) -> NodeRef {
        self.step(node, input).0
    }

    pub(super) fn step(&mut self, node: NodeRef, input: Input) -> (NodeRef, Output) {
        let key = (node, input);
        if let Some(known) = self.steps.get(&key) {
            return known.clone();
        }
        let mut next = self.get(node).clone();
        let output = self.run(&mut next, &key.1);
        let result = (self.add(next), output);
        self.steps.insert(key, result.clone());
        result
    }

    fn run(&mut self, node: &mut Node, input: &Input) -> Output {
        match input {
            Input::Apply(entry) => node.apply(self.entry(*entry)),
            Input::Begin(duty) => return self.output_of(node.begin(*duty)),
            Input::Appended(duty, last) => node.on_appended(*duty, *last),
            Input::End(duty, outcome) => node.end(*duty, outcome.clone()),
            Input::Poll(commands) => {
                return node.supervisor.on_poll(commands).map_or(Output::Nothing, Output::Reply);
            }
            Input::Install(source) => node.install(self.get(*source)),
            Input::Restore(source) => node.restore(self.get(*source)),
            Input::Restart { log, has_snapshot } => {
                let log = Vec::from_iter(log.iter().map(|entry| self.entry(*entry)));
                node.restart(&log, *has_snapshot);
            }
        }
        Output::Nothing
    }

    fn output_of(&mut self, effect: Option<Effect>) -> Output {
        match effect {
            None => Output::Nothing,
            Some(Effect::Propose(entries)) => {
                let entries =
                    entries.into_iter().map(|bytes| self.add_entry(Entry::Proposed(bytes)));
                Output::Propose(entries.collect())
            }
            Some(Effect::Check) => Output::Check,
            Some(Effect::Poll(commands)) => Output::Poll(commands.into()),
            Some(Effect::Fetch) => Output::Fetch,
            Some(other) => unreachable!("the member performs {other:?} by itself"),
        }
    }
}
