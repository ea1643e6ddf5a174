//! Restores the order of the proposals that another process has sent one after the other.
//!
//! Each is checked in a task of its own, so it may overtake the one before it. The table would refuse it then,
//! and its caller would repeat all later ones. So this only saves work, and no wait is long.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::protocol::ids_in;
use kontiki_driver::sessions::client::CommandId;
use tokio::time::timeout;

use crate::sync::watch;

/// The longest wait for the proposal before this one, which may have gone through another replica.
const WAIT_MAX: Duration = Duration::from_millis(10);
/// The most proposals that are remembered.
const PROPOSALS_MAX: usize = 64;

/// The last command of each recent proposal that no other has followed yet.
#[derive(Default)]
pub(crate) struct Arrivals(watch::Sender<VecDeque<CommandId>>);

impl Arrivals {
    /// Waits until the command that these entries follow was proposed.
    pub(super) async fn wait_for_turn(&self, entries: &[Bytes]) {
        let Some((_, Some(earlier))) = entries.first().and_then(|entry| ids_in(entry)) else {
            return;
        };
        let mut arrivals = self.0.subscribe();
        let arrived = async {
            while !arrivals.borrow_and_update().contains(&earlier)
                && arrivals.changed().await.is_ok()
            {}
        };
        // Ignore the error: the table decides.
        _ = timeout(WAIT_MAX, arrived).await;
        self.0.send_if_modified(|recent| {
            recent.retain(|last| *last != earlier);
            false
        });
    }

    /// Notes the last entry of a proposal.
    pub(super) fn on_proposed(&self, last: &[u8]) {
        let Some((last, _)) = ids_in(last) else { return };
        self.0.send_modify(|recent| {
            if recent.len() == PROPOSALS_MAX {
                recent.pop_front();
            }
            recent.push_back(last);
        });
    }
}
