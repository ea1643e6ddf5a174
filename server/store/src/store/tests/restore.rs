//! Restoring snapshots over existing data: with invalid snapshots, crashes and concurrent readers.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use kontiki::machine::{Entry, Payload};
use kontiki::membership::Membership;
use kontiki::{Index, Term};

use super::crash::Recording;
use super::random::{events, kv_result};
use super::snapshot::{TIMEOUT, all_keys, read, sample, wait_for_sweep};
use super::{ANYONE, Fixture, bytes, directory, eager, event_limit, lazy, put};
use crate::proto::kontiki::SetMember;
use crate::proto::kontiki::command::Action;
use crate::store::disk::merger::Merger;
use crate::store::disk::tables::Tables;
use crate::store::error::SnapshotError;
use crate::store::snapshot::{Incoming, load};
use crate::store::state::base::Base;
use crate::store::{
    Events, KvError, Options, RevisionBump, Store, StoreError, StoreReader, snapshot_status,
};

#[test]
fn a_failed_restore_leaves_the_store_unchanged() {
    let (source, snapshot) = sample();
    let applied = Index(source.log.len() as u64);
    let mut fixture = Fixture::new(Options { flush_bytes: 300, ..lazy() });
    fixture.put("a", "mine");
    let before = fixture.reader().hash(None).expect("the store works");
    for at in (0..snapshot.len()).step_by(97).chain([snapshot.len() - 1]) {
        let mut damaged = snapshot.clone();
        damaged[at] ^= 0x40;
        fixture.store().restore(applied, &mut &damaged[..]).expect_err("the snapshot is corrupt");
        fixture
            .store()
            .restore(applied, &mut &snapshot[..at])
            .expect_err("the snapshot is truncated");
        let failing = io::Error::other("disk failure");
        let mut failing = (&snapshot[..at]).chain(Failing(Some(failing)));
        let error = fixture.store().restore(applied, &mut failing).expect_err("reading fails");
        assert_eq!(error.to_string(), "cannot read the snapshot: disk failure");
    }
    let other = fixture
        .store()
        .restore(Index(99), &mut &snapshot[..])
        .expect_err("the index does not match");
    assert!(matches!(other, StoreError::Snapshot(SnapshotError::IndexMismatch { .. })), "{other}");
    assert_eq!(fixture.reader().hash(None).expect("the store works"), before);
    wait_for_three_tables(fixture.directory.path());
    fixture.put("b", "more");
    fixture.crash();
    fixture.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
    let restored = fixture.reader().hash(None).expect("the store works");
    assert_eq!(restored, source.reader().hash(None).expect("the store works"));
    assert_eq!(fixture.reader().members(), source.reader().members());
}

/// A source that fails once, and then ends.
struct Failing(Option<io::Error>);

impl Read for Failing {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0.take().map_or(Ok(0), Err)
    }
}

/// The progress of a restore when the process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crash {
    /// Some changes were written.
    InTheMiddle(usize),
    /// Everything except the mark was written.
    BeforeTheMark,
    AfterTheMark,
    /// The catalog names the new tables, and the old ones were not deleted yet.
    AfterTheCatalog,
    /// The old tables were partly deleted.
    WithoutOldKeys,
}

#[test]
fn a_crash_during_a_restore_leaves_the_old_or_the_new_state() {
    let recording = Recording::new(60, 150);
    let mut source = Fixture::new(lazy());
    source.store().apply(&recording.log, &mut Vec::new()).expect("the store works");
    let snapshot = read(source.store().snapshot().expect("the store works"));
    let (new, last) = (recording.hash, Index(recording.log.len() as u64));
    let middle = (0..snapshot.len()).step_by(snapshot.len() / 12).map(Crash::InTheMiddle);
    let late =
        [Crash::BeforeTheMark, Crash::AfterTheMark, Crash::AfterTheCatalog, Crash::WithoutOldKeys];
    for crash in middle.chain(late) {
        let mut fixture = Fixture::new(lazy());
        fixture.put("a", "mine");
        fixture.store().flush().expect("the store works");
        let old = fixture.reader().hash(None).expect("the store works");
        (fixture.store, fixture.reader) = (None, None);
        restore_until(crash, &fixture, &snapshot);

        let opened = Store::open(fixture.directory.path(), &lazy()).expect("the store opens");
        let (mut store, reader) = opened;
        let is_new = matches!(crash, Crash::AfterTheCatalog | Crash::WithoutOldKeys);
        let (applied, hash) = if is_new { (last, new) } else { (Index(1), old) };
        assert_eq!((store.applied(), store.durable_applied()), (applied, applied), "{crash:?}");
        assert_eq!(reader.hash(None).expect("the store works"), hash, "{crash:?}");
        // The restore can be repeated.
        store.restore(last, &mut &snapshot[..]).expect("a valid snapshot");
        assert_eq!(reader.hash(None).expect("the store works"), new);
        drop((store, reader));
        wait_for_three_tables(fixture.directory.path());
    }
}

fn restore_until(crash: Crash, fixture: &Fixture, snapshot: &[u8]) {
    let old = Tables::open(fixture.directory.path(), 1 << 20).expect("the store opens");
    let _merger = Merger::start(&old.directory, || ()).expect("it starts");
    let new = old.next_generation().expect("the store works");
    // A crash deletes nothing.
    new.set_retired(false);
    let cut = match crash {
        Crash::InTheMiddle(len) => &snapshot[..len],
        Crash::BeforeTheMark => &snapshot[..snapshot.len() - 1],
        _ => snapshot,
    };
    let mut source = cut;
    let Ok(mut incoming) = Incoming::open(&mut source) else { return };
    let mark = incoming.mark.clone();
    let loaded = load(&mut incoming, &new, &mark, 2000);
    assert_eq!(loaded.is_ok(), cut.len() == snapshot.len());
    if let Crash::AfterTheCatalog | Crash::WithoutOldKeys = crash {
        new.replace(&old).expect("the store works");
        old.set_retired(false);
        old.keys.set_retired(crash == Crash::WithoutOldKeys);
    }
}

/// Waits until the other tables are deleted. The merger may still be looking at one.
pub(super) fn wait_for_three_tables(store: &Path) {
    let deadline = Instant::now() + TIMEOUT;
    // The fourth directory is the catalog.
    while store.join("keyspaces").read_dir().expect("a directory").count() != 4 {
        assert!(Instant::now() < deadline, "there are leftover tables");
        std::thread::yield_now();
    }
}

#[test]
fn readers_see_all_of_the_old_state_or_all_of_the_new_one() {
    let fill = |fixture: &mut Fixture, value: &str| {
        for key in 0..300 {
            fixture.put(&format!("{key:03}"), value);
        }
    };
    let (mut old, mut new) = (Fixture::new(eager()), Fixture::new(eager()));
    fill(&mut old, "old");
    fill(&mut new, "old");
    fill(&mut new, "new");
    let snapshot = read(new.store().snapshot().expect("the store works"));
    let before = old.store().snapshot().expect("the store works");
    let expected = read(old.store().snapshot().expect("the store works"));

    let reading = std::thread::spawn({
        let reader = old.reader().clone();
        move || {
            let mut seen = Vec::new();
            let deadline = Instant::now() + TIMEOUT;
            while seen.last() != Some(&(601, bytes("new"))) {
                assert!(Instant::now() < deadline, "timed out waiting for the new state: {seen:?}");
                let response = reader.range(ANYONE, &all_keys(0)).expect("the read succeeds");
                let revision = response.header.expect("a header").revision;
                assert_eq!(response.kvs.len(), 300);
                let value = response.kvs[0].value.clone();
                assert!(response.kvs.iter().all(|kv| kv.value == value));
                seen.push((revision, value));
                seen.dedup();
            }
            seen
        }
    });
    let applied = new.store().applied();
    old.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
    let seen = reading.join().expect("the reader saw complete states");
    assert!(seen.len() <= 2, "{seen:?}");
    // Snapshots taken before the restore do not change.
    assert_eq!(read(before), expected);
}

#[test]
fn a_flush_in_progress_does_not_undo_a_restore() {
    let (source, snapshot) = sample();
    let mut fixture = Fixture::new(lazy());
    fixture.put("a", "mine");
    let shared = Arc::clone(&fixture.reader().0);
    let old = Arc::clone(&shared.read().base);
    let applied = Index(source.log.len() as u64);
    fixture.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
    let late = Base::read(old.tables.clone()).expect("the old tables can still be read");
    shared.advance(&old, late);
    assert_eq!(fixture.store().durable_applied(), applied);
    let restored = fixture.reader().hash(None).expect("the store works");
    assert_eq!(restored, source.reader().hash(None).expect("the store works"));
}

#[test]
fn a_new_cluster_never_reuses_a_revision() {
    let (mut source, snapshot) = sample();
    let parent = directory();
    let path = parent.path().join("new");
    let bump = RevisionBump::default();
    let status =
        Store::restore_for_new_cluster(&path, &snapshot[..], bump).expect("the store is created");
    assert_eq!(status, snapshot_status(&snapshot[..]).expect("a valid snapshot"));
    let (old, first) = (source.reader().revision(), source.reader().revision() + 1_000_000_000);

    let (mut store, reader) = Store::open(&path, &eager()).expect("the store opens");
    assert_eq!((store.applied(), reader.revision()), (Index::ZERO, first));
    assert!(reader.members().is_empty(), "the old members are not copied");
    let content =
        |reader: &StoreReader| reader.range(ANYONE, &all_keys(0)).expect("the read succeeds").kvs;
    assert_eq!(content(&reader), content(source.reader()));
    // Watches from revisions of the old cluster fail.
    assert_eq!(kv_result(reader.events(old, event_limit(10))), Err(KvError::Compacted));
    assert_eq!(kv_result(reader.range(ANYONE, &all_keys(old))), Err(KvError::Compacted));
    let nothing = Events { events: Vec::new(), until: first };
    assert_eq!(kv_result(reader.events(first + 1, event_limit(10))), Ok(nothing));

    source.put("a", "what the old cluster did after its backup");
    let put = Action::Put(put("a", "what the new one does"));
    let entry = Entry { index: Index(1), term: Term(1), payload: super::command(put) };
    store.apply(&[entry], &mut Vec::new()).expect("the store works");
    assert_eq!(reader.revision(), first + 1);
    let events = reader.events(first + 1, event_limit(10)).expect("the read succeeds").events;
    assert_eq!(events.len(), 1);
    wait_for_sweep(&reader, first);
    assert_eq!(content(&reader).len(), content(source.reader()).len());
}

#[test]
fn a_new_cluster_can_keep_the_history_and_needs_an_empty_directory() {
    let (source, snapshot) = sample();
    let parent = directory();
    let path = parent.path().join("new");
    let bump = RevisionBump { by: 10, mark_compacted: false, ..RevisionBump::default() };
    let make = |snapshot: &[u8], bump| Store::restore_for_new_cluster(&path, snapshot, bump);

    let mut damaged = snapshot.clone();
    damaged[snapshot.len() / 2] ^= 1;
    make(&damaged, bump).expect_err("the snapshot is corrupt");
    let too_far = RevisionBump { by: u64::MAX, ..bump };
    make(&snapshot, too_far).expect_err("no revisions would be left");
    assert_eq!(
        std::fs::read_dir(parent.path()).expect("a directory").count(),
        0,
        "no leftover files"
    );

    make(&snapshot, bump).expect("the store is created");
    let (store, reader) = Store::open(&path, &lazy()).expect("the store opens");
    assert_eq!(reader.revision(), source.reader().revision() + 10);
    assert_eq!(reader.compacted(), 8);
    assert_eq!(events(&reader, 8), events(source.reader(), 8));
    drop((store, reader));
    let error = make(&snapshot, bump).expect_err("the directory is not empty");
    assert!(error.to_string().ends_with("choose a directory that does not exist"), "{error}");
}

#[test]
fn drops_the_attributes_of_removed_members() {
    let mut fixture = Fixture::new(lazy());
    let member = |id| SetMember { id, name: format!("n{id}"), ..SetMember::default() };
    fixture.apply([1, 2, 3].map(|id| Action::SetMember(member(id))).to_vec());
    // A membership without voters that removed the members 2 and 9. The store does not know 9.
    let mut encoded = vec![1];
    encoded.extend_from_slice(&[0_u32.to_le_bytes(), 2_u32.to_le_bytes()].concat());
    encoded.extend_from_slice(&[2_u64.to_le_bytes(), 9_u64.to_le_bytes()].concat());
    let membership = Membership::decode(&encoded).expect("a membership");
    let entry = Entry {
        index: Index(4),
        term: Term(1),
        payload: Payload::Membership(Arc::new(membership)),
    };
    let mut responses = Vec::new();
    fixture.store().apply(&[entry], &mut responses).expect("the store works");
    assert!(responses.is_empty(), "membership entries have no response");
    assert_eq!(fixture.store().applied(), Index(4));
    let known = |fixture: &Fixture| fixture.reader().members().keys().copied().collect::<Vec<_>>();
    assert_eq!(known(&fixture), [1, 3]);

    let snapshot = read(fixture.store().snapshot().expect("the store works"));
    let mut other = Fixture::new(lazy());
    other.store().restore(Index(4), &mut &snapshot[..]).expect("a valid snapshot");
    assert_eq!(known(&other), [1, 3]);
}
