//! Runs the conformance suites of `kontiki-testkit` on the three parts.

use std::error::Error;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use kontiki::NodeId;
use kontiki::machine::Inbox;
use kontiki::storage::{RecoverableLog, Saved, SnapshotStore};
use kontiki::transport::{Endpoint, Notice, Peers, Transport};
use kontiki_core::Envelope;
use kontiki_testkit::conformance::transport::{self, Who};
use kontiki_testkit::conformance::{log_store, peers, snapshot_store, writes};

use super::log::MemoryLog;
use super::network::{Link, Network};
use super::snapshots::MemorySnapshots;

/// Runs the suites, and prints the rules that they could not check.
pub fn check() -> Result<(), Box<dyn Error>> {
    println!("log: {}", log_store::check(&InMemory, 0..5)?);
    println!("snapshots: {}", snapshot_store::check(&InMemory)?);
    println!("transport: {}", peers::check(&Network::default())?);
    Ok(())
}

struct InMemory;

impl log_store::Harness for InMemory {
    type Store = MemoryLog;
    type Medium = MemoryLog;

    fn medium(&self) -> MemoryLog {
        let mut log = MemoryLog::default();
        let Ok(()) = log.create(b"node 1", &Saved::first_start(writes::founders()));
        log
    }

    fn open(&self, log: &MemoryLog) -> Result<(MemoryLog, Saved), String> {
        let Ok(found) = log.clone().recover();
        let (_, saved) = found.ok_or("the log was never created")?;
        Ok((log.clone(), saved))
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

pub struct End {
    link: Arc<Link>,
    inbox: Inbox,
    snapshots: Arc<dyn SnapshotStore>,
}

impl peers::Harness for Network {
    fn peers(&self, end: &End) -> Arc<dyn Peers> {
        end.link.clone()
    }

    fn snapshots(&self, end: &End) -> Arc<dyn SnapshotStore> {
        Arc::clone(&end.snapshots)
    }

    fn take_notices(&self, end: &mut End) -> Vec<Notice> {
        std::iter::from_fn(|| end.inbox.notices.try_recv().ok()).collect()
    }
}

impl transport::Harness for Network {
    type End = End;

    fn start(&self, place: NodeId, who: Who) -> Option<End> {
        // Without addresses, no node can take the place of another.
        if who.node != place {
            return None;
        }
        let snapshots: Arc<dyn SnapshotStore> = Arc::new(MemorySnapshots::default());
        let (endpoint, inbox) = Endpoint::for_test(who.cluster, who.node, &snapshots);
        Some(End { link: Arc::new(self.connect(endpoint)), inbox, snapshots })
    }

    fn stop(&self, _: End) {} // Dropping the inbox closes the endpoint.

    fn transport(&self, end: &End) -> Arc<dyn Transport> {
        end.link.clone()
    }

    fn take(&self, End { inbox, .. }: &mut End, _: usize) -> Vec<Envelope> {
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
