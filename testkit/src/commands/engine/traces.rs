//! Checks the invariants of Raft in the root and in every other group, while they run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kontiki::{GroupId, NodeId};
use kontiki_testkit::trace::{Checker, Line, Record, RecordKind, Sink};

/// Clones share the checkers.
#[derive(Clone, Default)]
pub(super) struct Traces(Arc<Mutex<BTreeMap<GroupId, Trace>>>);

#[derive(Default)]
struct Trace {
    checker: Checker,
    /// The disk of each member that has started.
    members: BTreeMap<u64, Option<u64>>,
    has_lost_entries: bool,
}

impl Traces {
    /// Returns a sink for a replica of the group, which panics at a violation.
    pub(super) fn sink(&self, group: GroupId) -> Sink {
        let traces = self.clone();
        Sink::new(move |record| traces.observe(group, &record))
    }

    /// Notes that all replicas of a host go back in time.
    pub(super) fn expect_restore(&self, host: NodeId) {
        for Trace { checker, members, .. } in self.groups().values_mut() {
            let on_host = members.keys().filter(|id| *id & NodeId::HOST_MAX == host.get());
            on_host.for_each(|member| checker.expect_restore(*member));
        }
    }

    /// Ends the checks of a group whose operator gives committed entries up.
    pub(super) fn accept_loss(&self, group: GroupId) {
        self.groups().entry(group).or_default().has_lost_entries = true;
    }

    fn observe(&self, group: GroupId, record: &Record) {
        let mut groups = self.groups();
        let trace = groups.entry(group).or_default();
        if let RecordKind::Start(start) = &record.what {
            let first = *trace.members.entry(record.node).or_insert(start.disk);
            assert!(first == start.disk, "member {} runs with another disk", record.node);
        }
        if !trace.has_lost_entries
            && let Err(violation) = trace.checker.observe(Line::default(), record)
        {
            panic!("in group {group}, {violation}");
        }
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Trace>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
