//! The files of the store follow the retained data, without any defragmentation.

use std::time::{Duration, Instant};

use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::alarms::file_sizes;
use super::snapshot::wait_for_sweep;
use super::{Fixture, bytes, compact, delete, lazy};
use crate::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use crate::proto::kontiki::LeaseRevoke;
use crate::proto::kontiki::command::Action;
use crate::store::{Options, StoreReader};

/// All sizes in the tables follow this one, so a few megabytes fill several levels.
const FLUSH_BYTES: usize = 32 << 10;
/// The garbage that is too little for a merge, in three tables, and their manifests.
const SLACK_BYTES: u64 = 6 * FLUSH_BYTES as u64;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Churn {
    fixture: Fixture,
    random: Pcg64Mcg,
}

impl Churn {
    fn new() -> Self {
        let fixture = Fixture::new(Options { flush_bytes: FLUSH_BYTES, ..lazy() });
        Self { fixture, random: Pcg64Mcg::seed_from_u64(1) }
    }

    /// Writes a value that cannot be compressed.
    fn put(&mut self, key: &str, value_bytes: usize, lease: i64) {
        let mut value = vec![0; value_bytes];
        self.random.fill_bytes(&mut value);
        let put = PutRequest { key: bytes(key), value: value.into(), lease, ..Default::default() };
        self.apply(Action::Put(put));
    }

    fn apply(&mut self, action: Action) {
        self.fixture.apply(vec![action]).remove(0).expect("it succeeds");
    }

    /// Compacts all history, and waits for the sweep.
    fn compact(&mut self) {
        let revision = self.fixture.put("last", "");
        self.apply(compact(revision));
        wait_for_sweep(self.fixture.reader(), revision);
    }

    fn file_bytes(&self) -> u64 {
        file_sizes(self.fixture.directory.path()).iter().sum()
    }

    /// Waits until the files, and the size that the quota counts, are within the limit.
    fn shrinks_to(&self, retained: fn(&StoreReader) -> u64) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (files, size) = (self.file_bytes(), self.fixture.reader().size());
            let retained_bytes = retained(self.fixture.reader());
            if files.max(size.bytes) <= retained_bytes * 3 / 2 + SLACK_BYTES {
                return;
            }
            assert!(Instant::now() < deadline, "{files} bytes for {retained_bytes}: {size:?}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn shrinks(&self) {
        self.shrinks_to(StoreReader::version_bytes);
    }
}

#[test]
fn overwritten_values_give_their_space_back() {
    let mut churn = Churn::new();
    for round in 0..8 {
        for _ in 0..150 {
            let key = churn.random.random_range(0..200);
            churn.put(&format!("key {key}"), 8000, 0);
        }
        churn.compact();
        if round % 3 == 2 {
            churn.fixture.crash();
        }
        churn.shrinks();
    }
}

/// Keys and short values are in two tables. Operators defragment if much of a store is not in use.
#[test]
#[ignore = "slow: writes and merges many files"]
fn the_size_in_use_bounds_the_files_and_is_what_a_defragmentation_leaves() {
    for (key_words, value_bytes) in [(1, 1000), (1, 200), (30, 0), (1, 2000)] {
        let mut churn = Churn::new();
        let count = 2_000_000 / (32 + 16 * key_words + value_bytes);
        let mut word = || format!("{:016x}", churn.random.next_u64());
        let keys: Vec<String> =
            (0..count).map(|_| (0..key_words).map(|_| word()).collect()).collect();
        for step in [1, 5, 6] {
            keys.iter().step_by(step).for_each(|key| churn.put(key, value_bytes, 0));
            churn.compact();
            churn.shrinks_to(|reader| reader.size().bytes_in_use);
        }
        let in_use = churn.fixture.reader().size().bytes_in_use;
        churn.fixture.reader().defragment().expect("the store works");
        let left = churn.fixture.reader().size().bytes;
        assert!(in_use.abs_diff(left) < left / 5, "{in_use} of {left}, values of {value_bytes}");
    }
}

/// The deletions are tiny and few, and nothing is written after them.
#[test]
fn a_few_large_values_among_many_small_ones_give_their_space_back() {
    let mut churn = Churn::new();
    for key in 0..2000 {
        churn.put(&format!("small {key}"), 0, 0);
        if key % 100 == 0 {
            churn.put(&format!("large {key}"), 100_000, 0);
        }
    }
    churn.apply(Action::DeleteRange(delete("large", "largf")));
    churn.compact();
    churn.shrinks();
}

/// Short values are in two tables, and long keys in all three.
#[test]
#[ignore = "slow: writes and merges many files"]
fn the_keys_of_revoked_leases_give_their_space_back() {
    for (key_bytes, value_bytes) in [(1, 1000), (1000, 0)] {
        let mut churn = Churn::new();
        for id in 1..=3 {
            churn.apply(Action::LeaseGrant(LeaseGrantRequest { id, ttl: 60 }));
        }
        for key in 0..1500 {
            churn.put(&format!("{key:<key_bytes$}"), value_bytes, key % 3 + 1);
        }
        for id in 1..=3 {
            churn.apply(Action::LeaseRevoke(LeaseRevoke { id, ..LeaseRevoke::default() }));
        }
        churn.compact();
        churn.shrinks_to(|_| 0);
    }
}

/// Each compaction frees too little for a merge, and no process sees two of them.
#[test]
fn garbage_is_remembered_across_restarts() {
    let mut churn = Churn::new();
    for key in 0..100 {
        churn.put(&format!("{}/{key}", key % 10), 20_000, 0);
    }
    for part in 0..8 {
        churn.apply(Action::DeleteRange(delete(&format!("{part}/"), &format!("{part}0"))));
        churn.compact();
        churn.fixture.crash();
    }
    churn.shrinks();
}
