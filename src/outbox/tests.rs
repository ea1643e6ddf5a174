//! Tests of the queue. `tests/engine/outbox.rs` tests the relay.

use std::time::Duration;

use super::*;

fn context(term: u64, time_ms: u64) -> Context {
    let mut context = Context::default();
    context.term.0 = term;
    context.time = Duration::from_millis(time_ms);
    context
}

/// Returns an outbox with one event in each of these terms.
fn history(terms: &[u64]) -> Outbox<u64> {
    let mut outbox = Outbox::default();
    for term in terms {
        outbox.push(&context(*term, 0), *term).expect("not full");
    }
    outbox
}

fn after(outbox: &Outbox<u64>, seen: Position) -> Result<Vec<u64>, Gap> {
    Ok(outbox.page(seen, 10)?.events.into_iter().map(|(_, event)| event).collect())
}

#[test]
fn a_full_outbox_refuses_or_removes_its_oldest_event() {
    let mut outbox = history(&[1, 2]);
    outbox.set_capacity(2);
    assert_eq!(outbox.push(&context(3, 0), 3), Err(OutboxFull));
    assert_eq!(after(&outbox, Position::default()), Ok(vec![1, 2]));
    outbox.force_push(&context(3, 0), 3);
    assert_eq!(after(&outbox, Position::default()), Err(Gap::Missing));
    assert_eq!(after(&outbox, history(&[1]).last()), Ok(vec![2, 3]));
    outbox.set_capacity(0);
    assert_eq!((outbox.remaining(), outbox.len()), (0, 2));
}

#[test]
fn numbers_that_a_restore_repeats_mislead_neither_a_page_nor_an_acknowledgement() {
    let mut restored = history(&[1, 8, 9]);
    let shared = history(&[1]).last();
    for seen in [history(&[1, 2]).last(), history(&[1, 2, 2, 2, 2]).last()] {
        assert_eq!(after(&restored, seen), Err(Gap::Undone(shared)));
        restored.acknowledge(seen);
    }
    assert_eq!(after(&restored, shared), Ok(vec![8, 9]));
    restored.acknowledge(history(&[1, 8]).last());
    restored.acknowledge(shared);
    assert_eq!(restored.len(), 1);
    assert_eq!(after(&restored, history(&[1, 2]).last()), Err(Gap::Missing));
}

#[test]
fn the_position_of_another_group_is_not_continued() {
    let mut foreign = Outbox::default();
    foreign.push(&context(1, 5), 1).expect("not full");
    let seen = foreign.push(&context(1, 0), 1).expect("not full");
    assert_eq!(after(&history(&[1, 1, 1]), seen), Err(Gap::Missing));
}

/// Snapshots and consumers store these values.
#[test]
fn the_stored_form_is_frozen() {
    let mut outbox = history(&[1]);
    outbox.acknowledge(outbox.last());
    outbox.push(&context(2, 1500), 7).expect("not full");
    let stored = r#"{"capacity":100000,"removed":{"term":1,"number":1,"check":138250547},"events":[[{"term":2,"number":2,"check":3296543542},7]]}"#;
    assert_eq!(serde_json::to_string(&outbox).expect("encoded"), stored);
    assert_eq!(outbox.remaining(), 99_999);
    let earlier: Outbox<u64> =
        serde_json::from_str(&stored.replace("100000", "null")).expect("decoded");
    assert_eq!(earlier.remaining(), 9999, "the log of 0.1 is replayed with its capacity");
}
