//! Snapshot I/O of a replica: writes snapshot files, sends them to lagging peers (InstallSnapshot),
//! and removes old ones. Other threads do the work, and report completions.
//!
//! A peer gets the newest file, or a stream of the state if the driver has chosen that. A newer
//! transfer to the same peer replaces the earlier one, whose outcome is then ignored. A file that
//! cannot be read counts as damaged only if it is still the newest one, and the replica then takes
//! another snapshot.

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use kontiki_core::{Instant, LogPosition, NodeId, SnapshotSource, SnapshotStore, Term};
use kontiki_driver::{Captured, Input, SnapshotJob, build_snapshot, describe};

use super::Replica;
use crate::engine::completion::{Completion, Opened, Outgoing};
use crate::engine::slots::Slot;
use crate::peers::{OutgoingSnapshot, Sent};

impl<R: Send + 'static> Replica<R> {
    /// Writes a captured state to a snapshot file in the background.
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
                SnapshotJob::Send { peer, term } if self.driver.is_stream(peer) => {
                    self.begin_stream(peer, term);
                }
                SnapshotJob::Send { peer, term } => self.open_newest(store, peer, term),
                SnapshotJob::Cancel => {
                    self.transfers.cancel();
                    self.transport.cancel_snapshots();
                }
                SnapshotJob::Retain(last) => self.remove_before(store, last),
            }
        }
    }

    /// Compacts a log for its age. Tables may put their checkpoint off for long, so they are told to write it.
    pub(super) fn compact_old_log(&mut self, now: Instant) {
        self.driver.compact_log(now, &mut self.work);
        if self.driver.lacks_checkpoint()
            && let Some(link) = self.link.upgrade().filter(|link| link.save.get().is_some())
        {
            // Ignore the error: the next round tries again.
            kontiki_platform::spawn(async move { drop(link.snapshot().await) });
        }
    }

    /// Removes the replaced files. After an extra snapshot, two stay for a replay: the oldest one that the log
    /// continues, and the first one after the last change, because a replay may fail before that change.
    fn remove_before(&self, store: Arc<dyn SnapshotStore>, last: LogPosition) {
        let keeps_past = self.driver.keeps_past_before(last.index);
        let base = self.driver.raft().base().index;
        let from = [base, self.changed_at.max(base)];
        self.facilities.blocking.spawn(move || {
            let retained =
                if keeps_past { store.retain_with_past(last, &from) } else { store.retain(last) };
            if let Err(error) = retained {
                tracing::warn!(%error, "cannot remove old snapshots");
            }
        });
    }

    fn open_newest(&mut self, store: Arc<dyn SnapshotStore>, peer: NodeId, term: Term) {
        let transfer = self.transfers.begin(peer, self.driver.snapshot_file());
        self.open_with_slot(Outgoing { transfer, peer, term }, move || {
            let newest = store.newest().map_err(|error| error.to_string())?;
            newest.map(Opened::File).ok_or_else(|| "no snapshot exists".into())
        });
    }

    /// Waits for a slot among the transfers before it calls `open`, so that waiting takes no descriptor.
    pub(super) fn open_with_slot(
        &self,
        outgoing: Outgoing,
        open: impl FnOnce() -> Result<Opened, String> + Send + 'static,
    ) {
        let host = outgoing.peer.host();
        let slot = self.facilities.slots.as_ref().map(|slots| slots.request(host));
        let blocking = self.facilities.blocking.clone();
        let completions = Arc::clone(&self.worker.completions);
        kontiki_platform::spawn(async move {
            let slot = match slot {
                Some(slot) => slot.await.ok(),
                None => None,
            };
            blocking.spawn(move || {
                completions.send(Completion::Opened { outgoing, opened: open(), slot });
            });
        });
    }

    /// Hands an opened snapshot to the transport.
    pub(super) fn on_opened(
        &mut self,
        now: Instant,
        outgoing: Outgoing,
        opened: Result<Opened, String>,
        slot: Option<Slot>,
    ) {
        let Outgoing { transfer, peer, term } = outgoing;
        let source = opened.and_then(|opened| match opened {
            Opened::File(source) => Ok(source),
            Opened::State(captured) => Ok(self.stream_of(captured)? as Arc<dyn SnapshotSource>),
        });
        match source {
            Ok(source) => {
                let Some(source) = self.transfers.watch(peer, transfer, source) else { return };
                let completions = Arc::clone(&self.worker.completions);
                self.watch_space();
                let ended = move |sent| {
                    drop(slot);
                    completions.send(Completion::SnapshotSent(outgoing, sent));
                };
                self.transport
                    .send_snapshot(OutgoingSnapshot::reporting(peer, term, source, ended));
            }
            Err(reason) => {
                self.on_unreadable(now, outgoing, &reason);
                self.on_sent(now, outgoing, Sent::Ended(None));
            }
        }
    }

    /// Reports the outcome of a transfer to the driver.
    pub(super) fn on_sent(&mut self, now: Instant, outgoing: Outgoing, sent: Sent) {
        let Outgoing { transfer, peer, term } = outgoing;
        if let Some(reason) = self.transfers.read_failure(peer, transfer) {
            self.on_unreadable(now, outgoing, &reason);
        }
        if !self.transfers.end(peer, transfer) {
            return; // A newer transfer has replaced it.
        }
        match sent {
            Sent::Ended(last) => {
                if let Some(failures) = self.transfers.count(last.is_some()) {
                    let peer = format!("{peer:#}");
                    tracing::warn!(
                        peer,
                        failures,
                        "the transport keeps failing to deliver a snapshot"
                    );
                }
                self.driver.handle(now, Input::SnapshotSent { peer, last }, &mut self.work);
            }
            Sent::NeedsFile => self.driver.send_file(now, peer, term, &mut self.work),
            Sent::Unsupported => {
                self.report_unsupported();
                self.driver.handle(now, Input::SnapshotSent { peer, last: None }, &mut self.work);
            }
        }
    }

    /// Names the members that cannot catch up, once for all attempts.
    fn report_unsupported(&self) {
        let raft = self.driver.raft();
        let stuck = raft.peers().filter(|peer| peer.is_live && peer.matched < raft.base().index);
        let stuck: Vec<_> = stuck.map(|peer| format!("node {:#}", peer.id)).collect();
        if stuck.is_empty() {
            return;
        }
        let reason = format!(
            "the transport carries no snapshots, so {} cannot catch up with the compacted log; implement \
             Peers::send_snapshot",
            stuck.join(" and ")
        );
        if self.status().snapshot_failure.replace(reason.clone()).as_ref() != Some(&reason) {
            tracing::error!(reason, "a member cannot catch up");
        }
    }

    /// Takes another snapshot, because sending this one would fail again and again. A file that this
    /// replica has removed or replaced since the transfer began is not damaged.
    fn on_unreadable(&mut self, now: Instant, outgoing: Outgoing, reason: &str) {
        if self.driver.is_stream(outgoing.peer) {
            return self.on_stream_failed(now, reason);
        }
        let file = self.transfers.file(outgoing.peer, outgoing.transfer);
        if file.is_none() || file != self.driver.snapshot_file() {
            return;
        }
        tracing::error!(reason, "cannot read the snapshot for a peer; taking another one");
        self.status().snapshot_failure = Some(format!("the snapshot cannot be read: {reason}"));
        self.driver.handle(now, Input::SnapshotDamaged, &mut self.work);
    }
}
