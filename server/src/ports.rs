//! Free local ports for nodes that a program starts on this machine.
//!
//! The ports lie below the ephemeral range of the kernel, and a process does not receive the same
//! port again until it has used all others. Another process is therefore unlikely to take a port
//! before the node binds it, or while the node restarts.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};

const FIRST: u16 = 10_000;
const COUNT: u16 = 17_000;
/// About [`COUNT`] divided by the golden ratio, so that its multiples stay far apart.
const STRIDE: u32 = 10_503;
/// The first base port, and the number of them. Each has two ports.
const FIRST_BASE: u16 = 1_100;
const BASES: u16 = 500;

/// Returns `count` ports that are free now.
pub fn free(count: usize) -> Vec<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Concurrent programs have similar process ids: spread their first ports.
    let start = (std::process::id().wrapping_mul(STRIDE) % u32::from(COUNT)) as u16;
    let candidates = std::iter::repeat_with(|| {
        FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT) % COUNT
    });
    // Move past the ports of clusters. If they were skipped, many programs would begin at the same port.
    let moved = |port| if port < FIRST_BASE + 20_000 { port } else { port + 2 * BASES };
    candidates.map(moved).filter(|port| is_free(*port)).take(count).collect()
}

/// Returns a free `--base-port` for `kontiki cluster` with up to three nodes: its ports and those
/// 20000 and 30000 above it are free now, and below the ephemeral range of the kernel.
///
/// # Panics
/// Panics if no such port is left.
pub fn free_base() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    // Concurrent programs have similar process ids: spread their first ports.
    let start = (std::process::id().wrapping_mul(97) % u32::from(BASES)) as u16;
    let mut candidates = std::iter::repeat_with(|| {
        FIRST_BASE + 2 * ((start + NEXT.fetch_add(1, Ordering::Relaxed)) % BASES)
    });
    let all_free = |base: &u16| {
        [0, 1, 20_000, 20_001, 30_000, 30_001].iter().all(|offset| is_free(base + offset))
    };
    candidates.by_ref().take(usize::from(BASES)).find(all_free).expect("a free base port")
}

/// Returns whether `port` of the loopback address can be bound.
pub fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}
