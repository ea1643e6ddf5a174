//! Snapshots between members, which are received into tables.

use std::io::Read;
use std::sync::Arc;

use kontiki::kontiki_core::{
    LogPosition, Membership, NodeId, Snapshot, SnapshotOffer, SnapshotSink, SnapshotSource,
    SnapshotStore, SnapshotStoreError,
};
use kontiki::{Index, Term};

use super::restore::wait_for_three_tables;
use super::snapshot::{read, sample};
use super::{Fixture, lazy};
use crate::checksum::crc32c;
use crate::store::{SnapshotError, StateHash, Store, StoreError, Transfers};

/// A log without snapshot files. Writing one is a failure.
struct NoFiles;

impl SnapshotStore for NoFiles {
    fn newest(&self) -> Result<Option<Arc<dyn SnapshotSource>>, SnapshotStoreError> {
        Ok(None)
    }

    fn build(&self, _: &Snapshot) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        panic!("a snapshot file was built")
    }

    fn receive(&self, _: &SnapshotOffer) -> Result<Box<dyn SnapshotSink>, SnapshotStoreError> {
        panic!("a snapshot file was received")
    }

    fn retain(&self, _: LogPosition) -> Result<(), SnapshotStoreError> {
        Ok(())
    }
}

fn transfers(fixture: &mut Fixture) -> Transfers {
    Transfers::new(fixture.store(), Arc::new(NoFiles))
}

fn hash(fixture: &Fixture) -> StateHash {
    fixture.reader().hash(None).expect("the store works")
}

/// Returns the offer of the current state, and its bytes.
fn offer(source: &mut Fixture) -> (SnapshotOffer, Vec<u8>) {
    let bytes = read(source.store().snapshot().expect("the store works"));
    let last = LogPosition { index: source.store().applied(), term: Term(1) };
    let membership = Arc::new(Membership::unknown());
    let offer = SnapshotOffer {
        from: NodeId::new(1).expect("not zero"),
        term: Term(1),
        transfer: last.index.0,
        snapshot: Snapshot { last, membership, membership_index: Index::ZERO },
        len_bytes: bytes.len() as u64,
        check: crc32c(&bytes),
    };
    (offer, bytes)
}

fn receive(
    transfers: &Transfers,
    offer: &SnapshotOffer,
    bytes: &[u8],
) -> Result<(), SnapshotStoreError> {
    let mut sink = transfers.receive(offer)?;
    bytes[sink.offset() as usize..].chunks(100).try_for_each(|chunk| sink.write(chunk))?;
    sink.publish()
}

fn assert_has(transfers: &Transfers, offer: &SnapshotOffer) {
    let source = transfers.newest().expect("it opens").expect("a snapshot");
    assert_eq!(*source.snapshot(), offer.snapshot);
}

#[test]
fn a_stream_is_received_into_tables_unless_it_is_incomplete() {
    let (mut leader, _) = sample();
    let (offer, bytes) = offer(&mut leader);
    let mut member = Fixture::new(lazy());
    let transfers = transfers(&mut member);
    let begin = |bytes| {
        let sink = transfers.receive_stream(&offer.snapshot).expect("it takes streams");
        let mut sink = sink.expect("the store works");
        sink.write(bytes).expect("written");
        sink
    };
    drop(begin(&bytes[..500]));
    wait_for_three_tables(member.directory.path());
    begin(&bytes[..bytes.len() - 1]).publish().expect_err("its end is missing");
    assert!(transfers.newest().expect("it opens").is_none());

    begin(&bytes).publish().expect("a valid snapshot");
    let index = offer.snapshot.last.index;
    transfers.restore(member.store(), index, &mut std::io::empty()).expect("the store works");
    assert_eq!(hash(&member), hash(&leader));
}

#[test]
fn received_tables_are_adopted_without_reading_the_snapshot_again() {
    let (mut leader, _) = sample();
    let (offer, bytes) = offer(&mut leader);
    // The members of a rolling upgrade exchange these bytes, so they must not change by accident.
    assert_eq!((offer.len_bytes, offer.check), (2284, 2_084_469_510));
    let mut member = Fixture::new(lazy());
    member.put("a", "mine");
    let (transfers, before) = (transfers(&mut member), hash(&member));
    receive(&transfers, &offer, &bytes).expect("a valid snapshot");
    assert_eq!(hash(&member), before);
    let index = offer.snapshot.last.index;
    transfers.restore(member.store(), index, &mut std::io::empty()).expect("the store works");
    assert_eq!((member.store().durable_applied(), hash(&member)), (index, hash(&leader)));
    assert_has(&transfers, &offer);

    transfers.retain(LogPosition { index: index.next(), term: Term(1) }).expect("no files");
    drop(transfers);
    (member.store, member.reader) = (None, None);
    let (_store, reader) = Store::open(member.directory.path(), &lazy()).expect("it opens");
    assert_eq!(reader.hash(None).expect("the store works"), hash(&leader));
}

#[test]
fn a_start_adopts_only_the_complete_snapshot_that_the_log_has_recorded() {
    let (mut leader, _) = sample();
    let [first, second, partial] = ["1", "2", "3"].map(|value| {
        leader.put("e", value);
        (offer(&mut leader), hash(&leader))
    });
    let index = |(offer, _): &(SnapshotOffer, _)| offer.snapshot.last.index;
    for (recorded, expected) in [
        (Index::ZERO, None),
        (index(&first.0), Some(first.1)),
        (index(&second.0), Some(second.1)),
        (index(&partial.0), None),
    ] {
        let mut member = Fixture::new(lazy());
        let (transfers, before) = (transfers(&mut member), hash(&member));
        for (offer, bytes) in [&first.0, &second.0] {
            receive(&transfers, offer, bytes).expect("a valid snapshot");
        }
        let (offer, bytes) = &partial.0;
        transfers.receive(offer).and_then(|mut sink| sink.write(&bytes[..99])).expect("written");
        drop(transfers);
        (member.store, member.reader) = (None, None);
        // The second start finds the result of the first.
        for recorded in [recorded, Index::ZERO] {
            let opened = Store::open_at(member.directory.path(), &lazy(), recorded);
            let found = opened.expect("it opens").1.hash(None).expect("the store works");
            assert_eq!(found, expected.unwrap_or(before), "{recorded:?}");
            wait_for_three_tables(member.directory.path());
        }
    }
}

#[test]
fn a_start_never_goes_back_to_a_received_snapshot() {
    let (mut member, _) = sample();
    let (offer, bytes) = offer(&mut member);
    receive(&transfers(&mut member), &offer, &bytes).expect("a valid snapshot");
    member.put("e", "later");
    member.store().flush().expect("the store works");
    let before = hash(&member);
    (member.store, member.reader) = (None, None);
    let opened = Store::open_at(member.directory.path(), &lazy(), offer.snapshot.last.index);
    assert_eq!(opened.expect("it opens").1.hash(None).expect("the store works"), before);
}

#[test]
fn only_the_same_transfer_resumes_and_unused_tables_are_deleted() {
    let (offer, bytes) = offer(&mut sample().0);
    let mut member = Fixture::new(lazy());
    let transfers = transfers(&mut member);
    let begin = |offer| {
        let mut sink = transfers.receive(offer).expect("the store works");
        let offset = sink.offset();
        sink.write(&bytes[offset as usize..][..500]).expect("written");
        offset
    };
    let other = SnapshotOffer { transfer: 99, ..offer.clone() };
    assert_eq!([&other, &offer, &offer].map(begin), [0, 0, 500]);
    receive(&transfers, &offer, &bytes).expect("a valid snapshot");
    assert_has(&transfers, &offer);
    begin(&other);
    let after = LogPosition { index: offer.snapshot.last.index.next(), term: Term(1) };
    transfers.retain(after).expect("no files");
    wait_for_three_tables(member.directory.path());
}

#[test]
fn a_snapshot_that_is_invalid_or_not_as_offered_is_not_published() {
    let (offer, bytes) = offer(&mut sample().0);
    let mut member = Fixture::new(lazy());
    let transfers = transfers(&mut member);
    let changed = |at: usize| {
        let mut bytes = bytes.clone();
        bytes[at] ^= 2;
        (SnapshotOffer { check: crc32c(&bytes), ..offer.clone() }, bytes)
    };
    let mut other_index = offer.clone();
    other_index.snapshot.last.index = Index(99);
    for ((offer, bytes), reason) in [
        (changed(bytes.len() / 2), "the snapshot is corrupt"),
        ((other_index, bytes.clone()), "but its metadata says"),
        ((SnapshotOffer { check: 1, ..offer.clone() }, bytes.clone()), "differs from its offer"),
        ((offer.clone(), bytes[..500].to_vec()), "differs from its offer"),
        ((offer.clone(), read(bytes.chain(&[0][..]))), "longer than offered"),
    ] {
        let error = receive(&transfers, &offer, &bytes).expect_err(reason).to_string();
        assert!(error.contains(reason), "{error}");
        assert!(transfers.newest().expect("it opens").is_none());
        wait_for_three_tables(member.directory.path());
    }
    member.put("a", "the store continues");

    let (newer, bytes) = changed(11);
    receive(&transfers, &newer, &bytes).expect_err("the format is unknown");
    let failure = member.reader().failure();
    assert!(matches!(failure, Some(StoreError::Snapshot(SnapshotError::NewerFormat { .. }))));
}
