//! Three nodes in one process, with logs in memory and channels between them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use engines_load::Error;
use kontiki::kontiki_core::{self, Envelope, Incarnation, Membership, SnapshotStoreError};
use kontiki::machine::{self, Config, Entry, Parts};
use kontiki::storage::{
    LogPosition, LogReader, LogStore, Saved, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, Write,
};
use kontiki::transport::{AdmittedPeer, Endpoint, Peers, Transport};
use kontiki::{Index, NodeId};

use crate::Proposing;

pub fn start() -> Result<Vec<Proposing>, Error> {
    let ids = [1, 2, 3].map(|id| NodeId::new(id).expect("not zero"));
    let endpoints = Arc::new([const { OnceLock::new() }; 3]);
    let start = |id: NodeId| {
        let mut config = Config::new(kontiki_core::Config::new(id));
        config.raft.commit_notice_delay = Duration::from_millis(1); // As `Builder` sets it.
        // Keep about as many entries behind a snapshot as openraft does here.
        config.raft.log_retention_bytes = 100_000 * (Entry::OVERHEAD_BYTES as u64 + 16);
        let saved = Saved::first_start(Membership::new(ids).expect("not empty"));
        let (store, snapshots) = (Log::default(), Arc::new(Discarded));
        let endpoints = Arc::clone(&endpoints);
        let transport = move |own: Endpoint| {
            endpoints[id.get() as usize - 1].get_or_init(|| own.clone());
            Ok(Channels { own, endpoints, admitted: Default::default() })
        };
        let disk = Incarnation::new(1).expect("not zero");
        Proposing::start(|machine| {
            let parts = Parts { cluster_id: 0, disk, store, snapshots, transport, machine };
            Ok(machine::start(config, saved, parts)?)
        })
    };
    ids.into_iter().map(start).collect()
}

struct Channels {
    own: Endpoint,
    endpoints: Arc<[OnceLock<Endpoint>; 3]>,
    admitted: [OnceLock<AdmittedPeer>; 3],
}

impl Transport for Channels {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        for envelope in envelopes.drain(..) {
            let at = envelope.to.get() as usize - 1;
            let Some(peer) = self.endpoints[at].get() else { continue };
            let admit = || peer.admit(&self.own.greeting(peer.id())).expect("no disk is lost");
            // A transport may drop messages.
            let _ = self.admitted[at].get_or_init(admit).deliver(vec![envelope]);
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
