//! A reorder buffer: restores the order of the proposals that another process has pipelined.
//!
//! Each proposal is checked in a task of its own, so it may overtake its predecessor. The session
//! table would then refuse it, and its caller would repeat all later proposals. The buffer only
//! saves that work and is not needed for safety, so every wait is short.

use std::collections::VecDeque;
use std::time::Duration;

use kontiki_driver::protocol::ids_in;
use kontiki_driver::sessions::queue::{CommandId, Proposal};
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
    /// Waits until the command that relayed entries follow was proposed. Returns their last command.
    pub(super) async fn wait_for_turn(&self, proposal: &Proposal) -> Option<CommandId> {
        let first = proposal.entries.first().filter(|_| proposal.is_relayed)?;
        if let (_, Some(earlier)) = ids_in(first)? {
            let mut arrivals = self.0.subscribe();
            // Ignore the error: the session table enforces the order.
            _ = timeout(WAIT_MAX, arrivals.wait_for(|recent| recent.contains(&earlier))).await;
            self.0.send_modify(|recent| recent.retain(|last| *last != earlier));
        }
        Some(ids_in(proposal.entries.last()?)?.0)
    }

    pub(super) fn on_proposed(&self, last: CommandId) {
        self.0.send_modify(|recent| {
            if recent.len() == PROPOSALS_MAX {
                recent.pop_front();
            }
            recent.push_back(last);
        });
    }
}
