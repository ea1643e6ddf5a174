//! The state machine of a simulated node, which is compared with the model as it changes.

use std::io::Read;

use kontiki_core::{Entry, Index, NodeId, Payload};
use kontiki_driver::StateMachine;

use super::explain::{Restored, Subject};
use super::{Model, SharedModel};
use crate::sim::{GroupKey, Simulator};
use crate::simulation::finding::{Cause, Finding, FindingKind};
use crate::simulation::release::{Instance, Release};
use crate::simulation::service::{Kind, Reply};

pub(in crate::simulation) struct Hosted {
    instance: Box<dyn Instance>,
    release: Release,
    node: NodeId,
    restored: Restored,
    model: SharedModel,
}

/// Looks at the instance of a running replica.
pub(in crate::simulation) fn look_at<T>(
    simulator: &Simulator,
    key: GroupKey,
    node: NodeId,
    look: impl FnOnce(&dyn Instance) -> T,
) -> Option<T> {
    simulator.look(key, node, |machine| look(&*machine.inner::<Hosted>().instance))
}

impl Hosted {
    pub(in crate::simulation) fn new(node: NodeId, release: Release, model: SharedModel) -> Self {
        let instance = (release.make)().unwrap_or_else(|reason| panic!("{reason}"));
        Self { instance, release, node, restored: Restored::No, model }
    }

    fn compare(&self, model: &Model, entries: &[Entry], replies: &[Reply]) -> Result<(), Finding> {
        let Some(reference) = model.reference(&self.release) else { return Ok(()) };
        let commands = entries.iter().filter(|it| matches!(it.payload, Payload::Command(_)));
        let replies = commands.map(|entry| entry.index).zip(replies);
        model.compare(reference, &Subject::Node(self.node, self.restored), &*self.instance, replies)
    }

    /// Records an error of the machine. Only a node below the active version is expected to stop.
    fn stop(&self, model: &mut Model, reason: String) -> String {
        if self.release.version < model.active_version {
            model.outdated.push((self.node, reason.clone()));
        } else {
            let text = format!("node {} stops: {reason}", self.node.get());
            let cause = reason.contains("and needs version").then_some(Cause::EarlyCommand);
            model.finding.get_or_insert(Finding { cause, ..Finding::new(FindingKind::Stop, text) });
        }
        reason
    }
}

impl StateMachine for Hosted {
    type Response = Reply;
    type Error = String;

    fn applied(&self) -> Index {
        self.instance.applied()
    }

    fn apply(&mut self, entries: &[Entry], replies: &mut Vec<Reply>) -> Result<(), String> {
        let model = self.model.clone();
        let model = &mut *model.lock();
        // An app does not see the batches. A state machine does, and must not depend on them.
        let batch_len = if self.release.kind == Kind::App { 1 } else { usize::MAX };
        for batch in entries.chunks(batch_len) {
            let first = replies.len();
            let appended = batch.iter().try_for_each(|entry| model.append(entry));
            fail(model, appended)?;
            self.instance.apply(batch, replies).map_err(|reason| self.stop(model, reason))?;
            let compared = self.compare(model, batch, &replies[first..]);
            fail(model, compared)?;
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, String> {
        if !self.instance.is_founded() {
            return Err("the first state has not arrived yet".into());
        }
        let model = &mut *self.model.lock();
        model.snapshots.push((self.applied(), self.release.id));
        // A real node would only log the failure, and keep its log for ever.
        let mut state = Vec::new();
        let read = self.instance.snapshot().and_then(|mut snapshot| {
            snapshot.read_to_end(&mut state).map_err(|error| error.to_string())
        });
        let text = |reason| format!("node {} cannot take a snapshot: {reason}", self.node.get());
        fail(model, read.map(drop).map_err(|it| Finding::new(FindingKind::Stop, text(it))))?;
        Ok(Box::new(std::io::Cursor::new(state)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), String> {
        // A damaged file is no fault of the machine, and the applier notices it by itself.
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        let model = self.model.clone();
        let model = &mut *model.lock();
        self.instance.restore(applied, &mut &bytes[..]).map_err(|it| self.stop(model, it))?;
        let is_foreign = |(at, by): &(Index, _)| *at == applied && *by != self.release.id;
        self.restored = match model.snapshots.iter().any(is_foreign) {
            true => Restored::FromOtherRelease(applied),
            false => Restored::FromOwnRelease(applied),
        };
        let compared = self.compare(model, &[], &[]);
        fail(model, compared)
    }
}

/// Keeps the first finding, and stops the node.
fn fail(model: &mut Model, result: Result<(), Finding>) -> Result<(), String> {
    result.map_err(|finding| model.finding.get_or_insert(finding).text.clone())
}
