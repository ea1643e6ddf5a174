//! Hashes of the state, by which members find corrupt data.

use std::sync::Arc;

use kontiki::Index;

use super::crash::Recording;
use super::snapshot::{read, wait_for_sweep};
use super::{Fixture, eager, lazy};
use crate::proto::etcdserverpb::LeaseGrantRequest;
use crate::proto::kontiki::command::Action;
use crate::proto::kontiki::{HashCheck, HashReport};
use crate::store::disk::table::Table;
use crate::store::model::format::{Revision, key_row};
use crate::store::state::base::Base;
use crate::store::{Answer, StateView};

fn view(fixture: &mut Fixture) -> StateView {
    match fixture.apply(vec![Action::HashCheck(HashCheck {})]).remove(0) {
        Ok(Answer::HashCheck(view)) => view,
        other => panic!("{other:?}"),
    }
}

fn hash(fixture: &mut Fixture) -> u32 {
    view(fixture).hash().expect("the store works")
}

#[test]
fn equal_states_have_equal_hashes_however_they_are_stored() {
    for seed in 80..84 {
        let recording = Recording::new(seed, 120);
        let (mut never, mut eager) = (Fixture::new(lazy()), Fixture::new(eager()));
        for fixture in [&mut never, &mut eager] {
            fixture.log = recording.log.clone();
            for entry in recording.log.chunks(7) {
                fixture.store().apply(entry, &mut Vec::new()).expect("the store works");
            }
        }
        eager.store().flush().expect("the store works");
        let compacted = eager.reader().compacted();
        wait_for_sweep(eager.reader(), compacted);
        let expected = hash(&mut never);
        assert_eq!(hash(&mut eager), expected);

        let snapshot = read(never.store().snapshot().expect("the store works"));
        let mut restored = Fixture::new(lazy());
        let applied = Index(never.log.len() as u64);
        restored.store().restore(applied, &mut &snapshot[..]).expect("a valid snapshot");
        let view = StateView::new(&mut restored.reader().0.write());
        assert_eq!(view.hash().expect("the store works"), expected);
    }
}

#[test]
fn the_hash_is_that_of_the_entry_despite_later_changes() {
    let (mut fixture, mut other) = (Fixture::new(eager()), Fixture::new(lazy()));
    for fixture in [&mut fixture, &mut other] {
        fixture.put("a", "1");
    }
    let view = view(&mut fixture);
    for number in 0..200 {
        fixture.put("a", &format!("{number}"));
    }
    fixture.store().flush().expect("the store works");
    assert_eq!(view.hash().expect("the store works"), hash(&mut other));
    assert_ne!(hash(&mut fixture), hash(&mut other));
}

#[test]
fn the_hash_covers_versions_current_keys_and_leases() {
    let fixture = |lease: i64| {
        let mut fixture = Fixture::new(lazy());
        fixture.put("a", "1");
        fixture.put("a", "2");
        fixture.put("long", &"x".repeat(5000));
        fixture.apply(vec![Action::LeaseGrant(LeaseGrantRequest { id: lease, ttl: 9 })]);
        fixture.store().flush().expect("the store works");
        fixture
    };
    let expected = hash(&mut fixture(7));
    assert_eq!(hash(&mut fixture(7)), expected);
    assert_ne!(hash(&mut fixture(8)), expected);

    // Changes one byte of a row in the tables, and reopens the store.
    let damaged = |damage: fn(&Fixture)| {
        let mut fixture = fixture(7);
        damage(&fixture);
        fixture.crash();
        hash(&mut fixture)
    };
    assert_eq!(damaged(|_| {}), expected);
    let current = damaged(|fixture| flip(fixture, &key_row(b"a"), |base| &base.tables.keys));
    assert_ne!(current, expected, "a current value");
    let past = damaged(|fixture| {
        flip(fixture, &Revision { main: 2, sub: 0 }.row(), |base| &base.tables.revisions);
    });
    assert_ne!(past, expected, "an old value");
}

/// Changes the last byte of a row.
fn flip(fixture: &Fixture, row: &[u8], table: fn(&Base) -> &Arc<Table>) {
    let base = Arc::clone(&fixture.reader().0.read().base);
    let table = table(&base);
    let mut value = table.view().get(row).expect("the store works").expect("a row").to_vec();
    *value.last_mut().expect("a value") ^= 1;
    table.write([(row, Some(value))], 0).expect("the store works");
}

#[test]
fn checks_and_reports_change_nothing() {
    let mut fixture = Fixture::new(lazy());
    let revision = fixture.put("a", "1");
    let report = HashReport { check: 2, member: 3, hash: 4, version: "5".into() };
    drop(view(&mut fixture));
    let answer = fixture.apply(vec![Action::HashReport(report.clone())]).remove(0);
    assert_eq!(answer, Ok(Answer::HashReport(report)));
    assert_eq!(fixture.reader().revision(), revision);
    assert_eq!(fixture.put("b", "2"), revision + 1);
}
