//! Estimates when the members of a group have digested or verified their captures of a large state.
//!
//! A member that meets a check before that needs new memory, and shares its processor with the earlier work. All
//! members capture their states at about the same time. So the leader allows the others a third more time than it
//! has needed itself.

use tokio::time::Instant;

/// The last capture of this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Capturing {
    #[default]
    Never,
    Since(Instant),
    /// The others should have finished at this time too.
    Until(Instant),
}

impl Capturing {
    pub(super) fn follow(&mut self, is_unfinished: bool, now: Instant) {
        *self = match (*self, is_unfinished) {
            (Self::Never | Self::Until(_), true) => Self::Since(now),
            (Self::Since(start), false) => Self::Until(now + (now - start) / 3),
            (unchanged, _) => unchanged,
        };
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_others_get_a_third_more_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut capturing = Capturing::default();
        let seen = [(0, false), (1, true), (2, true), (7, false), (8, false), (10, true)].map(
            |(time, is)| {
                capturing.follow(is, at(time));
                capturing
            },
        );
        let [since, until] = [Capturing::Since(at(1)), Capturing::Until(at(9))];
        assert_eq!(seen, [Capturing::Never, since, since, until, until, Capturing::Since(at(10))]);
    }
}
