//! Describes a failure: the command, the field, both values and the likely cause.

use kontiki_core::{Index, NodeId};

use super::difference::{self, shorten};
use super::{Model, Reference, start};
use crate::panics;
use crate::simulation::finding::{Cause, Finding, FindingKind};
use crate::simulation::release::{Instance, Release};
use crate::simulation::service::{Detail, Reply, Seen};
use crate::simulation::wall_clock::shows_time;

/// The number of replays that tell chance from a steady difference.
const REPLAYS: usize = 16;

/// The instance that is compared with a reference.
pub(super) enum Subject<'a> {
    Node(NodeId, Restored),
    Replay,
    /// A replay whose state passes through a snapshot after each entry.
    DecodedCopy,
    /// The reference of a later release.
    Release(&'a Release),
}

/// The snapshot from which a node has its state.
#[derive(Clone, Copy)]
pub(super) enum Restored {
    No,
    FromOwnRelease(Index),
    FromOtherRelease(Index),
}

impl Subject<'_> {
    pub(super) fn release(&self) -> Option<&Release> {
        if let Self::Release(release) = self { Some(release) } else { None }
    }

    /// Returns the names of the subject and of the reference.
    fn names(&self) -> [String; 2] {
        match self {
            Self::Node(node, _) => [format!("node {}", node.get()), "the model".into()],
            Self::Replay => ["a replay of the log".into(), "the model".into()],
            Self::DecodedCopy => ["a decoded copy".into(), "the model".into()],
            Self::Release(_) => ["the new release".into(), "the old release".into()],
        }
    }
}

impl Model {
    pub(super) fn other_state(
        &self,
        reference: &Reference,
        subject: &Subject<'_>,
        instance: &dyn Instance,
        index: Index,
        field: &str,
    ) -> Finding {
        let own = instance.see(Detail::Value).unwrap_or_default().value;
        let other = reference.values.iter().find(|(at, _)| *at == index);
        let found = other.and_then(|(_, other)| difference::first(&own, other, field));
        let (path, values) = found.map_or((field.to_owned(), None), |(path, it)| (path, Some(it)));
        let what = if path.is_empty() { "the state".into() } else { format!("`{path}`") };
        let when = match subject {
            Subject::Node(_, Restored::FromOwnRelease(at) | Restored::FromOtherRelease(at))
                if *at == instance.applied() =>
            {
                format!("in the snapshot of entry {at}")
            }
            _ => format!("after {}", self.name(index)),
        };
        let what = format!("{what} differs {when}");
        let mut finding = self.difference(reference, subject, index, what, values);
        if finding.cause == Some(Cause::Chance) && path.starts_with("snapshot[") {
            finding.cause = Some(Cause::Encoding);
        }
        finding
    }

    pub(super) fn other_response(
        &self,
        reference: &Reference,
        subject: &Subject<'_>,
        index: Index,
        responses: [String; 2],
    ) -> Finding {
        let what = format!("the response to {} differs", self.name(index));
        self.difference(reference, subject, index, what, Some(responses.map(shorten)))
    }

    pub(super) fn panicked(&self, kind: FindingKind, what: &str, index: Index) -> Finding {
        let text = format!("{what} panicked on {},{}", self.name(index), panics::last());
        self.finding_at(kind, index, text)
    }

    pub(super) fn not_linearizable(&self, index: Index, what: &str) -> Finding {
        let text = format!("the calls are not linearizable: {} {what}", self.name(index));
        self.finding_at(FindingKind::Rule, index, text)
    }

    /// Names an entry by its command.
    pub(super) fn name(&self, index: Index) -> String {
        match self.command_of(self.entry(index)) {
            Some((_, command)) => format!("`{}` (entry {index})", shorten(command.text())),
            None if self.founded_at().is_none_or(|at| index <= at) => "the first state".into(),
            None => format!("a timer or another entry of the engine (entry {index})"),
        }
    }

    pub(super) fn finding_at(&self, kind: FindingKind, index: Index, text: String) -> Finding {
        let command = self.command_of(self.entry(index)).map(|(_, command)| command.clone());
        Finding { command, ..Finding::new(kind, text) }
    }

    fn difference(
        &self,
        reference: &Reference,
        subject: &Subject<'_>,
        index: Index,
        what: String,
        values: Option<[String; 2]>,
    ) -> Finding {
        let [own_name, other_name] = subject.names();
        let is_time = values.as_ref().is_some_and(|it| it.iter().all(|it| shows_time(it)));
        let text = match values {
            Some([own, other]) => {
                format!("{what}:\n  {own_name} has {own}\n  {other_name} has {other}")
            }
            None => format!("{what}, between {own_name} and {other_name}"),
        };
        let cause = match is_time || shows_time(what.split('`').nth(1).unwrap_or_default()) {
            true => Cause::Clock,
            false => self.cause(reference, subject, index),
        };
        Finding { cause: Some(cause), ..self.finding_at(FindingKind::Difference, index, text) }
    }

    /// Finds the cause by experiment: executes the log again and again.
    fn cause(&self, reference: &Reference, subject: &Subject<'_>, index: Index) -> Cause {
        let release = subject.release().unwrap_or(&reference.release);
        let replays: Vec<_> =
            (0..REPLAYS).filter_map(|_| self.replay_until(reference, release, index)).collect();
        let differs = |state: &_, reply: &Option<Reply>, (seen, other): &(Seen, Option<Reply>)| {
            let replies = other.as_ref().zip(reply.as_ref());
            seen.fingerprint.difference(state).is_some()
                || replies.is_some_and(|(other, reply)| (release.differ)(other, reply).is_some())
        };
        let Some(first) = replays.first() else { return Cause::Surroundings };
        if replays.iter().any(|other| differs(&first.0.fingerprint, &first.1, other)) {
            return Cause::Chance;
        }
        let recorded = reference.records.get(&index);
        match subject {
            Subject::Release(_) => Cause::Version,
            _ if recorded.is_some_and(|(state, reply)| differs(state, reply, first)) => {
                Cause::Clock
            }
            Subject::Node(_, Restored::FromOwnRelease(_)) => Cause::Snapshot,
            Subject::DecodedCopy => Cause::DecodedCopy,
            Subject::Node(_, Restored::FromOtherRelease(_)) => Cause::Migration,
            Subject::Node(_, Restored::No) | Subject::Replay => Cause::Surroundings,
        }
    }

    fn replay_until(
        &self,
        reference: &Reference,
        release: &Release,
        last: Index,
    ) -> Option<(Seen, Option<Reply>)> {
        let mut instance = start(release, &reference.base).ok()?;
        let mut reply = None;
        for entry in self.entries_after(&reference.base).iter().take_while(|it| it.index <= last) {
            reply = instance.apply_one(entry).ok()?;
        }
        Some((instance.see(Detail::Fingerprint).ok()?, reply))
    }
}
