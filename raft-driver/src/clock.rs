//! Leader-assigned timestamps: a replica's view of the [replicated
//! clock](crate::sessions::Context::time). Only Kontiki's own crates need it.
//!
//! Invariant: the clock never runs ahead of elapsed real time. Two rules ensure that:
//!
//! 1. The leader is the only source. It writes its time into each proposal that it appends.
//! 2. A new leader begins at or below the clock of the last term in its log. It continues from a
//!    [`Reading`] of that clock, which is behind by its network delay. Readings of earlier terms do
//!    not count, because a leader in between may have lost time.
//!
//! ```text
//!               elected                   has a reading, or its peers have none
//!   Following ──────────▶ Waiting ───────────────────────────────────────────────▶ Leading
//!                     holds proposals
//! ```
//! Followers ask the leader for readings, because the last entry of an idle group is old. The
//! groups of a host send no such RPCs, so that they can sleep: their leaders follow the clock of
//! the root, the group of all hosts.
//!
//! A leader without a reading has lost time, as after an outage. So it also waits for the `wall` clocks of a
//! majority, from which it corrects the time of day.

mod stamps;
mod wall;

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Entry, Instant, Raft, RoleKind, Term};
use parking_lot::{Mutex, MutexGuard};

pub(crate) use stamps::{is_tick, stamp};
use wall::WallClocks;
pub use wall::{Range, TimeReply};

/// The election timeouts for which the groups of a host wait for the time, once after its start. They must
/// serve without the root, but a root that has a leader only needs to replay its log.
const ROOT_TIMEOUTS: u32 = 3;
const LED_ROOT_TIMEOUTS: u32 = 20;
/// The election timeouts for which a leader waits for the wall clocks. Its peers may have no sessions, and never tell.
const WALL_TIMEOUTS: u32 = 3;

/// The clock of one replica. Its driver, its applier and its engine share clones.
#[derive(Clone, Debug)]
#[doc(alias("cluster time", "log time", "timestamp"))]
pub struct ReplicatedClock(Arc<Mutex<State>>);

/// A time that the clock of a leader has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Reading {
    /// The term of the leader.
    term: Term,
    /// The last term in its log at its election. The clock of that term has reached the time too.
    previous: Term,
    clock_ms: u64,
}

/// A reading that advances with the local clock.
#[derive(Clone, Copy, Debug)]
struct Running {
    reading: Reading,
    at: Instant,
}

#[derive(Debug, Default)]
struct State {
    election_timeout: Duration,
    source: Source,
    role: Role,
    has_leader: bool,
    /// The newest reading that was current when it was made.
    current: Option<Running>,
    /// The time of the state machine, which is as old as its last entry.
    applied: Option<Running>,
    /// The next value of `applied`, until the driver supplies the local time.
    applying: Option<Reading>,
    /// True if the leader gives no readings, so that `applied` is the only source.
    relies_on_log: bool,
    /// The time at which the first group of the host needed this clock.
    awaited_since: Option<Instant>,
    wall: WallClocks,
}

#[derive(Debug, Default)]
enum Source {
    /// The state machine is not known to have sessions, so its entries must stay as they are.
    #[default]
    None,
    Members,
    Root(ReplicatedClock),
}

#[derive(Clone, Copy, Debug, Default)]
enum Role {
    #[default]
    Following,
    Waiting {
        term: Term,
        previous: Term,
        /// The ends of the waits for a reading, and for the wall clocks.
        until: Instant,
        wall_until: Instant,
    },
    Leading(Running),
}

impl ReplicatedClock {
    /// Creates a clock that changes no entry until it is [started](Self::start).
    pub fn new(election_timeout: Duration) -> Self {
        Self(Arc::new(Mutex::new(State { election_timeout, ..State::default() })))
    }

    /// Declares that the state machine has sessions. A group of a host passes the clock of its root.
    pub fn start(&self, root: Option<Self>) {
        self.state().source = root.map_or(Source::Members, Source::Root);
    }

    /// Returns the leader's time, or on another member an estimate of it.
    pub fn now_ms(&self, now: Instant) -> u64 {
        let mut state = self.state();
        state.leader_ms(now).unwrap_or_else(|| {
            let own_ms = state.current.or(state.applied).map_or(0, |known| known.ms_at(now));
            own_ms.max(state.root_ms(now))
        })
    }

    fn reading(&self, now: Instant) -> Option<Reading> {
        let current = self.state().current?;
        Some(Reading { clock_ms: current.ms_at(now), ..current.reading })
    }

    /// Handles the reply of a peer.
    pub fn on_reading(&self, now: Instant, reading: Reading) {
        let mut state = self.state();
        let is_useful = match state.role {
            Role::Following => state.current.is_none_or(|known| known.reading.term <= reading.term),
            Role::Waiting { previous, .. } => reading.is_of(previous),
            Role::Leading(_) => false,
        };
        if is_useful {
            state.current = Some(Running { reading, at: now });
            state.try_to_lead(now);
        }
    }

    /// Returns whether proposals wait for a reading, so that the engine should ask all peers.
    pub fn needs_reading(&self, now: Instant) -> bool {
        self.is_waiting(now) || self.state().is_awaited(now)
    }

    /// Lets the leader of `asked_in` begin without a reading.
    pub fn on_peers_asked(&self, now: Instant, asked_in: Term) {
        if let Role::Waiting { term, until, .. } = &mut self.state().role
            && *term == asked_in
        {
            *until = now;
        }
    }

    /// Declares that the leader gives no readings, and that this replica has caught up with its log.
    pub fn rely_on_log(&self) {
        self.state().relies_on_log = true;
    }

    /// Handles a change of the role. `previous` is the last term in the log before the change.
    pub(crate) fn on_role_changed(&self, now: Instant, raft: &Raft, previous: Term) {
        let mut state = self.state();
        state.has_leader = raft.leader().is_some();
        state.role = Role::Following;
        state.wall.logged = None;
        if raft.role() == RoleKind::Leader {
            let has_peers = raft.membership().members().len() > 1;
            let until = if has_peers { now + state.election_timeout / 2 } else { now };
            let wall_until = now + state.election_timeout.saturating_mul(WALL_TIMEOUTS);
            state.role = Role::Waiting { term: raft.term(), previous, until, wall_until };
        }
    }

    /// Returns whether this replica leads, and must hold proposals because it has no time yet.
    pub(crate) fn is_waiting(&self, now: Instant) -> bool {
        let mut state = self.state();
        state.try_to_lead(now);
        matches!(state.role, Role::Waiting { .. }) && !matches!(state.source, Source::None)
    }

    /// Returns the time for the next proposal, if this replica leads.
    pub(crate) fn leader_ms(&self, now: Instant) -> Option<u64> {
        self.state().leader_ms(now)
    }

    /// Notes the time of the state machine after these entries.
    pub(crate) fn note_applied(&self, entries: &[Entry], clock_ms: u64) {
        let stamped = entries.iter().rfind(|entry| stamps::has_time(entry));
        let mut state = self.state();
        let known = state.applying.or(state.applied.map(|applied| applied.reading));
        // A snapshot or a restore advances the clock without such an entry.
        let has_advanced = clock_ms > known.map_or(0, |known| known.clock_ms);
        if let Some(&Entry { term, .. }) = stamped.or(entries.last().filter(|_| has_advanced)) {
            state.applying = Some(Reading { term, previous: term, clock_ms });
        }
    }

    /// Takes over the time that was [noted](Self::note_applied).
    pub(crate) fn on_applied(&self, now: Instant) {
        let state = &mut *self.state();
        let Some(reading) = state.applying.take() else { return };
        state.applied = Some(Running { reading, at: now });
        if let Some(current) = &mut state.current {
            current.raise(now, reading.clock_ms);
        }
        if let Role::Leading(own) = &mut state.role {
            own.raise(now, reading.clock_ms);
            // Before that, an entry of an earlier term may still have a later time.
            if own.reading.term == reading.term && matches!(state.source, Source::Members) {
                state.current = Some(*own);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn leader_ms(&mut self, now: Instant) -> Option<u64> {
        self.try_to_lead(now);
        let root_ms = self.root_ms(now);
        let Role::Leading(own) = &mut self.role else { return None };
        own.raise(now, root_ms);
        Some(own.ms_at(now))
    }

    fn root_ms(&self, now: Instant) -> u64 {
        match &self.source {
            Source::Root(root) => root.now_ms(now),
            Source::None | Source::Members => 0,
        }
    }

    /// Starts the clock of a new leader, unless it must wait for a reading.
    fn try_to_lead(&mut self, now: Instant) {
        let Role::Waiting { term, previous, until, wall_until } = self.role else { return };
        let awaits_wall = now < wall_until && self.time_of_day(now).is_none();
        let current = self.current.filter(|current| current.reading.is_of(previous));
        let continued = match &self.source {
            Source::None => return,
            Source::Members if current.is_none() && (now < until || awaits_wall) => return,
            Source::Members => {
                current.or(self.applied.filter(|applied| applied.reading.term >= previous))
            }
            Source::Root(root) => {
                let mut root = root.state();
                root.awaited_since.get_or_insert(now);
                if root.is_awaited(now) {
                    return;
                }
                self.applied // A sleeping group has terms without any time.
            }
        };
        let applied_ms = self.applied.map_or(0, |applied| applied.reading.clock_ms);
        let clock_ms = continued.map_or(0, |known| known.ms_at(now)).max(applied_ms);
        let own = Running { reading: Reading { term, previous, clock_ms }, at: now };
        self.role = Role::Leading(own);
        if current.is_some() {
            self.current = Some(own);
        }
    }

    /// Returns whether the groups of the host wait for this clock.
    fn is_awaited(&self, now: Instant) -> bool {
        let timeouts = if self.has_leader { LED_ROOT_TIMEOUTS } else { ROOT_TIMEOUTS };
        let is_recent = |since| now.since(since) < self.election_timeout.saturating_mul(timeouts);
        let is_known = self.current.is_some() && self.time_of_day(now).is_some();
        !is_known && !self.relies_on_log && self.awaited_since.is_some_and(is_recent)
    }
}

impl Reading {
    /// Returns whether the clock of this term has reached the time.
    pub fn is_of(&self, term: Term) -> bool {
        term == self.term || term == self.previous
    }
}

impl Running {
    /// Returns the time at `now`. `now` may precede the reading, which another task can make during
    /// a turn of the engine.
    fn ms_at(self, now: Instant) -> u64 {
        let later_ms = now.since(self.at).as_millis() as u64;
        let earlier_ms = self.at.since(now).as_millis() as u64;
        self.reading.clock_ms.saturating_add(later_ms).saturating_sub(earlier_ms)
    }

    fn raise(&mut self, now: Instant, clock_ms: u64) {
        if clock_ms > self.ms_at(now) {
            self.reading.clock_ms = clock_ms;
            self.at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_during_a_turn_does_not_advance_the_time_of_that_turn() {
        let clock = ReplicatedClock::new(Duration::from_secs(1));
        let reading = Reading { term: Term(1), previous: Term(1), clock_ms: 5000 };
        clock.on_reading(Instant(0) + Duration::from_millis(700), reading);
        assert_eq!(clock.now_ms(Instant(0)), 4300);
    }
}
