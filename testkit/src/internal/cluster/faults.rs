//! Random runs of a cluster under faults. The seed selects the configuration, the faults and the
//! requests. The fault phase checks safety only. Afterwards the run checks liveness: first with only a
//! majority repaired, and then without any fault. Some seeds also compare a group with a control run,
//! to find guards that do needless harm.

mod majority;
mod membership;
mod needless_harm;
mod outdated_leaders;
mod recovery;
mod settings;

use core::time::Duration;

use kontiki_core::{Index, NodeId};
use kontiki_driver::trace::Sink;

pub use membership::survives_damage;
use outdated_leaders::ExtraFaults;
use settings::{ELECTION_TIMEOUT_MAX, Settings};

use super::{Conditions, CoreCluster, Dice, DiskMode, Ending, Options, Wake, node};

/// The result of a random run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The number of initial nodes.
    pub nodes: u64,
    /// The time from the repair until a leader committed a new entry.
    pub recovery: Duration,
    /// The last committed index.
    pub committed: Index,
    /// The number of requests by outcome.
    pub ending: Ending,
    /// The number of lease reads.
    pub lease_reads: u64,
    /// The number of installed snapshots.
    pub installed: u64,
    /// Too many logs were damaged to elect a leader.
    pub stuck: bool,
}

/// The longest time in which a repaired cluster must recover, in election timeouts.
pub const RECOVERY_ELECTIONS_MAX: u32 = 8;

/// The same limit without pre-vote, where candidates that cannot win disturb the others.
pub const RECOVERY_ELECTIONS_WITHOUT_PRE_VOTE_MAX: u32 = 25;

/// One in so many seeds also searches for needless harm, which takes several times as long as a storm.
const SEEDS_PER_CONTROL_RUN: u64 = 8;

/// Runs a random simulation that checks safety during the fault phase, and liveness after it.
///
/// # Panics
/// Panics if a property is violated.
pub fn storm(seed: u64, trace: bool) -> Report {
    if seed.is_multiple_of(SEEDS_PER_CONTROL_RUN) {
        needless_harm::check(seed, trace);
    }
    run(seed, trace, None)
}

/// Runs the same simulation, without the search for needless harm, and records every step in `sink`.
///
/// # Panics
/// Panics if a property is violated.
pub fn recorded_storm(seed: u64, sink: Sink) -> Report {
    run(seed, false, Some(sink))
}

fn run(seed: u64, trace: bool, sink: Option<Sink>) -> Report {
    let mut dice = Dice::new(seed);
    let settings = Settings::new(&mut dice);
    let nodes = dice.pick(&[1, 2, 3, 3, 3, 4, 5, 5, 7]);
    let options = Options {
        nodes,
        seed,
        config: settings.draw(node(1), &mut dice),
        conditions: conditions(&mut dice),
        snapshot_every: dice.pick(&[None, Some(1), Some(4), Some(4), Some(15)]),
        trace,
        sink,
    };
    let mut run = RandomRun {
        cluster: CoreCluster::new(options),
        proposed: 0,
        nodes,
        keeps_nodes_down: dice.chance(300),
        skipped_per_mille: dice.pick(&[0, 0, 700, 950]),
        extra_faults: ExtraFaults::new(&mut dice, settings.has_leases()),
        settings,
        changes_members: dice.chance(700),
        dice,
    };
    run.prepare();
    let pause_max = run.dice.pick(&[20, 90, 90, 400]);
    for _ in 0..run.dice.below(150) + 30 {
        let pause = run.dice.below(pause_max);
        run.cluster.run_for(Duration::from_millis(pause));
        run.step();
    }
    if settings.protect_leaders() && run.dice.chance(700) {
        run.check_progress_of_majority();
    }
    run.check_recovery(ELECTION_TIMEOUT_MAX)
}

fn conditions(dice: &mut Dice) -> Conditions {
    let mut span = |most: &[u64]| {
        let most = Duration::from_micros(dice.pick(most));
        (most / 10, most)
    };
    Conditions {
        latency: span(&[0, 1_000, 20_000, 150_000]),
        sync: span(&[0, 2_000, 30_000, 300_000]),
        load: span(&[0, 1_000, 50_000, 400_000, 2_000_000]),
        apply: span(&[0, 1_000, 100_000]),
        build: span(&[0, 10_000, 400_000]),
        transfer: span(&[1_000, 50_000, 800_000, 3_000_000]),
        late: dice.pick(&[0, 500]),
        broken: dice.pick(&[0, 0, 300]),
        lost: dice.pick(&[0, 0, 10, 100, 300]),
        repeated: dice.pick(&[0, 0, 10, 300]),
    }
}

struct RandomRun {
    cluster: CoreCluster,
    dice: Dice,
    proposed: u64,
    nodes: u64,
    /// Nodes that were stopped stay down when the network is repaired.
    keeps_nodes_down: bool,
    /// The share of faults that are replaced by proposals, per thousand.
    skipped_per_mille: u64,
    /// The faults that occur more often than usual.
    extra_faults: ExtraFaults,
    settings: Settings,
    /// The membership changes.
    changes_members: bool,
}

impl RandomRun {
    /// Gives each node its settings, and a clock within the error that leases allow.
    fn prepare(&mut self) {
        let most = i64::from(self.settings.clock_error_ppm.unwrap_or(0));
        for id in self.cluster.ids() {
            self.cluster.set_clock_rate(id, self.dice.pick(&[-most, -most, 0, most, most]));
            self.cluster.crash(id, 0);
            self.start(id);
        }
        if self.dice.chance(800) {
            // Usually start the faults with a leader in place.
            self.cluster.run_for(Duration::from_secs(4));
        }
        if self.settings.has_leases() && self.dice.chance(700) {
            self.isolate_leader(); // Later faults rarely leave a lease in place.
        }
        if self.settings.protect_leaders() && self.dice.chance(400) {
            // Later faults rarely leave a leader that can still commit its priorities.
            self.check_progress_of_majority();
            self.repair_for_now();
            self.cluster.set_conditions(conditions(&mut self.dice));
        }
    }

    /// Starts a node with new settings, if it is stopped.
    fn start(&mut self, id: NodeId) {
        if self.cluster.member(id).raft().is_none() {
            self.cluster.configure(id, |config| *config = self.settings.draw(id, &mut self.dice));
            self.cluster.restart(id);
        }
    }

    fn random_node(&mut self) -> NodeId {
        let ids = self.cluster.ids();
        self.dice.pick(&ids)
    }

    /// Returns the leader or a random node with equal probability.
    fn random_node_or_leader(&mut self) -> NodeId {
        let leader = self.cluster.leader().filter(|_| self.dice.chance(500));
        leader.unwrap_or_else(|| self.random_node())
    }

    /// Returns the leader, and sometimes a random node.
    fn leader_or_random_node(&mut self) -> NodeId {
        let leader = self.cluster.leader().filter(|_| self.dice.chance(900));
        leader.unwrap_or_else(|| self.random_node())
    }

    fn propose(&mut self, id: NodeId) {
        let count = self.dice.pick(&[1, 1, 1, 2, 5]);
        let numbers = self.proposed..self.proposed + count;
        self.proposed += count;
        self.cluster.propose(id, numbers.map(|number| format!("x{number}")));
    }

    /// Applies one random fault or request.
    fn step(&mut self) {
        let id = self.random_node_or_leader();
        if self.extra_fault(id) {
            return;
        }
        let what = self.dice.below(1300);
        if (560..1000).contains(&what) && self.dice.chance(self.skipped_per_mille) {
            return self.propose(id);
        }
        match what {
            0..350 => self.propose(id),
            350..450 => drop(self.cluster.read(id)),
            450..500 => {
                let id = self.leader_or_random_node();
                self.cluster.lease_read(id);
            }
            500..560 => self.repeat(),
            560..620 => self.crash(id),
            620..700 => self.start(id),
            700..730 => self.separate(&[id], &self.cluster.ids()),
            730..760 => self.split(),
            760..870 => self.change_link(id),
            870..890 if self.keeps_nodes_down => self.cluster.network().heal_all(),
            870..890 => self.repair_for_now(),
            890..905 => self.cluster.pause(id),
            905..930 => self.resume(id),
            930..945 => self.cluster.set_disk(id, DiskMode::Stalled),
            945..965 => self.cluster.set_disk(id, DiskMode::Working),
            965..990 if self.settings.has_leases() => {} // Clocks must not jump.
            965..975 => {
                let by = Duration::from_millis(self.dice.below(1500));
                self.cluster.skip_clock(id, by);
            }
            975..990 => self.cluster.campaign(id),
            990..995 => self.cluster.fail_storage(id),
            995..1000 => {
                let conditions = conditions(&mut self.dice);
                self.cluster.set_conditions(conditions);
            }
            1000..1050 => drop(self.cluster.take_snapshot(id)),
            1050..1200 if self.changes_members => self.change_members(),
            1200..1250 => self.transfer_leadership(),
            1250..1270 => self.damage(id),
            1270..1290 => self.identify(),
            _ => {}
        }
    }

    /// Repairs all faults, and sometimes lets the cluster run undisturbed for a while.
    fn repair_for_now(&mut self) {
        self.cluster.network().heal_all();
        for id in self.cluster.ids() {
            self.cluster.resume(id, Wake::MessagesFirst);
            self.cluster.set_disk(id, DiskMode::Working);
            self.start(id);
        }
        if self.dice.chance(500) {
            self.cluster.run_for(Duration::from_millis(1500));
        }
    }

    /// Crashes a node, which loses unsynced writes. Its state machine may lose applied entries.
    fn crash(&mut self, id: NodeId) {
        let kept = self.dice.below(4) as usize;
        self.cluster.crash(id, kept);
        let known = self.cluster.member(id).applied().0 + 1;
        if self.dice.chance(500) && self.cluster.member(id).raft().is_none() {
            let kept = self.dice.below(known) as usize;
            self.cluster.forget_applied(id, kept);
        }
    }

    fn change_link(&mut self, id: NodeId) {
        let other = self.random_node();
        let link = self.dice.pick(&[(id, other), (other, id)]);
        match self.dice.below(10) {
            0..3 => self.cluster.network().cut(link),
            3..6 => self.cluster.network().hold(link),
            6 => self.cluster.network().narrow(link),
            _ => self.cluster.network().heal(link),
        }
    }

    fn split(&mut self) {
        let (left, right): (Vec<_>, Vec<_>) =
            self.cluster.ids().into_iter().partition(|_| self.dice.chance(500));
        self.separate(&left, &right);
    }

    /// Cuts the links between two sets of nodes in both directions.
    fn separate(&mut self, left: &[NodeId], right: &[NodeId]) {
        for &one in left {
            for &other in right {
                self.cluster.network().cut((one, other));
                self.cluster.network().cut((other, one));
            }
        }
    }

    fn resume(&mut self, id: NodeId) {
        let wake = self.dice.pick(&[Wake::MessagesFirst, Wake::TimerFirst]);
        self.cluster.resume(id, wake);
    }

    /// Delivers old messages or an old snapshot again.
    fn repeat(&mut self) {
        if self.dice.chance(300) && self.cluster.sent_snapshots() > 0 {
            let number = self.dice.below(self.cluster.sent_snapshots() as u64) as usize;
            return self.cluster.arrive_late(number);
        }
        for _ in 0..self.dice.below(6) {
            let known = self.cluster.network().archive().len() as u64;
            let number = self.dice.below(known) as usize;
            let copy = self.cluster.network().archive().get(number).cloned();
            if let Some(copy) = copy {
                self.cluster.deliver(copy);
            }
        }
    }
}
