//! One check for each rule.

use super::fixture::{Fixture, Sample, UNREADABLE};
use super::{Figures, Harness, Nonconformance, Rule};

type Verdict = Result<(), Nonconformance<Rule>>;
type Check<H> = fn(&mut Fixture<'_, H>) -> Verdict;

pub(super) fn check<H: Harness>(harness: &H, figures: &mut Figures) -> Verdict {
    let rules: [(Rule, Check<H>); 10] = [
        (Rule::Empty, empty),
        (Rule::Whole, whole),
        (Rule::Newest, newest),
        (Rule::Unpublished, unpublished),
        (Rule::Durable, durable),
        (Rule::Replaced, replaced),
        (Rule::Mismatch, mismatch),
        (Rule::Resumed, resumed),
        (Rule::Retain, retain),
        (Rule::Damaged, damaged),
    ];
    rules.into_iter().try_for_each(|(rule, run_check)| {
        let mut fixture = Fixture::new(harness, figures, rule)?;
        run_check(&mut fixture)
    })
}

fn empty<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    fixture.check_empty()?;
    fixture.restart()?;
    fixture.check_empty()
}

fn whole<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    for (index, size) in (1..).zip([0, 1, 511, 512, 65_528, 65_536, 65_537, 200_000]) {
        fixture.reset()?;
        let sample = Sample::new(index, size);
        fixture.build(&sample)?;
        fixture.check_newest(&sample)?;
        let source = fixture
            .newest()?
            .ok_or_else(|| fixture.violation("the published snapshot is missing"))?;
        for piece in [1 << 20, 65_528, 4096, 997] {
            sample.compare(&*source, piece).map_err(|error| fixture.violation(error))?;
        }
        let beyond = source.read_at(size as u64 + 5, &mut [0; 9]);
        if !matches!(beyond, Ok(0)) {
            return Err(fixture.violation(format!("a read after the end returns {beyond:?}")));
        }
        fixture.mark(&sample.snapshot);
        fixture.restart()?;
        fixture.check_newest(&sample)?;
    }
    Ok(())
}

fn newest<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    for index in [3, 5, 40, 300] {
        let sample = Sample::new(index, 1000);
        fixture.build_marked(&sample)?;
        fixture.check_newest(&sample)?;
    }
    fixture.restart()?;
    fixture.check_newest(&Sample::new(300, 1000))
}

fn unpublished<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (old, new) = (Sample::new(3, 1000), Sample::new(5, 100_000));
    let given_up = |fixture: &mut Fixture<'_, H>| {
        let built = fixture.store().build(&new.snapshot);
        let mut sink = built.map_err(|error| fixture.violation(error.to_string()))?;
        fixture.write(&mut *sink, &new.bytes)?;
        Ok(sink)
    };
    drop(given_up(fixture)?);
    fixture.check_empty()?;
    fixture.build_marked(&old)?;
    let sink = given_up(fixture)?;
    fixture.check_newest(&old)?;
    drop(sink);
    let mut sink = fixture.receive(&new.offer(1))?;
    fixture.write(&mut *sink, &new.bytes)?;
    fixture.check_newest(&old)?;
    drop(sink);
    fixture.check_newest(&old)?;
    fixture.restart()?;
    fixture.check_newest(&old)
}

/// Cuts the power at every point from the first write to the mark.
fn durable<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (old, new) = (Sample::new(3, 3000), Sample::new(5, 100_000));
    fixture.build_marked(&old)?;
    let begun = fixture.harness.moments(&fixture.medium);
    fixture.build_marked(&new)?;
    let marked = fixture.harness.moments(&fixture.medium);
    for moment in begun..=marked {
        for outcome in 0..14 {
            let Some(left) = fixture.harness.power_cut(&fixture.medium, moment, outcome) else {
                fixture.figures.skipped.insert(Rule::Durable);
                fixture.restart()?;
                return fixture.check_newest(&new);
            };
            fixture.figures.power_cuts += 1;
            let place = |error| format!("point {moment}, outcome {outcome}: {error}");
            let opened = fixture.harness.open(&left);
            let handle = opened.map_err(|error| fixture.violation(place(error)))?;
            let found = fixture.harness.snapshots(&handle).newest();
            let found = found.map_err(|error| fixture.violation(place(error.to_string())))?;
            let found = found
                .ok_or_else(|| fixture.violation(place("the store has no snapshot".to_owned())))?;
            let sample = match found.snapshot().last == old.snapshot.last && moment < marked {
                true => &old,
                false => &new,
            };
            sample.compare(&*found, 5000).map_err(|error| fixture.violation(place(error)))?;
        }
    }
    Ok(())
}

fn resumed<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let sizes = [0, 1000, 65_528, 131_056, 199_999, 200_000];
    for (index, cut) in (10..).zip(sizes) {
        let sample = Sample::new(index, 200_000);
        let offer = sample.offer(index);
        for seed in 0..4 {
            let mut sink = fixture.receive(&offer)?;
            let offset = sink.offset() as usize;
            fixture.write(&mut *sink, &sample.bytes[offset..cut.max(offset)])?;
            drop(sink);
            // The first interruption is a broken connection, the others are power cuts.
            if seed > 0 {
                fixture.crash(seed)?;
            }
        }
        let mut sink = fixture.receive(&offer)?;
        let offset = sink.offset() as usize;
        if offset > cut {
            return Err(fixture.violation(format!(
                "the transfer resumes at {offset}, but only {cut} bytes were sent"
            )));
        }
        for piece in sample.bytes[offset..].chunks(9000) {
            fixture.write(&mut *sink, piece)?;
        }
        fixture.publish(sink)?;
        fixture.check_newest(&sample)?;
        fixture.mark(&sample.snapshot);
    }
    Ok(())
}

fn replaced<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let (first, second) = (Sample::new(9, 150_000), Sample::new(10, 150_000));
    let offers =
        [(first.offer(1), first.offer(2), &first), (first.offer(2), second.offer(3), &second)];
    for (old, new, sample) in offers {
        let mut replaced = fixture.receive(&old)?;
        fixture.write(&mut *replaced, &first.bytes[..100_000])?;
        let mut sink = fixture.receive(&new)?;
        if sink.offset() != 0 {
            return Err(fixture.violation(format!(
                "a new transfer reuses {} bytes of the old one",
                sink.offset()
            )));
        }
        fixture.write(&mut *sink, &sample.bytes[..70_000])?;
        // The store may reject the old transfer now or at its end. It must not publish it or damage
        // the new one.
        let rest = replaced.write(&first.bytes[100_000..]);
        if rest.is_ok() && replaced.publish().is_ok() {
            return Err(fixture.violation("a replaced transfer was published"));
        }
        fixture.write(&mut *sink, &sample.bytes[70_000..])?;
        fixture.publish(sink)?;
        fixture.check_newest(sample)?;
    }
    Ok(())
}

fn mismatch<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let sample = Sample::new(9, 100_000);
    let mut changed = sample.bytes.clone();
    changed[70_000] ^= 1;
    let longer = [&sample.bytes[..], b"x"].concat();
    let corrupt = [&changed[..], &sample.bytes[..99_999], &longer[..], &[]];
    for (transfer, corrupt) in (1..).zip(corrupt) {
        let offer = sample.offer(transfer);
        let mut sink = fixture.receive(&offer)?;
        let written = sink.write(corrupt);
        if written.is_ok() && sink.publish().is_ok() {
            let len = corrupt.len();
            return Err(fixture
                .violation(format!("{len} bytes that do not match the offer were published")));
        }
        fixture.check_empty()?;
        // A correct second attempt must succeed after the corrupt one.
        if transfer == 1 {
            let mut sink = fixture.receive(&offer)?;
            let offset = sink.offset() as usize;
            fixture.write(&mut *sink, &sample.bytes[offset..])?;
            fixture.publish(sink)?;
            fixture.check_newest(&sample)?;
            fixture.reset()?;
        }
    }
    Ok(())
}

fn retain<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    let retain = |fixture: &Fixture<'_, H>, sample: &Sample| {
        let retained = fixture.store().retain(sample.snapshot.last);
        retained.map_err(|error| fixture.violation(error.to_string()))
    };
    let unfinished = Sample::new(6, 200_000);
    let mut sink = fixture.receive(&unfinished.offer(1))?;
    fixture.write(&mut *sink, &unfinished.bytes)?;
    drop(sink);
    for index in [3, 5] {
        fixture.build(&Sample::new(index, 1000))?;
    }
    let newest = Sample::new(7, 1000);
    fixture.build_marked(&newest)?;
    retain(fixture, &newest)?;
    fixture.check_newest(&newest)?;
    let offset = fixture.receive(&unfinished.offer(1))?.offset();
    if offset > 0 {
        let text = format!("{offset} bytes of an outdated transfer were kept");
        return Err(fixture.violation(text));
    }
    // A transfer in progress is newer than the retained snapshot and must continue.
    let newer = Sample::new(9, 100_000);
    let mut sink = fixture.receive(&newer.offer(2))?;
    fixture.write(&mut *sink, &newer.bytes[..70_000])?;
    let newest = Sample::new(8, 1000);
    fixture.build_marked(&newest)?;
    retain(fixture, &newest)?;
    fixture.write(&mut *sink, &newer.bytes[70_000..])?;
    fixture.publish(sink)?;
    fixture.mark(&newer.snapshot);
    retain(fixture, &newer)?;
    fixture.restart()?;
    fixture.check_newest(&newer)
}

fn damaged<H: Harness>(fixture: &mut Fixture<'_, H>) -> Verdict {
    for seed in 0..40 {
        fixture.reset()?;
        let sample = Sample::new(9, 100_000);
        fixture.build_marked(&sample)?;
        if !fixture.harness.damage(&fixture.medium, seed) {
            fixture.figures.skipped.insert(Rule::Damaged);
            return Ok(());
        }
        let Ok(found) = fixture.store().newest() else { continue };
        let found = found
            .ok_or_else(|| fixture.violation("the store reports a damaged snapshot as missing"))?;
        match sample.compare(&*found, 5000) {
            Err(error) if !error.starts_with(UNREADABLE) => {
                return Err(Nonconformance { seed: Some(seed), ..fixture.violation(error) });
            }
            // The changed byte may have no meaning.
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}
