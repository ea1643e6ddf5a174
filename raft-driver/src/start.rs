//! Crash recovery: restores the core and the driver of a replica from its log and its snapshots,
//! for the engine and the simulators.
//!
//! The state machine first previews the entries that it has not applied. The start fails if a
//! snapshot that the state machine needs is missing or unreadable, if the saved state is invalid,
//! or if an earlier run has found that the log contradicts the group's.

use std::time::Duration;

use kontiki_core::internal::restore_hosted;
use kontiki_core::{
    Config, Entries, Index, Instant, LogReader, Raft, RestoreError, Saved, SnapshotStore,
};

use crate::applier::preview;
use crate::driver::{Driver, DurableState, Settings, SnapshotPolicy};
use crate::machine::StateMachine;

/// The size of the longest log that stays in memory from the start until it is applied. Each of the
/// many replicas of a host may keep that much.
const SHORT_LOG_BYTES: usize = 4 << 10;

/// The position of a replica in its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaKind {
    /// The only replica of a node, or the root of a host.
    Root,
    /// Another replica of a host. Its group may have moved since a copy of the disk was made, so a
    /// restored sole voter waits for the other hosts.
    Hosted,
}

/// The durable state and the settings of a replica.
#[derive(Debug)]
#[doc(alias("recovery", "restart"))]
pub struct Start {
    /// The position of the replica in its process.
    pub kind: ReplicaKind,
    /// The settings of the core.
    pub config: Config,
    /// The state that the log has recovered.
    pub saved: Saved,
    /// The sizes at which snapshots are taken.
    pub policy: SnapshotPolicy,
    /// The time for which callers wait.
    pub call_timeout: Duration,
    /// The seed of the election timeouts.
    pub seed: u64,
}

/// The reason why a replica does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartFailed {
    /// The state machine needs a snapshot that cannot be read.
    #[error("{reason}")]
    Snapshot {
        /// The applied index of the state machine.
        applied: Index,
        /// The index after which the log begins.
        base: Index,
        /// The problem with the snapshot.
        reason: String,
    },
    /// The settings or the saved state are invalid.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

impl Start {
    /// Shows the id and the log to the state machine, and returns the driver. Reads the log and the snapshots.
    ///
    /// # Errors
    /// See [`StartFailed`].
    pub fn restore<W>(
        self,
        now: Instant,
        machine: &mut impl StateMachine,
        reader: &impl LogReader,
        snapshots: &dyn SnapshotStore,
    ) -> Result<Driver<W>, StartFailed> {
        let Self { kind, config, saved, policy, call_timeout, seed } = self;
        let Config { election_timeout, heartbeat_interval, .. } = config;
        machine.identify(config.id);
        let short_log = read_short_log(reader, &saved);
        match &short_log {
            Some(entries) => machine.preview(&mut entries.iter().cloned()),
            None => preview(machine, reader, &saved),
        }
        let applied = saved.applied;
        let base = saved.log.base().index;
        // The shared log removes unmarked snapshots when it opens, so this replica has no file.
        let durable_state = if kind == ReplicaKind::Hosted && saved.snapshot.index == Index::ZERO {
            DurableState { file: None, durable: machine.durable() }
        } else {
            DurableState::at_start(&saved, machine.durable(), snapshots)
                .map_err(|reason| StartFailed::Snapshot { applied, base, reason })?
        };
        let raft = match kind {
            ReplicaKind::Root => Raft::restore(config, saved, seed, now)?,
            ReplicaKind::Hosted => restore_hosted(config, saved, seed, now)?.sharing_memory(),
        };
        let raft = raft.with_recent_entries(short_log.unwrap_or_default());
        // Keep the last election timeout for the leader's reply.
        let retry_timeout = call_timeout.saturating_sub(election_timeout);
        let driver = Driver::new(raft, Settings { election_timeout, policy, durable_state });
        Ok(driver.with_retry_timeout(retry_timeout).with_reports(heartbeat_interval))
    }
}

/// Returns the entries that the state machine lacks, if they are few and can be read.
fn read_short_log(reader: &impl LogReader, saved: &Saved) -> Option<Entries> {
    let first = saved.applied.max(saved.snapshot.index).next();
    let last = saved.log.last_index();
    if first > last {
        return None;
    }
    let mut entries = Vec::new();
    // Ignore the error: it is reported when the entry is applied.
    reader.read(first, last, SHORT_LOG_BYTES, &mut entries).ok()?;
    let entries = Entries::from(entries);
    (entries.last()?.index == last && entries.size_bytes() <= SHORT_LOG_BYTES).then_some(entries)
}
