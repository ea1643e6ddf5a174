//! Checks the invariants of Raft in the root and in every other group, while they run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kontiki::{GroupId, NodeId};
use kontiki_testkit::trace::{Checker, Line, Record, RecordKind, Sink};
use parking_lot::{Mutex, MutexGuard};

/// Clones share the checkers.
#[derive(Clone, Default)]
pub(crate) struct Traces(Arc<Mutex<BTreeMap<GroupId, Trace>>>);

#[derive(Default)]
struct Trace {
    checker: Checker,
    /// The disk of each member that has started.
    members: BTreeMap<u64, Option<u64>>,
    /// The members that have received a message, or applied an entry. Nothing rests on the disk of another.
    contacted: BTreeSet<u64>,
    /// The members that run with a provisional log on another disk.
    provisional: BTreeSet<u64>,
    has_lost_entries: bool,
}

impl Traces {
    /// Returns a sink for a replica of the group, which panics at a violation.
    pub(crate) fn sink(&self, group: GroupId) -> Sink {
        let traces = self.clone();
        Sink::new(move |record| traces.observe(group, &record))
    }

    /// Notes that all replicas of a host go back in time.
    pub(crate) fn expect_restore(&self, host: NodeId) {
        for Trace { checker, members, .. } in self.groups().values_mut() {
            let on_host = members.keys().filter(|id| *id & NodeId::HOST_MAX == host.get());
            // Excuse: restored disk.
            on_host.for_each(|member| checker.expect_restore(*member));
        }
    }

    /// Notes that a founder gets another disk before the first election. All checks apply to that disk.
    pub(crate) fn expect_first_disk(&self, founder: u64) {
        self.groups().entry(GroupId::ROOT).or_default().members.remove(&founder);
    }

    /// Ends the checks of a group whose operator gives committed entries up.
    pub(crate) fn accept_loss(&self, group: GroupId) {
        self.groups().entry(group).or_default().has_lost_entries = true;
    }

    fn observe(&self, group: GroupId, record: &Record) {
        let mut groups = self.groups();
        let trace = groups.entry(group).or_default();
        if let RecordKind::Start(start) = &record.what {
            if !trace.contacted.contains(&record.node) {
                trace.members.remove(&record.node);
            }
            let first = *trace.members.entry(record.node).or_insert(start.disk);
            trace.provisional.remove(&record.node);
            if first != start.disk {
                trace.provisional.insert(record.node);
            }
        }
        if matches!(record.what, RecordKind::Receive { .. } | RecordKind::Apply { .. }) {
            trace.contacted.insert(record.node);
        }
        // Excuse: provisional log.
        if trace.provisional.contains(&record.node) {
            let commits = matches!(record.what, RecordKind::Apply { .. });
            assert!(trace.has_lost_entries || !commits, "member {} has another disk", record.node);
            return;
        }
        if !trace.has_lost_entries
            && let Err(violation) = trace.checker.observe(Line::default(), record)
        {
            panic!("in group {group}, {violation}");
        }
    }

    fn groups(&self) -> MutexGuard<'_, BTreeMap<GroupId, Trace>> {
        self.0.lock()
    }
}
