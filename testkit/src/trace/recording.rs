//! Records a trace of all nodes of a simulation, if requested.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use kontiki_core::{Effect, Event, Instant, NodeId, Raft};
use kontiki_driver::Observer as _;
use kontiki_driver::trace::{Record, RecordKind, Recorder, Run, Sink};
use parking_lot::Mutex;

/// The sink of the trace, and the current run of each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recording {
    sink: Option<Sink>,
    pub(crate) actions: Option<Actions>,
    runs: BTreeMap<NodeId, Run>,
    recorders: BTreeMap<NodeId, Recorder>,
}

/// The faults and repairs of a run, each with its time. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Actions(Arc<Mutex<Vec<(u64, String)>>>);

impl Actions {
    pub(crate) fn to_vec(&self) -> Vec<(u64, String)> {
        self.0.lock().clone()
    }
}

impl Recording {
    /// Starts recording.
    pub(crate) fn begin(&mut self, sink: Sink) {
        self.sink = Some(sink);
    }

    pub(crate) fn on_action(&self, now: Instant, action: &impl Display) {
        if let Some(Actions(actions)) = &self.actions {
            actions.lock().push((now.0, action.to_string()));
        }
    }

    pub(crate) fn on_launch(&mut self, id: NodeId, number: u64, disk: u64) {
        self.runs.insert(id, Run { number, disk: Some(disk), epoch_nanos: 0 });
    }

    /// Records the start of a launched node now. Otherwise its first event does.
    pub(crate) fn on_start(&mut self, id: NodeId, now: Instant, raft: &Raft) {
        if let Some(recorder) = self.recorder(id) {
            recorder.start(now, raft);
        }
    }

    pub(crate) fn on_event(&mut self, id: NodeId, now: Instant, raft: &Raft, event: &Event) {
        if let Some(recorder) = self.recorder(id) {
            recorder.on_event(now, raft, event);
        }
    }

    pub(crate) fn on_effects(&mut self, id: NodeId, now: Instant, raft: &Raft, of: &[Effect]) {
        if let Some(recorder) = self.recorders.get_mut(&id) {
            recorder.on_effects(now, raft, of);
        }
    }

    /// Ends the run of a node. Later calls for the same run have no effect.
    pub(crate) fn on_end(&mut self, id: NodeId, now: Instant, what: RecordKind) {
        if let (Some(sink), Some(_)) = (&self.sink, self.recorders.remove(&id)) {
            let run = self.runs.get(&id).map_or(0, |run| run.number);
            sink.take(Record { node: id.get(), run, at: now.0, what });
        }
    }

    fn recorder(&mut self, id: NodeId) -> Option<&mut Recorder> {
        let sink = self.sink.as_ref()?;
        let run = *self.runs.get(&id)?;
        Some(self.recorders.entry(id).or_insert_with(|| Recorder::new(run, sink.clone())))
    }
}
