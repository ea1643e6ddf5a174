//! The changes that the store keeps in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki::machine::Entry;
use kontiki::{Index, Term};

use super::{ANYONE, Fixture, command, delete, event_limit, lazy, lease_keys, put, range};
use crate::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use crate::proto::kontiki::command::Action;
use crate::store::model::format::{INLINE_BYTES_MAX, Value};
use crate::store::state::{CACHED_BYTES_MAX, NEWEST};
use crate::store::{Answer, Options};

#[test]
fn the_changes_of_the_last_flush_are_read_from_memory() {
    let mut fixture = Fixture::new(lazy());
    // The table of keys has only the length of a long value.
    let is_in_memory = |fixture: &Fixture| {
        let found = fixture.reader().0.read().find(b"a", NEWEST).expect("the store works");
        !matches!(found.expect("the key exists").value, Value::Unloaded(_))
    };
    fixture.put("a", &"a".repeat(INLINE_BYTES_MAX + 1));
    fixture.store().flush().expect("the store works");
    assert!(is_in_memory(&fixture));
    fixture.put("b", "short");
    fixture.store().flush().expect("the store works");
    assert!(!is_in_memory(&fixture));
    fixture.put("a", &"a".repeat(CACHED_BYTES_MAX));
    fixture.store().flush().expect("the store works");
    assert!(!is_in_memory(&fixture), "unusually large changes are not kept");
}

#[test]
fn memory_holds_at_most_two_sets_of_changes() {
    let mut fixture = Fixture::new(lazy());
    fixture.put("a", "first");
    let shared = Arc::clone(&fixture.reader().0);
    shared.write().freeze();
    let first = Arc::downgrade(shared.read().frozen.as_ref().expect("it was frozen"));
    fixture.store().flush().expect("the store works");
    fixture.put("a", "second");
    shared.write().freeze();
    // The flusher may still hold a reference for a moment.
    let deadline = Instant::now() + Duration::from_secs(30);
    while first.strong_count() > 0 {
        assert!(Instant::now() < deadline, "the flushed changes are still in memory");
        std::thread::yield_now();
    }
}

#[test]
fn by_default_changes_are_frozen_for_a_flush_at_eight_mebibytes() {
    let mut fixture =
        Fixture::new(Options { flush_interval: lazy().flush_interval, ..Options::default() });
    let active_mebibytes = ["a", "b", "c", "d"].map(|key| {
        fixture.put(key, &key.repeat(2 << 20));
        fixture.reader().0.read().active.bytes() >> 20
    });
    assert_eq!(active_mebibytes, [2, 4, 6, 0]);
}

/// A slow watcher or a long lease would otherwise keep a whole block for each small key.
#[test]
fn keys_and_values_that_leave_the_store_do_not_share_its_blocks() {
    let mut fixture = Fixture::new(lazy());
    let grant = Action::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 60 });
    fixture.apply(vec![grant, Action::Put(PutRequest { lease: 7, ..put("key", "value") })]);
    let reader = fixture.reader().clone();
    let change = reader.0.read().active.find(b"key", NEWEST).expect("it is in memory").clone();
    let (key, value) = (change.key, change.put.expect("a put").value);
    assert_ne!(lease_keys(&reader, 7)[0].as_ptr(), key.as_ptr());

    let ranged = reader.range(ANYONE, &range("a", "z")).expect("it succeeds").kvs.pop();
    let watched = reader.events(2, event_limit(1)).expect("it succeeds").events.remove(0).kv;
    let replace = Action::Put(PutRequest { prev_kv: true, ..put("key", "next") });
    let Ok(Answer::Put(replaced)) = fixture.apply(vec![replace]).remove(0) else { panic!() };
    for (source, kv) in [("range", ranged), ("event", watched), ("put", replaced.prev_kv)] {
        let kv = kv.expect(source);
        assert_eq!((&kv.key, &kv.value), (&key, &value), "{source}");
        assert_ne!(kv.key.as_ptr(), key.as_ptr(), "{source}");
        assert_ne!(kv.value.as_ptr(), value.as_ptr(), "{source}");
    }
    let deleted = fixture.apply(vec![Action::DeleteRange(delete("a", "z"))]).remove(0);
    let Ok(Answer::DeleteRange(deleted)) = deleted else { panic!("{deleted:?}") };
    assert_ne!(deleted.prev_kvs[0].key.as_ptr(), key.as_ptr());
}

#[test]
fn only_a_limited_batch_of_puts_is_quick() {
    let mut fixture = Fixture::new(lazy());
    let mut is_quick = |count, action| {
        let entry = Entry { index: Index(1), term: Term(1), payload: command(action) };
        let entries = vec![entry; count];
        // No batch is quick while a background thread looks at the state.
        (0..200).any(|_| {
            std::thread::sleep(Duration::from_millis(1));
            fixture.store().is_quick(&entries)
        })
    };
    let of = |bytes| Action::Put(put("a", &"a".repeat(bytes)));
    assert!(is_quick(128, of(256)) && !is_quick(129, of(256)));
    assert!(is_quick(1, of(63 << 10)) && !is_quick(1, of(64 << 10)));
    assert!(!is_quick(1, Action::DeleteRange(delete("a", "z"))));
    // The old value may be large.
    assert!(!is_quick(1, Action::Put(PutRequest { prev_kv: true, ..put("a", "a") })));
    assert!(!is_quick(1, Action::Put(PutRequest { ignore_value: true, ..put("a", "") })));
}
