//! Three nodes in one process, with logs in memory and channels between them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engines_load::Error;
use kontiki::kontiki_core::{self, Envelope, Lane, Membership, SnapshotStoreError};
use kontiki::machine::{self, Config, Entry, Inbox, Parts};
use kontiki::storage::{
    LogPosition, LogReader, LogStore, Saved, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, Write,
};
use kontiki::transport::{Peers, Transport};
use kontiki::{Index, NodeId};
use tokio::sync::mpsc::{Sender, channel};

use crate::Proposing;

pub fn start() -> Result<Vec<Proposing>, Error> {
    let ids = [1, 2, 3].map(|id| NodeId::new(id).expect("not zero"));
    let (mut lanes, mut inboxes) = (Vec::new(), Vec::new());
    for _ in ids {
        let ((to_control, control), (to_bulk, bulk)) = (channel(4096), channel(4096));
        lanes.push((to_control, to_bulk));
        inboxes.push(Inbox { control, bulk, notices: channel(1).1 });
    }
    let transport = Arc::new(Channels(lanes));
    let start = |(id, inbox)| {
        let mut config = Config::new(kontiki_core::Config::new(id));
        config.raft.commit_notice_delay = Duration::from_millis(1); // As `Builder` sets it.
        // Keep about as many entries behind a snapshot as openraft does here.
        config.raft.log_retention_bytes = 100_000 * (Entry::OVERHEAD_BYTES as u64 + 16);
        let saved = Saved::first_start(Membership::new(ids).expect("not empty"));
        let (store, snapshots) = (Log::default(), Arc::new(Discarded));
        let transport = Arc::clone(&transport);
        Proposing::start(|machine| {
            let parts = Parts { store, snapshots, transport, inbox, machine };
            Ok(machine::start(config, saved, parts)?)
        })
    };
    ids.into_iter().zip(inboxes).map(start).collect()
}

type Inlet = Sender<Vec<Envelope>>;

struct Channels(Vec<(Inlet, Inlet)>);

impl Transport for Channels {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        for envelope in envelopes.drain(..) {
            let (control, bulk) = &self.0[envelope.to.get() as usize - 1];
            let lane = if envelope.message.lane() == Lane::Control { control } else { bulk };
            let _ = lane.try_send(vec![envelope]); // A transport may drop messages.
        }
    }
}

impl Peers for Channels {}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<VecDeque<Entry>>>);

impl LogStore for Log {
    type Error = Infallible;
    type Reader = Self;

    fn persist(&mut self, writes: &[Write]) -> Result<(), Infallible> {
        let mut log = self.0.lock().expect("not poisoned");
        for write in writes {
            if let Some(last) = write.truncate {
                let kept = log.partition_point(|entry| entry.index <= last);
                log.truncate(kept);
            }
            log.extend(write.entries.iter().cloned());
            if let Some(mark) = &write.snapshot {
                let removed = log.partition_point(|entry| entry.index <= mark.base.index);
                log.drain(..removed);
            }
        }
        Ok(())
    }

    fn is_quick(&self) -> bool {
        true
    }

    fn reader(&self) -> Self {
        self.clone()
    }
}

impl LogReader for Log {
    type Error = Infallible;

    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), Infallible> {
        let log = self.0.lock().expect("not poisoned");
        let Some(start) = log.front().and_then(|it| first.0.checked_sub(it.index.0)) else {
            return Ok(());
        };
        let mut bytes = 0;
        let wanted = log.range(start as usize..).take_while(|entry| {
            bytes += entry.size_bytes();
            entry.index <= last && (entry.index == first || bytes <= bytes_max)
        });
        entries.extend(wanted.cloned());
        Ok(())
    }
}

/// Snapshots only let the log be compacted here: no node restarts or falls that far behind.
struct Discarded;

impl SnapshotStore for Discarded {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        Ok(None)
    }

    fn build(&self, _: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        Ok(Box::new(Self))
    }

    fn receive(&self, _: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        Err("snapshots are not sent".into())
    }

    fn retain(&self, _: LogPosition) -> Result<(), SnapshotStoreError> {
        Ok(())
    }
}

impl SnapshotSink for Discarded {
    fn offset(&self) -> u64 {
        0
    }

    fn write(&mut self, _: &[u8]) -> Result<(), SnapshotStoreError> {
        Ok(())
    }

    fn publish(self: Box<Self>) -> Result<(), SnapshotStoreError> {
        Ok(())
    }
}
