//! One check for each rule.

use std::sync::Arc;

use kontiki_core::{Entry, Index, LogReader, LogStore, Membership, Payload, Term};

use super::fixture::Fixture;
use super::{Failure, Figures, Harness, Nonconformance, Rule, WrongOwner};
use crate::conformance::writes::{at, command, cut, entries, founders, hard, mark, node};

type Verdict = Result<(), Nonconformance<Rule>>;
type Check<H> = fn(&mut Fixture<'_, H>) -> Verdict;

pub(super) fn check<H: Harness>(harness: &H, figures: &mut Figures) -> Verdict {
    let rules: [(Rule, Check<H>); 15] = [
        (Rule::FirstStart, first_start),
        // The other rules depend on these.
        (Rule::RecoveredTwice, recovered_twice),
        (Rule::Durable, durable),
        (Rule::Reading, reading),
        (Rule::AsWritten, as_written),
        (Rule::Truncation, truncation),
        (Rule::Order, order),
        (Rule::HardState, hard_state),
        (Rule::Members, members),
        (Rule::Marks, marks),
        (Rule::BeforeBase, before_base),
        (Rule::Closed, closed),
        (Rule::Poisoned, |fixture| poisoned(fixture, Failure::Write)),
        (Rule::Poisoned, |fixture| poisoned(fixture, Failure::Sync)),
        (Rule::Identity, identity),
    ];
    rules.into_iter().try_for_each(|(rule, run_check)| {
        let mut fixture = Fixture::new(harness, figures, rule, None)?;
        run_check(&mut fixture)
    })
}

fn some(first: u64, last: u64, term: u64) -> Vec<Entry> {
    (first..=last).map(|at| command(at, term, format!("{at} of {term}").as_bytes())).collect()
}

/// The fixture has already checked that the new store is empty.
fn first_start<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.restart()
}

fn as_written<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let sizes = [0, 1, 7, 8, 504, 511, 512, 513, 4095, 4096, 100_000, 3 << 20];
    for (index, size) in (1..).zip(sizes) {
        fixture.write(&[entries([command(index, 1, &vec![index as u8; size])])])?;
    }
    let empty = Entry { index: Index(13), term: Term(1), payload: Payload::Empty };
    let zeros = command(14, 1, &[0; 5000]);
    fixture.write(&[entries([empty, zeros])])?;
    fixture.write(&[entries(some(15, 1014, 2))])?;
    for index in 1015..=1064 {
        fixture.write(&[entries(some(index, index, 2))])?;
    }
    fixture.write(&[])?;
    fixture.write(&[entries([]), entries([])])?;
    fixture.check_contents()?;
    fixture.restart()
}

fn order<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.write(&[
        entries(some(1, 4, 1)),
        hard(2, Some(1), 1),
        cut(2, some(3, 3, 2)),
        entries(some(4, 5, 2)),
        hard(3, None, 2),
        cut(4, []),
        entries(some(5, 5, 3)),
    ])?;
    fixture.check_contents()?;
    fixture.restart()
}

fn truncation<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.write(&[entries(some(1, 6, 1))])?;
    for write in [cut(4, some(5, 5, 2)), cut(5, []), cut(3, []), entries(some(4, 4, 3)), cut(0, [])]
    {
        fixture.write(&[write])?;
        let model = fixture.model.clone();
        for first in 1..=model.last() {
            read(fixture, Rule::Truncation, first, 9, usize::MAX)?;
        }
        fixture.cut_now(Rule::Truncation, 4)?;
        fixture.restart()?;
    }
    fixture.write(&[entries(some(1, 2, 4))])?;
    fixture.restart()
}

fn hard_state<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let with_entries =
        kontiki_core::Write { hard_state: hard(3, None, 0).hard_state, ..entries(some(1, 3, 3)) };
    let writes = [
        hard(1, None, 0),
        hard(1, Some(2), 0),
        hard(2, Some(3), 0),
        with_entries,
        entries(some(4, 4, 3)),
        hard(3, None, 2),
        hard(3, Some(1), 4),
        cut(4, []),
    ];
    for write in writes {
        fixture.write(&[write])?;
        fixture.cut_now(Rule::HardState, 3)?;
        fixture.restart()?;
    }
    Ok(())
}

fn group(voters: u64) -> Arc<Membership> {
    Arc::new(Membership::new((1..=voters).map(node)).expect("the group has voters"))
}

fn membership(index: u64, term: u64, voters: u64) -> Entry {
    let payload = Payload::Membership(group(voters));
    Entry { index: Index(index), term: Term(term), payload }
}

fn members<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let more = [command(3, 1, b"three"), membership(4, 1, 5)];
    let writes = [
        entries([command(1, 1, b"one"), membership(2, 1, 4)]),
        entries(more),
        cut(3, [command(4, 2, b"four")]),
        entries([membership(5, 2, 6)]),
        cut(1, []),
    ];
    for write in writes {
        fixture.write(&[write])?;
        fixture.restart()?;
    }
    Ok(())
}

/// Reads entries and compares them with the expected ones.
fn read<H: Harness>(
    fixture: &mut Fixture<'_, H>,
    rule: Rule,
    first: u64,
    last: u64,
    bytes_max: usize,
) -> Verdict {
    let already = command(99, 9, b"already there");
    let mut found = vec![already.clone()];
    let expected = fixture.model.between(Index(first), Index(last), bytes_max).to_vec();
    let read = fixture.store().reader().read(Index(first), Index(last), bytes_max, &mut found);
    let what = format!("a read of {first} to {last} in {bytes_max} bytes");
    read.map_err(|error| fixture.violation(rule, format!("{what} failed: {error}")))?;
    if found.first() != Some(&already) {
        return Err(fixture
            .violation(rule, format!("{what} changed entries that were already in the list")));
    }
    if found[1..] != expected {
        let describe = |all: &[Entry]| all.iter().map(Entry::position).collect::<Vec<_>>();
        let (found, expected) = (describe(&found[1..]), describe(&expected));
        let text = format!("{what} gives {found:?} instead of {expected:?}");
        return Err(fixture.violation(rule, text));
    }
    Ok(())
}

fn reading<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let all: Vec<_> = (1..=200).map(|index| command(index, 1, &[index as u8; 100])).collect();
    for batch in all.chunks(7) {
        fixture.write(&[entries(batch.iter().cloned())])?;
    }
    let size = all[0].size_bytes();
    let big = usize::MAX;
    for _ in 0..2 {
        for (first, last, bytes_max) in [
            (1, 200, big),
            (5, 9, big),
            (200, 200, big),
            (190, 900, big),
            (100, 200, size * 50),
            (100, 200, size * 50 - 1),
            (100, 200, size * 50 + 1),
            (100, 200, 1),
            (100, 200, 0),
            (7, 8, 0),
        ] {
            read(fixture, Rule::Reading, first, last, bytes_max)?;
        }
        fixture.restart()?;
    }
    Ok(())
}

fn before_base<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.write(&[hard(1, None, 9), entries(some(1, 9, 1))])?;
    let founders = (Index::ZERO, Arc::new(founders()));
    fixture.write(&[mark(at(6, 1), at(4, 1), founders.clone())])?;
    for _ in 0..2 {
        for (first, last) in [(0, 0), (0, 9), (1, 9), (4, 4), (4, 9), (5, 9), (6, 6)] {
            read(fixture, Rule::BeforeBase, first, last, usize::MAX)?;
        }
        fixture.restart()?;
    }
    fixture.write(&[mark(at(9, 1), at(9, 1), founders)])?;
    read(fixture, Rule::BeforeBase, 9, 20, usize::MAX)
}

fn marks<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let first = (Index::ZERO, Arc::new(founders()));
    let joined = (Index(7), group(4));
    fixture.write(&[hard(1, None, 9), entries(some(1, 6, 1))])?;
    fixture.write(&[entries([membership(7, 1, 4), command(8, 1, b""), command(9, 1, b"nine")])])?;
    let writes = [
        mark(at(5, 1), at(3, 1), first.clone()), // Keeps entries before the end of the snapshot.
        mark(at(6, 1), at(6, 1), first),         // Keeps none.
        mark(at(8, 1), at(6, 1), joined.clone()), // A newer snapshot with the same base.
        entries(some(10, 11, 2)),
        mark(at(20, 2), at(20, 2), (Index(15), group(5))), // A snapshot beyond the end of the log.
        entries(some(21, 24, 3)),
        mark(at(22, 4), at(22, 4), (Index(21), group(6))), // A conflicting snapshot.
        entries(some(23, 23, 5)),
    ];
    for write in writes {
        fixture.write(&[write])?;
        fixture.check_contents()?;
        fixture.cut_now(Rule::Marks, 4)?;
        fixture.restart()?;
    }
    Ok(())
}

/// Checks after every write, because a store without a sync loses the newest one.
fn durable<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    for index in 1..=12 {
        fixture.write(&[entries(some(index, index, 1))])?;
        fixture.write(&[hard(index + 1, Some(1), 0)])?;
        if !fixture.cut_now(Rule::Durable, 14)? {
            fixture.figures.skipped.insert(Rule::Durable);
        }
    }
    Ok(())
}

fn recovered_twice<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.write(&[hard(1, Some(1), 0), entries(some(1, 5, 1))])?;
    for _ in 0..4 {
        fixture.restart()?;
    }
    Ok(())
}

fn closed<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    for index in 1..=3 {
        fixture.write(&[entries(some(index, index, 1)), hard(index, Some(2), 0)])?;
        let closed = fixture.take_store().close();
        closed
            .map_err(|error| fixture.violation(Rule::Closed, format!("closing failed: {error}")))?;
        fixture.open(Rule::Closed)?;
    }
    Ok(())
}

fn poisoned<H: Harness>(fixture: &mut Fixture<'_, H>, failure: Failure) -> Verdict {
    fixture.write(&[hard(1, Some(1), 0), entries(some(1, 2, 1))])?;
    if !fixture.harness.fail_next(&fixture.medium, failure) {
        fixture.figures.skipped.insert(Rule::Poisoned);
        return Ok(());
    }
    let failed = [entries(some(3, 3, 1))];
    let allowed = fixture.model.stages(&failed);
    for attempt in 0..4 {
        if fixture.store().persist(&failed).is_ok() {
            let text =
                format!("{failure:?} failed, but attempt {attempt} after it reports success");
            return Err(fixture.violation(Rule::Poisoned, text));
        }
    }
    fixture.kill();
    let (store, found) = fixture.recover(Rule::Poisoned, &fixture.medium)?;
    fixture.harness.kill(store);
    if !allowed.contains(&found) {
        let text = format!("after a failed {failure:?} the store contains {found:?}");
        return Err(fixture.violation(Rule::Poisoned, text));
    }
    // Recovered writes must be durable from now on, because the node relies on them.
    fixture.model = found;
    fixture.open(Rule::Poisoned)?;
    fixture.cut_now(Rule::Poisoned, 14).map(drop)
}

fn identity<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.write(&[hard(1, Some(1), 0), entries(some(1, 2, 1))])?;
    fixture.kill();
    for wrong in [WrongOwner::OtherCluster, WrongOwner::OtherNode, WrongOwner::OtherDisk] {
        match fixture.harness.open_as(&fixture.medium, wrong) {
            Some(Ok(())) => {
                let text = format!("the store opens for {wrong:?}");
                return Err(fixture.violation(Rule::Identity, text));
            }
            Some(Err(_)) => {}
            None => drop(fixture.figures.skipped.insert(Rule::Identity)),
        }
    }
    fixture.open(Rule::Identity)
}
