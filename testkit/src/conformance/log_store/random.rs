//! Random runs with restarts and power cuts at every point.

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::fixture::{Fixture, difference};
use super::{Figures, Harness, Nonconformance, Rule};
use crate::conformance::Model;

const STEPS: usize = 24;
/// The number of outcomes per power cut: after each call, and at each point during a call.
const OUTCOMES_AFTER: u64 = 2;
const OUTCOMES_WITHIN: u64 = 2;

/// A call, with the points at which it started and returned.
struct Call {
    begun: usize,
    returned: usize,
    /// The logs before the call and after each of its writes.
    stages: Vec<Model>,
}

pub(super) fn check<H: Harness>(
    harness: &H,
    seed: u64,
    figures: &mut Figures,
) -> Result<(), Nonconformance<Rule>> {
    let mut random = Pcg64Mcg::seed_from_u64(seed);
    let mut fixture = Fixture::new(harness, figures, Rule::Durable, Some(seed))?;
    let (mut calls, mut can_cut) = (Vec::new(), true);
    for _ in 0..STEPS {
        let (begun, before) = (harness.moments(&fixture.medium), fixture.model.clone());
        let writes = fixture.model.clone().step(&mut random);
        fixture.write(&writes)?;
        let returned = harness.moments(&fixture.medium);
        calls.push(Call { begun, returned, stages: before.stages(&writes) });
        fixture.check_contents()?;
        can_cut = can_cut && fixture.cut_now(Rule::Durable, OUTCOMES_AFTER)?;
        if random.random_range(0..6) == 0 {
            fixture.restart()?;
        }
    }
    fixture.restart()?;
    let moments = harness.moments(&fixture.medium);
    if !can_cut || moments == 0 {
        fixture.figures.skipped.insert(Rule::Atomic);
    }
    if !can_cut {
        fixture.figures.skipped.insert(Rule::Durable);
        return Ok(());
    }
    for moment in calls[0].begun..moments {
        for outcome in 0..OUTCOMES_WITHIN {
            cut(&mut fixture, &calls, moment, outcome * 1000 + moment as u64)?;
        }
    }
    Ok(())
}

/// Cuts the power at an earlier point.
fn cut<H: Harness>(
    fixture: &mut Fixture<'_, H>,
    calls: &[Call],
    moment: usize,
    outcome: u64,
) -> Result<(), Nonconformance<Rule>> {
    let Some(left) = fixture.harness.power_cut(&fixture.medium, moment, outcome) else {
        return Ok(());
    };
    fixture.figures.power_cuts += 2;
    let (store, found) = fixture.recover(Rule::Durable, &left)?;
    fixture.harness.kill(store);
    let newest = calls.iter().rposition(|call| call.begun <= moment).unwrap_or(0);
    let call = &calls[newest];
    // A completed call must be recovered fully. Of a call in progress, any number of writes may be
    // recovered.
    let allowed = match moment < call.returned {
        true => &call.stages[..],
        false => &call.stages[call.stages.len() - 1..],
    };
    if !allowed.contains(&found) {
        let mut older = calls[..=newest].iter().flat_map(|call| &call.stages);
        let rule = if older.any(|old| *old == found) { Rule::Durable } else { Rule::Atomic };
        let place = format!("call {newest}, point {moment}, outcome {outcome}");
        let difference = difference(&found, &allowed[0]);
        return Err(fixture.violation(rule, format!("{place}: {difference}, or a later state")));
    }
    let (store, again) = fixture.recover(Rule::RecoveredTwice, &left)?;
    fixture.harness.kill(store);
    if again != found {
        let difference = difference(&again, &found);
        return Err(fixture.violation(Rule::RecoveredTwice, difference));
    }
    Ok(())
}
