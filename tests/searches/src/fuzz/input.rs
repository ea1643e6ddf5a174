//! Interprets bytes as choices. Each choice uses few bytes, so that a small change of the input
//! causes a small change of behavior.

/// The remaining input. At the end of the input, every choice is the first one.
#[derive(Clone, Debug)]
pub struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    /// Creates an input from bytes.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns whether the input has ended.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the next byte, or zero at the end.
    pub fn byte(&mut self) -> u8 {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        *first
    }

    /// Returns a number below `end`, or zero if `end` is zero.
    pub fn below(&mut self, end: u64) -> u64 {
        let bytes = (u64::BITS - end.saturating_sub(1).leading_zeros()).div_ceil(8);
        let number = (0..bytes).fold(0, |number, _| number << 8 | u64::from(self.byte()));
        number % end.max(1)
    }

    /// Returns an index into a list of this length.
    pub fn place(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// Returns one of `choices`.
    ///
    /// # Panics
    /// Panics if `choices` is empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.place(choices.len())]
    }

    /// Returns any number: usually a small one, sometimes one near a limit.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            small @ 0..224 => u64::from(small),
            224..240 => self.below(1 << 16),
            240..248 => (0..8).fold(0, |number, _| number << 8 | u64::from(self.byte())),
            248..252 => u64::MAX - u64::from(self.byte()),
            252.. => (u64::MAX >> 1) + u64::from(self.byte()),
        }
    }

    /// Returns the next boolean.
    pub fn flag(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Returns up to `most` of the next bytes.
    pub fn take(&mut self, most: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(most.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices_use_as_few_bytes_as_possible() {
        let mut input = Input::new(&[7, 1, 0, 9]);
        assert_eq!(input.below(1), 0);
        assert_eq!(input.below(5), 2);
        assert_eq!(input.below(257), 1 << 8);
        assert_eq!(input.take(5), [9]);
        assert!(input.is_empty());
        assert_eq!((input.below(9), input.number(), input.pick(&["a", "b"])), (0, 0, "a"));
    }
}
