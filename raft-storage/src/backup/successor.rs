//! Fencing after disaster recovery: the cluster id and the first term of a *successor*, a group
//! that is restored or recovered from a lost one.
//!
//! Terms are fencing tokens, so the first term jumps far beyond the last known one, and further the
//! later the restore happens.

use std::time::Duration;

use kontiki_core::Term;
pub(crate) use kontiki_core::successor_id;

/// The least number of terms by which a restore or a recovery advances the term.
pub const TERM_JUMP_MIN: u64 = 1 << 20;

/// The highest term to jump to. It leaves half of the on-disk range for elections.
const FIRST_TERM_MAX: u64 = 1 << 62;
/// The time from which terms are counted: 2026-01-01 00:00 UTC.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// The time in which the jump grows by one term. A finer clock would soon exceed 2^32 terms, and
/// a node of 0.1.0 cannot join a group beyond that.
const TICK: Duration = Duration::from_millis(100);

/// Returns true if `found` is the cluster id of a group that was restored or recovered, once or
/// several times, from a group with the id `first`. Such ids begin with the hexadecimal digit `b`,
/// and keep the low 32 bits.
pub fn is_successor(found: u64, first: u64) -> bool {
    kontiki_core::is_successor(found, first)
}

/// Returns the first term of the successor of a group that has reached `known`, or `None` if no
/// term is left. `now` is the time since 1970.
///
/// Terms are fencing tokens. The fixed jump exceeds the terms that the lost group reached after
/// `known`. The part that grows with the time exceeds the terms of an earlier successor of the same
/// state.
pub(crate) fn first_term(known: Term, now: Duration) -> Option<Term> {
    let ticks = u64::try_from(now.saturating_sub(EPOCH).as_millis() / TICK.as_millis()).ok()?;
    let term = known.0.checked_add(TERM_JUMP_MIN)?.checked_add(ticks)?;
    (term <= FIRST_TERM_MAX).then_some(Term(term))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_term_jumps_further_the_later_it_is() {
        assert_eq!(first_term(Term(5), Duration::ZERO), Some(Term(5 + (1 << 20))));
        let later = EPOCH + Duration::from_secs(3);
        assert_eq!(first_term(Term(5), later), Some(Term(35 + (1 << 20))));
        assert_eq!(first_term(Term(FIRST_TERM_MAX), later), None);
        assert_eq!(first_term(Term(5), Duration::MAX), None);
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
