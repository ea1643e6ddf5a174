//! The configuration of `kontiki serve`: [`Settings`] from several sources, validated and combined
//! into a [`ServeConfig`].
//!
//! ```text
//! flags > KONTIKI_… > ETCD_… > --config-file    > defaults
//!   (flags.rs, then clap)       Settings::or      ServeConfig::resolve
//! ```
//! Sources on the left take precedence. Only [`ServeConfig::resolve`] creates a [`ServeConfig`], so
//! its values are always valid. `table.rs` declares every setting. This module does not listen on
//! sockets or access the data directory.

mod auth_token;
mod checks;
mod client_tls;
mod declare;
mod error;
mod features;
mod file;
mod flags;
mod identity;
mod ignored;
mod initial;
mod list;
mod log_level;
mod period;
mod rules;
mod table;
mod tls;
mod urls;
mod values;
mod yaml;

use std::time::Duration;

use kontiki::NodeId;

use client_tls::client_tls;
use declare::given;
use features::Features;
use initial::find_self;
use rules::ToSetting;
use table::Combined;
use urls::{Urls, check_http_urls, check_ports_differ, listen_urls};

pub use auth_token::is_symmetric;
pub use auth_token::{AuthToken, JwtOptions};
pub use checks::{check_name, default_data_dir};
pub use client_tls::ClientTls;
pub use error::ConfigError;
pub use flags::{
    ETCD_PREFIX, FlagError, Translated, etcd_variable, is_ignored_variable, long_names, translate,
};
pub use identity::{cluster_id, member_id, restored_cluster_id};
pub use initial::InitialCluster;
pub use kontiki_client::{HttpUrl, ServerUrl, UrlError};
pub use list::{MemberList, UrlList, WordList};
pub use log_level::log_filter;
pub use period::{Period, PeriodError};
pub use rules::ANY;
pub use table::{ServeConfig, Settings};
pub use urls::{are_same, bound_address};
pub use values::{
    AuditConfig, AutoCompaction, ClusterState, CompactionMode, CorruptionChecks, LeaseReads,
    LogFormat, LogOutput, Member, MetricsDetail,
};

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

impl ServeConfig {
    /// Validates the settings and fills in defaults.
    ///
    /// # Errors
    /// Fails with the first invalid setting.
    ///
    /// ```
    /// use kontiki_member::config::{ServeConfig, Settings};
    ///
    /// let config = ServeConfig::resolve(Settings::default())?;
    /// assert_eq!(config.listen_client_urls[0].to_string(), "http://localhost:2379");
    /// # Ok::<(), kontiki_member::config::ConfigError>(())
    /// ```
    pub fn resolve(settings: Settings) -> Result<Self, ConfigError> {
        let tls_protocol = tls::protocol(&settings)?;
        let (heartbeat_interval, election_timeout) = checks::timing(&settings)?;
        let listen_client_http_urls = listen_urls(given!(settings.listen_client_http_urls))?;
        let listen_metrics_urls = listen_urls(given!(settings.listen_metrics_urls))?;
        let mut warnings = settings.warnings.clone();
        let client = Urls::resolve(
            given!(settings.listen_client_urls),
            given!(settings.advertise_client_urls),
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
        let combined = Combined {
            name,
            data_dir,
            listen_client_urls: client.listen,
            advertise_client_urls: client.advertise,
            client_tls,
            listen_peer_urls: peer.listen,
            initial_advertise_peer_urls: peer.advertise,
            initial_cluster_id: cluster_id(members.iter().map(|member| member.id)),
            initial_cluster: members,
            initial_cluster_token: token,
            peer_tls,
            tls_protocol,
            heartbeat_interval,
            election_timeout,
            lease_reads: checks::lease_reads(&settings, election_timeout)?,
            disk_stall_timeout: checks::stall_timeout(&settings, heartbeat_interval)?,
            is_restored: false,
            corruption_checks: checks::corruption_checks(&settings, features),
            max_request_bytes: checks::request_bytes(&settings, &mut warnings)?,
            keepalive: checks::keepalive(&settings),
            auth_token_ttl: Duration::from_secs(given!(settings.auth_token_ttl).unless_zero()),
            auto_compaction: checks::auto_compaction(&settings)?,
            audit: checks::audit(&settings)?,
            warnings,
        };
        Self::new(&settings, combined)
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
        let mut settings = Settings {
            name: Some(self.name.clone()),
            data_dir: Some(self.data_dir.clone()),
            listen_client_urls: self.listen_client_urls.to_setting(),
            advertise_client_urls: self.advertise_client_urls.to_setting(),
            listen_peer_urls: Some(UrlList(self.listen_peer_urls.clone())),
            initial_advertise_peer_urls: Some(UrlList(self.initial_advertise_peer_urls.clone())),
            initial_cluster: Some(MemberList(
                self.initial_cluster.iter().flat_map(member).collect(),
            )),
            initial_cluster_token: Some(self.initial_cluster_token.clone()),
            heartbeat_interval: self.heartbeat_interval.to_setting(),
            election_timeout: self.election_timeout.to_setting(),
            lease_reads: Some(self.lease_reads.is_some()),
            lease_clock_error: self.lease_reads.map(|lease| lease.clock_error_ppm),
            lease_margin: self.lease_reads.and_then(|lease| lease.margin.to_setting()),
            disk_stall_timeout: self.disk_stall_timeout.to_setting(),
            initial_corrupt_check: Some(self.corruption_checks.at_start),
            corrupt_check_time: Some(Period(self.corruption_checks.every.unwrap_or_default())),
            compact_hash_check: Some(self.corruption_checks.after_compaction.is_some()),
            compact_hash_check_time: self.corruption_checks.after_compaction.map(Period),
            max_request_bytes: Some(self.max_request_bytes as u64),
            grpc_keepalive_interval: Some(Period(
                self.keepalive.map_or(Duration::ZERO, |(interval, _)| interval),
            )),
            grpc_keepalive_timeout: self.keepalive.map(|(_, timeout)| Period(timeout)),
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
            audit_log: self.audit.as_ref().map(|audit| audit.output.word()),
            audit_log_reads: self.audit.as_ref().map(|audit| audit.has_reads),
            ..self
                .checked_settings()
                .or(tls::to_settings(&self.tls_protocol, self.peer_tls.as_ref()))
        };
        if let Some(tls) = &self.client_tls {
            tls.write(&mut settings);
        }
        settings
    }
}

#[cfg(test)]
mod tests;
