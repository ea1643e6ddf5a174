//! Fencing after disaster recovery: the cluster id and the first term of a *successor*, a group
//! that is restored or recovered from a lost one.
//!
//! Terms are fencing tokens, so a successor begins at the *term clock*, a number that grows with the time
//! of day. Invariant: the terms of every group stay below the term clock, because on average a group elects
//! less often than that clock ticks. A later restore of any backup therefore begins above all of them.

use std::time::Duration;

use kontiki_core::Term;
pub(crate) use kontiki_core::internal::successor_id;

/// The least number of terms by which a restore or a recovery advances a term that is ahead of the time of day.
pub const TERM_JUMP_MIN: u64 = 1 << 20;

/// The highest term to jump to. It leaves half of the on-disk range for elections.
const FIRST_TERM_MAX: u64 = 1 << 62;
/// The time from which the term clock counts: 2026-01-01 00:00 UTC.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// The term clock at the epoch. Release 0.1 added the ticks to the term in each restore, and this exceeds
/// the sum of a thousand such restores.
const TERM_AT_EPOCH: u64 = 1 << 40;
/// The time in which the term clock grows by one. Founders restore at different times, and a node ignores
/// terms that are more than 2^32 ahead of its own.
const TICK: Duration = Duration::from_millis(100);

/// Returns true if `found` is the cluster id of a group that was restored or recovered, once or
/// several times, from a group with the id `first`. Such ids begin with the hexadecimal digit `b`,
/// and keep the low 32 bits.
pub fn is_successor(found: u64, first: u64) -> bool {
    kontiki_core::internal::is_successor(found, first)
}

/// The term clock at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TermClock {
    ticks: u64,
}

impl TermClock {
    /// Returns the clock at `now`, the time since 1970, or `None` if that time cannot be right.
    pub(crate) fn at(now: Duration) -> Option<Self> {
        let ticks = u64::try_from(now.checked_sub(EPOCH)?.as_millis() / TICK.as_millis()).ok()?;
        (ticks <= FIRST_TERM_MAX - TERM_AT_EPOCH).then_some(Self { ticks })
    }

    /// Returns the first term of the successor of a group that has reached `known`, or `None` if no
    /// term is left.
    pub(crate) fn first_term(self, known: Term) -> Option<Term> {
        let clock = TERM_AT_EPOCH + self.ticks;
        if clock > known.0 {
            return Some(Term(clock));
        }
        // This clock or an earlier one is wrong. The jump exceeds the terms that the group reached after
        // `known`, and the ticks exceed those of an earlier successor of the same state.
        let term = known.0.checked_add(TERM_JUMP_MIN)?.checked_add(self.ticks)?;
        (term <= FIRST_TERM_MAX).then_some(Term(term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_term(known: u64, seconds: u64) -> Option<u64> {
        let clock = TermClock::at(EPOCH + Duration::from_secs(seconds)).expect("a valid time");
        clock.first_term(Term(known)).map(|term| term.0)
    }

    #[test]
    fn the_first_term_depends_only_on_the_time() {
        let year = 31_536_000;
        let after_restores_of_release_0_1 = 1000 * (TERM_JUMP_MIN + 30 * year);
        for known in [0, 5, after_restores_of_release_0_1, (1 << 40) + 30 * year - 1] {
            assert_eq!(first_term(known, 3 * year), Some((1 << 40) + 30 * year));
        }
    }

    #[test]
    fn a_term_that_is_ahead_of_the_clock_jumps_further_the_later_it_is() {
        assert_eq!(first_term((1 << 40) + 30, 3), Some((1 << 40) + 60 + (1 << 20)));
        assert_eq!(first_term(1 << 41, 4), Some((1 << 41) + 40 + (1 << 20)));
        assert_eq!(first_term(FIRST_TERM_MAX, 3), None);
    }

    #[test]
    fn only_a_time_that_cannot_be_right_has_no_clock() {
        for wrong in [Duration::ZERO, EPOCH - TICK, Duration::MAX] {
            assert!(TermClock::at(wrong).is_none(), "{wrong:?}");
        }
        assert!(TermClock::at(EPOCH).is_some() && TermClock::at(100 * EPOCH).is_some());
    }

    #[test]
    fn a_successor_has_another_id_that_shows_its_origin() {
        let second = successor_id(7, 0x1234_5678);
        let third = successor_id(second, 0x1234_5678);
        assert_eq!(second, 0xb123_4567_0000_0007);
        assert_ne!(second, third);
        assert!(is_successor(second, 7) && is_successor(third, 7));
        assert!(!is_successor(second, 8) && !is_successor(1 << 32 | 7, 7));
    }
}
