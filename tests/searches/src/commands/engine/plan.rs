//! The arrangement and the settings of a run. They follow from the seed alone, so a change of the
//! engine keeps them.

use std::time::Duration;

use kontiki::host::HostLimits;
use kontiki::{Builder, NodeId};
use kontiki_testkit::Dice;

use super::own_log::OwnLog;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The two limits on the rate of snapshots, in bytes per second.
pub(super) const PACED: u64 = 150_000;
pub(super) const CRAWLING: u64 = 20_000;
/// The longest pause of a thread on a machine that is not busy.
const SHORT_PREEMPTION: Duration = Duration::from_millis(5);
/// The longest pause that lasts for a whole run: a tenth of the shortest election timeout. The episode
/// `preempt` has longer ones.
const LONG_PREEMPTION: Duration = Duration::from_millis(30);

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) arrangement: Arrangement,
    pub(super) founders: usize,
    pub(super) beginning: Beginning,
    pub(super) startup: Startup,
    /// The version of the service on the founders.
    pub(super) version: u32,
    /// The releases among which a machine chooses for version 2.
    pub(super) new_releases: &'static [u32],
    pub(super) tables: Tables,
    pub(super) has_group_everywhere: bool,
    pub(super) has_secret: bool,
    pub(super) never_founds: bool,
    pub(super) election_timeout: Duration,
    pub(super) call_timeout: Option<Duration>,
    /// The time of a sync, on every `slow_disk_step`th machine.
    pub(super) sync_time: Duration,
    pub(super) slow_disk_step: u64,
    pub(super) socket_bytes: usize,
    pub(super) limits: HostLimits,
    pub(super) shrinks_thresholds: bool,
    pub(super) offers_copy: bool,
    /// The longest pause of a thread inside a turn.
    pub(super) preemption: Duration,
    /// The plan has `Builder::log` if its arrangement and its beginning allow that.
    prefers_own_log: bool,
    variety: Variety,
    has_remote_callers: bool,
    heartbeats_per_election: u32,
    has_leases: bool,
    snapshot_entries: u64,
    snapshot_bytes: u64,
    snapshot_rate: Option<u64>,
    log_retention: Duration,
    log_retention_bytes: u64,
    recent_bytes: usize,
    segment_bytes: u64,
    entry_bytes: usize,
    stall_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Arrangement {
    Nodes,
    /// An operator chooses the hosts of each group.
    Hosts,
    /// With one zone, the hosts name none.
    Placed {
        zones: u64,
        moves_max: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Beginning {
    Founded,
    /// Each founder starts long after the one before it.
    Staggered,
    Restored,
    Imported,
    Recovered,
}

/// The start-up code of the machines, once the cluster has begun.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Startup {
    /// Each machine names the others with `join`.
    Join,
    /// The founders keep the settings of the beginning.
    Members,
    /// All machines have the settings of the beginning, and `auto_join`.
    AutoJoin,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Tables {
    Nowhere,
    ExceptInRoot,
    Everywhere,
}

/// The settings that each start of a machine draws anew, as during a rollout.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Variety {
    Nothing,
    /// Lease reads, and the sizes on which no episode relies.
    Sizes,
    /// Also timeouts and snapshots. The timeouts of the plan are the longest ones.
    Everything,
}

/// A property of the plans in which an episode can happen.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Need {
    Peers,
    FiveFounders,
    Nodes,
    Hosts,
    Placed,
    Unplaced,
    Zones,
    Tables,
    /// No group has a replica on every host, so an operator can empty a host.
    Movable,
    /// A machine with an empty disk may found a group.
    Founding,
    AutoJoin,
    /// The timeouts and disks for which the manual states its bounds of progress.
    Usual,
    MixedTimeouts,
    /// A short outage leaves a replica behind the log, and snapshots have this rate.
    Rate(u64),
    Unpaced,
    /// States are in memory, and a snapshot lets the log go.
    Snapshots,
    OwnLog,
    OldRelease,
    ShortCalls,
    DefaultCalls,
    LongCalls,
    Restored,
    Recovered,
    /// The engine has the thresholds that ship.
    FullSize,
    /// The engine has small thresholds, which a run can reach.
    Shrunk,
    /// The run ends with this episode, without a recovery.
    Last,
}

impl Plan {
    pub(super) fn draw(dice: &mut Dice) -> Self {
        use Beginning::*;
        use Startup::*;
        let zones = dice.pick(&[1, 2, 3, 3, 4]);
        let placed = Arrangement::Placed { zones, moves_max: dice.pick(&[1, 32]) };
        let arrangement = dice.pick(&[Arrangement::Nodes, Arrangement::Hosts, placed]);
        let has_hosts = arrangement != Arrangement::Nodes;
        let beginnings = [Founded, Founded, Staggered, Restored, Imported, Recovered];
        let tables = [Tables::Nowhere, Tables::Nowhere, Tables::Everywhere, Tables::ExceptInRoot];
        // Hosts take two Rust types of the same version for different services.
        let releases: [&[u32]; 3] = [&[2], &[3], &[2, 3]];
        let election_timeout = Duration::from_millis(dice.pick(&[1000, 1000, 300, 3000]));
        let mut limits = HostLimits::default();
        limits.log_bytes = dice.pick(&[16 << 10, limits.log_bytes]);
        limits.cached_bytes = dice.pick(&[4 << 10, limits.cached_bytes]);
        limits.unsynced_bytes = dice.pick(&[1 << 20, limits.unsynced_bytes]);
        Self {
            arrangement,
            founders: match arrangement {
                Arrangement::Nodes => dice.pick(&[1, 3, 3, 4, 5]),
                Arrangement::Hosts => dice.pick(&[3, 4, 4, 5]),
                Arrangement::Placed { .. } => dice.pick(&[3, 3, 3, 5]),
            },
            beginning: dice.pick(if has_hosts { &beginnings[..4] } else { &beginnings }),
            startup: dice.pick(&[Join, Members, Members, AutoJoin, AutoJoin]),
            version: dice.pick(&[1, 2]),
            new_releases: dice.pick(if has_hosts { &releases[..2] } else { &releases }),
            tables: dice.pick(if has_hosts { &tables } else { &tables[1..3] }),
            has_group_everywhere: has_hosts && dice.chance(300),
            has_secret: dice.chance(150),
            never_founds: dice.chance(300),
            election_timeout,
            call_timeout: dice.pick(&[None, None, Some(3), Some(30)]).map(|n| n * election_timeout),
            sync_time: election_timeout * dice.pick(&[0, 0, 0, 1, 100, 500]) / 10_000,
            slow_disk_step: dice.pick(&[1, 3]),
            socket_bytes: dice.pick(&[64 << 10, 64 << 10, 256 << 10, 4 << 20]),
            limits,
            heartbeats_per_election: dice.pick(&[5, 10, 10]),
            has_leases: dice.chance(500),
            snapshot_entries: dice.pick(&[5, 11, 20, 100_000, 100_000]),
            snapshot_bytes: dice.pick(&[256 << 10, 64 << 20]),
            snapshot_rate: dice.pick(&[None, None, None, None, Some(PACED), Some(CRAWLING)]),
            log_retention: dice.pick(&[0, 0, 60]) * SECOND,
            log_retention_bytes: dice.pick(&[64 << 10, 512 << 20]),
            recent_bytes: dice.pick(&[1, 32 << 20]),
            segment_bytes: dice.pick(&[16 << 10, 64 << 10, 64 << 10]),
            entry_bytes: dice.pick(&[1 << 20, 8 << 20]),
            stall_timeout: dice.pick(&[1, 3, 3]) * election_timeout,
            shrinks_thresholds: dice.chance(400),
            offers_copy: dice.chance(400),
            preemption: dice.pick(&[Duration::ZERO, SHORT_PREEMPTION, LONG_PREEMPTION]),
            prefers_own_log: dice.chance(500),
            variety: dice.pick(&[Variety::Nothing, Variety::Sizes, Variety::Everything]),
            has_remote_callers: dice.chance(200),
        }
    }

    /// Returns the plan with the default of each setting that a program may leave out. The segments stay
    /// small, because the disks are in memory.
    pub(super) fn with_defaults(self) -> Self {
        let raft = kontiki_core::Config::new(NodeId::new(1).expect("not zero"));
        Self {
            has_secret: false,
            never_founds: false,
            election_timeout: raft.election_timeout,
            call_timeout: None,
            sync_time: self.sync_time * 1000 / self.election_timeout.as_millis() as u32,
            limits: HostLimits::default(),
            prefers_own_log: false,
            variety: Variety::Nothing,
            has_remote_callers: false,
            heartbeats_per_election: 10,
            has_leases: false,
            snapshot_entries: 100_000,
            snapshot_bytes: 64 << 20,
            snapshot_rate: None,
            log_retention: raft.log_retention,
            log_retention_bytes: raft.log_retention_bytes,
            recent_bytes: raft.recent_bytes_max,
            entry_bytes: raft.entry_bytes_max,
            stall_timeout: raft.disk_stall_timeout,
            ..self
        }
    }

    /// Returns the plan with the settings for one start of one machine.
    pub(super) fn vary(mut self, dice: &mut Dice) -> Self {
        let other = Self::draw(dice);
        if self.variety != Variety::Nothing {
            self.has_leases = other.has_leases;
            self.has_remote_callers = other.has_remote_callers;
            self.log_retention_bytes = other.log_retention_bytes;
            self.recent_bytes = other.recent_bytes;
            self.segment_bytes = other.segment_bytes;
            self.entry_bytes = other.entry_bytes;
            self.limits.cached_bytes = other.limits.cached_bytes;
            self.limits.unsynced_bytes = other.limits.unsynced_bytes;
        }
        if self.variety == Variety::Everything {
            self.snapshot_entries = other.snapshot_entries;
            self.snapshot_bytes = other.snapshot_bytes;
            self.log_retention = other.log_retention;
            self.stall_timeout = dice.pick(&[1, 3]) * self.election_timeout;
            // The timeout of calls also sizes the window of commands.
            let call_time = self.call_time() / dice.pick(&[1, 2]);
            self.call_timeout = Some(call_time.max(3 * self.election_timeout));
        }
        if self.has(Need::MixedTimeouts) {
            // The shortest timeout still has three of the slowest heartbeats.
            let (divisor, heartbeats) = dice.pick(&[(1, 10), (1, 15), (2, 5), (3, 5), (3, 10)]);
            self.election_timeout /= divisor;
            self.heartbeats_per_election = heartbeats;
        }
        self
    }

    /// Describes the settings that matter most among those that [vary](Self::vary).
    pub(super) fn describe_timing(&self) -> String {
        format!(
            "an election timeout of {:?} with {} heartbeats, calls of {:?}, and {} leases",
            self.election_timeout,
            self.heartbeats_per_election,
            self.call_time(),
            if self.has_leases { "read" } else { "no" }
        )
    }

    pub(super) fn has(&self, need: Need) -> bool {
        match need {
            Need::Peers => self.founders > 1,
            Need::FiveFounders => self.founders == 5,
            Need::Nodes => self.arrangement == Arrangement::Nodes,
            Need::Hosts => !self.has(Need::Nodes),
            Need::Placed => matches!(self.arrangement, Arrangement::Placed { .. }),
            Need::Unplaced => !self.has(Need::Placed),
            Need::Zones => matches!(self.arrangement, Arrangement::Placed { zones: 2.., .. }),
            Need::Tables => self.tables != Tables::Nowhere,
            Need::Movable => !self.has_group_everywhere,
            Need::Founding => self.startup != Startup::Join && !self.never_founds,
            Need::AutoJoin => self.startup == Startup::AutoJoin,
            Need::Usual => {
                self.has(Need::Peers)
                    && self.election_timeout == SECOND
                    && self.heartbeats_per_election == 10
                    && self.call_time() >= 7 * SECOND
                    && self.sync_time < SECOND / 1000
                    && self.preemption <= SHORT_PREEMPTION
                    && self.variety != Variety::Everything
            }
            Need::MixedTimeouts => {
                self.variety == Variety::Everything && self.election_timeout >= SECOND
            }
            Need::Rate(rate) => {
                self.snapshot_rate == Some(rate)
                    && self.snapshot_entries < 20
                    && self.log_retention.is_zero()
            }
            Need::Snapshots => !self.has(Need::Tables) && self.log_retention.is_zero(),
            Need::OldRelease => self.version == 1,
            Need::FullSize => !self.shrinks_thresholds,
            Need::Shrunk => self.shrinks_thresholds,
            Need::OwnLog => {
                let is_founded =
                    matches!(self.beginning, Beginning::Founded | Beginning::Staggered);
                self.prefers_own_log && self.has(Need::Nodes) && is_founded
            }
            Need::Last => true,
            Need::Unpaced => self.snapshot_rate.is_none(),
            Need::Restored => self.beginning == Beginning::Restored,
            Need::Recovered => self.beginning == Beginning::Recovered,
            Need::ShortCalls => self.call_time() == 3 * self.election_timeout,
            Need::DefaultCalls => self.call_timeout.is_none(),
            Need::LongCalls => self.call_time() >= 30 * SECOND,
        }
    }

    /// Returns the timeout of calls, whether it is set or not.
    pub(super) fn call_time(&self) -> Duration {
        self.call_timeout.unwrap_or(7 * self.election_timeout.max(SECOND))
    }

    /// Returns the shortest election timeout that a machine can [draw](Self::vary).
    pub(super) fn shortest_timeout(&self) -> Duration {
        self.election_timeout / if self.has(Need::MixedTimeouts) { 3 } else { 1 }
    }

    pub(super) fn gone_after(&self) -> Duration {
        15 * self.election_timeout.max(SECOND)
    }

    pub(super) fn zone_of(&self, machine: u64) -> String {
        match self.arrangement {
            Arrangement::Placed { zones: zones @ 2.., .. } => (machine % zones).to_string(),
            _ => String::new(),
        }
    }

    /// Adds the settings that do not depend on the machine.
    pub(super) fn configure(&self, mut builder: Builder) -> Builder {
        if self.has_leases {
            builder = builder.lease_reads(20_000, Duration::from_millis(5));
        }
        if self.has_remote_callers {
            builder = builder.remote_callers();
        }
        if let Some(timeout) = self.call_timeout {
            builder = builder.call_timeout(timeout);
        }
        if let Some(rate) = self.snapshot_rate {
            builder = builder.snapshot_bytes_per_second(rate);
        }
        if self.has_secret {
            builder = builder.secret(&secret());
        }
        builder = if self.has(Need::OwnLog) {
            builder.log(|| Ok(OwnLog::new()))
        } else {
            builder.segment_bytes(self.segment_bytes)
        };
        // Without these two settings, snapshots follow the size of the state.
        if (self.snapshot_entries, self.snapshot_bytes) != (100_000, 64 << 20) {
            builder =
                builder.snapshot_entries(self.snapshot_entries).snapshot_bytes(self.snapshot_bytes);
        }
        builder
            .election_timeout(self.election_timeout)
            .heartbeat_interval(self.election_timeout / self.heartbeats_per_election)
            .disk_stall_timeout(self.stall_timeout)
            .log_retention(self.log_retention)
            .log_retention_bytes(self.log_retention_bytes)
            .recent_bytes_max(self.recent_bytes)
            .entry_bytes_max(self.entry_bytes)
    }
}

pub(super) fn secret() -> kontiki::Secret {
    kontiki::Secret::new("0123456789abcdef".repeat(4)).expect("it is long enough")
}
