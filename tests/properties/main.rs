//! Tests of properties that hold in all random simulations of a cluster. A failure prints its seed
//! and the command that replays it.

mod failover;
mod joint;
mod minorities;
mod partial_partitions;
mod storms;

/// Returns the value of an environment variable, or `None` if it is not set.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}
