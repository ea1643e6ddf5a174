//! The settings of mimalloc, the allocator of the `kontiki` binary.

use mimalloc::sys::mi_option_purge_delay;

/// Makes mimalloc return freed memory to the system after 10 ms instead of a second, unless the
/// variable `MIMALLOC_PURGE_DELAY` is set. Flushes and merges free several megabytes each second,
/// which would otherwise stay resident.
pub fn release_memory_promptly() {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mi_option_purge_delay, 10);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortens_the_delay_before_memory_is_returned() {
        release_memory_promptly();
        assert_eq!(mimalloc::option_get(mi_option_purge_delay), 10);
    }
}
