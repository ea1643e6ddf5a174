//! Scrubbing: reads the log and its snapshots in the background, to find damage while other members
//! still have the data. It reads 4 MiB per second, and pauses for an hour after each round.
//!
//! A damaged log ends the scrubbing, and stops the node, whose next start repairs the log. A
//! damaged snapshot only makes its replica take another one. Any other error is logged, and the
//! scrubbing continues.

use std::time::Duration;

use kontiki_core::ReplicaId;
use kontiki_platform::spawn_blocking;
use kontiki_storage::{Scrubbed, Scrubber, SnapshotError, WalError};
use tokio::sync::mpsc::WeakSender;
use tokio::time::sleep;

use crate::peers::Notice;

/// The size of a step and the pause after it, which limit scrubbing to 4 MiB per second.
const STEP_BYTES: u64 = 256 << 10;
const STEP_PAUSE: Duration = Duration::from_millis(62);
/// The pause after everything was read.
const ROUND_PAUSE: Duration = Duration::from_secs(3600);

/// Reports damage, and calls `on_snapshot_damaged` for the other groups of a host. Returns when the log
/// is damaged.
pub(crate) async fn run(
    mut scrubber: Scrubber,
    notices: WeakSender<Notice>,
    on_snapshot_damaged: impl Fn(ReplicaId),
) {
    let mut pause = STEP_PAUSE;
    loop {
        sleep(pause).await;
        let stepping = spawn_blocking(move || (scrubber.step(STEP_BYTES), scrubber));
        let Ok((scrubbed, returned)) = stepping.await else { return };
        scrubber = returned;
        match scrubbed {
            Ok(Scrubbed::Part) => pause = STEP_PAUSE,
            Ok(Scrubbed::All) => pause = ROUND_PAUSE,
            Err(WalError::Corrupt(damage)) => {
                tracing::error!(%damage, "the log is damaged");
                return tell(&notices, Notice::Damaged(damage.to_string())).await;
            }
            Err(WalError::Snapshot(SnapshotError::Damaged(damage))) => {
                tracing::error!(%damage, "a snapshot is damaged; taking another one");
                tell(&notices, Notice::SnapshotDamaged).await;
            }
            Err(error) => tracing::warn!(%error, "cannot read part of the log"),
        }
        for replica in scrubber.take_damaged_snapshots() {
            on_snapshot_damaged(replica);
        }
    }
}

/// Sends the notice, unless the node has stopped.
async fn tell(notices: &WeakSender<Notice>, notice: Notice) {
    if let Some(notices) = notices.upgrade() {
        let _ = notices.send(notice).await;
    }
}
