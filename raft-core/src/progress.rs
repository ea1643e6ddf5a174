//! Replication progress and flow control for one peer: `matchIndex`, `nextIndex` (Raft §5.3), and
//! the window of appends in flight.
//!
//! ```text
//!            accepted
//!   Probe ─────────────▶ Replicate    one append at a time, or pipelined
//!   ▲ ▲ │                   │  │
//!   │ │ │     rejected      │  │
//!   │ └─┼───────────────────┘  │
//!   │   ▼ entries compacted    ▼
//!   └ Snapshot ◀───────────────┘      no entries until the snapshot has arrived
//! ```
//!
//! The leader also judges a peer here: it is *live* if it was heard recently, and *healthy* if its
//! log is recent too. A learner catches up in rounds (thesis §4.2.1). After a snapshot, the leader
//! keeps the entries that the peer needs for as long as each round is shorter than the one before.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::leader::Stall;
use crate::log::Log;
use crate::pace::PeerPace;
use crate::untracked::Untracked;
use crate::{Index, Instant, Round};

/// Invariants: `matched < next`; `matched` never decreases unless the peer loses its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    /// The last index up to which the peer's durable log is known to match the leader's
    /// (`matchIndex`). Starts at zero for a new leader.
    pub(crate) matched: Index,
    /// The next index to send (`nextIndex`).
    pub(crate) next: Index,
    /// The highest commit index that was sent to the peer.
    pub(crate) commit_sent: Index,
    /// The last entry of a proposal that the peer forwarded. The peer is waiting for its commit.
    pub(crate) forwarded: Index,
    /// The newest heartbeat round that the peer has answered.
    pub(crate) round_acked: Round,
    /// Whether entries for the peer are being loaded from storage.
    pub(crate) loading: bool,
    /// Whether the peer accepted new entries since it last answered a heartbeat.
    pub(crate) has_advanced: bool,
    /// The time of the last message from the peer.
    pub(crate) heard_at: Untracked<Instant>,
    /// The send time of the newest heartbeat that the peer has answered.
    pub(crate) answered: Untracked<Instant>,
    /// The time until which the leader may rely on the peer's [promise](crate::lease).
    pub(crate) promised_until: Untracked<Instant>,
    /// The time until which the peer declines the leadership, because its state machine is behind.
    pub(crate) declines_until: Untracked<Instant>,
    /// The time until which leadership transfers prefer other voters, because the peer has failed a
    /// straw poll.
    pub(crate) passed_over_until: Untracked<Instant>,
    /// The latency of appends to the peer, which includes its disk.
    pub(crate) pace: Untracked<PeerPace>,
    /// Set while the peer lacks uncommitted entries and acknowledges none.
    pub(crate) stall: Untracked<Option<Stall>>,
    /// The catch-up rounds of a learner; `None` for a voter.
    pub(crate) catch_up: Option<CatchUp>,
    /// The catch-up rounds after a snapshot was sent.
    rejoin: Option<Rejoin>,
    /// Set if the peer was removed from the group: the leader keeps sending it the log until it has
    /// learned of its removal, or until this time.
    pub(crate) untrack_at: Option<Untracked<Instant>>,
    pub(crate) state: ProgressState,
}

/// The rounds in which a learner catches up (thesis §4.2.1). Each round replicates the entries that
/// were in the log when the round began. The learner has caught up when a round takes less than an
/// election timeout, or when it has the whole log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CatchUp {
    target: Index,
    began: Untracked<Instant>,
    pub(crate) done: bool,
}

impl CatchUp {
    pub(crate) fn new(target: Index, now: Instant) -> Self {
        Self { target, began: Untracked(now), done: false }
    }

    /// Handles an acknowledgement up to `matched`, while the log ends at `last`.
    pub(crate) fn on_accept(
        &mut self,
        matched: Index,
        last: Index,
        now: Instant,
        timeout: Duration,
    ) {
        if matched >= self.target {
            let done = now.since(self.began.0) < timeout || matched >= last;
            *self = Self { target: last, began: Untracked(now), done };
        }
    }
}

/// The rounds, as in [`CatchUp`], in which a peer catches up after a snapshot.
///
/// Meanwhile the leader keeps the entries which the peer still needs. Without them, the peer would
/// need another, larger snapshot, and might never catch up. Each round must be shorter than the one
/// before, which bounds the size of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Rejoin {
    target: Index,
    began: Untracked<Instant>,
    took: Untracked<Duration>,
}

impl Rejoin {
    /// Starts the first round: the peer has the snapshot, and the log ends at `last`.
    fn new(last: Index, now: Instant) -> Self {
        Self { target: last, began: Untracked(now), took: Untracked(Duration::MAX) }
    }

    /// Handles an acknowledgement up to `matched`, while the log ends at `last`. Returns `None`
    /// once the peer has caught up, or if it is not getting closer.
    fn on_accept(self, matched: Index, last: Index, now: Instant) -> Option<Self> {
        if matched < self.target {
            return Some(self);
        }
        let took = now.since(self.began.0);
        let is_converging = matched < last && took < self.took.0;
        is_converging.then_some(Self { target: last, began: Untracked(now), took: Untracked(took) })
    }
}

/// The way in which a peer receives entries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub(crate) enum ProgressState {
    /// The position at which the logs agree is unknown. Only one append is sent at a time.
    Probe {
        /// Whether the reply to an append is outstanding.
        waiting: bool,
    },
    /// The logs agree. Appends are sent without waiting for replies.
    Replicate(Window),
    /// The peer needs entries that the log no longer has, so it is being sent a snapshot.
    Snapshot,
}

/// The appends in flight to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Window {
    /// The last index and the size of each append.
    appends: VecDeque<(Index, usize)>,
    bytes: usize,
}

impl Window {
    pub(crate) fn is_full(&self, appends_max: usize, bytes_max: usize) -> bool {
        self.appends.len() >= appends_max || self.bytes >= bytes_max
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    /// Returns the size of the append that the peer acknowledges next.
    pub(crate) fn oldest_bytes(&self) -> Option<usize> {
        self.appends.front().map(|&(_, bytes)| bytes)
    }

    pub(crate) fn push(&mut self, last: Index, bytes: usize) {
        self.appends.push_back((last, bytes));
        self.bytes += bytes;
    }

    /// Removes the appends that were acknowledged up to `matched`.
    pub(crate) fn release(&mut self, matched: Index) {
        while let Some(&(last, bytes)) = self.appends.front() {
            if last > matched {
                break;
            }
            self.bytes -= bytes;
            self.appends.pop_front();
        }
    }
}

impl Progress {
    /// Returns the initial progress of a peer, for a leader whose log ends at `last`.
    pub(crate) fn new(last: Index, now: Instant) -> Self {
        Self {
            matched: Index::ZERO,
            next: last.next(),
            commit_sent: Index::ZERO,
            forwarded: Index::ZERO,
            round_acked: Round::ZERO,
            loading: false,
            has_advanced: false,
            heard_at: Untracked(now),
            answered: Untracked(Instant(0)),
            promised_until: Untracked(Instant(0)),
            declines_until: Untracked(Instant(0)),
            passed_over_until: Untracked(Instant(0)),
            pace: Untracked::default(),
            stall: Untracked(None),
            catch_up: None,
            rejoin: None,
            untrack_at: None,
            state: ProgressState::Probe { waiting: false },
        }
    }

    /// Handles an acknowledgement: the peer's log matches up to `matched`. The leader sends the entries
    /// after `base` and up to `last`.
    pub(crate) fn on_accept(&mut self, matched: Index, base: Index, last: Index, now: Instant) {
        self.pace.on_accept(matched, now);
        if matched > self.matched {
            (self.matched, self.has_advanced) = (matched, true);
        }
        self.next = self.next.max(self.matched.next());
        match &mut self.state {
            // An older acknowledgement: the peer still needs the snapshot.
            ProgressState::Snapshot if self.next <= base => {}
            ProgressState::Probe { .. } | ProgressState::Snapshot => {
                self.state = ProgressState::Replicate(Window::default());
            }
            ProgressState::Replicate(window) => window.release(matched),
        }
        self.rejoin = self.rejoin.take().and_then(|it| it.on_accept(self.matched, last, now));
    }

    /// Returns the index after which the log must be kept for this peer: while the peer is sent a
    /// snapshot, and afterwards for as long as it is live and catching up.
    pub(crate) fn keep_after(&self, base: Index, now: Instant, timeout: Duration) -> Option<Index> {
        match self.state {
            ProgressState::Snapshot => Some(base),
            ProgressState::Probe { .. } | ProgressState::Replicate(_) => {
                let is_catching_up = self.rejoin.is_some() && self.is_live(now, timeout);
                is_catching_up.then_some(self.matched)
            }
        }
    }

    /// Handles the end of a snapshot transfer. `last` is the last index of the snapshot that the
    /// peer now has, or `None` if the transfer failed. A failed one is retried after the peer's
    /// next reply. A transfer can also be aborted later, while the peer catches up after the
    /// snapshot.
    pub(crate) fn on_snapshot_sent(&mut self, last: Option<Index>, log: &Log, now: Instant) {
        if matches!(self.state, ProgressState::Snapshot) {
            let (held, end) = (last.unwrap_or(Index::ZERO), log.last_index());
            self.rejoin = Some(Rejoin::new(end, now));
            self.next = held.min(end).max(self.matched).next();
            self.state = ProgressState::Probe { waiting: last.is_none() };
        }
        if last.is_none() {
            self.rejoin = None;
        }
    }

    /// Returns whether the peer could become leader soon: it works, and its log is up to date.
    pub(crate) fn keeps_up(&self, now: Instant, timeout: Duration, lag_threshold: Index) -> bool {
        let follows = matches!(self.state, ProgressState::Replicate(_));
        let has_caught_up = self.catch_up.as_ref().is_none_or(|catch_up| catch_up.done);
        follows && has_caught_up && self.is_healthy(now, timeout, lag_threshold)
    }

    /// Returns whether the peer is live and has the log up to `lag_threshold`, which was its end an
    /// election timeout ago. A live peer alone does not prove that its disk works, because
    /// heartbeat replies do not wait for the disk.
    pub(crate) fn is_healthy(&self, now: Instant, timeout: Duration, lag_threshold: Index) -> bool {
        self.is_live(now, timeout) && self.matched >= lag_threshold
    }

    /// Returns whether the peer was heard within `timeout`. For a new leader, that time starts
    /// with its term.
    pub(crate) fn is_live(&self, now: Instant, timeout: Duration) -> bool {
        now.since(self.heard_at.0) < timeout
    }

    /// Handles a rejected append: probes at `agreed`, the last position at which the logs may
    /// agree.
    pub(crate) fn on_reject(&mut self, agreed: Index) {
        self.pace.on_lost();
        self.next = agreed.max(self.matched).next();
        self.state = ProgressState::Probe { waiting: false };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(0) + Duration::from_millis(ms)
    }

    #[test]
    fn entries_are_kept_after_a_snapshot_while_each_round_is_shorter() {
        let rejoin = Rejoin::new(Index(100), at(0));
        let rejoin = rejoin.on_accept(Index(60), Index(120), at(400)).expect("catching up");
        let rejoin = rejoin.on_accept(Index(100), Index(150), at(1000)).expect("one round");
        let rejoin = rejoin.on_accept(Index(149), Index(180), at(1400)).expect("catching up");
        let shorter = rejoin.clone().on_accept(Index(150), Index(180), at(1900));
        assert!(shorter.is_some(), "900 ms after 1000 ms");
        assert_eq!(rejoin.clone().on_accept(Index(150), Index(180), at(2000)), None, "not shorter");
        assert_eq!(rejoin.on_accept(Index(180), Index(180), at(1500)), None, "caught up");
    }

    #[test]
    fn a_learner_has_caught_up_after_a_short_round_or_with_the_whole_log() {
        let timeout = Duration::from_secs(1);
        for (matched, last, ms, done) in [
            (99, 200, 1, false),   // The round has not ended.
            (100, 200, 999, true), // A short round.
            (100, 200, 1000, false),
            (100, 200, 1001, false),
            (200, 200, 1001, true), // The whole log.
            (201, 200, 1001, true),
        ] {
            let mut learner = CatchUp::new(Index(100), at(0));
            learner.on_accept(Index(matched), Index(last), at(ms), timeout);
            assert_eq!(learner.done, done, "{matched} of {last} after {ms} ms");
            let target = if matched < 100 { 100 } else { last };
            assert_eq!(learner.target, Index(target), "the end of the next round");
        }
    }

    #[test]
    fn a_window_is_limited_by_appends_and_bytes() {
        let mut window = Window::default();
        assert!(window.is_empty() && !window.is_full(1, 1));
        window.push(Index(3), 60);
        window.push(Index(5), 40);
        assert!(window.is_full(2, 101) && window.is_full(3, 100) && !window.is_full(3, 101));
        window.release(Index(4));
        assert!(window.is_full(1, 100) && window.is_full(2, 40) && !window.is_full(2, 41));
        window.release(Index(5));
        assert!(window.is_empty() && !window.is_full(1, 1));
    }

    #[test]
    fn a_peer_is_live_until_it_was_silent_for_the_timeout() {
        let peer = Progress::new(Index(5), at(10));
        let timeout = Duration::from_millis(100);
        assert!(peer.is_live(at(10), timeout) && peer.is_live(at(109), timeout));
        assert!(!peer.is_live(at(110), timeout));
    }

    #[test]
    fn duplicate_acknowledgements_change_nothing() {
        let mut peer = Progress::new(Index(5), at(0));
        peer.on_accept(Index(3), Index(0), Index(5), at(1));
        assert!(peer.has_advanced);
        peer.has_advanced = false;
        peer.on_accept(Index(3), Index(0), Index(5), at(2));
        peer.on_accept(Index(2), Index(0), Index(5), at(3));
        assert_eq!((peer.has_advanced, peer.matched), (false, Index(3)));
    }

    #[test]
    fn a_snapshot_is_needed_until_the_peer_reaches_the_base_of_the_log() {
        let mut peer = Progress::new(Index(20), at(0));
        (peer.next, peer.state) = (Index(1), ProgressState::Snapshot);
        peer.on_accept(Index(9), Index(10), Index(20), at(1));
        assert_eq!((&peer.state, peer.next), (&ProgressState::Snapshot, Index(10)));
        peer.on_accept(Index(10), Index(10), Index(20), at(2));
        assert_eq!(
            (&peer.state, peer.next),
            (&ProgressState::Replicate(Window::default()), Index(11))
        );
    }
}
