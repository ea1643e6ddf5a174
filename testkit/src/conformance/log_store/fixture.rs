//! A store under test with its expected contents.

use kontiki_core::{LogStore, Write};

use super::{Figures, Harness, Nonconformance, Rule};
use crate::conformance::{Model, persist};

pub(super) struct Fixture<'a, H: Harness> {
    pub(super) harness: &'a H,
    pub(super) figures: &'a mut Figures,
    pub(super) medium: H::Medium,
    /// `None` only during a restart.
    store: Option<H::Store>,
    pub(super) model: Model,
    rule: Rule,
    seed: Option<u64>,
}

impl<'a, H: Harness> Fixture<'a, H> {
    /// Creates a store. Failures count as violations of `rule` unless a call names another one.
    pub(super) fn new(
        harness: &'a H,
        figures: &'a mut Figures,
        rule: Rule,
        seed: Option<u64>,
    ) -> Result<Self, Nonconformance<Rule>> {
        let (medium, model) = (harness.medium(), Model::default());
        let mut fixture = Self { harness, figures, medium, store: None, model, rule, seed };
        fixture.open(Rule::FirstStart)?;
        Ok(fixture)
    }

    pub(super) fn violation(&self, rule: Rule, found: impl Into<String>) -> Nonconformance<Rule> {
        Nonconformance { rule, seed: self.seed, found: found.into() }
    }

    pub(super) fn store(&mut self) -> &mut H::Store {
        self.store.as_mut().expect("the store is open")
    }

    /// Writes to the store, which must succeed.
    pub(super) fn write(&mut self, writes: &[Write]) -> Result<(), Nonconformance<Rule>> {
        self.figures.calls += 1;
        writes.iter().for_each(|write| self.model.apply(write));
        let (harness, rule) = (self.harness, self.rule);
        let written = persist(harness, self.store(), writes);
        written.map_err(|error| self.violation(rule, format!("cannot write {writes:?}: {error}")))
    }

    /// Checks that all entries can be read and match the expected ones.
    pub(super) fn check_contents(&mut self) -> Result<(), Nonconformance<Rule>> {
        let (rule, saved) = (self.rule, self.model.saved());
        let found = Model::read(&saved, &self.store().reader());
        self.compare(rule, "read from the open store", found)
    }

    /// Kills the process and recovers the store.
    pub(super) fn restart(&mut self) -> Result<(), Nonconformance<Rule>> {
        self.kill();
        self.open(self.rule)
    }

    pub(super) fn kill(&mut self) {
        self.figures.restarts += 1;
        let store = self.store.take();
        self.harness.kill(store.expect("the store is open"));
    }

    /// Removes the store from the fixture. Call [`open`](Self::open) afterwards.
    pub(super) fn take_store(&mut self) -> H::Store {
        self.figures.restarts += 1;
        self.store.take().expect("the store is open")
    }

    /// Opens the store and checks its contents.
    pub(super) fn open(&mut self, rule: Rule) -> Result<(), Nonconformance<Rule>> {
        let (store, found) = self.recover(rule, &self.medium)?;
        self.store = Some(store);
        self.compare(rule, "recovered", Ok(found))
    }

    /// Cuts the power with several outcomes and checks the recovered contents of each. Returns
    /// `false` if the harness cannot cut the power; the process is then killed instead.
    pub(super) fn cut_now(
        &mut self,
        rule: Rule,
        outcomes: u64,
    ) -> Result<bool, Nonconformance<Rule>> {
        let moment = self.harness.moments(&self.medium);
        for outcome in 0..outcomes {
            let Some(left) = self.harness.power_cut(&self.medium, moment, outcome) else {
                self.kill();
                self.open(rule)?;
                return Ok(false);
            };
            self.figures.power_cuts += 1;
            let (store, found) = self.recover(rule, &left)?;
            self.harness.kill(store);
            self.compare(rule, &format!("after a power cut with outcome {outcome}"), Ok(found))?;
        }
        Ok(true)
    }

    /// Opens a medium and reads its contents.
    pub(super) fn recover(
        &self,
        rule: Rule,
        medium: &H::Medium,
    ) -> Result<(H::Store, Model), Nonconformance<Rule>> {
        let failed =
            |error| self.violation(rule, format!("the store cannot be recovered: {error}"));
        let (store, saved) = self.harness.open(medium).map_err(failed)?;
        if saved.repair_target.is_some() {
            return Err(
                self.violation(rule, format!("an undamaged store requests repair: {saved:?}"))
            );
        }
        let found = Model::read(&saved, &store.reader()).map_err(failed)?;
        Ok((store, found))
    }

    fn compare(
        &self,
        rule: Rule,
        when: &str,
        found: Result<Model, String>,
    ) -> Result<(), Nonconformance<Rule>> {
        let found = found.map_err(|error| self.violation(rule, format!("{when}: {error}")))?;
        if found == self.model {
            return Ok(());
        }
        Err(self.violation(rule, format!("{when}: {}", difference(&found, &self.model))))
    }
}

/// Describes the first difference between two logs.
pub(super) fn difference(found: &Model, expected: &Model) -> String {
    let of = |model: &Model| (model.base, model.snapshot, model.last());
    if found.hard_state != expected.hard_state {
        return format!("{:?} instead of {:?}", found.hard_state, expected.hard_state);
    }
    if of(found) != of(expected) {
        let (found, expected) = (of(found), of(expected));
        return format!("base, snapshot and last index are {found:?} instead of {expected:?}");
    }
    let mut pairs = found.entries.iter().zip(&expected.entries);
    if let Some((found, expected)) = pairs.find(|(found, expected)| found != expected) {
        return format!("{} instead of {}", describe(found), describe(expected));
    }
    format!("the memberships are {:?} instead of {:?}", found.memberships, expected.memberships)
}

/// Formats an entry, shortened to 200 characters.
fn describe(entry: &kontiki_core::Entry) -> String {
    let text = format!("{entry:?}");
    match text.char_indices().nth(200) {
        Some((end, _)) => format!("{}... of {} bytes", &text[..end], entry.payload.len()),
        None => text,
    }
}
