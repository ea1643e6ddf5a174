//! Tests of properties that hold in all random simulations of a cluster. A failure prints its seed
//! and the command that replays it.

mod failover;
mod joint;
mod minorities;
mod partial_partitions;
mod storms;

use std::panic::{RefUnwindSafe, catch_unwind};
use std::thread;

/// Runs `count` seeds on all cores, or those that `KONTIKI_FIRST` and `KONTIKI_SEEDS` select.
/// `name` is the filter of the calling test.
fn run_seeds<T: Send>(
    name: &str,
    count: u64,
    run: impl Fn(u64) -> T + Sync + RefUnwindSafe,
) -> Vec<T> {
    let first = number("KONTIKI_FIRST").unwrap_or(0);
    let count = number("KONTIKI_SEEDS").unwrap_or(count);
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let run = |seed| catch_unwind(|| run(seed)).map_err(|_| seed);
    let results: Vec<Result<T, u64>> = thread::scope(|scope| {
        let seeds = |thread| (first..first + count).skip(thread).step_by(threads);
        let start = |thread| scope.spawn(move || seeds(thread).map(run).collect::<Vec<_>>());
        let workers: Vec<_> = (0..threads).map(start).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("panics are caught")).collect()
    });
    let failed: Vec<u64> = results.iter().filter_map(|it| it.as_ref().err()).copied().collect();
    assert!(
        failed.is_empty(),
        "the seeds {failed:?} failed; replay one with\n  \
         KONTIKI_FIRST={} KONTIKI_SEEDS=1 cargo test -p kontiki-protocol-tests {name}",
        failed[0]
    );
    results.into_iter().flatten().collect()
}

/// Returns the value of an environment variable, or `None` if it is not set.
fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}
