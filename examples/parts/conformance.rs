//! Runs the conformance suites of `kontiki-testkit` on the three parts.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::thread::sleep;
use std::time::Duration;

use kontiki::machine::Inbox;
use kontiki::storage::{Saved, SnapshotStore};
use kontiki::transport::Transport;
use kontiki::{Index, NodeId};
use kontiki_core::Envelope;
use kontiki_testkit::conformance::transport::{self, Who};
use kontiki_testkit::conformance::{log_store, snapshot_store, writes};

use crate::log::MemoryLog;
use crate::network::{Link, Network};
use crate::snapshots::MemorySnapshots;

/// Runs the suites, and prints the rules that they could not check.
pub fn check() -> Result<(), Box<dyn Error>> {
    println!("log: {}", log_store::check(&InMemory, 0..5)?);
    println!("snapshots: {}", snapshot_store::check(&InMemory)?);
    println!("transport: {}", transport::check(&Channels::default())?);
    Ok(())
}

struct InMemory;

impl log_store::Harness for InMemory {
    type Store = MemoryLog;
    type Medium = MemoryLog;

    fn medium(&self) -> MemoryLog {
        MemoryLog::new(writes::founders())
    }

    fn open(&self, log: &MemoryLog) -> Result<(MemoryLog, Saved), String> {
        Ok((log.clone(), log.recover(Index::ZERO)))
    }
}

impl snapshot_store::Harness for InMemory {
    type Handle = MemorySnapshots;
    type Medium = MemorySnapshots;

    fn medium(&self) -> MemorySnapshots {
        MemorySnapshots::default()
    }

    fn open(&self, store: &MemorySnapshots) -> Result<MemorySnapshots, String> {
        Ok(store.clone())
    }

    fn snapshots(&self, store: &MemorySnapshots) -> Arc<dyn SnapshotStore> {
        Arc::new(store.clone())
    }
}

#[derive(Default)]
struct Channels {
    network: Network,
    /// The cluster of the first node. A `Network` connects only one cluster.
    cluster: OnceLock<u64>,
}

impl transport::Harness for Channels {
    type End = (Arc<Link>, Inbox);

    fn start(&self, place: NodeId, who: Who) -> Option<Self::End> {
        // Without addresses, no node can take the place of another.
        if who != (Who { cluster: *self.cluster.get_or_init(|| who.cluster), node: place }) {
            return None;
        }
        let (link, inbox) = self.network.connect(place, MemorySnapshots::default());
        Some((Arc::new(link), inbox))
    }

    fn stop(&self, _: Self::End) {} // Dropping the inbox closes its channels.

    fn transport(&self, (link, _): &Self::End) -> Arc<dyn Transport> {
        link.clone()
    }

    fn take(&self, (_, inbox): &mut Self::End, _: usize) -> Vec<Envelope> {
        let next = || inbox.control.try_recv().or_else(|_| inbox.bulk.try_recv()).ok();
        std::iter::from_fn(next).flatten().collect()
    }

    fn until(&self, done: &mut dyn FnMut() -> bool) -> bool {
        (0..3000).any(|_| {
            sleep(Duration::from_millis(10));
            done()
        })
    }

    fn bytes_max(&self) -> usize {
        0 // Messages to a node that is down are dropped.
    }
}
