//! Distributes the work of one turn to the log, the transport, the disk and the callers.

use std::sync::{Arc, PoisonError};

use kontiki_core::{LogReader, RoleChange, SnapshotStore};
use kontiki_driver::{Load, MembershipUpdate, SnapshotJob, StateMachine};

use super::Engine;
use crate::completion::{Completion, Opened, Reports};
use crate::persist::Job;
use crate::transport::Peers;

impl<S: StateMachine, L: LogReader, T: Peers> Engine<S, L, T> {
    /// Distributes the work of this turn.
    pub(super) fn dispatch(&mut self) {
        let work = &mut self.work;
        if !work.sends.is_empty() {
            self.transport.send(&mut work.sends);
        }
        if !work.writes.is_empty() {
            let job = Job::Write(std::mem::take(&mut work.writes));
            // Ignore the error: the storage thread has reported why it ended.
            let _ = self.writes.send((job, self.clock.hold()));
        }
        self.remember();
        if let Some(questions) = self.driver.take_questions() {
            self.ask(questions);
        }
        let work = &mut self.work;
        for load in work.loads.drain(..) {
            spawn_load(self.reader.clone(), load, self.reports.clone());
        }
        for members in work.members.drain(..) {
            match members {
                MembershipUpdate::InForce(index, membership) => {
                    tracing::info!(%index, members = %membership, "membership changed");
                    self.transport.on_membership_changed(&membership);
                }
                MembershipUpdate::Committed(index, membership) => {
                    self.transport.on_membership_committed(index, &membership);
                }
            }
        }
        for regression in work.regressions.drain(..) {
            tracing::error!(peer = %regression.peer, acknowledged = %regression.acknowledged,
                holds = %regression.holds, "a peer has lost entries that it acknowledged");
        }
        for change in work.role_changes.drain(..) {
            log_role(&change);
        }
        if !work.snapshots.is_empty() {
            self.do_snapshot_jobs();
        }
        self.refresh_views(); // First, so that callers see the leader that their result refers to.
        for (caller, result) in self.work.ended.drain(..) {
            caller.end(result, self.clock);
        }
    }

    fn do_snapshot_jobs(&mut self) {
        for job in std::mem::take(&mut self.work.snapshots) {
            let store = Arc::clone(&self.snapshots);
            match job {
                SnapshotJob::Send { peer, term } => {
                    let (transfer, reports) = (self.transfers.begin(peer), self.reports.clone());
                    tokio::task::spawn_blocking(move || {
                        let source = open_newest(&*store);
                        let done = Completion::Opened { transfer, peer, term, source };
                        // Ignore the error: the driver has stopped.
                        let _ = reports.send(done);
                    });
                }
                SnapshotJob::Cancel => {
                    self.transfers.cancel();
                    self.transport.cancel_snapshots();
                }
                SnapshotJob::Retain(last) => {
                    tokio::task::spawn_blocking(move || {
                        if let Err(error) = store.retain(last) {
                            tracing::warn!(%error, "cannot remove old snapshots");
                        }
                    });
                }
            }
        }
    }

    fn refresh_views(&mut self) {
        let views = &self.views;
        let mut status = views.status.lock().unwrap_or_else(PoisonError::into_inner);
        status.refresh(self.driver.raft(), &self.transfers);
        if *views.leadership.borrow() != status.leadership {
            views.leadership.send_replace(status.leadership);
        }
        if views.members.borrow().index != status.members.index
            || !Arc::ptr_eq(&views.members.borrow().membership, &status.members.membership)
        {
            views.members.send_replace(status.members.clone());
        }
        if *views.applied.borrow() != status.applied {
            views.applied.send_replace(status.applied);
        }
    }
}

fn log_role(change: &RoleChange) {
    let leader = change.leader.map(|leader| leader.to_string());
    tracing::info!(term = %change.term, role = ?change.role,
        leader = leader.as_deref().unwrap_or("none"), last = ?change.last, "role changed");
}

fn open_newest(store: &dyn SnapshotStore) -> Opened {
    let newest = store.newest().map_err(|error| error.to_string())?;
    newest.ok_or_else(|| "no snapshot exists".into())
}

fn spawn_load<L: LogReader, A: Send + 'static>(reader: L, load: Load, reports: Reports<A>) {
    tokio::task::spawn_blocking(move || {
        let Load { peer, first, last, bytes_max } = load;
        let mut entries = Vec::new();
        let done = match reader.read(first, last, bytes_max, &mut entries) {
            Ok(()) => Completion::Loaded { peer, entries: entries.into() },
            Err(error) => Completion::StorageFailed(error.to_string()),
        };
        // Ignore the error: the driver has stopped.
        let _ = reports.send(done);
    });
}
