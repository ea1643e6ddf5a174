//! The settings of a Raft node: timeouts, size limits, PreVote, CheckQuorum and leases.
//!
//! [`Config::validate`] refuses the settings that could depose a healthy leader or break a lease.
//! The election timeout must be at least five heartbeat intervals, and the disk stall timeout at
//! least two. No limit on messages, entries or memory may be zero. A lease needs CheckQuorum, and
//! some of the election timeout must remain after the clock error and the margin.

use core::fmt;
use core::time::Duration;

use crate::NodeId;

/// The settings of a Raft node. The defaults are safe and match etcd's.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// The id of this node.
    pub id: NodeId,
    /// The interval at which a leader sends heartbeats. Default 100 ms.
    pub heartbeat_interval: Duration,
    /// The time scale of elections. A follower gives up on a silent leader after half of it if
    /// heartbeats have been regular, and after all of it at the latest. A node without a leader
    /// campaigns after a random time between one and two election timeouts (Raft §5.2). A leader
    /// that hears from no quorum for this long steps down. Default 1 s.
    pub election_timeout: Duration,
    /// Ask the voters before starting an election (PreVote, thesis §9.6). Default on.
    #[doc(alias = "PreVote")]
    pub pre_vote: bool,
    /// CheckQuorum: a leader steps down if it hears from no quorum (thesis §6.2), or if its entries
    /// make no progress for longer than [`disk_stuck_timeout`](Self::disk_stuck_timeout) and the
    /// other voters can elect a leader without it. Voters that hear from a leader reject other
    /// candidates (leader stickiness, thesis §4.2.3). Default on. When off, a leader without a quorum
    /// leads until it learns of a newer term, and its requests wait until then.
    #[doc(alias("CheckQuorum", "leader stickiness"))]
    pub check_quorum: bool,
    /// The time after which a leader sends a new commit index by itself, unless an append has carried
    /// it. This saves one message per peer and commit under load. A follower that forwarded a
    /// proposal is told of its commit without delay. Default zero: no delay.
    pub commit_notice_delay: Duration,
    /// Forward proposals to the leader instead of refusing them. Default on.
    pub forward_proposals: bool,
    /// The maximum size of the entries in one append. A larger entry is sent alone. Default 1 MiB.
    #[doc(alias = "MaxSizePerMsg")]
    pub append_bytes_max: usize,
    /// The maximum number of appends in flight to one peer. Default 256.
    #[doc(alias("MaxInflightMsgs", "pipelining"))]
    pub inflight_appends_max: usize,
    /// The maximum size of the appends in flight to one peer. Default 16 MiB.
    pub inflight_bytes_max: usize,
    /// The maximum size of the entries in a leader's log that are not committed, or not yet durable
    /// on its own disk. This is the leader's backpressure: further proposals are refused as
    /// overloaded. Entries of earlier leaders count if they are in memory. Default 64 MiB.
    #[doc(alias("backpressure", "MaxUncommittedEntriesSize"))]
    pub uncommitted_bytes_max: usize,
    /// The maximum size of the payload of an entry. Default 8 MiB.
    pub entry_bytes_max: usize,
    /// The size of the recent entries that are kept in memory. Beyond 2 MiB, or 16 KiB in the groups
    /// of a host, entries are kept only until they are applied, and on a leader until all peers have them.
    /// Default 32 MiB.
    pub recent_bytes_max: usize,
    /// The time for which entries stay in the log after they were written, even if a snapshot
    /// covers them. A follower that was away for a shorter time receives entries instead of a
    /// snapshot. The log is compacted only when a snapshot is taken, or by
    /// [`Raft::compact`](crate::Raft::compact). Default 60 s.
    #[doc(alias("TrailingLogs", "SnapshotCatchUpEntries"))]
    pub log_retention: Duration,
    /// The maximum size of the log that [`log_retention`](Self::log_retention) keeps. Entries that
    /// no snapshot covers are always kept. Default 512 MiB: ten seconds at 50 MB/s.
    pub log_retention_bytes: u64,
    /// The duration of a write after which the disk counts as stalled. A leader with a stalled disk
    /// transfers its leadership if another voter's disk is much faster. A follower with one does not
    /// campaign. Default 3 s.
    pub disk_stall_timeout: Duration,
    /// Serve reads under a lease (thesis §6.4.1). Safe only if the clocks of all voters are as
    /// accurate as [`Lease`] says. A leader has a lease only if it and a majority of the voters
    /// have this setting. Default off.
    pub lease: Option<Lease>,
    /// Check the invariants after every event, and panic if one is violated. Default: on in debug
    /// builds.
    pub check_invariants: bool,
}

/// The accuracy of the clocks on which lease reads rely (thesis §6.4.1).
///
/// A voter promises to elect no other leader for its election timeout after it heard from the current
/// one. A leader with the promises of a quorum is therefore the only leader for nearly that long,
/// counted from when it sent the heartbeat.
#[doc(alias("LeaseRead", "ReadOnlyLeaseBased"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The maximum rate error of a voter's clock, in parts per million. Hardware clocks drift by
    /// less than 100; a clock that is being corrected drifts by up to 500 more.
    pub clock_error_ppm: u32,
    /// A safety margin by which the lease is shortened further.
    pub margin: Duration,
}

impl Lease {
    /// Returns the length of the lease by the leader's clock: the promise of the voter
    /// with the fastest clock, measured by the slowest clock. Zero if nothing remains.
    pub(crate) fn length(&self, promise: Duration) -> Duration {
        // (1 - e) / (1 + e) is at least 1 - 2e.
        let error = promise.as_nanos() * 2 * u128::from(self.clock_error_ppm);
        let error = Duration::from_nanos(u64::try_from(error / 1_000_000).unwrap_or(u64::MAX));
        promise.saturating_sub(error).saturating_sub(self.margin)
    }
}

/// An invalid setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The heartbeat interval is zero.
    HeartbeatZero,
    /// The election timeout is less than five heartbeats.
    ElectionTooShort {
        /// The election timeout.
        election_timeout: Duration,
        /// The heartbeat interval.
        heartbeat_interval: Duration,
    },
    /// The named limit is zero.
    LimitZero(&'static str),
    /// The disk stall timeout is shorter than two heartbeats.
    StallTooShort,
    /// Leases need [`check_quorum`](Config::check_quorum), which is off.
    LeaseWithoutCheckQuorum,
    /// The clock error and the margin take up the whole election timeout.
    LeaseEmpty,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HeartbeatZero => {
                f.write_str("the heartbeat interval is zero; set it to 100 ms, for example")
            }
            Self::ElectionTooShort { election_timeout, heartbeat_interval } => write!(
                f,
                "the election timeout ({election_timeout:?}) is shorter than five heartbeat \
                 intervals ({heartbeat_interval:?} each), so a late heartbeat could depose a \
                 healthy leader; make it at least {:?}",
                heartbeat_interval.saturating_mul(Config::HEARTBEATS_PER_ELECTION_MIN)
            ),
            Self::LimitZero(name) => write!(f, "{name} is zero; set it to at least 1"),
            Self::StallTooShort => f.write_str(
                "the disk stall timeout is shorter than two heartbeat intervals, so a slow sync \
                 would depose the leader; set it to a few seconds",
            ),
            Self::LeaseWithoutCheckQuorum => f.write_str(
                "lease reads need check_quorum; without it, voters may elect another leader while \
                 a lease is valid",
            ),
            Self::LeaseEmpty => f.write_str(
                "the clock error and the margin of the lease take up the whole election timeout; \
                 reduce them or increase the election timeout",
            ),
        }
    }
}

impl core::error::Error for ConfigError {}

impl Config {
    /// The minimum election timeout in heartbeat intervals, as in etcd.
    pub const HEARTBEATS_PER_ELECTION_MIN: u32 = 5;

    /// Returns the default settings for the node `id`.
    pub fn new(id: NodeId) -> Self {
        Self {
            id,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            pre_vote: true,
            check_quorum: true,
            commit_notice_delay: Duration::ZERO,
            forward_proposals: true,
            append_bytes_max: 1 << 20,
            inflight_appends_max: 256,
            inflight_bytes_max: 16 << 20,
            uncommitted_bytes_max: 64 << 20,
            entry_bytes_max: 8 << 20,
            recent_bytes_max: 32 << 20,
            log_retention: Duration::from_secs(60),
            log_retention_bytes: 512 << 20,
            disk_stall_timeout: Duration::from_secs(3),
            lease: None,
            check_invariants: cfg!(debug_assertions),
        }
    }

    /// Returns the duration of a write after which the disk counts as stuck, and no longer as slow:
    /// ten [stall timeouts](Self::disk_stall_timeout), and at least 30 election timeouts.
    pub fn disk_stuck_timeout(&self) -> Duration {
        self.disk_stall_timeout.saturating_mul(10).max(self.election_timeout.saturating_mul(30))
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.heartbeat_interval.is_zero() {
            return Err(ConfigError::HeartbeatZero);
        }
        let heartbeats = Self::HEARTBEATS_PER_ELECTION_MIN;
        if self.election_timeout < self.heartbeat_interval.saturating_mul(heartbeats) {
            return Err(ConfigError::ElectionTooShort {
                election_timeout: self.election_timeout,
                heartbeat_interval: self.heartbeat_interval,
            });
        }
        for (name, value) in [
            ("append_bytes_max", self.append_bytes_max),
            ("inflight_appends_max", self.inflight_appends_max),
            ("inflight_bytes_max", self.inflight_bytes_max),
            ("uncommitted_bytes_max", self.uncommitted_bytes_max),
            ("entry_bytes_max", self.entry_bytes_max),
            ("recent_bytes_max", self.recent_bytes_max),
        ] {
            if value == 0 {
                return Err(ConfigError::LimitZero(name));
            }
        }
        if self.disk_stall_timeout < self.heartbeat_interval.saturating_mul(2) {
            return Err(ConfigError::StallTooShort);
        }
        match self.lease {
            Some(_) if !self.check_quorum => Err(ConfigError::LeaseWithoutCheckQuorum),
            Some(lease) if lease.length(self.election_timeout).is_zero() => {
                Err(ConfigError::LeaseEmpty)
            }
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn with(change: impl FnOnce(&mut Config)) -> Result<(), ConfigError> {
        let mut config = Config::new(NodeId::new(1).expect("not zero"));
        change(&mut config);
        config.validate()
    }

    #[test]
    fn accepts_the_defaults() {
        assert_eq!(with(|_| {}), Ok(()));
    }

    #[test]
    fn requires_five_heartbeats_per_election_timeout() {
        let heartbeat = |millis| {
            move |config: &mut Config| config.heartbeat_interval = Duration::from_millis(millis)
        };
        assert_eq!(with(heartbeat(200)), Ok(()));
        let refused = with(heartbeat(201)).expect_err("too short");
        assert!(refused.to_string().ends_with("make it at least 1.005s"), "{refused}");
        assert_eq!(with(heartbeat(0)), Err(ConfigError::HeartbeatZero));
    }

    #[test]
    fn rejects_an_extreme_heartbeat_interval_without_overflow() {
        let refused = with(|config| config.heartbeat_interval = Duration::MAX);
        let refused = refused.expect_err("longer than the election timeout");
        assert!(refused.to_string().contains("make it at least"), "{refused}");
    }

    #[test]
    fn rejects_limits_of_zero() {
        type Limit = fn(&mut Config) -> &mut usize;
        let limits: [(&str, Limit); 6] = [
            ("append_bytes_max", |config| &mut config.append_bytes_max),
            ("inflight_appends_max", |config| &mut config.inflight_appends_max),
            ("inflight_bytes_max", |config| &mut config.inflight_bytes_max),
            ("uncommitted_bytes_max", |config| &mut config.uncommitted_bytes_max),
            ("entry_bytes_max", |config| &mut config.entry_bytes_max),
            ("recent_bytes_max", |config| &mut config.recent_bytes_max),
        ];
        for (name, limit) in limits {
            let refused = with(|config| *limit(config) = 0);
            assert_eq!(refused, Err(ConfigError::LimitZero(name)));
        }
    }
    #[test]
    fn requires_a_stall_timeout_of_two_heartbeats() {
        for (millis, outcome) in
            [(199, Err(ConfigError::StallTooShort)), (200, Ok(())), (201, Ok(()))]
        {
            let validated = with(|config| {
                config.heartbeat_interval = Duration::from_millis(100);
                config.disk_stall_timeout = Duration::from_millis(millis);
            });
            assert_eq!(validated, outcome, "{millis} ms");
        }
    }

    #[test]
    fn requires_check_quorum_and_time_left_for_a_lease() {
        let lease = |margin, check_quorum| {
            with(|config| {
                config.lease = Some(Lease { clock_error_ppm: 500, margin });
                config.check_quorum = check_quorum;
            })
        };
        let (short, long) = (Duration::from_millis(50), Duration::from_secs(100));
        assert_eq!(lease(short, true), Ok(()));
        assert_eq!(lease(long, true), Err(ConfigError::LeaseEmpty));
        assert_eq!(lease(short, false), Err(ConfigError::LeaseWithoutCheckQuorum));
    }
}
