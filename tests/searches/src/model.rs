//! Model checking of the core: explores every possible behavior within given bounds.
//!
//! The checker runs [`kontiki_core::Raft`] itself. A state contains every node with its disk and
//! state machine, every message that was sent, and a record of permanent facts such as committed
//! entries. The search is breadth first, from an initial state through all actions:
//!
//! ```text
//!   receive a packet            any packet that was ever sent, at any time, any number of times
//!   time out                    any node at any time; a leader may send a heartbeat
//!   advance a clock             without firing the node's timer, as during sleep
//!   vouch for a peer            any peer at any time, whether it is live or not
//!   delay a write               later events arrive before the write is durable
//!   crash and restart           any number of the oldest pending writes survives
//!   damage a log                its end is lost, and the node knows how much is missing
//!   restore a log               from any earlier copy, and the node is told so
//!   make a request              a proposal, read, membership change or leadership transfer
//!   take a snapshot             and send and install it, or lose it
//! ```
//!
//! Every state is checked for: Election Safety, one vote per term, Log Matching, Leader
//! Completeness, commits only by counting entries of the leader's own term that are durable on a
//! majority, durable promises, entries applied in order and once, linearizable reads, one
//! membership change at a time, exactly one correct outcome per request, and the core's own
//! invariants. A [`Counterexample`] contains a shortest sequence of actions that leads to it.
//!
//! # Abstractions
//!
//! - **Loss and duplication.** Packets stay in the network. A lost packet is one that never
//!   arrives, and a duplicate arrives again. A stopped node equals one that receives nothing, so a
//!   crash and the restart after it are one action.
//! - **Time.** The core compares times only with timeouts. Clocks advance by a heartbeat interval
//!   or by more than the longest timeout. The fingerprint of a state contains only whether each
//!   instant has passed.
//! - **Sleep.** A timer may fire at any time or never. That covers every decision to sleep or to
//!   wake, and `expect_election`, which only moves timers. `PeerGone` leads to the same state as a
//!   follower's timeout.
//! - **Write and sync.** A crash may keep any number of the pending writes, so the write and the
//!   sync need no separate actions.
//! - **Symmetry.** States that differ only in the IDs of the nodes count as one, unless the bounds
//!   refer to particular nodes. With three nodes, this leaves about a sixth of the states.
//! - **Dead packets.** Packets that can no longer have any effect are removed from the network,
//!   such as replies of a term that the receiver has left.
//! - **Counters.** Only the order of tickets matters, and which of them are durable.
//!
//! # Limitations
//!
//! The model does not cover leases, priorities and leaders that resign (all depend on durations),
//! forwarded proposals, loading entries from storage concurrently with other events, and slow state
//! machines. The simulators cover these with random runs.
//!
//! # Performance
//!
//! The core runs once for each pair of node state and action. A state of the group then takes 56
//! bytes, and a visited state 16 bytes: a fingerprint and its predecessor. On three nodes and two
//! or three terms, one thread explores 250,000 new states per second with 110 bytes per state in
//! total. `stateright` 0.31, with the same core and a single property, reached 72,000 states per
//! second with 5,500 bytes per state. With a hundred million states, the probability of a collision
//! between 64-bit fingerprints, which would skip a state, is below 1 in 3,000.

mod action;
mod bounds;
mod configurations;
mod describe;
mod intern;
mod local;
mod names;
mod network;
mod record;
mod rules;
mod search;
mod space;
mod text;

use bounds::Counting;
pub use bounds::{Bounds, Disks, Opening};
pub use configurations::{Configuration, Size, configurations};
pub use search::{Counterexample, Figures};

/// Explores all states within `bounds`, up to `states_max` states.
///
/// ```
/// use kontiki_searches::model::{Bounds, check};
///
/// // Three nodes, one term, one entry.
/// let bounds = Bounds { term_max: 1, last_max: 1, ..Bounds::default() };
/// let figures = check(&bounds, 100_000).expect("no rule is violated");
/// assert!(figures.is_exhausted && figures.states > 10);
/// ```
///
/// # Errors
/// Returns the first violation with a shortest sequence of actions that leads to it.
pub fn check(bounds: &Bounds, states_max: u64) -> Result<Figures, Box<Counterexample>> {
    search::search(bounds, Counting::AllVoters, states_max, |_| {})
}

/// Like [`check`], and calls `watch` with the statistics after each depth.
///
/// # Errors
/// Returns the first violation with a shortest sequence of actions that leads to it.
pub fn check_watched(
    bounds: &Bounds,
    states_max: u64,
    watch: impl FnMut(&Figures),
) -> Result<Figures, Box<Counterexample>> {
    search::search(bounds, Counting::AllVoters, states_max, watch)
}

/// Runs all configurations, small ones first, up to `states_max` states in total.
///
/// # Errors
/// Returns the first violation.
pub fn hunt(states_max: u64) -> Result<Figures, Box<Counterexample>> {
    let mut all = Figures { is_exhausted: true, ..Figures::default() };
    for configuration in configurations() {
        let left = states_max.saturating_sub(all.states);
        if left == 0 {
            all.is_exhausted = false;
            break;
        }
        match configuration.check(left, |_| {}) {
            Ok(figures) => all = all.and(figures),
            Err(mut violation) => {
                violation.states += all.states;
                violation.rule = format!("{}: {}", configuration.name, violation.rule);
                return Err(violation);
            }
        }
    }
    Ok(all)
}
