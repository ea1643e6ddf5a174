//! The steps of a search across an upgrade.

use kontiki_core::{GroupId, NodeId};

use super::Run;
use crate::sim::ROOT;
use crate::simulation::finding::Finding;
use crate::simulation::release::Release;
use crate::simulation::search::Search;
use crate::simulation::search::script::Step;

// The chances in each round, per mille.
const UPGRADE_CHANCE: u64 = 400;
const ROLLBACK_CHANCE: u64 = 80;
/// The same once all nodes are upgraded, when they accept every command of the next release.
const LATE_ROLLBACK_CHANCE: u64 = 400;
const ACTIVATION_CHANCE: u64 = 400;
/// The chance that an upgraded node gets a command of its release before the activation, per mille.
const EARLY_CHANCE: u64 = 300;
/// One in so many seeds begins with a rollback from a snapshot, after this many commands.
const REHEARSING_SEEDS: u64 = 4;
const REHEARSED_COMMANDS: u64 = 8;

/// The progress of the upgrade in one run.
pub(super) struct Upgrade {
    /// `None` if the search crosses no upgrade.
    next: Option<Release>,
    /// The next release has a higher version, and so promises a rollback until its activation.
    raises_version: bool,
    /// No node is rolled back any more, because the activation was attempted.
    is_final: bool,
    /// The number of the release whose commands are executed.
    pub(super) release: usize,
}

impl Upgrade {
    pub(super) fn new(search: &Search) -> Self {
        let next = search.releases.get(1).map(|source| (source.make)().0);
        let is_higher = |next: &Release| next.version > (search.releases[0].make)().0.version;
        let raises_version = next.as_ref().is_some_and(is_higher);
        Self { next, raises_version, is_final: false, release: 0 }
    }
}

impl Run<'_> {
    /// Returns the number of the release from which a node gets its next command.
    pub(super) fn release_for_command(&mut self, node: NodeId) -> usize {
        let is_early =
            self.upgrade.raises_version && self.is_upgraded(node) && self.dice.chance(EARLY_CHANCE);
        self.upgrade.release.max(is_early.into())
    }

    /// Begins some runs with the rollback that fails most easily, and that random steps rarely reach. Only the next release
    /// has proposed commands, so the previous one may drop no field of its snapshot.
    pub(super) fn rehearse_rollback(&mut self) -> Result<(), Finding> {
        let is_chosen = self.script.seed.is_multiple_of(REHEARSING_SEEDS);
        if !is_chosen || self.upgrade.next.is_none() || !self.world.has_root() {
            return Ok(());
        }
        for node in self.world.simulator.ids() {
            self.step(Step::RestartAs { node, release: 1 })?;
        }
        self.call_root(REHEARSED_COMMANDS)?;
        self.step(Step::Converge)?;
        let Some(node) = self.running_root() else { return Ok(()) };
        self.step(Step::Snapshot(GroupId::ROOT, node))?;
        self.step(Step::RestartAs { node, release: 0 })
    }

    /// Upgrades a node, rolls one back, or activates the next version.
    pub(super) fn roll_out(&mut self) -> Result<(), Finding> {
        let Some(version) = self.upgrade.next.as_ref().map(|it| it.version) else { return Ok(()) };
        let (new, old): (Vec<_>, Vec<_>) =
            self.world.simulator.ids().into_iter().partition(|id| self.is_upgraded(*id));
        if !old.is_empty() && self.dice.chance(UPGRADE_CHANCE) {
            let node = self.dice.pick(&old);
            return self.step(Step::RestartAs { node, release: 1 });
        }
        let rollback_chance = if old.is_empty() { LATE_ROLLBACK_CHANCE } else { ROLLBACK_CHANCE };
        if !new.is_empty() && !self.upgrade.is_final && self.dice.chance(rollback_chance) {
            let node = self.dice.pick(&new);
            return self.step(Step::RestartAs { node, release: 0 });
        }
        if old.is_empty() && self.upgrade.release == 0 && self.dice.chance(ACTIVATION_CHANCE) {
            self.upgrade.is_final = true;
            let is_active =
                |run: &Self| run.world.model(ROOT).lock().active_version.max(1) >= version;
            if let Some(node) = self.running_root().filter(|_| !is_active(self)) {
                self.step(Step::Activate(node, version))?;
            }
            self.upgrade.release = usize::from(is_active(self));
        }
        Ok(())
    }

    pub(super) fn is_upgraded(&self, id: NodeId) -> bool {
        self.upgrade.next.as_ref().is_some_and(|next| self.world.release_of(id).id == next.id)
    }
}
