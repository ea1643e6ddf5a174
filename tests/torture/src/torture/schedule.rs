//! The schedule of faults and operations. It depends only on the seed.
//!
//! ```text
//! step     ├─ fault begins ── operation ── hold ── fault ends ─┤ rest, until writes are acknowledged
//! ```
//!
//! A round contains each kind once, in random order, so that even a short run has all of them.

use std::collections::VecDeque;
use std::time::Duration;

use clap::ValueEnum;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// A kind of fault or operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Kind {
    /// Kill one node, a majority or all nodes with SIGKILL
    Kill,
    /// Pause nodes with SIGSTOP, and resume them
    Stop,
    /// Stop a node with SIGTERM, and start it again
    Restart,
    /// Drop the messages on some links, in one or both directions
    Partition,
    /// Delay the messages on all links
    Slow,
    /// Fill the disk of a node, or let its writes fail
    Disk,
    /// Flip a bit in the log of a stopped node
    Corrupt,
    /// Replace a member by a new one
    Members,
    /// Transfer the leadership
    Transfer,
    /// Stop a node until it can catch up only by a snapshot
    Snapshot,
    /// Compact old revisions
    Compact,
    /// Take a backup and check it
    Backup,
    /// Put an old copy in place of a node's directory, while another node is stale
    Restore,
    /// Flip a bit in a file of a stopped node's store, truncate the file or delete it
    Store,
}

/// The nodes affected. Numbers are positions modulo the number of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Leader,
    Node(usize),
    /// A majority of the nodes, starting with this one.
    Majority(usize),
    All,
}

/// A network partition: the links that drop messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Partition {
    /// Isolates nodes in both directions.
    Isolate(Target),
    /// Drops the messages that the nodes send.
    DropSent(Target),
    /// Drops the messages to the nodes.
    DropReceived(Target),
    /// Separates two nodes from each other.
    Pair(usize, usize),
    /// Separates a minority from the others, starting with this node.
    Minority(usize),
}

/// A fault that lasts for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Killed and restarted, then killed again after each of these times.
    Killed {
        target: Target,
        again: Vec<Duration>,
    },
    /// Paused with SIGSTOP.
    Paused(Target),
    Partition(Partition),
    /// Delays all messages by this time, and a few of them longer.
    Slow(Duration),
}

/// An operation or fault that takes as long as it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Restart(Target),
    Disk { target: Target, full: bool },
    Corrupt { target: Target, draw: u64 },
    Replace { target: Target, id: u64 },
    Transfer(Option<usize>),
    Snapshot(Target),
    Compact,
    Backup(Target),
    Restore { draw: usize, is_told: bool },
    DamageStore { target: Target, draw: u64 },
}

/// One step of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) fault: Option<Fault>,
    pub(crate) operation: Option<Operation>,
    /// The minimum duration of the fault.
    pub(crate) hold: Duration,
    /// The minimum pause after it.
    pub(crate) rest: Duration,
}

impl Fault {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Killed { .. } => Kind::Kill,
            Self::Paused(_) => Kind::Stop,
            Self::Partition(_) => Kind::Partition,
            Self::Slow(_) => Kind::Slow,
        }
    }
}

impl Operation {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Restart(_) => Kind::Restart,
            Self::Disk { .. } => Kind::Disk,
            Self::Corrupt { .. } => Kind::Corrupt,
            Self::Replace { .. } => Kind::Members,
            Self::Transfer(_) => Kind::Transfer,
            Self::Snapshot(_) => Kind::Snapshot,
            Self::Compact => Kind::Compact,
            Self::Backup(_) => Kind::Backup,
            Self::Restore { .. } => Kind::Restore,
            Self::DamageStore { .. } => Kind::Store,
        }
    }
}

/// Generates an endless sequence of steps.
pub(crate) struct Schedule {
    random: Pcg64Mcg,
    kinds: Vec<Kind>,
    round: VecDeque<Kind>,
}

impl Schedule {
    /// Creates the schedule for a seed. `kinds` must not be empty.
    pub(crate) fn new(seed: u64, kinds: &[Kind]) -> Self {
        assert!(!kinds.is_empty(), "a schedule needs at least one kind of fault");
        let random = Pcg64Mcg::seed_from_u64(seed);
        Self { random, kinds: kinds.to_vec(), round: VecDeque::new() }
    }

    /// Returns the next step.
    pub(crate) fn step(&mut self) -> Step {
        let kind = self.kind();
        let (fault, operation) = match self.fault(kind) {
            Some(fault) => (Some(fault), self.concurrent_operation(kind)),
            None => (self.concurrent_slow_links(), self.operation(kind)),
        };
        let is_quick = matches!(fault, Some(Fault::Killed { .. }));
        let hold = self.ms(20, if is_quick { 700 } else { 2500 });
        let rest = self.ms(0, 300);
        Step { fault, operation, hold, rest }
    }

    fn kind(&mut self) -> Kind {
        if self.round.is_empty() {
            let mut round = self.kinds.clone();
            round.shuffle(&mut self.random);
            self.round = round.into();
        }
        self.round.pop_front().expect("a round has a step for each kind")
    }

    fn fault(&mut self, kind: Kind) -> Option<Fault> {
        match kind {
            Kind::Kill => {
                let times = [0, 0, 1, 2][self.random.random_range(0..4)];
                let again = (0..times).map(|_| self.ms(1, 200)).collect();
                Some(Fault::Killed { target: self.any_target(), again })
            }
            Kind::Stop => Some(Fault::Paused(self.any_target())),
            Kind::Partition => Some(Fault::Partition(self.cut())),
            Kind::Slow => Some(self.slow_links()),
            _ => None, // An operation.
        }
    }

    fn operation(&mut self, kind: Kind) -> Option<Operation> {
        let operation = match kind {
            Kind::Restart => Operation::Restart(self.one_node()),
            Kind::Disk => Operation::Disk { target: self.one_node(), full: self.random.random() },
            Kind::Corrupt => {
                Operation::Corrupt { target: self.one_node(), draw: self.random.random() }
            }
            Kind::Members => {
                let id = self.random.random_range(1..=u64::MAX);
                Operation::Replace { target: self.one_node(), id }
            }
            Kind::Transfer => {
                let to = self.random.random_bool(0.7).then(|| self.number());
                Operation::Transfer(to)
            }
            Kind::Snapshot => Operation::Snapshot(self.one_node()),
            Kind::Compact => Operation::Compact,
            Kind::Backup => Operation::Backup(self.one_node()),
            Kind::Restore => {
                Operation::Restore { draw: self.number(), is_told: self.random.random() }
            }
            Kind::Store => {
                Operation::DamageStore { target: self.one_node(), draw: self.random.random() }
            }
            Kind::Kill | Kind::Stop | Kind::Partition | Kind::Slow => return None,
        };
        Some(operation)
    }

    /// Returns an operation to perform during a fault. It may fail.
    fn concurrent_operation(&mut self, fault: Kind) -> Option<Operation> {
        const LIGHT: [Kind; 4] = [Kind::Restart, Kind::Transfer, Kind::Compact, Kind::Backup];
        if !self.random.random_bool(0.3) {
            return None;
        }
        let can = |kind: &Kind| *kind != fault && LIGHT.contains(kind);
        let kinds: Vec<Kind> = self.kinds.iter().copied().filter(can).collect();
        let kind = kinds.get(self.random.random_range(0..LIGHT.len()))?;
        self.operation(*kind)
    }

    fn concurrent_slow_links(&mut self) -> Option<Fault> {
        let is_slow = self.kinds.contains(&Kind::Slow) && self.random.random_bool(0.3);
        is_slow.then(|| self.slow_links())
    }

    fn slow_links(&mut self) -> Fault {
        // Even delayed stragglers (see links.rs) must stay below the election timeout. On a slower
        // network the cluster only holds elections.
        Fault::Slow(self.ms(1, 20))
    }

    fn cut(&mut self) -> Partition {
        let (target, at) = (self.one_node(), self.number());
        match self.random.random_range(0..5) {
            0 => Partition::Isolate(target),
            1 => Partition::DropSent(target),
            2 => Partition::DropReceived(target),
            3 => Partition::Pair(at, at + self.random.random_range(1..3)),
            _ => Partition::Minority(at),
        }
    }

    fn any_target(&mut self) -> Target {
        let at = self.number();
        match self.random.random_range(0..20) {
            0..6 => Target::Leader,
            6..12 => Target::Node(at),
            12..16 => Target::Majority(at),
            _ => Target::All,
        }
    }

    fn one_node(&mut self) -> Target {
        if self.random.random_bool(0.4) { Target::Leader } else { Target::Node(self.number()) }
    }

    fn number(&mut self) -> usize {
        self.random.random_range(0..60)
    }

    fn ms(&mut self, from: u64, below: u64) -> Duration {
        Duration::from_millis(self.random.random_range(from..below))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn steps(seed: u64, kinds: &[Kind], count: usize) -> Vec<Step> {
        let mut schedule = Schedule::new(seed, kinds);
        std::iter::repeat_with(|| schedule.step()).take(count).collect()
    }

    #[test]
    fn a_seed_determines_the_schedule() {
        let all = Kind::value_variants();
        assert_eq!(steps(7, all, 100), steps(7, all, 100));
        assert_ne!(steps(7, all, 100), steps(8, all, 100));
    }

    #[test]
    fn each_round_has_each_selected_kind_and_no_other() {
        let all = Kind::value_variants();
        for seed in 0..20 {
            let round = steps(seed, all, all.len());
            let kinds: BTreeSet<Kind> = round
                .iter()
                .flat_map(|step| {
                    let fault = step.fault.as_ref().map(Fault::kind);
                    fault.into_iter().chain(step.operation.as_ref().map(Operation::kind))
                })
                .collect();
            assert_eq!(kinds, all.iter().copied().collect(), "{round:?}");
        }
        for step in steps(1, &[Kind::Kill], 100) {
            assert!(matches!(step.fault, Some(Fault::Killed { .. })) && step.operation.is_none());
        }
    }
}
