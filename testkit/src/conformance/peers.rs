//! The conformance suite for the transport of a node. It checks all rules for [messages](transport), and
//! that snapshots arrive. `examples/parts/conformance.rs` in the repository has a harness.

use std::fmt;
use std::io::Read;
use std::sync::{Arc, OnceLock};

use kontiki::transport::{Notice, OutgoingSnapshot, Peers};
use kontiki_core::{Index, Snapshot, SnapshotSource, SnapshotStore, SnapshotStoreError, Term};

use super::Nonconformance;
use super::snapshot_store::crc32c;
use super::transport::fixture::Fixture;
use super::transport::{self, Figures};
use super::writes::{at, founders, node};

/// The size of the snapshot. It needs several chunks, of which the last is not full.
const SNAPSHOT_BYTES: usize = (5 << 20) + 7;
const TERM: Term = Term(4);

/// The interface between the suite and a transport that carries snapshots.
pub trait Harness: transport::Harness {
    /// Returns the transport of a node.
    fn peers(&self, end: &Self::End) -> Arc<dyn Peers>;

    /// Returns the store into which the transport of a node writes the snapshots that it receives.
    fn snapshots(&self, end: &Self::End) -> Arc<dyn SnapshotStore>;

    /// Returns the notices that have arrived since the last call, without waiting.
    fn take_notices(&self, end: &mut Self::End) -> Vec<Notice>;
}

/// The rules for the transport of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A rule for messages.
    Messages(transport::Rule),
    /// Requires that a snapshot arrives unchanged, and that both nodes learn of that.
    Snapshots,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Messages(rule) => rule.fmt(f),
            Self::Snapshots => {
                f.write_str("a snapshot arrives unchanged, and both nodes learn of that")
            }
        }
    }
}

/// Checks every rule. Call this inside a tokio runtime if the transport spawns tasks.
///
/// # Errors
/// Returns the first violation.
pub fn check<H: Harness>(harness: &H) -> Result<Figures, Nonconformance<Rule>> {
    let of_messages = |violation: Nonconformance<transport::Rule>| Nonconformance {
        rule: Rule::Messages(violation.rule),
        seed: violation.seed,
        found: violation.found,
    };
    let figures = &mut Figures::default();
    let mut fixture = Fixture { harness, figures, rule: transport::Rule::Arrives };
    let (sender, mut receiver) = fixture.pair().map_err(of_messages)?;
    let transferred = transfer(harness, &sender, &mut receiver);
    fixture.stop([sender, receiver]);
    transferred.map_err(|found| Nonconformance { rule: Rule::Snapshots, seed: None, found })?;
    transport::check_messages(harness).map_err(of_messages)
}

/// Sends a snapshot from node 1 to node 2. Returns the first difference from the contract.
fn transfer<H: Harness>(harness: &H, sender: &H::End, receiver: &mut H::End) -> Result<(), String> {
    let membership = Arc::new(founders());
    let snapshot = Snapshot { last: at(90, 3), membership, membership_index: Index::ZERO };
    let bytes = (0..SNAPSHOT_BYTES).map(|offset| (offset % 251) as u8).collect();
    let sent = Arc::new(Image { snapshot: snapshot.clone(), bytes });
    let result = Arc::new(OnceLock::new());
    let reported = Arc::clone(&result);
    let ended = move |last| _ = reported.set(last);
    harness.peers(sender).send_snapshot(OutgoingSnapshot::new(node(2), TERM, sent.clone(), ended));

    harness.until(&mut || result.get().is_some());
    match result.get() {
        Some(Some(last)) if *last == snapshot.last => {}
        Some(Some(last)) => return Err(format!("the sender reports {last:?}, not 90:t3")),
        Some(None) => {
            return Err(
                "the transport did not carry a snapshot to a reachable node, so a follower \
                        could never catch up with a compacted log; implement Peers::send_snapshot, \
                        whose default sends nothing"
                    .into(),
            );
        }
        None => return Err("the transfer does not end; call OutgoingSnapshot::end".into()),
    }
    let stored = harness.snapshots(receiver).newest().map_err(|error| error.to_string())?;
    let stored = stored.ok_or("the sender reports success, but the receiver has no snapshot")?;
    if *stored.snapshot() != snapshot || stored.check() != sent.check() {
        return Err("the receiver has another snapshot than the one that was sent".into());
    }
    let notice = Notice::SnapshotReceived { from: node(1), term: TERM, snapshot };
    if !harness.until(&mut || harness.take_notices(receiver).contains(&notice)) {
        return Err(
            "the receiver gets no Notice::SnapshotReceived with this sender and term".into()
        );
    }
    Ok(())
}

struct Image {
    snapshot: Snapshot,
    bytes: Vec<u8>,
}

impl SnapshotSource for Image {
    fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    fn len_bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn check(&self) -> u32 {
        crc32c(&self.bytes)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> Result<usize, SnapshotStoreError> {
        Ok(self.bytes.get(usize::try_from(offset)?..).unwrap_or_default().read(into)?)
    }
}
