//! Generates a plan from a seed by swarm testing: each seed enables a random subset of the fault
//! kinds with random weights. This way a fault also occurs alone or with only one other kind.

use std::fmt;

use kontiki_core::{Change, NewMember, NodeId};

use super::action::{Action, NetworkFaults};
use super::plan::{Plan, Settings};
use super::rewind::add_restores;
use super::state_disk::StateMedium;
use crate::cluster::{Dice, node};
use crate::disk::Operation;

macro_rules! faults {
    ($($name:ident $word:literal $weight:literal,)+) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $(#[doc = $word] $name,)+
        }

        impl Fault {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the name used on the command line.
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)+
                }
            }

            fn weight(self) -> u64 {
                match self {
                    $(Self::$name => $weight,)+
                }
            }
        }
    };
}

faults! {
    Loss "loss" 4,
    Partition "partition" 10,
    Hold "hold" 4,
    Repeat "repeat" 5,
    Crash "crash" 10,
    Power "power" 10,
    Pause "pause" 6,
    Slow "slow" 4,
    Stall "stall" 4,
    Fail "fail" 3,
    Full "full" 2,
    Damage "damage" 2,
    Wipe "wipe" 1,
    Clock "clock" 3,
    Members "members" 8,
    Transfer "transfer" 6,
}

/// The kinds of faults that a plan may contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults(Vec<Fault>);

impl Faults {
    /// Returns all kinds.
    pub fn all() -> Self {
        Self(Fault::ALL.to_vec())
    }

    pub(crate) fn of(kinds: &[Fault]) -> Self {
        Self(kinds.to_vec())
    }

    /// Parses a list of names separated by commas.
    ///
    /// # Errors
    /// Returns an error if a name is unknown.
    pub fn named(words: &str) -> Result<Self, String> {
        let named = |word: &str| {
            let known = Fault::ALL.iter().find(|fault| fault.word() == word);
            known.copied().ok_or_else(|| {
                let known: Vec<&str> = Fault::ALL.iter().map(|fault| fault.word()).collect();
                format!("unknown fault `{word}`, expected one of {}", known.join(", "))
            })
        };
        let words = words.split(',').map(str::trim).filter(|word| !word.is_empty());
        words.map(named).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words: Vec<&str> = self.0.iter().map(|fault| fault.word()).collect();
        f.write_str(&words.join(","))
    }
}

/// Generates the plan of a seed.
pub fn plan(seed: u64, faults: &Faults, nodes: Option<u64>) -> Plan {
    let mut dice = Dice::new(seed);
    let nodes = nodes.unwrap_or_else(|| dice.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 7]));
    let mut settings = settings(&mut dice, faults);
    // Use a separate generator, so that the faults of a seed do not depend on the medium.
    if Dice::new(!seed).chance(400) {
        settings.state = StateMedium::Disk;
    }
    // Enable about half of the kinds, and sometimes only a few.
    let few = dice.chance(200);
    let chosen: Vec<(Fault, u64)> = faults
        .0
        .iter()
        .filter(|_| dice.chance(if few { 150 } else { 600 }))
        .copied()
        .collect::<Vec<_>>()
        .into_iter()
        .map(|fault| (fault, fault.weight() * dice.pick(&[1, 1, 2, 4])))
        .collect();
    let mut swarm = Swarm { dice, nodes, known: nodes, lease: settings.lease, actions: Vec::new() };
    let total: u64 = chosen.iter().map(|(_, weight)| weight).sum();
    let mut at = if swarm.dice.chance(700) { 2000 } else { 0 };
    let pace = swarm.dice.pick(&[60, 250, 250, 600]);
    while at < settings.fault_phase_ms && total > 0 {
        at += swarm.dice.below(pace) + 1;
        let mut number = swarm.dice.below(total);
        for (fault, weight) in &chosen {
            if number < *weight {
                swarm.add(at, *fault);
                break;
            }
            number -= weight;
        }
        if swarm.dice.chance(120) {
            swarm.push(at, Action::Calm);
        }
    }
    let mut actions = swarm.actions;
    actions.sort_by_key(|(at, _)| *at);
    let mut plan = Plan { seed, nodes, settings, actions };
    if chosen.iter().any(|(fault, _)| *fault == Fault::Damage) && seed.is_multiple_of(2) {
        add_restores(&mut plan);
    }
    plan
}

/// Returns the settings that a seed chooses among all faults.
pub(crate) fn settings_of(seed: u64) -> Settings {
    settings(&mut Dice::new(seed), &Faults::all())
}

fn settings(dice: &mut Dice, faults: &Faults) -> Settings {
    let has = |fault| faults.0.contains(&fault);
    let check_quorum = dice.chance(850);
    let lease = check_quorum && dice.chance(400);
    let clock_error_ppm = if has(Fault::Clock) { dice.pick(&[0, 500, 50_000]) } else { 0 };
    Settings {
        pre_vote: dice.chance(800),
        check_quorum,
        forward: dice.chance(800),
        lease,
        clock_error_ppm,
        tight: dice.chance(250),
        snapshot_entries: dice.pick(&[5, 20, 50, 100_000]),
        // By size, or by age.
        retention_bytes: dice.pick(&[0, 100, 500, 1 << 20]),
        retention_ms: 3000,
        ballast: if dice.chance(150) { 150_000 } else { 0 },
        segment_bytes: dice.pick(&[4 << 10, 16 << 10, 64 << 10]),
        stall_ms: dice.pick(&[300, 3000]),
        latency_us: dice.pick(&[500, 2000, 20_000, 80_000]),
        sync_us: dice.pick(&[100, 2000, 20_000, 150_000]),
        apply_us: dice.pick(&[0, 500, 50_000]),
        clients: dice.pick(&[2, 4, 6]),
        think_ms: dice.pick(&[50, 200, 400]),
        keys: dice.pick(&[1, 2, 4]),
        sessions: dice.chance(750),
        session_ms: dice.pick(&[1500, 8000, 60_000]),
        fault_phase_ms: dice.pick(&[6000, 10_000, 20_000]),
        lying_disk: false,
        state: StateMedium::Memory,
    }
}

struct Swarm {
    dice: Dice,
    nodes: u64,
    known: u64,
    lease: bool,
    actions: Vec<(u64, Action)>,
}

impl Swarm {
    fn random_node(&mut self) -> NodeId {
        node(self.dice.below(self.known) + 1)
    }

    fn push(&mut self, at: u64, action: Action) {
        self.actions.push((at, action));
    }

    /// Returns a random later time, up to five seconds after `at`.
    fn later(&mut self, at: u64) -> u64 {
        let most = self.dice.pick(&[50, 500, 1500, 5000]);
        at + self.dice.below(most) + 1
    }

    fn add(&mut self, at: u64, fault: Fault) {
        let id = self.random_node();
        let later = self.later(at);
        match fault {
            Fault::Loss => {
                let network_faults = NetworkFaults {
                    lost: self.dice.pick(&[0, 10, 100, 300]),
                    repeated: self.dice.pick(&[0, 0, 30, 300]),
                    latency_ms: self.dice.pick(&[1, 5, 30, 150]),
                };
                self.push(at, Action::Network(network_faults));
            }
            Fault::Partition => self.partition(at, later),
            Fault::Hold => {
                let other = self.random_node();
                self.push(at, Action::Hold((id, other)));
                self.push(later, Action::HealLink((id, other)));
            }
            Fault::Repeat => {
                let count = self.dice.below(8) + 1;
                self.push(at, Action::Repeat(count));
            }
            Fault::Crash => self.stop_nodes(at, later, Action::Crash),
            Fault::Power => self.stop_nodes(at, later, Action::PowerCut),
            Fault::Pause => {
                self.push(at, Action::Pause(id));
                self.push(later, Action::Resume(id));
            }
            Fault::Slow => {
                let ms = self.dice.pick(&[20, 100, 400]);
                self.push(at, Action::Slow(id, ms));
                self.push(later, Action::Work(id));
            }
            Fault::Stall => {
                self.push(at, Action::Stall(id));
                self.push(later, Action::Work(id));
            }
            Fault::Fail => {
                let kinds = [Operation::Sync, Operation::Write, Operation::Create];
                let rare = [Operation::Rename, Operation::SyncDir, Operation::Read];
                let kinds = if self.dice.chance(700) { kinds } else { rare };
                let (what, nth) = (self.dice.pick(&kinds), self.dice.below(6) + 1);
                self.push(at, Action::Fail(id, what, nth));
                self.push(later, Action::Restart(id));
            }
            Fault::Full => {
                let bytes = self.dice.pick(&[0, 1000, 10_000]);
                self.push(at, Action::Fill(id, bytes));
                self.push(later, Action::Restart(id));
            }
            Fault::Damage => {
                let seed = self.dice.any() >> 16;
                let action = if self.dice.chance(700) {
                    Action::Rot(id, seed)
                } else {
                    Action::Misdirect(id, seed)
                };
                let down =
                    if self.dice.chance(500) { Action::Crash(id) } else { Action::PowerCut(id) };
                self.push(at, down);
                self.push(at, action);
                self.push(later, Action::Restart(id));
            }
            Fault::Wipe => {
                self.push(at, Action::Wipe(id));
                if self.dice.chance(500) {
                    self.replace(later, id);
                }
            }
            Fault::Clock if self.lease => {}
            Fault::Clock if self.dice.chance(500) => self.push(at, Action::Campaign(id)),
            Fault::Clock => {
                let ms = self.dice.below(1500);
                self.push(at, Action::Skip(id, ms));
            }
            Fault::Members => self.change(at, id),
            Fault::Transfer => {
                let to = self.dice.chance(600).then_some(id);
                self.push(at, Action::Transfer(to));
                if self.dice.chance(300) {
                    // Pause a random node, which is often the leader.
                    let paused = self.random_node();
                    let soon = at + self.dice.below(4);
                    self.push(soon, Action::Pause(paused));
                    self.push(later, Action::Resume(paused));
                }
            }
        }
    }

    fn stop_nodes(&mut self, at: u64, later: u64, how: fn(NodeId) -> Action) {
        let many = self.dice.chance(150);
        let count = if many { self.known } else { 1 };
        for number in 0..count {
            let id = if many { node(number + 1) } else { self.random_node() };
            self.push(at, how(id));
            self.push(later, Action::Restart(id));
        }
    }

    /// Isolates one node, splits the nodes in two, keeps a bridge between two halves, builds a
    /// ring, or cuts one direction of a link.
    fn partition(&mut self, at: u64, later: u64) {
        let ids: Vec<NodeId> = (1..=self.known).map(node).collect();
        let cut_at = self.dice.below(ids.len() as u64 + 1) as usize;
        let (left, right) = ids.split_at(cut_at);
        match self.dice.below(6) {
            0 => {
                let id = self.random_node();
                self.push(at, Action::Isolate(id));
            }
            1 => self.push(at, Action::Split(left.to_vec(), right.to_vec())),
            2 => {
                let right = right.iter().skip(1).copied().collect(); // The first one is the bridge.
                self.push(at, Action::Split(left.to_vec(), right));
            }
            3 => {
                for (number, id) in ids.iter().enumerate() {
                    let other = ids[(number + 2) % ids.len()];
                    if ids.len() > 3 && *id != other {
                        self.push(at, Action::Cut((*id, other)));
                        self.push(at, Action::Cut((other, *id)));
                    }
                }
            }
            _ => {
                let (one, other) = (self.random_node(), self.random_node());
                self.push(at, Action::Cut((one, other)));
            }
        }
        if self.dice.chance(700) {
            self.push(later, Action::Heal);
        }
    }

    fn new_member(&mut self, at: u64) -> NewMember {
        if self.known < self.nodes + 4 && self.dice.chance(800) {
            self.known += 1;
            self.push(at, Action::New(node(self.known)));
            return NewMember { id: node(self.known), address: String::new() };
        }
        NewMember { id: self.random_node(), address: String::new() }
    }

    fn change(&mut self, at: u64, id: NodeId) {
        let mut changes = Vec::new();
        for _ in 0..self.dice.pick(&[1, 1, 1, 2]) {
            changes.push(match self.dice.below(100) {
                0..35 => Change::AddVoter(self.new_member(at)),
                35..45 => Change::AddLearner(self.new_member(at)),
                45..55 => Change::Promote(id),
                55..65 => Change::Demote(id),
                65..85 => Change::Remove(id),
                85..92 => Change::SetPriority(id, self.dice.below(3) as u8),
                _ => Change::Cancel,
            });
        }
        self.push(at, Action::Change(changes));
    }

    /// Replaces a lost member by a new one.
    fn replace(&mut self, at: u64, id: NodeId) {
        let new = self.new_member(at);
        self.push(at, Action::Change(vec![Change::AddVoter(new), Change::Remove(id)]));
    }
}
