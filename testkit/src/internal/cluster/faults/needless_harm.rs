//! **A guard does no harm.** A resignation or a transfer by priority may cost one election if that
//! helps, and nothing otherwise. The same node leads through the same fault several times:
//!
//! - A *control run* has the same faults, but no guards. The guarded run must serve as many reads
//!   and writes, apart from that election.
//! - The recovery after a fault has one bound, however many faults came before.
//! - A leader that cannot commit is still replaced in time, if the other voters can elect one.

mod plan;

use core::time::Duration;

use kontiki_core::{Change, ChangeSet, Config, Effect, Index, NodeId};

use self::plan::{Ailment, Fault, Plan, TICKS_PER_TIMEOUT};
use super::RECOVERY_ELECTIONS_MAX;
use crate::cluster::{Conditions, CoreCluster, DiskMode, Options, node};

/// The node that leads when a fault begins.
const LEADER: NodeId = NodeId::new(1).expect("not zero");

/// Runs the faults of a seed with and without the guards.
///
/// # Panics
/// Panics if a guard does harm, or does not act.
pub(super) fn check(seed: u64, trace: bool) {
    let plan = &Plan::draw(seed);
    let mut guarded = Run::start(plan, Guards::On, trace);
    let mut control = Run::start(plan, Guards::Off, false);
    let election = RECOVERY_ELECTIONS_MAX * TICKS_PER_TIMEOUT;
    let allowed = if plan.needs_election() { election } else { 0 };
    for number in 1..=plan.repeats {
        let served = guarded.suffer();
        let possible = control.suffer();
        assert!(
            served.reads + allowed >= possible.reads && served.writes + allowed >= possible.writes,
            "fault {number}: {served:?} with the guards, but {possible:?} without them: {plan:?}"
        );
        assert!(
            served.writes_at_end || !plan.expects_successor(),
            "fault {number}: no successor has taken over: {plan:?}"
        );
        guarded.recover(number);
        control.recover(number);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guards {
    On,
    /// No leader resigns, and no voter has a priority.
    Off,
}

/// The ticks of a fault in which the group has served a read, and committed a write.
#[derive(Debug, Default)]
struct Served {
    reads: u32,
    writes: u32,
    writes_at_end: bool,
}

struct Run<'a> {
    plan: &'a Plan,
    guards: Guards,
    cluster: CoreCluster,
    proposed: u64,
}

impl<'a> Run<'a> {
    fn start(plan: &'a Plan, guards: Guards, trace: bool) -> Self {
        let config = match guards {
            Guards::On => plan.config.clone(),
            Guards::Off => Config {
                check_quorum: false,
                lease: None,
                disk_stall_timeout: Duration::MAX,
                ..plan.config.clone()
            },
        };
        let quick = config.election_timeout / 1000;
        // A poll may overtake its heartbeat. With a backlog, reordered appends would only cost time.
        let reorders = matches!(plan.fault, Fault::LonelyFavourite { .. });
        let latency = (quick, if reorders { quick * 2 } else { quick });
        let conditions = Conditions { latency, ..Conditions::default() };
        let (nodes, seed) = (plan.nodes, plan.seed);
        let options = Options { nodes, seed, config, conditions, trace, ..Options::default() };
        let mut run = Self { plan, guards, cluster: CoreCluster::new(options), proposed: 0 };
        run.rest(plan.timeouts(RECOVERY_ELECTIONS_MAX));
        run
    }

    /// Begins the fault, and offers a read and a write in each of its ticks.
    fn suffer(&mut self) -> Served {
        self.begin_fault();
        let mut served = Served::default();
        for _ in 0..self.plan.ticks() {
            match self.plan.fault {
                Fault::SuccessorsFail if self.cluster.leader() != Some(LEADER) => break,
                Fault::LonelyFavourite { restarts } => self.interrupt_favourite(restarts),
                _ => {}
            }
            if let Some(leader) = self.cluster.leader() {
                self.cluster.read(leader);
            }
            served.writes_at_end = self.commits_in_tick();
            served.writes += u32::from(served.writes_at_end);
            let is_read = |(_, effect): &(_, Effect)| matches!(effect, Effect::ReadReady { .. });
            served.reads += u32::from(self.cluster.take_news().iter().any(is_read));
        }
        served
    }

    fn begin_fault(&mut self) {
        let followers = self.cluster.ids().split_off(1);
        match &self.plan.fault {
            Fault::Members { ailments, command_bytes } => {
                for (id, ailment) in self.cluster.ids().into_iter().zip(ailments) {
                    match ailment {
                        Ailment::None => {}
                        Ailment::Down => self.cluster.crash(id, 0),
                        Ailment::HungDisk => self.cluster.set_disk(id, DiskMode::Stalled),
                        Ailment::GetsNoEntries => self.cluster.network().narrow((LEADER, id)),
                    }
                }
                self.propose(LEADER, *command_bytes);
            }
            Fault::SuccessorsFail => {
                followers.iter().for_each(|&id| self.cluster.network().narrow((LEADER, id)));
            }
            Fault::LonelyFavourite { .. } => {
                let favourite = self.favourite();
                for &other in &followers {
                    self.cluster.network().cut((favourite, other));
                    self.cluster.network().cut((other, favourite));
                }
                self.set_priority_of_favourite(1);
            }
            &Fault::BusyUplinks { commands, command_bytes, idle_followers } => {
                for &id in &followers[idle_followers..] {
                    self.cluster.network().slow_down((id, LEADER));
                    (0..commands).for_each(|_| self.propose(id, command_bytes));
                }
            }
        }
    }

    /// Lets the favourite lose its leader, whose next message is then a heartbeat or a poll.
    fn interrupt_favourite(&mut self, restarts: bool) {
        let favourite = self.favourite();
        if restarts {
            self.cluster.crash(favourite, 0);
            self.cluster.restart(favourite);
        } else {
            self.cluster.report_gone(favourite, LEADER);
        }
        self.cluster.run_for(self.plan.config.heartbeat_interval);
    }

    /// Ends the fault, and checks that the group soon commits again.
    fn recover(&mut self, number: u32) {
        if matches!(self.plan.fault, Fault::LonelyFavourite { .. }) {
            self.set_priority_of_favourite(0);
        }
        self.cluster.network().heal_all();
        for id in self.cluster.ids() {
            self.cluster.set_disk(id, DiskMode::Working);
            self.cluster.restart(id);
        }
        if matches!(self.plan.fault, Fault::SuccessorsFail) {
            let spare = self.cluster.ids().split_off(self.plan.quorum());
            spare.into_iter().for_each(|id| self.cluster.crash(id, 0));
        }
        let ticks = RECOVERY_ELECTIONS_MAX * TICKS_PER_TIMEOUT;
        assert!(
            (0..ticks).any(|_| self.commits_in_tick()),
            "fault {number} has ended, but nothing is committed in {RECOVERY_ELECTIONS_MAX} \
             election timeouts with the guards {:?}: {:?}",
            self.guards,
            self.plan
        );
        if number < self.plan.repeats {
            self.cluster.ids().into_iter().for_each(|id| self.cluster.restart(id));
            self.rest(self.plan.pause());
        }
    }

    /// Lets a healthy group idle, and then moves its leadership to the node that suffers next.
    fn rest(&mut self, time: Duration) {
        self.cluster.run_for(time);
        let leader = self.cluster.leader().expect("a healthy group has a leader");
        self.cluster.transfer(leader, Some(LEADER));
        self.cluster.run_for(self.plan.timeouts(3));
        assert_eq!(self.cluster.leader(), Some(LEADER), "the transfer succeeds: {:?}", self.plan);
        self.cluster.take_news();
    }

    fn favourite(&self) -> NodeId {
        node(self.plan.nodes)
    }

    fn set_priority_of_favourite(&mut self, priority: u8) {
        if let Some(leader) = self.cluster.leader().filter(|_| self.guards == Guards::On) {
            let changes = vec![Change::SetPriority(self.favourite(), priority)];
            self.cluster.change(leader, ChangeSet { changes, ..ChangeSet::default() });
        }
        self.cluster.run_for(self.plan.tick());
    }

    fn commits_in_tick(&mut self) -> bool {
        let before = self.committed();
        if let Some(leader) = self.cluster.leader() {
            self.propose(leader, 0);
        }
        self.cluster.run_for(self.plan.tick());
        self.committed() > before
    }

    fn committed(&self) -> Index {
        self.cluster.oracles().ledger().committed()
    }

    /// Proposes a new command of at least this size.
    fn propose(&mut self, id: NodeId, bytes: usize) {
        self.proposed += 1;
        let name = format!("x{}", self.proposed);
        let mut command = vec![0; bytes.max(name.len())];
        command[..name.len()].copy_from_slice(name.as_bytes());
        self.cluster.propose(id, [command]);
    }
}
