//! Scrubbing: reads the log and its snapshot slowly and repeatedly, to find damage while other
//! members still have the data.

use std::sync::Weak;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use kontiki_storage::{Scrubbed, Scrubber, SnapshotError, WalError};
use tokio::sync::mpsc::WeakSender;

use crate::host::Shared;
use crate::peers::Notice;

/// The size of a step and the pause after it, which limit scrubbing to 4 MiB per second.
const STEP_BYTES: u64 = 256 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(62);
/// The pause after everything was read.
const ROUND_PAUSE: Duration = Duration::from_secs(3600);

/// Ends the scrubbing thread when it is dropped.
#[derive(Debug)]
pub(crate) struct Scrubbing(
    #[expect(dead_code, reason = "the thread watches for its end")] mpsc::Sender<()>,
);

/// Starts the thread. It reports damage, and ends when the log is damaged.
pub(crate) fn start(
    mut scrubber: Scrubber,
    notices: WeakSender<Notice>,
    host: Weak<Shared>,
) -> std::io::Result<Scrubbing> {
    let (ending, ended) = mpsc::channel();
    thread::Builder::new().name("kontiki-scrub".into()).spawn(move || {
        let mut pause = STEP_PAUSE;
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            match scrubber.step(STEP_BYTES) {
                Ok(Scrubbed::Part) => pause = STEP_PAUSE,
                Ok(Scrubbed::All) => pause = ROUND_PAUSE,
                Err(WalError::Corrupt(damage)) => {
                    tracing::error!(%damage, "the log is damaged");
                    return tell(&notices, Notice::Damaged(damage.to_string()));
                }
                Err(WalError::Snapshot(SnapshotError::Damaged(damage))) => {
                    tracing::error!(%damage, "a snapshot is damaged; taking another one");
                    tell(&notices, Notice::SnapshotDamaged);
                }
                Err(error) => tracing::warn!(%error, "cannot read part of the log"),
            }
            for replica in scrubber.take_damaged_snapshots() {
                host.upgrade().inspect(|host| host.on_snapshot_damaged(replica));
            }
        }
    })?;
    Ok(Scrubbing(ending))
}

/// Sends the notice, unless the node has stopped.
fn tell(notices: &WeakSender<Notice>, notice: Notice) {
    if let Some(notices) = notices.upgrade() {
        let _ = notices.blocking_send(notice);
    }
}
