//! Durability of flushes.

use std::time::{Duration, Instant};

use super::{ANYONE, Fixture, eager, lazy, range};
use crate::store::Options;

/// When memory is full, a background flush starts. An explicit flush must also wait for the changes
/// applied since then, and must not leave them to the periodic flush.
#[test]
fn a_flush_includes_changes_applied_during_a_background_flush() {
    let (interval, timeout) = (Duration::from_secs(60), Duration::from_secs(30));
    let options = Options { flush_bytes: 1 << 10, flush_interval: interval, ..eager() };
    let mut fixture = Fixture::new(options);
    for round in 0..20 {
        fixture.put("a", &"long".repeat(400));
        fixture.put("b", "short");
        let began = Instant::now();
        fixture.store().flush().expect("the store works");
        assert!(began.elapsed() < timeout, "round {round}: waited for the periodic flush");
        assert_eq!(fixture.store().durable_applied(), fixture.store().applied());
    }
}

/// The filter and the index of a large table do not fit into the cache. A search reads a part of them.
#[test]
#[cfg(target_os = "linux")]
#[ignore = "slow: writes and merges many files"]
fn a_search_in_a_large_table_reads_few_blocks() {
    use super::put;
    use crate::proto::kontiki::command::Action;

    const KEYS: usize = 40_000;
    const RUNS: usize = 8;
    const SEARCHES: usize = 100;
    let mut fixture = Fixture::new(Options { cache_bytes: 64 << 10, ..lazy() });
    for run in 0..RUNS {
        // The runs overlap, so they are merged into one table.
        let keys = (run..KEYS).step_by(RUNS).map(|key| Action::Put(put(&format!("{key:08}"), "")));
        fixture.apply(keys.collect());
        fixture.store().flush().expect("the store works");
    }
    let reader = fixture.reader().clone();
    while reader.0.read().base.tables.keys.runs() > RUNS / 2 {
        std::thread::sleep(Duration::from_millis(10));
    }
    let bytes_read = || -> usize {
        let text = std::fs::read_to_string("/proc/thread-self/io").expect("the counters");
        let line = text.lines().find_map(|line| line.strip_prefix("rchar: "));
        line.and_then(|count| count.parse().ok()).expect("a number")
    };
    let before = bytes_read();
    for key in (0..KEYS).step_by(KEYS / SEARCHES) {
        let found = reader.range(ANYONE, &range(&format!("{key:08}"), "")).expect("it succeeds");
        assert_eq!(found.kvs.len(), 1, "{key}");
    }
    let each = (bytes_read() - before) / SEARCHES;
    assert!(each < 24 << 10, "each search read {each} bytes");
}

/// A table holds this lock while it syncs a manifest.
#[test]
fn puts_and_gets_do_not_wait_for_the_end_of_a_merge() {
    let (mut fixture, long) = (Fixture::new(lazy()), "long".repeat(400));
    fixture.put("a", &long);
    fixture.store().flush().expect("the store works");
    let tables = fixture.reader().0.read().base.tables.clone();
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let _locks = [&tables.keys, &tables.revisions].map(|it| it.turn.lock());
        scope.spawn(|| {
            fixture.put("b", "short");
            sender.send(fixture.reader().range(ANYONE, &range("a", ""))).is_ok()
        });
        let found = receiver.recv_timeout(Duration::from_secs(30)).expect("no lock is needed");
        assert_eq!(found.expect("it succeeds").kvs[0].value, long);
    });
}
