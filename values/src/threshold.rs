//! Tuning constants that a simulation can shrink: the sizes at which the engine splits, defers or
//! refuses work. Only Kontiki's own crates need it.
//!
//! A simulated load is too small to reach most of them, so a randomized test shrinks them for some
//! of its seeds. That needs the feature `shrink-thresholds`. Without it, each size is a constant.

#[cfg(feature = "shrink-thresholds")]
thread_local! {
    static ARE_SHRUNK: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// A size with which every guarantee holds, whatever its value.
#[derive(Clone, Copy, Debug)]
pub struct Threshold<T = usize> {
    /// The size that ships.
    pub usual: T,
    /// A size that the usual load of a simulation exceeds.
    pub shrunk: T,
}

impl<T> Threshold<T> {
    /// Returns the size for the calling thread.
    #[inline]
    pub fn get(self) -> T {
        #[cfg(feature = "shrink-thresholds")]
        if ARE_SHRUNK.get() {
            return self.shrunk;
        }
        self.usual
    }
}

/// Chooses the sizes for the calling thread, on which all machines of a simulation run.
#[cfg(feature = "shrink-thresholds")]
pub fn set_shrunk(are_shrunk: bool) {
    ARE_SHRUNK.set(are_shrunk);
}
