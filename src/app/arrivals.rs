//! A reorder buffer: restores the order of the proposals that another process has pipelined.
//!
//! Each proposal is checked in a task of its own, so it may overtake its predecessor. The session
//! table would then refuse it, and its caller would repeat all later proposals. The buffer only
//! saves that work and is not needed for safety, so every wait is short.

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

/// The last command of each recent proposal whose successor has not arrived yet.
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
        // Ignore the error: the session table enforces the order.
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
