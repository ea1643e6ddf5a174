//! Streaming snapshots: captures a state machine that is durable by itself, and sends its state to
//! a peer without writing a snapshot file. A peer that takes no streams gets a file.
//!
//! The state is captured only once the transfer may begin, because its database must keep old
//! versions from then on. The first MiB is read before the offer, so that the peer does not wait
//! for a slow start. A state from which the log no longer continues is not sent.

use std::io::{Cursor, Read};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use kontiki_core::{Instant, NodeId, Term};
use kontiki_driver::threshold::Threshold;
use kontiki_driver::transfer::{Stream, StreamSource};
use kontiki_driver::{Captured, describe};

use super::Replica;
use crate::engine::completion::{Completion, Opened, Outgoing};
use crate::peers::Sent;

/// The number of bytes that are read from a state before it is offered to the peer.
const AHEAD_BYTES: Threshold<u64> = Threshold { usual: 1 << 20, shrunk: 1 << 10 };

impl<R: Send + 'static> Replica<R> {
    /// Begins a stream, or asks for a file if the peer takes none. The state is captured only once
    /// the transfer has a slot, because its database must keep old versions from then on.
    pub(super) fn begin_stream(&mut self, peer: NodeId, term: Term) {
        let transfer = self.transfers.begin(peer, None);
        if !self.transport.takes_streams(peer) {
            // The turn has ended, so the driver's next work needs another one.
            let outgoing = Outgoing { transfer, peer, term };
            self.worker.completions.send(Completion::SnapshotSent(outgoing, Sent::NeedsFile));
            return;
        }
        let worker = Arc::downgrade(&self.worker);
        self.open_with_slot(Outgoing { transfer, peer, term }, move || {
            let worker = worker.upgrade().ok_or("the replica has stopped")?;
            let captured =
                panic::catch_unwind(AssertUnwindSafe(|| worker.capture().and_then(read_ahead)));
            captured.unwrap_or_else(|panic| Err(describe(&*panic))).map(Opened::State)
        });
    }

    /// Returns the stream of a captured state, unless the log does not continue from it.
    pub(super) fn stream_of(&self, captured: Captured) -> Result<Arc<StreamSource>, String> {
        let snapshot = self.driver.raft().snapshot_at(captured.index);
        let snapshot = snapshot.ok_or("the log does not continue from the state")?;
        Ok(Arc::new(StreamSource { snapshot, stream: Stream::new(captured.state) }))
    }

    pub(super) fn on_stream_failed(&mut self, now: Instant, reason: &str) {
        tracing::warn!(reason, "cannot read the state for a peer");
        self.status().snapshot_failure = Some(reason.to_owned());
        self.driver.on_stream_failed(now);
    }
}

/// Lets a state machine prepare its bytes, as by copying a database, before any peer waits for them.
fn read_ahead(mut captured: Captured) -> Result<Captured, String> {
    let mut first = Vec::new();
    let read = captured.state.by_ref().take(AHEAD_BYTES.get()).read_to_end(&mut first);
    read.map_err(|error| error.to_string())?;
    captured.state = Box::new(Cursor::new(first).chain(captured.state));
    Ok(captured)
}
