//! Tests of the queues. `tests/engine/time_of_day.rs` fires timers in a group.

use kontiki_values::codec::{Codec, Encoding};

use super::*;
use crate::sessions::Context;

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Returns the clocks of a group that has begun 1,000 s after 1970.
fn clocks(seconds: u64) -> Clocks {
    Clocks::from(&Context::default().with_time_of_day(UNIX_EPOCH + secs(1000)))
        .advanced_to(1000 * seconds)
}

fn mixed() -> Timers<char> {
    let mut timers = Timers::default();
    timers.schedule(secs(7), 'c');
    timers.schedule_at(UNIX_EPOCH + secs(1005), 'a');
    timers.schedule(secs(5), 'b');
    timers.schedule(Duration::MAX, 'z');
    timers
}

#[test]
fn the_timers_of_both_clocks_are_due_in_the_order_of_their_times() {
    let mut timers = mixed();
    assert_eq!(String::from_iter(timers.iter().map(|(_, command)| command)), "bcza");
    assert_eq!(timers.next_deadline(clocks(0)), Some(Deadline::TimeOfDay(UNIX_EPOCH + secs(1005))));
    assert_eq!(timers.summary().time_left(clocks(1)), Some(secs(4)));
    assert_eq!(timers.pop_due(clocks(4)), None);
    assert_eq!(String::from_iter(std::iter::from_fn(|| timers.pop_due(clocks(7)))), "abc");
    assert_eq!(timers.len(), 1);
}

#[test]
fn a_failed_timer_keeps_its_id_until_it_is_retried_or_cancelled() {
    let mut timers = mixed();
    assert!(
        timers.fail_due(clocks(5)) && timers.fail_due(clocks(5)) && !timers.fail_due(clocks(5))
    );
    let failed = Vec::from_iter(timers.failed().map(|(timer, _)| timer));
    assert_eq!((timers.len(), timers.cancel(failed[0])), (2, Some('b')));
    assert_eq!(timers.retry_failed(), 1);
    assert_eq!(timers.first_due(clocks(5), 9), [(failed[1], &'a')]);
}

#[test]
fn all_kinds_of_timers_keep_the_stored_form_of_earlier_releases() {
    #[derive(Serialize)]
    struct Earlier {
        scheduled: u64,
        due: BTreeMap<u64, BTreeMap<u64, char>>,
    }

    let mut timers = mixed();
    timers.schedule(secs(7), 'd');
    timers.schedule(secs(1), 'f');
    timers.fail_due(clocks(1));
    let due = [
        (1000, [(6 | 1 << 62, 'f')].into()),
        (5000, [(3, 'b')].into()),
        (7000, [(1, 'c'), (5, 'd')].into()),
        (1_005_000, [(2 | 1 << 63, 'a')].into()),
        (u64::MAX, [(4, 'z')].into()),
    ];
    let earlier = Earlier { scheduled: 6, due: due.into() };
    for encoding in [Encoding::MessagePack, Encoding::Bincode] {
        let stored = encoding.encode(&earlier).expect("encoded");
        assert_eq!(encoding.encode(&timers).expect("encoded"), stored);
        assert_eq!(encoding.decode::<Timers<char>>(&stored).expect("decoded"), timers);
    }
}
