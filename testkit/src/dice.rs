//! The random number generator of a simulation.

use core::time::Duration;

use rand::{Rng, SeedableRng};
use rand_pcg::Pcg32;

/// A seeded random number generator. A test that takes all its choices from the generator of a
/// simulation repeats exactly for the same seed.
///
/// ```
/// use kontiki_testkit::Dice;
///
/// let deposit = |dice: &mut Dice| (dice.pick(&["anna", "ben"]), 1 + dice.below(100));
/// assert_eq!(deposit(&mut Dice::new(7)), deposit(&mut Dice::new(7)));
/// ```
#[derive(Clone, Debug)]
pub struct Dice(Pcg32);

impl Dice {
    /// Creates a generator. Equal seeds give equal sequences.
    pub fn new(seed: u64) -> Self {
        Self(Pcg32::seed_from_u64(seed))
    }

    /// Returns any number.
    pub fn any(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number below `end`, or zero if `end` is zero.
    pub fn below(&mut self, end: u64) -> u64 {
        self.any() % end.max(1)
    }

    /// Returns true with a probability of `per_mille` in a thousand.
    pub fn chance(&mut self, per_mille: u64) -> bool {
        per_mille > 0 && self.below(1000) < per_mille
    }

    /// Returns one of `choices`.
    ///
    /// # Panics
    /// Panics if `choices` is empty.
    #[track_caller]
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        assert!(!choices.is_empty(), "cannot pick from an empty list");
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Returns a duration within the given range, both ends included.
    pub fn within(&mut self, (least, most): (Duration, Duration)) -> Duration {
        let spread = most.saturating_sub(least).as_nanos() as u64;
        if spread == 0 { least } else { least + Duration::from_nanos(self.below(spread + 1)) }
    }
}
