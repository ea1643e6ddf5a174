//! Tests of lease commands.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use kontiki::machine::Entry;
use kontiki::{Index, Term};

use super::random::kv_result;
use super::snapshot::{all_keys, read};
use super::{
    ANYONE, Fixture, bytes, command, delete, directory, eager, event_limit, lazy, lease_keys, put,
    txn,
};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest};
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{LeaseCheckpoint, LeaseExpired, LeaseRemaining, LeaseRevoke};
use crate::proto::mvccpb::event::EventType;
use crate::store::{
    Answer, KvError, LEASE_TTL_MAX, Lease, Response, RevisionBump, Store, StoreReader,
};

fn grant(id: i64, ttl: i64) -> Action {
    Action::LeaseGrant(LeaseGrantRequest { id, ttl })
}

fn revoke(id: i64) -> Action {
    Action::LeaseRevoke(LeaseRevoke { id, expired: None })
}

fn expire(id: i64, term: u64, granted_at: u64) -> Action {
    Action::LeaseRevoke(LeaseRevoke { id, expired: Some(LeaseExpired { term, granted_at }) })
}

fn checkpoint(term: u64, id: i64, granted_at: u64, remaining: i64) -> Action {
    let leases = vec![LeaseRemaining { id, granted_at, remaining }];
    Action::LeaseCheckpoint(LeaseCheckpoint { term, leases })
}

fn with(key: &str, lease: i64) -> PutRequest {
    PutRequest { lease, ..put(key, "v") }
}

fn attach(key: &str, lease: i64) -> Action {
    Action::Put(with(key, lease))
}

fn one(fixture: &mut Fixture, action: Action) -> Response {
    fixture.apply(vec![action]).remove(0)
}

fn keys(fixture: &Fixture, lease: i64) -> Vec<Bytes> {
    lease_keys(fixture.reader(), lease)
}

/// Returns a store with the leases 7 and 8, granted by its first two entries.
fn two_leases() -> Fixture {
    let mut fixture = Fixture::new(lazy());
    fixture.apply(vec![grant(7, 60), grant(8, 600)]);
    fixture
}

#[test]
fn rejects_lease_grants_that_etcd_rejects() {
    let mut fixture = Fixture::new(lazy());
    let Ok(Answer::LeaseGrant(granted)) = one(&mut fixture, grant(7, 60)) else { panic!() };
    assert_eq!((granted.id, granted.ttl), (7, 60));
    assert_eq!(granted.header.expect("a header").revision, 1, "a grant does not create a revision");
    assert_eq!(one(&mut fixture, grant(7, 60)), Err(KvError::LeaseExists));
    // The time to live is checked before the id.
    assert_eq!(one(&mut fixture, grant(7, LEASE_TTL_MAX + 1)), Err(KvError::LeaseTtlTooLarge));
    one(&mut fixture, grant(8, LEASE_TTL_MAX)).expect("the maximum time to live");
    assert_eq!(one(&mut fixture, grant(0, 5)), Err(KvError::LeaseNotFound));
    let lease = |id| fixture.reader().lease(id);
    assert_eq!(lease(7), Some(Lease { ttl: 60, remaining: 60, granted_at: Index(1) }));
    assert_eq!(lease(0), None);
}

#[test]
fn puts_and_transactions_fail_if_a_lease_is_missing() {
    let mut fixture = two_leases();
    assert_eq!(one(&mut fixture, attach("a", 9)), Err(KvError::LeaseNotFound));
    let puts = |leases: [i64; 2]| {
        let puts = ["a", "b"].into_iter().zip(leases);
        Action::Txn(txn(puts.map(|(key, lease)| Request::RequestPut(with(key, lease))).collect()))
    };
    assert_eq!(one(&mut fixture, puts([7, 9])), Err(KvError::LeaseNotFound));
    assert_eq!(fixture.reader().revision(), 1, "the transaction had no effect");
    one(&mut fixture, puts([7, 8])).expect("both leases exist");
    assert_eq!((keys(&fixture, 7), keys(&fixture, 8)), (vec![bytes("a")], vec![bytes("b")]));
}

#[test]
fn a_key_is_attached_to_the_lease_of_its_newest_version() {
    let mut fixture = two_leases();
    fixture.apply(["d", "b", "a", "c", "e"].map(|key| attach(key, 7)).to_vec());
    let ignoring = PutRequest { ignore_lease: true, ..put("a", "still") };
    fixture.apply(vec![
        Action::Put(ignoring),
        Action::Put(put("b", "without")),
        attach("c", 8),
        Action::DeleteRange(delete("d", "")),
    ]);
    assert_eq!(keys(&fixture, 7), [bytes("a"), bytes("e")]);
    assert_eq!(keys(&fixture, 8), [bytes("c")]);
    // The attached keys are restored from the tables and from the log.
    fixture.store().flush().expect("the store works");
    fixture.apply(vec![attach("b", 8), Action::Put(put("e", "without"))]);
    for _ in 0..2 {
        fixture.crash();
        assert_eq!(keys(&fixture, 7), [bytes("a")]);
        assert_eq!(keys(&fixture, 8), [bytes("b"), bytes("c")]);
    }
}

#[test]
fn revoking_a_lease_deletes_its_keys_in_order_at_one_revision() {
    let mut fixture = two_leases();
    fixture.apply(["c", "a", "b"].map(|key| attach(key, 7)).to_vec());
    fixture.apply(vec![attach("other", 8), Action::Put(put("none", ""))]);
    let before = fixture.reader().revision();
    let Ok(Answer::LeaseRevoke(7, response)) = one(&mut fixture, revoke(7)) else { panic!() };
    assert_eq!(response.header.expect("a header").revision, before + 1);
    assert_eq!(fixture.reader().revision(), before + 1);
    let events =
        fixture.reader().events(before + 1, event_limit(10)).expect("the read succeeds").events;
    let seen = events.iter().map(|event| (event.r#type(), event.kv.clone().expect("a key")));
    let seen: Vec<_> = seen.map(|(kind, kv)| (kind, kv.key, kv.mod_revision)).collect();
    let deleted = |key| (EventType::Delete, bytes(key), before + 1);
    assert_eq!(seen, [deleted("a"), deleted("b"), deleted("c")]);
    let left = fixture.reader().range(ANYONE, &all_keys(0)).expect("the read succeeds").kvs;
    assert_eq!(left.iter().map(|kv| &kv.key[..]).collect::<Vec<_>>(), [&b"none"[..], b"other"]);

    assert_eq!(one(&mut fixture, revoke(7)), Err(KvError::LeaseNotFound));
    assert_eq!(one(&mut fixture, attach("a", 7)), Err(KvError::LeaseNotFound));
    // Revoking a lease without keys does not create a revision.
    fixture.apply(vec![grant(7, 5), revoke(7)]);
    assert_eq!(fixture.reader().revision(), before + 1);
    assert_eq!(keys(&fixture, 7), Vec::<Bytes>::new());
}

// A later leader may have renewed the lease, so the decision of an earlier one must not count.
#[test]
fn rejects_lease_decisions_from_another_term_or_for_a_reused_id() {
    let mut fixture = two_leases();
    fixture.apply(vec![attach("a", 7)]);
    // The fixture's entries are of term 1.
    for term in [0, 2, u64::MAX] {
        assert_eq!(one(&mut fixture, expire(7, term, 1)), Err(KvError::Superseded));
        assert_eq!(one(&mut fixture, checkpoint(term, 7, 1, 5)), Err(KvError::Superseded));
    }
    assert_eq!(one(&mut fixture, expire(7, 1, 2)), Err(KvError::LeaseNotFound));
    one(&mut fixture, checkpoint(1, 7, 2, 5)).expect("checkpoints of unknown leases are ignored");
    let lease = fixture.reader().lease(7).expect("the lease exists");
    assert_eq!((lease.remaining, keys(&fixture, 7).len()), (60, 1), "the lease is unchanged");
    one(&mut fixture, expire(7, 1, 1)).expect("the lease expires");
    assert_eq!((fixture.reader().lease(7), keys(&fixture, 7).len()), (None, 0));

    // A decision of the leader of term 1 that is appended in term 2.
    let index = Index(fixture.log.len() as u64 + 1);
    let late = Entry { index, term: Term(2), payload: command(expire(8, 1, 2)) };
    let mut responses = Vec::new();
    fixture.store().apply(&[late], &mut responses).expect("the store works");
    assert_eq!(responses, [Err(KvError::Superseded)]);
    assert!(fixture.reader().lease(8).is_some());
}

#[test]
fn checkpoints_are_clamped_to_the_granted_time_to_live() {
    let mut fixture = two_leases();
    for (remaining, expected) in [(400, 400), (0, 1), (-9, 1), (601, 600), (17, 17)] {
        one(&mut fixture, checkpoint(1, 8, 2, remaining)).expect("the checkpoint is valid");
        let lease = fixture.reader().lease(8).expect("the lease exists");
        assert_eq!((lease.ttl, lease.remaining), (600, expected));
    }
    let answer = one(&mut fixture, checkpoint(1, 99, 2, 5));
    assert_eq!(answer, Ok(Answer::LeaseCheckpoint(vec![99])), "the lease no longer exists");
    fixture.store().flush().expect("the store works");
    fixture.crash();
    assert_eq!(fixture.reader().lease(8).expect("the lease exists").remaining, 17);
}

fn state(reader: &StoreReader) -> impl PartialEq + std::fmt::Debug + use<> {
    let leases = reader.leases();
    let keys: Vec<_> = leases.keys().map(|id| lease_keys(reader, *id)).collect();
    (leases, keys)
}

#[test]
fn snapshots_and_new_clusters_include_the_leases() {
    let mut fixture = two_leases();
    fixture.apply(vec![attach("a", 7), attach("b", 8), checkpoint(1, 8, 2, 99)]);
    let snapshot = read(fixture.store().snapshot().expect("the store works"));

    let mut behind = Fixture::new(eager());
    behind.apply(vec![grant(1, 5), attach("mine", 1)]);
    let applied = Index(fixture.log.len() as u64);
    behind.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
    assert_eq!(state(behind.reader()), state(fixture.reader()));
    assert_eq!(keys(&behind, 1), Vec::<Bytes>::new());
    assert_eq!(kv_result(behind.reader().hash(None)), kv_result(fixture.reader().hash(None)));

    let parent = directory();
    let path = parent.path().join("new");
    let bump = RevisionBump::default();
    Store::restore_for_new_cluster(&path, &snapshot[..], bump).expect("the store is created");
    let (_store, reader) = Store::open(&path, &lazy()).expect("the store opens");
    assert_eq!(state(&reader), state(fixture.reader()));
}

/// The lease and its key exist only at even revisions.
#[test]
fn lease_responses_reflect_a_single_revision() {
    let mut fixture = Fixture::new(lazy());
    let (reader, is_done) = (fixture.reader().clone(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                let request = LeaseTimeToLiveRequest { id: 7, keys: true };
                let answer = reader.lease_time_to_live(ANYONE, &request).expect("permitted");
                let revision = answer.header.expect("a header").revision;
                let is_there = revision % 2 == 0;
                assert_eq!(answer.keys.len(), usize::from(is_there), "{answer:?}");
                assert_eq!(answer.granted_ttl > 0, is_there, "{answer:?}");
                let all = reader.lease_leases(ANYONE).expect("permitted");
                let is_there = all.header.expect("a header").revision % 2 == 0;
                assert_eq!(all.leases.len(), usize::from(is_there), "{all:?}");
            }
        });
        for _ in 0..5000 {
            fixture.apply(vec![grant(7, 60), attach("a", 7)]);
            fixture.apply(vec![revoke(7)]);
        }
        is_done.store(true, Relaxed);
    });
}

#[test]
fn the_hash_detects_different_leases() {
    let hash = |actions: Vec<Action>| {
        let mut fixture = Fixture::new(lazy());
        fixture.apply(actions);
        fixture.reader().hash(None).expect("the store works")
    };
    let plain = hash(vec![]);
    let other = [
        hash(vec![grant(7, 60)]),
        hash(vec![grant(7, 61)]),
        hash(vec![grant(8, 60)]),
        hash(vec![revoke(1), grant(7, 60)]),
        hash(vec![grant(7, 60), checkpoint(1, 7, 1, 30)]),
    ];
    for (place, one) in other.iter().enumerate() {
        assert_eq!(one.hash, plain.hash, "the hash of the keys does not change");
        assert!(!other[..place].iter().chain([&plain]).any(|it| it.leases == one.leases));
    }
    assert_eq!(hash(vec![grant(7, 60), revoke(7)]), plain);
}
