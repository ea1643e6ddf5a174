//! The reads that may run on the thread that carries heartbeats.

use std::sync::mpsc;
use std::time::Duration;

use super::{Fixture, delete, event_limit, lazy};
use crate::proto::kontiki::command::Action;

#[test]
fn figures_are_readable_while_entries_are_applied() {
    let mut fixture = Fixture::new(lazy());
    let revision = fixture.put("a", "1");
    let (store, reader) = (fixture.store.as_ref().expect("open"), fixture.reader());
    let (sender, read) = mpsc::channel();
    let figures = std::thread::scope(|scope| {
        let _applying = reader.0.write();
        scope.spawn(|| {
            assert!(reader.try_glance().is_none());
            assert!(reader.has_room(1, u64::MAX) && reader.size().bytes > 0);
            assert!(reader.members().is_empty() && reader.alarms().is_empty());
            assert_eq!((reader.applied().0, store.durable_applied().0), (1, 0));
            sender.send((reader.revision(), reader.compacted(), reader.keys()))
        });
        read.recv_timeout(Duration::from_secs(30))
    });
    assert_eq!(figures, Ok((revision, -1, 1)));
}

#[test]
fn a_glance_reads_no_revision_with_many_events() {
    let mut fixture = Fixture::new(lazy());
    let puts = ["a", "b", "c", "d", "e", "f", "g"].map(|key| fixture.put(key, ""));
    fixture.apply(vec![Action::DeleteRange(delete("a", "z"))]);
    let count = |from, limit| {
        let read = fixture.reader().glance().events(from, event_limit(limit));
        read.expect("the store works").map(|read| read.events.len())
    };
    assert_eq!(count(puts[0], 2), Some(2));
    assert_eq!(count(puts[6], 2), None);
    assert_eq!(count(puts[6], 4), Some(8));
}
