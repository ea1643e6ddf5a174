//! Sends more than a transport can buffer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use kontiki_core::{Envelope, Lane, Transport};

use super::fixture::Fixture;
use super::messages::{append, numbered};
use super::{Harness, Nonconformance, Rule};

const ENTRY_BYTES: usize = 32 << 10;
const ENTRIES: u64 = 4;
/// The number of small messages on the other lane per append.
const SMALL: u64 = 40;
/// The allowance for messages that are being encoded or sent.
const SLACK_BYTES: usize = 2 * ENTRIES as usize * ENTRY_BYTES;

/// A payload that tracks whether it is still in memory.
struct Held {
    bytes: Vec<u8>,
    all: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes.len(), Ordering::SeqCst);
    }
}

fn payload(all: &Arc<AtomicUsize>) -> Bytes {
    all.fetch_add(ENTRY_BYTES, Ordering::SeqCst);
    Bytes::from_owner(Held { bytes: vec![7; ENTRY_BYTES], all: Arc::clone(all) })
}

/// The progress of a flood.
#[derive(Default)]
struct Flood {
    ended: AtomicBool,
    left: AtomicUsize,
    sent: AtomicUsize,
    held: Arc<AtomicUsize>,
}

/// Sends on a separate thread, so that a transport that blocks does not block the suite.
fn flood(transport: Arc<dyn Transport>, bytes: usize) -> Arc<Flood> {
    let flood = Arc::new(Flood::default());
    let mine = Arc::clone(&flood);
    std::thread::spawn(move || {
        let appends = (bytes / ENTRY_BYTES) as u64 / ENTRIES;
        for number in 0..appends.max(100) {
            let payloads: Vec<_> = (0..ENTRIES).map(|_| payload(&mine.held)).collect();
            let mut messages: Vec<Envelope> =
                (0..SMALL).map(|it| numbered(1, 2, Lane::Control, number * SMALL + it)).collect();
            messages.push(append(1, 2, number * ENTRIES + 1, &payloads));
            drop(payloads);
            mine.sent.fetch_add(messages.len(), Ordering::SeqCst);
            transport.send(&mut messages);
            mine.left.fetch_add(messages.len(), Ordering::SeqCst);
        }
        mine.ended.store(true, Ordering::SeqCst);
    });
    flood
}

/// Floods node 2, which is either stopped or does not read.
pub(super) fn check<H: Harness>(
    fixture: &mut Fixture<'_, H>,
    is_there: bool,
) -> Result<(), Nonconformance<Rule>> {
    let (first, second) = match is_there {
        true => fixture.pair()?,
        false => (fixture.start(1)?, fixture.start(3)?),
    };
    let bytes_max = fixture.harness.bytes_max();
    let flood = flood(fixture.harness.transport(&first), 4 * bytes_max);
    if !fixture.harness.until(&mut || flood.ended.load(Ordering::SeqCst)) {
        return Err(fixture.violation(Rule::NeverBlocks, "send does not return"));
    }
    fixture.figures.sent += flood.sent.load(Ordering::SeqCst) as u64;
    let left = flood.left.load(Ordering::SeqCst);
    if left > 0 {
        return Err(fixture.violation(Rule::TakesAll, format!("{left} messages were left")));
    }
    let is_bounded = || flood.held.load(Ordering::SeqCst) <= bytes_max + SLACK_BYTES;
    // The transport may need a moment to free messages that it has sent.
    if !is_there && !fixture.harness.until(&mut || is_bounded()) {
        let held = flood.held.load(Ordering::SeqCst);
        let text =
            format!("{held} bytes are buffered for a stopped node, the limit is {bytes_max}");
        return Err(fixture.violation(Rule::Bounded, text));
    }
    let (mut second, other) = match is_there {
        true => (second, None),
        false => (fixture.start(2)?, Some(second)),
    };
    // The remaining messages must arrive in order, and there must be space for new ones.
    let late = fixture.receive_some(&mut second, usize::MAX);
    let numbers = late.iter().filter(|it| it.message.lane() == Lane::Bulk);
    let numbers: Vec<_> = numbers.filter_map(super::messages::number).collect();
    if !numbers.is_sorted() {
        return Err(
            fixture.violation(Rule::Order, format!("appends arrive in the order {numbers:?}"))
        );
    }
    fixture.connect(Rule::Reconnects, (1, &first), (2, &mut second))?;
    fixture.exchange(Rule::Reconnects, (1, &first), (2, &mut second), 1 << 40)?;
    fixture.stop([first, second]);
    fixture.stop(other);
    Ok(())
}
