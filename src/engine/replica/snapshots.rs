//! Builds, opens and removes the snapshot files of a replica, on other threads.

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use kontiki_core::{Instant, LogReader, NodeId, SnapshotStore, Term};
use kontiki_driver::{Captured, Input, SnapshotJob, StateMachine, build_snapshot, describe};

use super::Replica;
use crate::engine::completion::{Completion, Opened};
use crate::engine::places::Place;
use crate::peers::{OutgoingSnapshot, Peers};
use crate::status::transfers::TransferId;

impl<S: StateMachine, L: LogReader, T: Peers> Replica<S, L, T> {
    pub(super) fn build(&mut self, now: Instant, captured: Result<Captured, String>) {
        let captured = captured.map_err(|reason| {
            tracing::warn!(reason, "cannot capture the state machine");
            self.status().snapshot_failure = Some(reason);
        });
        let index = captured.as_ref().ok().map(|captured| captured.index);
        let snapshot = self.driver.captured(now, index);
        let (Some(snapshot), Ok(captured)) = (snapshot, captured) else { return };
        let (store, worker) = (Arc::clone(&self.snapshots), Arc::clone(&self.worker));
        self.facilities.building.spawn(move || {
            let built = panic::catch_unwind(AssertUnwindSafe(|| {
                build_snapshot(&*store, &snapshot, captured.state, || worker.is_given_up())
                    .map_err(|error| error.to_string())
            }));
            let result = built.unwrap_or_else(|panic| Err(describe(&*panic)));
            worker.completions.send(Completion::Built { snapshot, result });
        });
    }

    pub(super) fn do_snapshot_jobs(&mut self) {
        for job in std::mem::take(&mut self.work.snapshots) {
            let store = Arc::clone(&self.snapshots);
            match job {
                SnapshotJob::Send { peer, term } => self.open_newest(store, peer, term),
                SnapshotJob::Cancel => {
                    self.transfers.cancel();
                    self.transport.cancel_snapshots();
                }
                SnapshotJob::Retain(last) => self.facilities.blocking.spawn(move || {
                    if let Err(error) = store.retain(last) {
                        tracing::warn!(%error, "cannot remove old snapshots");
                    }
                }),
            }
        }
    }

    /// Waits for a place among the transfers before it opens the file, so that waiting takes no
    /// descriptor.
    fn open_newest(&mut self, store: Arc<dyn SnapshotStore>, peer: NodeId, term: Term) {
        let transfer = self.transfers.begin(peer, self.driver.snapshot_file());
        let place = self.facilities.places.as_ref().map(|places| places.request(peer.host()));
        let blocking = self.facilities.blocking.clone();
        let completions = Arc::clone(&self.worker.completions);
        kontiki_platform::spawn(async move {
            let place = match place {
                Some(place) => place.await.ok(),
                None => None,
            };
            blocking.spawn(move || {
                let newest = store.newest().map_err(|error| error.to_string());
                let source = newest.and_then(|it| it.ok_or_else(|| "no snapshot exists".into()));
                completions.send(Completion::Opened { transfer, peer, term, source, place });
            });
        });
    }

    /// Takes another snapshot, because sending this one would fail again and again. A file that this
    /// replica has removed or replaced since the transfer began is not damaged.
    pub(super) fn on_unreadable(
        &mut self,
        now: Instant,
        (transfer, peer): (TransferId, NodeId),
        reason: &str,
    ) {
        let file = self.transfers.file(peer, transfer);
        if file.is_none() || file != self.driver.snapshot_file() {
            return;
        }
        tracing::error!(reason, "cannot read the snapshot for a peer; taking another one");
        self.status().snapshot_failure = Some(format!("the snapshot cannot be read: {reason}"));
        self.driver.handle(now, Input::SnapshotDamaged, &mut self.work);
    }

    pub(super) fn on_opened(
        &mut self,
        now: Instant,
        (transfer, peer, term): (TransferId, NodeId, Term),
        source: Opened,
        place: Option<Place>,
    ) {
        match source {
            Ok(source) => {
                let Some(source) = self.transfers.watch(peer, transfer, source) else { return };
                let completions = Arc::clone(&self.worker.completions);
                let ended = move |last| {
                    drop(place);
                    completions.send(Completion::SnapshotSent { transfer, peer, last });
                };
                self.transport.send_snapshot(OutgoingSnapshot::new(peer, term, source, ended));
            }
            Err(reason) => {
                self.on_unreadable(now, (transfer, peer), &reason);
                if self.transfers.end(peer, transfer) {
                    let input = Input::SnapshotSent { peer, last: None };
                    self.driver.handle(now, input, &mut self.work);
                }
            }
        }
    }
}
