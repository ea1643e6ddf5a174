//! The torture test: a cluster of real processes under load and faults, and the check that no
//! acknowledged write is lost.
//!
//! ```text
//! schedule ── step ──▶ cluster: processes, disks ── links: proxies between the nodes
//!  (from the seed)       ▲ gRPC
//!                     workload: clients ──▶ record: requests and responses
//!                                             │ after each epoch, when the clients are idle
//!                                             ▼
//!                     audit: is the history linearizable? do all nodes have the same state?
//! nodes ── --trace ──▶ traces: does every step obey the rules of Raft?
//! ```
//!
//! The seed determines the faults and their order. Their effects vary between runs, because
//! processes, disks and the scheduler are real.

mod cluster;
mod command;
mod damage;
mod disk;
mod faults;
mod links;
mod node;
mod operations;
mod report;
mod restore;
mod run;
mod schedule;
mod traces;

use std::path::PathBuf;
use std::time::Duration;

use kontiki_harness::{DEADLINE, ELECTION_MS};
use kontiki_server::cli::Failure;
use schedule::Kind;

pub(crate) use command::{TortureArgs, run as command};
use run::run;

/// Pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The length of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Length {
    /// Runs for this time, plus the end of the last step.
    Time(Duration),
    /// Runs until this many steps have killed nodes.
    Kills(u64),
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) seed: u64,
    pub(crate) length: Length,
    pub(crate) nodes: usize,
    pub(crate) clients: usize,
    pub(crate) kinds: Vec<Kind>,
    pub(crate) snapshot_count: u64,
    /// The directory for data and logs of the nodes. Empty at first.
    pub(crate) dir: PathBuf,
    /// The directory that gets the history of each epoch.
    pub(crate) histories: Option<PathBuf>,
}

/// Calls `attempt` until it returns a value.
pub(crate) async fn until<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Option<T>,
) -> Result<T, Failure> {
    let attempts = async {
        loop {
            if let Some(value) = attempt().await {
                return value;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    let failed = |_| Failure::new(format!("timed out after {} s: {what}", DEADLINE.as_secs()));
    tokio::time::timeout(DEADLINE, attempts).await.map_err(failed)
}
