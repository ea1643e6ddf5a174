//! Simulated crashes at every step of a flush and of a sweep. After applying the rest of the log
//! again, the store must equal one that never crashed.

use std::path::Path;

use kontiki::machine::Entry;
use kontiki::{Index, Term};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use super::random::is_valid;
use super::requests::action;
use super::{Fixture, command, compact, directory, lazy, put};
use crate::proto::kontiki::command::Action;
use crate::store::background::flush::{flush, write_index, write_revisions};
use crate::store::background::sweep;
use crate::store::disk::tables::Tables;
use crate::store::model::format::Revision;
use crate::store::requests::apply;
use crate::store::state::State;
use crate::store::state::base::Base;
use crate::store::{Response, StateHash, Store, StoreError};

/// A random log with its expected results. Some of the commands are rejected.
pub(super) struct Recording {
    pub log: Vec<Entry>,
    answers: Vec<Response>,
    pub hash: StateHash,
}

impl Recording {
    pub fn new(seed: u64, len: usize) -> Self {
        let mut runner = TestRunner::new_with_rng(
            Default::default(),
            proptest::test_runner::TestRng::from_seed(
                proptest::test_runner::RngAlgorithm::ChaCha,
                &std::array::from_fn::<u8, 32, _>(|place| seed.to_le_bytes()[place % 8]),
            ),
        );
        let actions = action();
        let mut fixture = Fixture::new(lazy());
        while fixture.log.len() < len {
            let action = actions.new_tree(&mut runner).expect("a strategy").current();
            if is_valid(&action) {
                fixture.apply(vec![action]);
            }
        }
        let hash = fixture.reader().hash(None).expect("the store works");
        Self { log: fixture.log, answers: fixture.answers, hash }
    }

    /// Opens a store after a crash, applies the missing entries, and compares the results.
    fn check_recovery(&self, path: &Path) {
        let (mut store, reader) = Store::open(path, &lazy()).expect("the store opens");
        let applied = usize::try_from(store.applied().0).expect("small");
        assert_eq!(store.durable_applied(), store.applied(), "everything that was read is durable");
        let mut answers = Vec::new();
        store.apply(&self.log[applied..], &mut answers).expect("the store works");
        assert_eq!(answers[..], self.answers[applied..]);
        assert_eq!(reader.hash(None).expect("the store works"), self.hash);
    }
}

/// A store without the flusher thread.
struct ThreadlessStore {
    directory: tempfile::TempDir,
    state: State,
}

impl ThreadlessStore {
    fn new() -> Self {
        let directory = directory();
        let state = open(directory.path());
        Self { directory, state }
    }

    fn tables(&self) -> Tables {
        self.state.base.tables.clone()
    }

    fn apply(&mut self, log: &[Entry]) {
        for entry in log {
            apply::apply(&mut self.state, entry).expect("the store works");
        }
    }

    fn flush(&mut self) {
        self.state.freeze();
        let frozen = self.state.frozen.clone().expect("it was frozen");
        self.state.advance(flush(&self.state.base, &frozen).expect("the store works"));
    }

    fn sweep(&mut self, changes_max: usize) {
        let swept = sweep::step(&self.state.base, changes_max, || false).expect("the store works");
        self.state.advance(swept);
    }

    /// Drops the store without a flush.
    fn crash(self) -> tempfile::TempDir {
        self.directory
    }
}

fn open(path: &Path) -> State {
    let tables = Tables::open(path, 1 << 20).expect("the store opens");
    State::new(Base::read(tables).expect("it can be read")).expect("it can be read")
}

#[test]
fn recovers_from_a_crash_after_any_flush() {
    let recording = Recording::new(1, 60);
    for crash_at in 0..=60 {
        let mut bare_store = ThreadlessStore::new();
        bare_store.apply(&recording.log[..crash_at / 2]);
        bare_store.flush();
        bare_store.apply(&recording.log[crash_at / 2..crash_at]);
        bare_store.flush();
        bare_store.apply(&recording.log[crash_at..]);
        recording.check_recovery(bare_store.crash().path());
    }
}

#[test]
#[ignore = "slow: repeats a log for each point of a crash"]
fn a_flush_interrupted_between_tables_has_no_visible_effect() {
    let recording = Recording::new(2, 60);
    for crash_at in 0..60 {
        for tables in 1..=2 {
            let mut bare_store = ThreadlessStore::new();
            bare_store.apply(&recording.log[..crash_at]);
            bare_store.flush();
            bare_store.apply(&recording.log[crash_at..]);
            write_revisions(&bare_store.tables(), &bare_store.state.active)
                .expect("the store works");
            if tables == 2 {
                write_index(
                    &bare_store.tables(),
                    &bare_store.state.active,
                    bare_store.state.mark.compacted,
                )
                .expect("the store works");
            }
            let directory = bare_store.crash();

            let mut before = ThreadlessStore::new();
            before.apply(&recording.log[..crash_at]);
            let after = open(directory.path());
            for at in 1..=after.mark.revision {
                for key in [&b"a"[..], b"b", b"c", b"ab", b"a\0", b"\0", b"\xff"] {
                    let (found, expected) = (after.find(key, at), before.state.find(key, at));
                    let shown = |found: Result<_, StoreError>| {
                        let found: Option<crate::store::model::format::Version> =
                            found.expect("works");
                        found.map(|found| (found.create, found.modified, found.version))
                    };
                    assert_eq!(shown(found), shown(expected), "{key:?} at {at}");
                }
            }
            let expect = |change: Result<_, _>| change.expect("the read succeeds");
            let changes: Vec<_> = after.base.changes(Revision::NONE).map(expect).collect();
            assert!(changes.iter().all(|change| change.at.main <= after.mark.revision));
            assert_eq!(after.base.all_changes().map(expect).collect::<Vec<_>>(), changes);
            drop(after);
            recording.check_recovery(directory.path());
        }
    }
}

#[test]
#[ignore = "slow: writes and merges many files"]
fn a_sweep_resumes_after_a_crash_and_keeps_the_retained_history() {
    let mut recording = Recording::new(3, 80);
    // Delete keys and compact at exactly that revision. Compact again later.
    let mut fixture = Fixture::new(lazy());
    fixture.apply(vec![Action::Put(put("a", "1")), Action::Put(put("b", "1"))]);
    for _ in 0..20 {
        fixture.apply(vec![Action::Put(put("a", "2")), Action::Put(put("c", "2"))]);
    }
    fixture.apply(vec![Action::DeleteRange(super::delete("a", "c"))]);
    let deleted = fixture.reader().revision();
    fixture.apply(vec![compact(deleted)]);
    let hash = fixture.reader().hash(None).expect("the store works");
    (recording.log, recording.answers, recording.hash) = (fixture.log, fixture.answers, hash);

    for steps in 0..40 {
        let mut bare_store = ThreadlessStore::new();
        bare_store.apply(&recording.log);
        bare_store.flush();
        for _ in 0..steps {
            if sweep::is_due(&bare_store.state.base) {
                bare_store.sweep(2);
            }
        }
        let directory = bare_store.crash();
        recording.check_recovery(directory.path());

        let mut again = ThreadlessStore { state: open(directory.path()), directory };
        again.flush();
        while sweep::is_due(&again.state.base) {
            again.sweep(3);
        }
        // The deletions of `a` and `b`, and the newest version of `c`.
        let rows = |base: &Base| base.changes(Revision::NONE).count();
        assert_eq!(rows(&again.state.base), 3);
        // The next compaction drops the deletions.
        let next = Entry {
            index: Index(recording.log.len() as u64 + 1),
            term: Term(1),
            payload: command(Action::Put(put("d", "1"))),
        };
        let last = Entry {
            index: Index(recording.log.len() as u64 + 2),
            term: Term(1),
            payload: command(compact(deleted + 1)),
        };
        again.apply(&[next, last]);
        again.flush();
        while sweep::is_due(&again.state.base) {
            again.sweep(2);
        }
        assert_eq!(rows(&again.state.base), 2, "c and d");
        assert_eq!(again.state.base.index.range(..).count(), 0);
        assert_eq!(again.state.base.local.kept_bytes, kept(&again.state.base));
    }
}

/// Returns the total size of the versions on disk.
fn kept(base: &Base) -> u64 {
    let changes = base.changes(Revision::NONE);
    changes.map(|change| change.expect("the read succeeds").kept_bytes()).sum()
}

#[test]
#[ignore = "slow: tries many random cases"]
fn random_logs_recover_from_flushes_sweeps_and_crashes_in_any_order() {
    for seed in 10..40 {
        let recording = Recording::new(seed, 70);
        let mut bare_store = ThreadlessStore::new();
        for (place, entry) in recording.log.iter().enumerate() {
            bare_store.apply(std::slice::from_ref(entry));
            let dice = (seed + place as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60;
            match dice {
                0 | 1 => bare_store.flush(),
                2 | 3 if sweep::is_due(&bare_store.state.base) => bare_store.sweep(3),
                4 => {
                    let directory = bare_store.crash();
                    let state = open(directory.path());
                    let applied = usize::try_from(state.mark.applied.0).expect("small");
                    bare_store = ThreadlessStore { state, directory };
                    bare_store.apply(&recording.log[applied..=place]);
                }
                _ => {}
            }
        }
        recording.check_recovery(bare_store.crash().path());
    }
}

/// Writes stop while a flush waits, so a step must not read thousands of large values first.
#[test]
fn a_sweep_of_large_values_ends_its_step_for_a_waiting_flush() {
    let puts = vec![Action::Put(put("key", &"x".repeat(1 << 20))); 40];
    let mut bare_store = ThreadlessStore::new();
    for (action, index) in puts.into_iter().chain([compact(41)]).zip(1..) {
        bare_store.apply(&[Entry { index: Index(index), term: Term(1), payload: command(action) }]);
    }
    bare_store.flush();
    let step = |base| sweep::step(base, sweep::STEP_CHANGES, || true).expect("the store works");
    let first = step(&bare_store.state.base);
    assert_eq!((sweep::is_due(&first), first.changes(Revision::NONE).count()), (true, 9));
    let second = step(&first);
    assert_eq!((sweep::is_due(&second), second.changes(Revision::NONE).count()), (false, 1));
}
