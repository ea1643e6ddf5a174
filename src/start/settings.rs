//! The settings of a node as the program has given them to the `Builder`, and the values that
//! follow from them.
//!
//! `None` selects a default. The node's own address is the one that was set, or else its entry
//! among the members. Its *seeds*, the addresses at which it looks for its group, are the join
//! addresses and those of the other members. `EngineSettings::config` fills in the engine's
//! defaults, and validates the result.

use std::path::PathBuf;
use std::time::Duration;

use kontiki_core::{Index, Lease};
use kontiki_driver::life::Recovery;
use kontiki_driver::trace::Sink;
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::internal::is_address;
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::{CallerLimits, PeerPort, PeerTls};
use kontiki_platform::Platform;

#[cfg(not(feature = "grpc-plaintext"))]
use super::disabled::{CallerLimits, PeerPort, PeerTls, is_address};
#[cfg(feature = "grpc-plaintext")]
use super::encryption::Encryption;
use super::own_log::OpenOwnLog;
use super::own_transport::StartOwnTransport;
use kontiki_driver::sessions::linger::Callers;

use crate::engine::config::Config;
use crate::error::StartError;
#[cfg(feature = "grpc-plaintext")]
use crate::host::{HostLimits, OnRemoved, Placement};

/// The delay of commit indexes for followers that do not wait for them. Under load, the next append
/// carries them earlier.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(1);

/// The largest command. A message must fit two, and HTTP/2 limits it to 2 GiB.
const ENTRY_BYTES_MAX: usize = 1000 << 20;

/// The role for which a node [asks](crate::Builder::auto_join).
#[doc(alias("non-voter", "suffrage"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinAs {
    /// The node votes once it has caught up, and then counts for the majority.
    Voter,
    /// The node receives the log, but does not vote.
    Learner,
}

/// The arguments of the methods of a `Builder`.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) platform: Platform,
    pub(super) id: u64,
    pub(super) cluster_id: Option<u64>,
    pub(super) founders: Vec<(u64, String)>,
    pub(super) metadata: Vec<(u64, String)>,
    pub(super) join: Vec<String>,
    pub(super) may_found: bool,
    pub(super) rejoins: bool,
    pub(super) joins_as: Option<JoinAs>,
    pub(super) returns: bool,
    pub(super) replaces_after: Option<Duration>,
    pub(super) data_dir: PathBuf,
    pub(super) is_restored: bool,
    pub(super) applied: Index,
    pub(super) backup: Option<PathBuf>,
    pub(super) recovery: Option<Recovery>,
    pub(super) address: Option<String>,
    pub(super) listen: Vec<String>,
    pub(super) port: Option<PeerPort>,
    pub(super) tls: Option<PeerTls>,
    /// Set if the secret is not one for members.
    pub(super) wrong_secret: Option<String>,
    pub(super) has_open_admin: bool,
    pub(super) trusts_network: bool,
    pub(super) engine: EngineSettings,
    pub(super) segment_bytes: Option<u64>,
    pub(super) table_cache_bytes: Option<usize>,
    pub(super) snapshot_bytes_per_second: Option<u64>,
    #[cfg(feature = "grpc-plaintext")]
    pub(super) host_limits: HostLimits,
    #[cfg(feature = "grpc-plaintext")]
    pub(super) on_removed: OnRemoved,
    #[cfg(feature = "grpc-plaintext")]
    pub(super) placement: Option<Placement>,
    pub(super) caller_limits: Option<CallerLimits>,
    pub(super) own_log: Option<OpenOwnLog>,
    pub(super) own_transport: Option<StartOwnTransport>,
}

/// The settings of the engine. `None` selects the default.
#[derive(Clone, Debug, Default)]
pub(super) struct EngineSettings {
    pub(super) heartbeat_interval: Option<Duration>,
    pub(super) election_timeout: Option<Duration>,
    pub(super) entry_bytes_max: Option<usize>,
    pub(super) key_memory_bytes: Option<u64>,
    pub(super) recent_bytes_max: Option<usize>,
    pub(super) snapshot_entries: Option<u64>,
    pub(super) snapshot_bytes: Option<u64>,
    pub(super) log_retention: Option<Duration>,
    pub(super) log_retention_bytes: Option<u64>,
    pub(super) log_age_max: Option<Duration>,
    pub(super) call_timeout: Option<Duration>,
    pub(super) disk_stall_timeout: Option<Duration>,
    pub(super) lease: Option<Lease>,
    pub(super) trace: Option<Sink>,
    pub(super) callers: Callers,
}

impl Settings {
    pub(super) fn new(id: u64) -> Self {
        Self {
            platform: Platform::current(),
            id,
            cluster_id: None,
            founders: Vec::new(),
            metadata: Vec::new(),
            join: Vec::new(),
            may_found: true,
            rejoins: false,
            joins_as: None,
            returns: false,
            replaces_after: None,
            data_dir: PathBuf::from("raft"),
            is_restored: false,
            applied: Index::ZERO,
            backup: None,
            recovery: None,
            address: None,
            listen: Vec::new(),
            port: None,
            tls: None,
            wrong_secret: None,
            has_open_admin: false,
            trusts_network: false,
            engine: EngineSettings::default(),
            segment_bytes: None,
            table_cache_bytes: None,
            snapshot_bytes_per_second: None,
            #[cfg(feature = "grpc-plaintext")]
            host_limits: HostLimits::default(),
            #[cfg(feature = "grpc-plaintext")]
            on_removed: OnRemoved::default(),
            #[cfg(feature = "grpc-plaintext")]
            placement: None,
            caller_limits: None,
            own_log: None,
            own_transport: None,
        }
    }

    /// Returns this node's address according to the settings.
    pub(super) fn given_address(&self) -> Option<&str> {
        let listed =
            self.founders.iter().find(|(id, _)| *id == self.id).map(|(_, address)| address);
        self.address.as_ref().or(listed).map(String::as_str).filter(|it| !it.is_empty())
    }

    /// Returns the addresses at which to find the group, separated by commas. Only the built-in transport
    /// can ask for a group.
    pub(super) fn seeds(&self) -> String {
        if self.own_transport.is_some() {
            return String::new();
        }
        let others =
            self.founders.iter().filter(|(id, _)| *id != self.id).map(|(_, address)| address);
        let others = others.filter(|address| is_address(address, self.tls.is_some()));
        self.join.iter().chain(others).cloned().collect::<Vec<_>>().join(",")
    }

    /// Returns whether the node listens on its address among the members.
    pub(super) fn listens_as_member(&self) -> bool {
        self.listen.is_empty() && self.port.is_none() && self.own_transport.is_none()
    }

    #[cfg(feature = "grpc-plaintext")]
    pub(super) fn encryption(&self) -> Encryption {
        let joins = self.joins_as.map(|_| "auto_join");
        let open_setting = joins.or(self.caller_limits.map(|_| "serve_callers"));
        Encryption::new(self.tls.is_some(), &self.listen, self.given_address(), &self.seeds())
            .protecting(open_setting.filter(|_| !self.trusts_network))
    }

    pub(super) fn own_metadata(&self) -> Option<&str> {
        self.metadata.iter().rfind(|(id, _)| *id == self.id).map(|(_, text)| text.as_str())
    }
}

impl EngineSettings {
    /// Returns the time for which a start waits for its group, or for its own DNS name.
    pub(super) fn start_timeout(&self) -> Duration {
        self.election_timeout.unwrap_or_default().max(Duration::from_secs(1)) * 10
    }

    /// Returns the validated configuration of the engine and of the core.
    pub(super) fn config(&self, id: kontiki_core::NodeId) -> Result<Config, StartError> {
        let mut raft = kontiki_core::Config::new(id);
        set(&mut raft.heartbeat_interval, self.heartbeat_interval);
        set(&mut raft.election_timeout, self.election_timeout);
        raft.commit_notice_delay = COMMIT_NOTICE_DELAY;
        set(&mut raft.entry_bytes_max, self.entry_bytes_max);
        set(&mut raft.recent_bytes_max, self.recent_bytes_max);
        set(&mut raft.log_retention, self.log_retention);
        set(&mut raft.log_retention_bytes, self.log_retention_bytes);
        set(&mut raft.disk_stall_timeout, self.disk_stall_timeout);
        raft.lease = self.lease;
        raft.validate()?;
        if raft.entry_bytes_max > ENTRY_BYTES_MAX {
            return Err(StartError::settings(format!(
                "entry_bytes_max is {}, more than a message can carry; set it to at most \
                 {ENTRY_BYTES_MAX}, and split larger commands",
                raft.entry_bytes_max
            )));
        }
        let mut config = Config::new(raft);
        config.proposing_bytes_max = config.proposing_bytes_max.max(config.raft.entry_bytes_max);
        set(&mut config.call_timeout, self.call_timeout);
        set(&mut config.snapshot_entries, self.snapshot_entries);
        set(&mut config.snapshot_bytes, self.snapshot_bytes);
        config.has_own_snapshots = self.snapshot_entries.or(self.snapshot_bytes).is_some();
        config.log_age_max = self.log_age_max.or(config.default_log_age_max());
        config.trace = self.trace.clone();
        config.key_memory_bytes = self.key_memory_bytes;
        config.callers = self.callers;
        config.validate()?;
        Ok(config)
    }
}

fn set<T>(setting: &mut T, given: Option<T>) {
    if let Some(given) = given {
        *setting = given;
    }
}
