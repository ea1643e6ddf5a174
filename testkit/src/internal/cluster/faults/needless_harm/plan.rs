//! Draws the settings and the fault of a search for needless harm. In each fault, the leader still
//! hears a majority.

use core::time::Duration;

use kontiki_core::{Config, Lease};

use super::{LEADER, RECOVERY_ELECTIONS_MAX};
use crate::cluster::Dice;
use crate::cluster::network::SLOW_BYTES_PER_SECOND;

/// The number of reads, and of writes, that a run offers in an election timeout.
pub(super) const TICKS_PER_TIMEOUT: u32 = 3;
/// The election timeouts for which a fault waits at most for a disk to count as stuck.
const STUCK_TIMEOUTS_MAX: u32 = 100;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) nodes: u64,
    pub(super) fault: Fault,
    pub(super) repeats: u32,
    pub(super) config: Config,
}

#[derive(Debug)]
pub(super) enum Fault {
    /// Each node has an ailment, the leader's first. The first command has `command_bytes`.
    Members { ailments: Vec<Ailment>, command_bytes: usize },
    /// The leader's entries reach no follower. Once it resigns, its links are repaired, and so many
    /// followers crash that only the former leader can win.
    SuccessorsFail,
    /// The voter with the highest priority reaches only the leader. In each tick it restarts, or
    /// takes its leader for lost.
    LonelyFavourite { restarts: bool },
    /// Followers forward so much on the slowest supported link that their acknowledgements wait
    /// for longer than the stuck timeout.
    BusyUplinks { commands: usize, command_bytes: usize, idle_followers: usize },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ailment {
    None,
    Down,
    HungDisk,
    /// The leader's appends to this follower are lost if they carry commands.
    GetsNoEntries,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let dice = &mut Dice::new(seed);
        let config = draw_config(dice);
        let nodes = dice.pick(&[2, 3, 3, 3, 4, 5, 5]);
        let uplink_bytes = bytes_in(config.disk_stuck_timeout()).saturating_mul(4) / 3;
        let has_default_timeouts = config.election_timeout == Duration::from_secs(1)
            && config.disk_stuck_timeout() == Duration::from_secs(30);
        let fault = match dice.below(10) {
            0 if nodes > 2 => Fault::SuccessorsFail,
            1 | 2 if nodes > 3 => Fault::LonelyFavourite { restarts: dice.chance(500) },
            3 | 4 if uplink_bytes <= config.entry_bytes_max => {
                let commands = dice.pick(&[1, 100]);
                let idle_followers = dice.below(nodes / 2) as usize;
                let command_bytes = uplink_bytes / commands;
                Fault::BusyUplinks { commands, command_bytes, idle_followers }
            }
            5 if has_default_timeouts => {
                let mut ailments = vec![Ailment::GetsNoEntries; nodes as usize];
                ailments[0] = Ailment::None;
                Fault::Members { ailments, command_bytes: bytes_in(Duration::from_secs(3)) }
            }
            _ => Fault::Members { ailments: draw_ailments(nodes, dice), command_bytes: 0 },
        };
        let repeats = match fault {
            Fault::SuccessorsFail | Fault::Members { command_bytes: 1.., .. } => 3,
            _ => dice.pick(&[1, 1, 3]),
        };
        Self { seed, nodes, fault, repeats, config }
    }

    /// Returns whether the leader cannot do its work, and the other voters can elect a new one.
    pub(super) fn needs_election(&self) -> bool {
        let Fault::Members { ailments, .. } = &self.fault else {
            return matches!(self.fault, Fault::SuccessorsFail);
        };
        let count = |wanted| ailments[1..].iter().filter(|ailment| **ailment == wanted).count();
        let commits = ailments[0] == Ailment::None && 1 + count(Ailment::None) >= self.quorum();
        !commits && count(Ailment::None) + count(Ailment::GetsNoEntries) >= self.quorum()
    }

    /// Returns whether a new leader must commit before the fault ends.
    pub(super) fn expects_successor(&self) -> bool {
        matches!(self.fault, Fault::Members { .. })
            && self.needs_election()
            && self.config.disk_stuck_timeout() <= self.timeouts(STUCK_TIMEOUTS_MAX)
    }

    /// Returns the length of the fault.
    pub(super) fn ticks(&self) -> u32 {
        self.length().div_duration_f64(self.tick()) as u32
    }

    /// Returns the healthy time between two faults. A leader that has resigned allows large appends
    /// more time for a while, so their pause is long.
    pub(super) fn pause(&self) -> Duration {
        match self.fault {
            Fault::Members { command_bytes: 1.., .. } => self.length() * 10,
            _ => self.timeouts(12),
        }
    }

    pub(super) fn quorum(&self) -> usize {
        self.nodes as usize / 2 + 1
    }

    pub(super) fn tick(&self) -> Duration {
        self.config.election_timeout / TICKS_PER_TIMEOUT
    }

    pub(super) fn timeouts(&self, count: u32) -> Duration {
        self.config.election_timeout * count
    }

    fn length(&self) -> Duration {
        let stuck = self.config.disk_stuck_timeout().min(self.timeouts(STUCK_TIMEOUTS_MAX));
        let election = self.timeouts(RECOVERY_ELECTIONS_MAX);
        match self.fault {
            Fault::Members { command_bytes, .. } => {
                let bytes = command_bytes as u64 * (self.nodes - 1);
                stuck + Duration::from_secs(bytes / SLOW_BYTES_PER_SECOND) + election
            }
            Fault::SuccessorsFail => stuck + election,
            Fault::LonelyFavourite { .. } => election,
            Fault::BusyUplinks { .. } => stuck * 3 / 2,
        }
    }
}

/// Draws settings from the whole range that is valid.
fn draw_config(dice: &mut Dice) -> Config {
    let mut config = Config::new(LEADER);
    let timeout = Duration::from_millis(dice.pick(&[10, 100, 1000, 1000, 3_600_000]));
    config.election_timeout = timeout;
    config.heartbeat_interval = timeout / dice.pick(&[Config::HEARTBEATS_PER_ELECTION_MIN, 10]);
    let shortest = config.heartbeat_interval * 2;
    config.disk_stall_timeout =
        dice.pick(&[shortest, timeout * 3, timeout * 3, timeout * 6, Duration::MAX]);
    if dice.chance(300) {
        config.lease = Some(Lease { clock_error_ppm: 0, margin: Duration::ZERO });
    }
    config.append_bytes_max = dice.pick(&[1, 1 << 20, usize::MAX]);
    config.inflight_appends_max = dice.pick(&[1, 256, usize::MAX]);
    config.inflight_bytes_max = dice.pick(&[1, 16 << 20, usize::MAX]);
    config
}

fn draw_ailments(nodes: u64, dice: &mut Dice) -> Vec<Ailment> {
    let of_followers = [Ailment::None, Ailment::HungDisk, Ailment::GetsNoEntries];
    let common = dice.pick(&of_followers);
    let down = dice.below(nodes.div_ceil(2));
    let leader = dice.pick(&[Ailment::None, Ailment::HungDisk]);
    let follower = |number| match number < down {
        true => Ailment::Down,
        false if dice.chance(600) => common,
        false => dice.pick(&of_followers),
    };
    [leader].into_iter().chain((0..nodes - 1).map(follower)).collect()
}

/// Returns the bytes that the slowest supported link carries in this time.
fn bytes_in(time: Duration) -> usize {
    (time.as_secs_f64() * SLOW_BYTES_PER_SECOND as f64) as usize
}
