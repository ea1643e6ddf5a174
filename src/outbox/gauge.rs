//! Measures the length and the age of an outbox, on each node.
//!
//! An event has no time, so its age counts from the look at which this process has first seen it.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use kontiki_core::Index;
use kontiki_driver::App;
use tokio::time::{Instant, sleep};

use super::Outbox;
use crate::app::Node;
use crate::engine::reads::Consistency;
use crate::engine::relays::RelayMeter;

const INTERVAL: Duration = Duration::from_secs(1);
/// The most looks that are remembered. The events of later ones count as older than they are.
const LOOKS_MAX: usize = 1024;

/// Updates the figures once per second while entries are applied.
pub(super) async fn measure<A: App, E>(
    node: &Node<A>,
    outbox: fn(&A) -> &Outbox<E>,
    meter: &RelayMeter,
) -> Infallible {
    // The number of the newest event at each look.
    let mut looks = VecDeque::<(u64, Instant)>::new();
    let mut at_least = Index::ZERO;
    let applied = node.link().applied.clone();
    loop {
        let consistency = Consistency::Stale { at_least };
        let look = |state: &A| {
            let outbox = outbox(state);
            at_least = applied.borrow().next();
            (outbox.len(), outbox.remaining(), outbox.last().number)
        };
        if let Ok((events, remaining, last)) = node.read_when_applied(consistency, look).await {
            let is_full = looks.len() == LOOKS_MAX;
            match looks.back_mut() {
                Some((number, _)) if *number >= last || is_full => *number = last,
                _ => looks.push_back((last, Instant::now())),
            }
            looks.retain(|(number, _)| *number > last - events);
            let mut figures = meter.figures.lock();
            figures.events = events;
            figures.remaining = remaining;
            figures.oldest_at = looks.front().map(|(_, at)| *at);
        }
        sleep(INTERVAL).await;
    }
}
