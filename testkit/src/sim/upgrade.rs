//! Upgrades as a fault: a node that restarts may come back in another release.

use std::any::Any;
use std::cell::RefCell;
use std::fmt::Debug;
use std::io::Read;
use std::rc::Rc;
use std::sync::Arc;

use kontiki_core::{Entry, Index};
use kontiki_driver::codec::CodecError;
use kontiki_driver::sessions::Answer;
use kontiki_driver::{App, Runner, StateMachine};

use super::app::{AppClients, Step, fields, runner};
use super::{Cluster, Dice};

/// The chance that a restart has the new release, per mille.
const UPGRADE_CHANCE: u64 = 750;
/// The chance of the activation at each command while all nodes run the new release, per mille.
const ACTIVATION_CHANCE: u64 = 20;

/// The state machine of [`Cluster::for_upgrade`], which runs one of two releases.
#[derive(Debug)]
pub struct Releases<Old, New>(Release<Old, New>);

#[derive(Debug)]
enum Release<Old, New> {
    /// The token counts the running nodes of this release.
    Old {
        runner: Runner<Old>,
        _token: Arc<()>,
    },
    New(Runner<New>),
}

/// The progress of the upgrade.
struct Rollout {
    dice: Dice,
    old_nodes: Arc<()>,
    /// The starts in the old and in the new release, once the first nodes run.
    starts: Option<[u64; 2]>,
    is_activated: bool,
}

impl<Old: App<Command: Debug>, New: App<Command: Debug>> Cluster<Releases<Old, New>> {
    /// Creates a cluster that runs the release `Old` of an app under the faults of `seed`, and is
    /// upgraded to `New`.
    ///
    /// Each restart upgrades a node or rolls it back, at random, while clients execute
    /// `old_commands`. Some time after all running nodes have the new release, its
    /// [version](App::VERSION) is activated, and the clients continue with `new_commands`. A run
    /// with few restarts does not get that far; its [summary](super::Report::client_summary) tells.
    ///
    /// The run fails like that of [`for_app`](Cluster::for_app), and if a node stops because it
    /// cannot read a command or a snapshot. The releases are compared in the fields that both have.
    ///
    /// # Panics
    /// The run panics if a first state or a command cannot be encoded.
    pub fn for_upgrade(
        seed: u64,
        make_old: impl Fn() -> Old + 'static,
        make_new: impl Fn() -> New + 'static,
        mut old_commands: impl FnMut(&mut Dice) -> Old::Command + 'static,
        mut new_commands: impl FnMut(&mut Dice) -> New::Command + 'static,
    ) -> Self {
        let (dice, old_nodes) = (Dice::new(!seed), Arc::new(()));
        let rollout =
            Rc::new(RefCell::new(Rollout { dice, old_nodes, starts: None, is_activated: false }));
        let [of_clients, of_nodes, of_summary] = [(); 3].map(|()| Rc::clone(&rollout));
        let steps = move |dice: &mut Dice, active| {
            let mut rollout = of_clients.borrow_mut();
            if rollout.is_activated && active == New::VERSION {
                return Step::command::<New>(&new_commands(dice));
            }
            if Arc::strong_count(&rollout.old_nodes) == 1 && dice.chance(ACTIVATION_CHANCE) {
                rollout.is_activated = true;
                return Step::Activate(New::VERSION);
            }
            Step::command::<Old>(&old_commands(dice))
        };
        let clients =
            AppClients::new(make_old(), steps).with_summary(move || of_summary.borrow().summary());
        let make = move || match of_nodes.borrow_mut().next_start() {
            Some(token) => Releases(Release::Old { runner: runner(make_old()), _token: token }),
            None => Releases(Release::New(runner(make_new()))),
        };
        let cluster = Cluster::new(seed, make).with_clients(Box::new(clients));
        rollout.borrow_mut().starts = Some([0, 0]);
        cluster.hashes.compare_by(Releases::<Old, New>::fields);
        cluster
    }
}

impl Rollout {
    /// Decides the release of a node that starts. Returns the token if it is the old one.
    fn next_start(&mut self) -> Option<Arc<()>> {
        let Some(starts) = &mut self.starts else { return Some(Arc::clone(&self.old_nodes)) };
        let is_new = self.is_activated || self.dice.chance(UPGRADE_CHANCE);
        starts[usize::from(is_new)] += 1;
        (!is_new).then(|| Arc::clone(&self.old_nodes))
    }

    fn summary(&self) -> String {
        let [old, new] = self.starts.unwrap_or_default();
        let end = if self.is_activated { "which was activated" } else { "which was not activated" };
        format!("{old} starts in the old release, and {new} in the new one, {end}")
    }
}

impl<Old: App, New: App> Releases<Old, New> {
    fn fields(machine: &dyn Any) -> Result<Vec<(u64, u64)>, String> {
        match &machine.downcast_ref::<Self>().expect("the machine runs these releases").0 {
            Release::Old { runner, .. } => fields::<Old>(runner),
            Release::New(runner) => fields::<New>(runner),
        }
    }
}

/// Evaluates an expression with the runner of either release.
macro_rules! with_runner {
    ($release:expr, $runner:ident => $call:expr) => {
        match $release {
            Release::Old { runner: $runner, .. } => $call,
            Release::New($runner) => $call,
        }
    };
}

impl<Old: App, New: App> StateMachine for Releases<Old, New> {
    type Response = Answer;
    type Error = CodecError;

    fn applied(&self) -> Index {
        with_runner!(&self.0, runner => runner.applied())
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), CodecError> {
        with_runner!(&mut self.0, runner => runner.apply(entries, answers))
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, CodecError> {
        with_runner!(&self.0, runner => runner.snapshot())
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), CodecError> {
        with_runner!(&mut self.0, runner => runner.restore(applied, state))
    }
}
