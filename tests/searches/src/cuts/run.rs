//! Runs one seed: a long and a short trace, with all their power cuts.

use kontiki_core::LogStore;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Figures, OUTCOMES_MAX};
use kontiki_testkit::conformance::log_store::Harness;
use kontiki_testkit::conformance::wal::WalOnSimDisk;
use kontiki_testkit::conformance::{Model, persist};
use kontiki_testkit::disk::{Image, SimDisk};

const LONG_STEPS: usize = 16;
const SHORT_STEPS: usize = 3;
/// The number of outcomes per sampled point: two for each crash mode of the disk.
const SAMPLES: u64 = 14;

/// A run of a log, with the expected contents over time.
struct Trace {
    disk: SimDisk,
    /// The expected log after each call, with the disk operation at which the call returned.
    calls: Vec<(usize, Model)>,
}

impl Trace {
    fn new(disk: SimDisk, model: Model) -> Self {
        Self { calls: vec![(disk.operations(), model)], disk }
    }

    /// Returns the logs that are allowed after a cut before this operation.
    fn candidates(&self, moment: usize) -> &[(usize, Model)] {
        let acknowledged = self.calls.iter().rposition(|(returned, _)| *returned <= moment);
        let first = acknowledged.unwrap_or(0);
        &self.calls[first..self.calls.len().min(first + 2)]
    }

    /// Checks a recovered log, and describes the error if it is not allowed.
    fn check(&self, moment: usize, found: &Model) -> Result<(), String> {
        let candidates = self.candidates(moment);
        if candidates.iter().any(|(_, model)| model == found) {
            return Ok(());
        }
        let acknowledged = &candidates[0].1;
        if let Some(old) = self.calls.iter().position(|(_, model)| model == found) {
            let now = self.calls.iter().position(|(_, model)| model == acknowledged);
            return Err(match now {
                Some(now) if old < now => {
                    format!(
                        "the log is in the state after call {old}, but call {now} was acknowledged"
                    )
                }
                _ => format!("the log is in the state after call {old}, which had not started"),
            });
        }
        Err(format!("the log matches no call: {found:#?}\nexpected one of {candidates:#?}"))
    }
}

/// The search for one seed.
pub(super) struct Search<'a> {
    seed: u64,
    figures: &'a mut Figures,
    /// The number of cuts of earlier seeds.
    cuts_before: u64,
    random: Pcg64Mcg,
    place: String,
}

impl<'a> Search<'a> {
    pub(super) fn new(seed: u64, figures: &'a mut Figures) -> Self {
        let random = Pcg64Mcg::seed_from_u64(seed);
        Self {
            seed,
            cuts_before: figures.cuts,
            figures,
            random,
            place: "before any cut".to_owned(),
        }
    }

    /// Returns a description of the current power cut.
    pub(super) fn place(&self) -> String {
        format!("seed {}, {}", self.seed, self.place)
    }

    pub(super) fn all(&mut self) -> Result<(), String> {
        self.long()?;
        self.short()
    }

    fn long(&mut self) -> Result<(), String> {
        let trace = self.trace(LONG_STEPS)?;
        for (moment, image) in moments(&trace) {
            self.figures.moments += 1;
            for outcome in 0..SAMPLES / 2 {
                let outcome = outcome + 7 * moment as u64;
                self.place = format!("long trace, moment {moment}, outcome {outcome}");
                let (disk, found) = self.cut(&trace, moment, image.after_power_cut(outcome))?;
                self.continue_after_cut(disk, found, outcome)?;
            }
        }
        Ok(())
    }

    fn short(&mut self) -> Result<(), String> {
        let trace = self.trace(SHORT_STEPS)?;
        for (moment, image) in moments(&trace) {
            self.figures.moments += 1;
            let outcomes = image.outcomes();
            let count = outcomes.count().filter(|count| *count <= OUTCOMES_MAX);
            for outcome in 0..count.unwrap_or(SAMPLES) {
                self.place = format!("short trace, moment {moment}, outcome {outcome}");
                let left = match count {
                    Some(_) => outcomes.nth(outcome),
                    None => image.after_power_cut(outcome),
                };
                self.cut(&trace, moment, left)?;
            }
            match count {
                Some(count) => {
                    self.figures.exhaustive_moments += 1;
                    self.figures.exhaustive_cuts += count;
                }
                None => self.figures.sampled_moments += 1,
            }
        }
        Ok(())
    }

    /// Makes random writes, and reopens the log now and then.
    fn trace(&mut self, steps: usize) -> Result<Trace, String> {
        self.figures.traces += 1;
        let (disk, mut model) = (WalOnSimDisk.medium(), Model::default());
        let (mut wal, _) = WalOnSimDisk.open(&disk)?;
        let mut trace = Trace::new(disk.clone(), model.clone());
        for _ in 0..steps {
            if self.random.random_range(0..8) == 0 {
                match self.random.random() {
                    true => drop(wal),
                    false => wal.close().map_err(|error| error.to_string())?,
                }
                wal = WalOnSimDisk::recover(&disk)?.0;
            }
            let writes = model.step(&mut self.random);
            persist(&WalOnSimDisk, &mut wal, &writes).map_err(|error| error.to_string())?;
            trace.calls.push((disk.operations(), model.clone()));
            self.figures.calls += 1;
        }
        Ok(trace)
    }

    /// Recovers the log after a power cut and checks it. Then cuts the power during that recovery
    /// and recovers again.
    fn cut(
        &mut self,
        trace: &Trace,
        moment: usize,
        left: Image,
    ) -> Result<(SimDisk, Model), String> {
        self.figures.cuts += 1;
        let disk = SimDisk::from_image(left);
        disk.keep_history();
        let found = recover(&disk)?;
        trace.check(moment, &found)?;
        let operations = disk.operations();
        if recover(&disk)? != found {
            return Err("a second recovery gives a different result".to_owned());
        }
        // Select a different point of the recovery each time.
        let inner = (self.figures.cuts - self.cuts_before) as usize % (operations + 1);
        let seed = self.random.random();
        let image = disk.image_before(inner).expect("history is enabled");
        self.figures.cuts += 1;
        self.figures.recovery_cuts += 1;
        let again = recover(&SimDisk::from_image(image.after_power_cut(seed)))?;
        if again != found {
            return Err(format!(
                "a power cut at point {inner} of recovery gives {again:#?}\ninstead of {found:#?}"
            ));
        }
        Ok((disk, found))
    }

    /// Continues the log after a power cut, then cuts the power again.
    fn continue_after_cut(
        &mut self,
        disk: SimDisk,
        mut model: Model,
        outcome: u64,
    ) -> Result<(), String> {
        let (mut wal, _) = WalOnSimDisk::recover(&disk)?;
        let first = disk.operations();
        let mut trace = Trace::new(disk, model.clone());
        for _ in 0..self.random.random_range(0..3) {
            let writes = model.step(&mut self.random);
            persist(&WalOnSimDisk, &mut wal, &writes).map_err(|error| error.to_string())?;
            trace.calls.push((trace.disk.operations(), model.clone()));
        }
        drop(wal);
        let moment = self.random.random_range(first..=trace.disk.operations());
        self.place = format!("{}, then moment {moment}", self.place);
        self.figures.cuts += 1;
        let image = trace.disk.image_before(moment).expect("history is enabled");
        let found = recover(&SimDisk::from_image(image.after_power_cut(outcome / 7)))?;
        trace.check(moment, &found)
    }
}

/// Returns the cut points of a trace after the creation of its log, with the disk contents at each.
fn moments(trace: &Trace) -> impl Iterator<Item = (usize, Image)> {
    let history = trace.disk.history();
    history.into_iter().enumerate().skip(trace.calls[0].0)
}

fn recover(disk: &SimDisk) -> Result<Model, String> {
    let (wal, saved) = WalOnSimDisk::recover(disk)?;
    Model::read(&saved, &wal.reader())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_testkit::conformance::writes::{command, entries};

    /// Returns three calls that return at operations 10, 20 and 30.
    fn trace() -> Trace {
        let mut trace = Trace::new(SimDisk::new(), Model::default());
        for call in 1..=3 {
            let mut model = trace.calls[call - 1].1.clone();
            model.apply(&entries([command(call as u64, 1, b"x")]));
            trace.calls.push((call * 10, model));
        }
        trace
    }

    #[test]
    fn accepts_the_acknowledged_calls_with_or_without_the_next_one() {
        let trace = trace();
        let holds = |moment, calls: usize| trace.check(moment, &trace.calls[calls].1).is_ok();
        for (moment, allowed) in
            [(0, [0, 1]), (9, [0, 1]), (10, [1, 2]), (29, [2, 3]), (30, [3, 3])]
        {
            for calls in 0..4 {
                assert_eq!(holds(moment, calls), allowed.contains(&calls), "{moment}, {calls}");
            }
        }
    }

    #[test]
    fn describes_a_wrong_log() {
        let trace = trace();
        let wrong = |moment, model: &Model| trace.check(moment, model).expect_err("wrong");
        let lost = wrong(20, &trace.calls[1].1);
        assert_eq!(lost, "the log is in the state after call 1, but call 2 was acknowledged");
        let early = wrong(5, &trace.calls[2].1);
        assert_eq!(early, "the log is in the state after call 2, which had not started");
        let mut invented = trace.calls[2].1.clone();
        invented.hard_state.commit = kontiki_core::Index(1);
        assert!(wrong(20, &invented).starts_with("the log matches no call"));
    }
}
