//! Snapshots of random states, compared with the model, and corrupt snapshots.

use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki::Index;
use proptest::collection::vec;
use proptest::prelude::*;

use super::crash::Recording;
use super::model::Model;
use super::random::{check_leases, events, is_valid, kv_result};
use super::requests::action;
use super::{ANYONE, Fixture, compact, delete, eager, event_limit, lazy, put, range};
use crate::proto::etcdserverpb::RangeRequest;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::kontiki::SetMember;
use crate::proto::kontiki::command::Action;
use crate::store::error::SnapshotError;
use crate::store::model::mark::{LocalMark, encode_mark};
use crate::store::snapshot::BlockWriter;
use crate::store::{
    Options, Progress, SnapshotStatus, StateHash, StoreError, StoreReader, snapshot_status,
};

#[derive(Clone, Debug)]
enum Step {
    Apply(Vec<Action>),
    Snapshot,
    Flush,
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => vec(action(), 1..6).prop_map(Step::Apply),
        3 => Just(Step::Snapshot),
        1 => Just(Step::Flush),
        1 => Just(Step::Crash),
    ]
}

/// Timeout for background work.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn wait_for_sweep(reader: &StoreReader, compacted: i64) {
    let deadline = Instant::now() + TIMEOUT;
    while reader.progress().borrow().swept < compacted {
        assert!(Instant::now() < deadline, "timed out waiting for the sweep");
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub(super) fn read(mut snapshot: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot.read_to_end(&mut bytes).expect("the store works");
    bytes
}

pub(super) fn all_keys(revision: i64) -> RangeRequest {
    RangeRequest { revision, ..range("\0", "\0") }
}

/// Checks that the store has the content of the model at every retained revision.
fn check_content(reader: &StoreReader, model: &Model) -> Result<(), TestCaseError> {
    prop_assert_eq!(reader.revision(), model.revision());
    check_leases(reader, model)?;
    for revision in 0..=model.revision() + 1 {
        let request = all_keys(revision);
        prop_assert_eq!(kv_result(reader.range(ANYONE, &request)), model.range(&request));
        prop_assert_eq!(events(reader, revision), model.events(revision));
    }
    Ok(())
}

/// Takes snapshots while applying the steps, and reads them at the end. Then restores each of them
/// into the same lagging store.
fn run(steps: Vec<Step>) -> Result<(), TestCaseError> {
    let (mut model, mut fixture) = (Model::new(), Fixture::new(eager()));
    let mut taken: Vec<(Model, usize, StateHash, Box<dyn Read + Send>)> = Vec::new();
    for step in steps {
        match step {
            Step::Apply(mut actions) => {
                actions.retain(is_valid);
                actions.iter().for_each(|action| drop(model.apply(action)));
                fixture.apply(actions);
            }
            Step::Snapshot => {
                let snapshot = fixture.store().snapshot().expect("the store works");
                let hash = fixture.reader().hash(None).expect("the store works");
                taken.push((model.clone(), fixture.log.len(), hash, snapshot));
            }
            Step::Flush => fixture.store().flush().expect("the store works"),
            // An unread snapshot keeps the tables open, so the store cannot be reopened.
            Step::Crash if taken.is_empty() => fixture.crash(),
            Step::Crash => {}
        }
    }
    let mut behind = Fixture::new(eager());
    if !taken.is_empty() {
        behind.put("z", "something else");
    }
    for (model, len, hash, snapshot) in taken {
        let bytes = read(snapshot);
        let applied = Index(len as u64);
        behind.store().restore(applied, &mut &bytes[..]).expect("a valid snapshot");
        prop_assert_eq!(behind.store().applied(), applied);
        prop_assert_eq!(behind.store().durable_applied(), applied);
        check_content(behind.reader(), &model)?;
        // The restored state is durable, and accepts further entries.
        behind.log = fixture.log[..len].to_vec();
        behind.answers = fixture.answers[..len].to_vec();
        behind.crash();
        check_content(behind.reader(), &model)?;
        prop_assert_eq!(kv_result(behind.reader().hash(None)), Ok(hash));
        prop_assert_eq!(read(behind.store().snapshot().expect("the store works")), bytes);
    }
    let (rest, mut answers) = (behind.log.len(), Vec::new());
    behind.store().apply(&fixture.log[rest..], &mut answers).expect("the store works");
    prop_assert_eq!(&answers[..], &fixture.answers[rest..]);
    check_content(behind.reader(), &model)?;
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20, ..ProptestConfig::default() })]

    #[test]
    fn a_snapshot_is_the_state_at_its_index_despite_later_changes(
        steps in vec(step(), 1..40),
    ) {
        run(steps)?;
    }
}

#[test]
fn snapshots_stay_complete_until_they_are_read() {
    let mut fixture = Fixture::new(lazy());
    let mut taken = Vec::new();
    for round in 0..40 {
        let compacted = fixture.reader().revision();
        fixture.apply(vec![compact(compacted)]);
        let snapshot = fixture.store().snapshot().expect("the store works");
        let hash = fixture.reader().hash(None).expect("the store works");
        taken.push((hash, snapshot));
        for key in 0..10 {
            fixture.put(&format!("{key}"), &format!("{round}"));
        }
        fixture.store().flush().expect("the store works");
    }
    for (hash, snapshot) in taken {
        let status = snapshot_status(snapshot).expect("a valid snapshot");
        assert_eq!((status.revision, status.hash), (hash.revision, hash.hash));
    }
}

/// Returns a store with all kinds of content, and its snapshot.
pub(super) fn sample() -> (Fixture, Vec<u8>) {
    let mut fixture = Fixture::new(lazy());
    let member = SetMember { id: 7, name: "seven".into(), ..SetMember::default() };
    fixture.apply(vec![Action::SetMember(member)]);
    for value in ["1", "2", "3"] {
        fixture.apply(["a", "b", "c"].map(|key| Action::Put(put(key, value))).to_vec());
    }
    fixture.apply(vec![Action::DeleteRange(delete("a", "c")), compact(8)]);
    fixture.put("d", &"long".repeat(500));
    let snapshot = read(fixture.store().snapshot().expect("the store works"));
    (fixture, snapshot)
}

#[test]
fn flushes_and_sweeps_do_not_affect_the_snapshot() {
    for seed in 50..58 {
        let recording = Recording::new(seed, 120);
        let (mut never, mut eager) = (Fixture::new(lazy()), Fixture::new(eager()));
        never.store().apply(&recording.log, &mut Vec::new()).expect("the store works");
        for entry in &recording.log {
            let entry = std::slice::from_ref(entry);
            eager.store().apply(entry, &mut Vec::new()).expect("the store works");
        }
        eager.store().flush().expect("the store works");
        let compacted = eager.reader().compacted();
        wait_for_sweep(eager.reader(), compacted);
        let snapshot = read(never.store().snapshot().expect("the store works"));
        assert_eq!(read(eager.store().snapshot().expect("the store works")), snapshot);

        let status = snapshot_status(&snapshot[..]).expect("a valid snapshot");
        let all_keys = eager.reader().range(ANYONE, &all_keys(0)).expect("the store works");
        let expected = SnapshotStatus {
            format: 1,
            applied: Index(recording.log.len() as u64),
            revision: recording.hash.revision,
            compacted,
            keys: all_keys.kvs.len() as u64,
            changes: status.changes,
            bytes: snapshot.len() as u64,
            hash: recording.hash.hash,
        };
        assert_eq!(status, expected);
    }
}

#[test]
fn a_restored_store_has_the_same_rows_as_a_swept_one() {
    let recording = Recording::new(70, 150);
    let mut source = Fixture::new(lazy());
    source.store().apply(&recording.log, &mut Vec::new()).expect("the store works");
    let snapshot = read(source.store().snapshot().expect("the store works"));
    let compacted = source.reader().compacted();
    assert!(compacted > 2, "something was compacted");
    source.store().flush().expect("the store works");
    wait_for_sweep(source.reader(), compacted);
    let mut restored = Fixture::new(Options { flush_bytes: 3000, ..lazy() });
    let applied = Index(recording.log.len() as u64);
    restored.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
    assert_eq!(rows(restored.reader()), rows(source.reader()));
    assert_eq!(restored.reader().version_bytes(), source.reader().version_bytes());
    let progress = *restored.reader().progress().borrow();
    assert_eq!(progress, Progress { durable_applied: applied, swept: compacted });
}

/// Returns the keys of all rows in the three tables.
fn rows(reader: &StoreReader) -> Vec<Vec<u8>> {
    let base = Arc::clone(&reader.0.read().base);
    let rows = [&base.keys, &base.revisions, &base.index].into_iter().flat_map(|it| it.range(..));
    rows.map(|row| row.expect("the store works").0.to_vec()).collect()
}

#[test]
fn keeps_all_changes_of_the_compacted_revision() {
    let nested = |request| Request::RequestTxn(super::txn(vec![request]));
    let request = super::txn(vec![
        nested(Request::RequestPut(put("a", "for a moment"))),
        nested(Request::RequestDeleteRange(delete("a", ""))),
    ]);
    let mut fixture = Fixture::new(lazy());
    fixture.put("a", "before");
    fixture.apply(vec![Action::Txn(request), compact(3)]);
    let expected = fixture.reader().events(3, event_limit(10)).expect("the read succeeds");
    assert_eq!(expected.events.len(), 2);
    let sweep = |fixture: &mut Fixture, revision| {
        fixture.store().flush().expect("the store works");
        wait_for_sweep(fixture.reader(), revision);
    };
    let count = |fixture: &Fixture| {
        let snapshot = fixture.store.as_ref().expect("the store is open").snapshot();
        let status =
            snapshot_status(snapshot.expect("the store works")).expect("the snapshot is valid");
        (status.changes, status.keys)
    };
    assert_eq!(count(&fixture), (2, 0));
    sweep(&mut fixture, 3);
    assert_eq!(fixture.reader().events(3, event_limit(10)).expect("the read succeeds"), expected);
    assert_eq!(count(&fixture), (2, 0));
    fixture.put("b", "after");
    fixture.apply(vec![compact(4)]);
    sweep(&mut fixture, 4);
    assert_eq!(rows(fixture.reader()).len(), 3, "two rows of `b`, and the mark");
    assert_eq!(count(&fixture), (1, 1));
}

#[test]
fn detects_any_corrupt_bit_and_any_truncation() {
    let (_, snapshot) = sample();
    snapshot_status(&snapshot[..]).expect("the snapshot is valid");
    for at in 0..snapshot.len() {
        for bit in 0..8 {
            let mut damaged = snapshot.clone();
            damaged[at] ^= 1 << bit;
            let error = snapshot_status(&damaged[..]).expect_err("the snapshot is corrupt");
            assert!(matches!(error, StoreError::Snapshot(_)), "byte {at}: {error}");
        }
        let error = snapshot_status(&snapshot[..at]).expect_err("the snapshot is truncated");
        match error {
            StoreError::Snapshot(SnapshotError::NotASnapshot) if at < 8 => {}
            StoreError::Snapshot(SnapshotError::Truncated { at: end }) => {
                assert_eq!(end, at as u64)
            }
            error => panic!("truncated at {at}: {error}"),
        }
    }
    let longer = [&snapshot[..], b"\0"].concat();
    snapshot_status(&longer[..]).expect_err("there is data after the end");
}

#[test]
fn detects_wrong_totals_with_valid_checksums() {
    let state = Fixture::new(lazy()).reader().0.read().view();
    let mut header = encode_mark(&state.mark, &LocalMark::default());
    let mut content = u32::try_from(header.len()).expect("small").to_be_bytes().to_vec();
    content.append(&mut header);
    content.extend_from_slice(&[0; 32]);
    let sealed = |content: &[u8]| {
        let (mut writer, mut bytes) = (BlockWriter::default(), Vec::new());
        writer.start(&mut bytes);
        writer.block(content, &mut bytes);
        writer.block(&[], &mut bytes);
        snapshot_status(&bytes[..])
    };
    assert_eq!(sealed(&content).expect("an empty store").changes, 0);
    let len = content.len();
    for at in len - 20..len {
        content[at] = 1;
        let error = sealed(&content).expect_err("the totals are wrong");
        assert!(matches!(error, StoreError::Snapshot(SnapshotError::Corrupt { .. })), "{error}");
        content[at] = 0;
    }
}

#[test]
fn errors_say_why_a_snapshot_is_rejected() {
    let (_, snapshot) = sample();
    let mut newer = snapshot.clone();
    newer[11] = 9;
    let error = |snapshot: &[u8]| snapshot_status(snapshot).expect_err("refused").to_string();
    assert_eq!(error(&newer), "the snapshot has format 9, newest supported is 1: upgrade kontiki");
    assert_eq!(
        error(b"not ours at all"),
        "not a snapshot of the key-value store: choose a file written by kontiki, or convert one \
         of etcd with kontiki import"
    );
    let size = snapshot.len() - 1;
    assert_eq!(
        error(&snapshot[..size]),
        format!("the snapshot is truncated after {size} bytes: copy it again or use another one")
    );
}
