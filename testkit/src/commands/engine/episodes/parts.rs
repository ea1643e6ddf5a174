//! The parts that a user can replace.

use super::{Episode, disks};

/// Lets a log of the user's go back in time, or get lost.
pub(super) async fn own_log(episode: &Episode) {
    if episode.chance(500) {
        disks::roll_back(episode).await;
    } else {
        disks::lose_disks(episode).await;
    }
}
