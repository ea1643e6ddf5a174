//! The configuration of `kontiki serve`: [`Settings`] from several sources, validated and combined
//! into a [`ServeConfig`].
//!
//! ```text
//! flags > KONTIKI_… > ETCD_… > --config-file    > defaults
//!   (flags.rs, then clap)       Settings::or      ServeConfig::resolve
//! ```
//! Sources on the left take precedence. Only [`ServeConfig::resolve`] creates a [`ServeConfig`], so
//! its values are always valid. This module does not open sockets or access the data directory.

mod auth_token;
mod checks;
mod client_tls;
mod error;
mod features;
mod file;
mod flags;
mod identity;
mod ignored;
mod initial;
mod list;
mod period;
mod settings;
mod tls;
mod yaml;

use std::path::PathBuf;
use std::time::Duration;

use kontiki::{NodeId, PeerTls};
use kontiki_tls::Protocol;

pub(crate) use auth_token::is_symmetric;
pub use auth_token::{AuthToken, JwtOptions};
use checks::{
    Urls, audit, auto_compaction, check_http_urls, check_ports_differ, corruption_checks, count,
    hosts, lease_reads, listen_urls, log_level, log_outputs, notify_interval, origins, size,
    stall_timeout, timing, unused_peer_names,
};
use client_tls::client_tls;
use features::Features;
use initial::find_self;

pub(crate) use checks::{ANY, check_name};
pub use client_tls::ClientTls;
pub use error::ConfigError;
pub use flags::{
    ETCD_PREFIX, FlagError, Translated, etcd_variable, is_ignored_variable, long_names, translate,
};
pub use identity::{cluster_id, member_id, restored_cluster_id};
pub use initial::InitialCluster;
pub use kontiki_client::{HttpUrl, ServerUrl, UrlError};
pub use list::{MemberList, UrlList, WordList};
pub use period::{Period, PeriodError};
pub use settings::{ClusterState, CompactionMode, LogFormat, MetricsDetail, Settings};

/// The default client port, as in etcd.
pub const CLIENT_PORT: u16 = 2379;
/// The default peer port, as in etcd.
pub const PEER_PORT: u16 = 2380;
/// The minimum number of heartbeat intervals in an election timeout, as in etcd.
pub const HEARTBEATS_PER_ELECTION_MIN: u64 = 5;
/// The maximum election timeout in milliseconds, as in etcd.
pub const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// The upper limit for `--max-request-bytes`. A request must fit into one log entry.
pub const MAX_REQUEST_BYTES_MAX: u64 = 7 << 20;

const QUOTA_BACKEND_BYTES: u64 = 2 << 30;

/// A member of the initial cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member id, derived from the peer URLs and the cluster token.
    pub id: NodeId,
    /// The `--name` of the member.
    pub name: String,
    /// The peer URLs of the member.
    pub peer_urls: Vec<HttpUrl>,
}

/// Parameters of the leader lease, under which the leader serves linearizable reads by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseReads {
    /// The maximum clock drift, in parts per million.
    pub clock_error_ppm: u32,
    /// The safety margin by which the lease is shortened in addition.
    pub margin: Duration,
}

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Keeps the revisions of this time span.
    Periodic(Duration),
    /// Keeps this number of revisions.
    Revisions(i64),
}

/// The occasions on which the members compare their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CorruptionChecks {
    /// Before this node serves clients.
    pub at_start: bool,
    /// At this interval. `None`: disabled.
    pub every: Option<Duration>,
    /// After a compaction, at most once in this interval. `None`: disabled.
    pub after_compaction: Option<Duration>,
}

/// A destination of log lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file, to which lines are appended.
    File(PathBuf),
}

/// The log of the requests of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// The destination of the lines.
    pub output: LogOutput,
    /// Whether reads are logged too.
    pub has_reads: bool,
}

/// A valid configuration.
///
/// This node need not be in `initial_cluster` once it has a log; see
/// [`initial_id`](Self::initial_id).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServeConfig {
    /// The name of this member, unique in the cluster.
    pub name: String,
    /// The directory of the log and the data.
    pub data_dir: PathBuf,
    /// The URLs to listen on for clients.
    pub listen_client_urls: Vec<ServerUrl>,
    /// The URLs that serve only HTTP requests. If there are any, `listen_client_urls` serve only
    /// gRPC requests.
    pub listen_client_http_urls: Vec<ServerUrl>,
    /// The client URLs in the member list.
    pub advertise_client_urls: Vec<ServerUrl>,
    /// TLS for clients. `None` if no URL for clients uses it.
    pub client_tls: Option<ClientTls>,
    /// The URLs to listen on for peers.
    pub listen_peer_urls: Vec<HttpUrl>,
    /// The URLs at which peers reach this node.
    pub initial_advertise_peer_urls: Vec<HttpUrl>,
    /// The initial members including this one, ordered by id.
    pub initial_cluster: Vec<Member>,
    /// Whether this node starts a new cluster or joins an existing one.
    pub initial_cluster_state: ClusterState,
    /// The token that distinguishes clusters with the same URLs.
    pub initial_cluster_token: String,
    /// The id of a new cluster with these initial members.
    pub initial_cluster_id: u64,
    /// The certificates for connections between members. `None`: all of them are unencrypted.
    pub peer_tls: Option<PeerTls>,
    /// The accepted TLS versions and cipher suites.
    pub tls_protocol: Protocol,
    /// The validity of generated certificates, in years.
    pub self_signed_cert_validity: u32,
    /// The interval between heartbeats of the leader.
    pub heartbeat_interval: Duration,
    /// The minimum time without a leader before a node starts an election. The actual time is
    /// random and at most twice as long.
    pub election_timeout: Duration,
    /// The number of applied entries between snapshots.
    pub snapshot_count: u64,
    /// The number of log bytes between snapshots.
    pub snapshot_bytes: u64,
    /// The time for which log entries that a snapshot covers are kept for slow followers.
    pub log_retention: Duration,
    /// The maximum log size that `log_retention` keeps.
    pub log_retention_bytes: u64,
    /// The maximum rate for sending snapshots. `None`: unlimited.
    pub snapshot_bytes_per_second: Option<u64>,
    /// The leadership priority. `None` keeps the current one.
    pub priority: Option<u8>,
    /// The leader lease for linearizable reads. `None`: disabled.
    pub lease_reads: Option<LeaseReads>,
    /// The interval for saving the remaining time of client leases.
    pub lease_checkpoint_interval: Duration,
    /// The duration after which a log write counts as stalled.
    pub disk_stall_timeout: Duration,
    /// The data directory was put back from a copy. Applies to one start, so no file can set it.
    pub is_restored: bool,
    /// Whether membership changes that leave no quorum of live voters are rejected.
    pub strict_reconfig_check: bool,
    /// The data size above which writes are rejected. `None`: unlimited.
    pub quota_backend_bytes: Option<u64>,
    /// The comparison of the data of all members.
    pub corruption_checks: CorruptionChecks,
    /// The maximum size of a client request.
    pub max_request_bytes: usize,
    /// The maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The interval between progress notifications of idle watches.
    pub watch_progress_notify_interval: Duration,
    /// The maximum number of concurrent requests per client connection. `None`: unlimited.
    pub max_concurrent_streams: Option<u32>,
    /// The idle time after which the server pings a client connection, and the time to wait for the
    /// response. `None`: no pings.
    pub keepalive: Option<(Duration, Duration)>,
    /// The origins that may use the HTTP API from a browser.
    pub cors: Vec<String>,
    /// The host names that are accepted in requests to the HTTP API.
    pub host_whitelist: Vec<String>,
    /// The kind of the tokens that users get when they log in.
    pub auth_token: AuthToken,
    /// The time after which a simple token expires without use.
    pub auth_token_ttl: Duration,
    /// The automatic compaction. `None`: disabled.
    pub auto_compaction: Option<AutoCompaction>,
    /// The log level, or a filter with levels per module.
    pub log_level: String,
    /// The log format.
    pub log_format: LogFormat,
    /// The detail of the metrics.
    pub metrics: MetricsDetail,
    /// Additional URLs that serve `/metrics` and `/health`.
    pub listen_metrics_urls: Vec<ServerUrl>,
    /// The log outputs.
    pub log_outputs: Vec<LogOutput>,
    /// The log of the requests of clients. `None`: disabled.
    pub audit: Option<AuditConfig>,
    /// The file to which every consensus step is written.
    pub trace: Option<PathBuf>,
    /// Warnings about settings that are ignored or adjusted, to be logged at startup.
    pub warnings: Vec<String>,
}

impl ServeConfig {
    /// Validates the settings and fills in defaults.
    ///
    /// # Errors
    /// Fails with the first invalid setting.
    ///
    /// ```
    /// use kontiki_server::config::{ServeConfig, Settings};
    ///
    /// let config = ServeConfig::resolve(Settings::default())?;
    /// assert_eq!(config.listen_client_urls[0].to_string(), "http://localhost:2379");
    /// # Ok::<(), kontiki_server::config::ConfigError>(())
    /// ```
    pub fn resolve(settings: Settings) -> Result<Self, ConfigError> {
        let tls_protocol = tls::protocol(&settings)?;
        let self_signed_cert_validity = tls::validity_years(&settings)?;
        let (heartbeat_interval, election_timeout) =
            timing(settings.heartbeat_interval, settings.election_timeout)?;
        let lease_reads = lease_reads(&settings, election_timeout)?;
        let listen_client_http_urls =
            listen_urls("listen-client-http-urls", settings.listen_client_http_urls.clone())?;
        let listen_metrics_urls =
            listen_urls("listen-metrics-urls", settings.listen_metrics_urls.clone())?;
        let mut warnings = settings.warnings.clone();
        let client = Urls::resolve(
            ["listen-client-urls", "advertise-client-urls"],
            settings.listen_client_urls.clone(),
            settings.advertise_client_urls.clone(),
            CLIENT_PORT,
        )?;
        check_http_urls(&listen_client_http_urls, &client.listen)?;
        let listening = [&client.listen, &listen_client_http_urls, &listen_metrics_urls];
        let listening: Vec<&ServerUrl> = listening.into_iter().flatten().collect();
        let client_tls = client_tls(&settings, &listening, &mut warnings)?;
        let InitialCluster { name, data_dir, members, token, peer } =
            InitialCluster::resolve(&settings)?;
        check_ports_differ(&client.listen, &peer.listen)?;
        if let Err(error) = client.check_advertised("advertise-client-urls") {
            warnings.push(error.to_string());
        }

        let features = Features::parse(settings.feature_gates.clone(), &mut warnings)?;
        let others = members.iter().flat_map(|member| &member.peer_urls);
        let peer_tls = tls::peer_tls(&settings, &tls_protocol, &peer, others, &mut warnings)?;
        if peer_tls.is_none() {
            warnings.extend(unused_peer_names(&settings));
        }
        Ok(Self {
            name,
            data_dir,
            listen_client_urls: client.listen,
            listen_client_http_urls,
            advertise_client_urls: client.advertise,
            client_tls,
            listen_peer_urls: peer.listen,
            initial_advertise_peer_urls: peer.advertise,
            initial_cluster_id: cluster_id(members.iter().map(|member| member.id)),
            initial_cluster: members,
            initial_cluster_state: settings.initial_cluster_state.unwrap_or_default(),
            initial_cluster_token: token,
            peer_tls,
            tls_protocol,
            self_signed_cert_validity,
            lease_reads,
            is_restored: false,
            lease_checkpoint_interval: Duration::from_millis(size(
                "lease-checkpoint-interval",
                settings.lease_checkpoint_interval,
                300_000,
                u64::from(u32::MAX),
            )?),
            disk_stall_timeout: stall_timeout(settings.disk_stall_timeout, heartbeat_interval)?,
            heartbeat_interval,
            election_timeout,
            // As in etcd, zero selects the default.
            snapshot_count: match settings.snapshot_count {
                None | Some(0) => 100_000,
                Some(count) => count,
            },
            snapshot_bytes: size("snapshot-bytes", settings.snapshot_bytes, 64 << 20, u64::MAX)?,
            log_retention: Duration::from_millis(settings.log_retention.unwrap_or(60_000)),
            log_retention_bytes: settings.log_retention_bytes.unwrap_or(512 << 20),
            snapshot_bytes_per_second: settings
                .snapshot_bytes_per_second
                .map(|bytes| size("snapshot-bytes-per-second", Some(bytes), 0, u64::MAX))
                .transpose()?,
            priority: settings.priority,
            strict_reconfig_check: settings.strict_reconfig_check.unwrap_or(true),
            // As in etcd, zero selects the default, and a negative number disables the quota.
            quota_backend_bytes: match settings.quota_backend_bytes {
                None | Some(0) => Some(QUOTA_BACKEND_BYTES),
                Some(bytes) => u64::try_from(bytes).ok(),
            },
            corruption_checks: corruption_checks(
                features,
                [settings.initial_corrupt_check, settings.compact_hash_check],
                settings.corrupt_check_time,
                settings.compact_hash_check_time,
            ),
            max_request_bytes: count(
                "max-request-bytes",
                limit_request_bytes(settings.max_request_bytes, &mut warnings),
                3 << 19,
                MAX_REQUEST_BYTES_MAX,
            )?,
            max_txn_ops: count("max-txn-ops", settings.max_txn_ops, 128, u64::from(u32::MAX))?,
            watch_progress_notify_interval: notify_interval(
                settings.watch_progress_notify_interval,
            ),
            // As in etcd, zero is no limit.
            max_concurrent_streams: settings.max_concurrent_streams.filter(|max| *max > 0),
            keepalive: keepalive(settings.grpc_keepalive_interval, settings.grpc_keepalive_timeout),
            cors: origins(settings.cors)?,
            host_whitelist: hosts(settings.host_whitelist)?,
            auth_token: settings.auth_token.unwrap_or_default(),
            // As in etcd, zero selects the default.
            auth_token_ttl: Duration::from_secs(match settings.auth_token_ttl {
                None | Some(0) => 300,
                Some(seconds) => seconds,
            }),
            auto_compaction: auto_compaction(
                settings.auto_compaction_mode.unwrap_or_default(),
                settings.auto_compaction_retention,
            )?,
            log_level: log_level(settings.log_level)?,
            log_format: settings.log_format.unwrap_or_default(),
            metrics: settings.metrics.unwrap_or_default(),
            listen_metrics_urls,
            log_outputs: log_outputs(settings.log_outputs)?,
            audit: audit(settings.audit_log, settings.audit_log_reads)?,
            trace: settings.trace,
            warnings,
        })
    }

    /// Returns the id of this node in `initial_cluster`. It only applies while the node has no log,
    /// because the log contains the permanent id.
    ///
    /// # Errors
    /// Fails if this node is not an initial member, if its peer URLs differ, or if it joins a
    /// cluster without other members.
    pub fn initial_id(&self) -> Result<NodeId, ConfigError> {
        let id = find_self(&self.initial_cluster, &self.name, &self.initial_advertise_peer_urls)?;
        let is_single = self.initial_cluster.len() == 1;
        if self.initial_cluster_state == ClusterState::Existing && is_single {
            return Err(ConfigError::NoOtherMember);
        }
        Ok(id)
    }

    /// Returns settings that resolve to this configuration, including all defaults.
    pub fn to_settings(&self) -> Settings {
        let member = |member: &Member| {
            let name = member.name.clone();
            let pair = move |url: &HttpUrl| (name.clone(), url.clone());
            member.peer_urls.iter().map(pair).collect::<Vec<_>>()
        };
        let ms = |time: Duration| Some(time.as_millis() as u64);
        let some = |urls: &[ServerUrl]| (!urls.is_empty()).then(|| UrlList(urls.to_vec()));
        let mut settings = Settings {
            name: Some(self.name.clone()),
            data_dir: Some(self.data_dir.clone()),
            listen_client_urls: some(&self.listen_client_urls),
            listen_client_http_urls: some(&self.listen_client_http_urls),
            advertise_client_urls: some(&self.advertise_client_urls),
            listen_peer_urls: Some(UrlList(self.listen_peer_urls.clone())),
            initial_advertise_peer_urls: Some(UrlList(self.initial_advertise_peer_urls.clone())),
            initial_cluster: Some(MemberList(
                self.initial_cluster.iter().flat_map(member).collect(),
            )),
            initial_cluster_state: Some(self.initial_cluster_state),
            initial_cluster_token: Some(self.initial_cluster_token.clone()),
            heartbeat_interval: ms(self.heartbeat_interval),
            election_timeout: ms(self.election_timeout),
            snapshot_count: Some(self.snapshot_count),
            snapshot_bytes: Some(self.snapshot_bytes),
            log_retention: ms(self.log_retention),
            log_retention_bytes: Some(self.log_retention_bytes),
            snapshot_bytes_per_second: self.snapshot_bytes_per_second,
            priority: self.priority,
            lease_reads: Some(self.lease_reads.is_some()),
            lease_clock_error: self.lease_reads.map(|lease| lease.clock_error_ppm),
            lease_margin: self.lease_reads.and_then(|lease| ms(lease.margin)),
            lease_checkpoint_interval: ms(self.lease_checkpoint_interval),
            disk_stall_timeout: ms(self.disk_stall_timeout),
            strict_reconfig_check: Some(self.strict_reconfig_check),
            quota_backend_bytes: Some(
                self.quota_backend_bytes
                    .map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)),
            ),
            initial_corrupt_check: Some(self.corruption_checks.at_start),
            corrupt_check_time: Some(Period(self.corruption_checks.every.unwrap_or_default())),
            compact_hash_check: Some(self.corruption_checks.after_compaction.is_some()),
            compact_hash_check_time: self.corruption_checks.after_compaction.map(Period),
            feature_gates: None,
            max_request_bytes: Some(self.max_request_bytes as u64),
            max_txn_ops: Some(self.max_txn_ops as u64),
            watch_progress_notify_interval: Some(Period(self.watch_progress_notify_interval)),
            max_concurrent_streams: self.max_concurrent_streams,
            grpc_keepalive_interval: Some(Period(
                self.keepalive.map_or(Duration::ZERO, |(interval, _)| interval),
            )),
            grpc_keepalive_timeout: self.keepalive.map(|(_, timeout)| Period(timeout)),
            cors: Some(WordList(self.cors.clone())),
            host_whitelist: Some(WordList(self.host_whitelist.clone())),
            auth_token: Some(self.auth_token.clone()),
            auth_token_ttl: Some(self.auth_token_ttl.as_secs()),
            auto_compaction_mode: Some(match self.auto_compaction {
                Some(AutoCompaction::Revisions(_)) => CompactionMode::Revision,
                Some(AutoCompaction::Periodic(_)) | None => CompactionMode::Periodic,
            }),
            auto_compaction_retention: Some(match self.auto_compaction {
                Some(AutoCompaction::Revisions(count)) => count.to_string(),
                Some(AutoCompaction::Periodic(time)) => Period(time).to_string(),
                None => "0".to_owned(),
            }),
            log_level: Some(self.log_level.clone()),
            log_format: Some(self.log_format),
            metrics: Some(self.metrics),
            listen_metrics_urls: some(&self.listen_metrics_urls),
            log_outputs: Some(WordList(self.log_outputs.iter().map(LogOutput::word).collect())),
            audit_log: self.audit.as_ref().map(|audit| audit.output.word()),
            audit_log_reads: self.audit.as_ref().map(|audit| audit.has_reads),
            trace: self.trace.clone(),
            self_signed_cert_validity: Some(self.self_signed_cert_validity),
            ..tls::to_settings(&self.tls_protocol, self.peer_tls.as_ref())
        };
        if let Some(tls) = &self.client_tls {
            tls.write(&mut settings);
        }
        settings
    }
}

impl LogOutput {
    pub(crate) fn word(&self) -> String {
        match self {
            Self::Stderr => "stderr".to_owned(),
            Self::Stdout => "stdout".to_owned(),
            Self::File(path) => path.display().to_string(),
        }
    }
}

/// Reduces `--max-request-bytes` to the size of a log entry, with a warning. etcd accepts larger
/// values, so they are not an error.
fn limit_request_bytes(bytes: Option<u64>, warnings: &mut Vec<String>) -> Option<u64> {
    let max = MAX_REQUEST_BYTES_MAX;
    if bytes.is_some_and(|bytes| bytes > max) {
        warnings.push(format!("max-request-bytes is reduced to {max}, the limit of a log entry"));
    }
    bytes.map(|bytes| bytes.min(max))
}

/// Returns the keepalive settings with etcd's defaults. Zero for either disables pings.
fn keepalive(interval: Option<Period>, timeout: Option<Period>) -> Option<(Duration, Duration)> {
    let interval = interval.map_or(Duration::from_secs(2 * 3600), |Period(time)| time);
    let timeout = timeout.map_or(Duration::from_secs(20), |Period(time)| time);
    (!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout))
}

#[cfg(test)]
mod tests;
