//! The times that an app reports for its commands.

use std::sync::atomic::AtomicU64;

use super::*;
use crate::sessions::stopwatch::{self, Laps};

static NOW_MS: AtomicU64 = AtomicU64::new(0);

/// Each command takes its number of milliseconds.
#[derive(Default, Serialize, Deserialize)]
struct Slow;

impl App for Slow {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: &Context, time_ms: u64) {
        NOW_MS.fetch_add(time_ms, Ordering::Relaxed);
    }
}

#[test]
fn a_command_takes_neither_the_time_of_its_neighbours_nor_the_wait_for_the_state() {
    let mut machine = Runner::new(Slow).expect("encodable");
    let open = entry(1, Request::Open { lifetime_ms: 1000 });
    machine.apply(&[open], &mut Vec::new()).expect("opened");
    let mut entries =
        entries(2, [0_u64, 30, 0].map(|time_ms| encode(&time_ms).expect("encodable")));
    entries.push(Entry { index: Index(5), ..entries[2].clone() });
    let clock = || Duration::from_millis(NOW_MS.load(Ordering::Relaxed));
    let (applied, laps) = stopwatch::measure(clock, || {
        NOW_MS.fetch_add(500, Ordering::Relaxed); // A reader holds the state.
        machine.apply(&entries, &mut Vec::new())
    });
    applied.expect("applied");
    let time = Duration::from_millis(30);
    assert_eq!(laps, Laps { total: time, slow: vec![(Index(3), time)], skipped: vec![Index(5)] });
}
