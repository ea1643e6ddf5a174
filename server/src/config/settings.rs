//! The settings of `kontiki serve` before defaults and validation. Every setting is optional.

use std::path::PathBuf;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::{AuthToken, MemberList, Period, ServerUrl, UrlList, WordList};

/// Settings from flags, environment variables or a file. They have etcd's names where the meaning
/// is the same.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Settings {
    /// Name of this member, unique in the cluster [default: default]
    #[arg(long, env = "KONTIKI_NAME", value_name = "NAME")]
    pub name: Option<String>,

    /// Directory for the log and the data [default: ${name}.kontiki]
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// URLs to listen on for clients, comma-separated [default: http://localhost:2379]
    #[arg(long, env = "KONTIKI_LISTEN_CLIENT_URLS", value_name = "URLS")]
    pub listen_client_urls: Option<UrlList<ServerUrl>>,

    /// URLs that serve HTTP requests only; --listen-client-urls then serves gRPC only [default: none]
    #[arg(long, env = "KONTIKI_LISTEN_CLIENT_HTTP_URLS", value_name = "URLS")]
    pub listen_client_http_urls: Option<UrlList<ServerUrl>>,

    /// Client URLs to announce in the member list [default: --listen-client-urls]
    #[arg(long, env = "KONTIKI_ADVERTISE_CLIENT_URLS", value_name = "URLS")]
    pub advertise_client_urls: Option<UrlList<ServerUrl>>,

    /// Certificate for https:// URLs of clients and metrics, in PEM format [default: none]
    #[arg(long, env = "KONTIKI_CERT_FILE", value_name = "FILE")]
    pub cert_file: Option<String>,

    /// Private key of --cert-file, in PEM format [default: none]
    #[arg(long, env = "KONTIKI_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<String>,

    /// Certificate for the client port of a leader of an older release [default: --cert-file]
    #[arg(long, env = "KONTIKI_CLIENT_CERT_FILE", value_name = "FILE")]
    pub client_cert_file: Option<String>,

    /// Private key of --client-cert-file, in PEM format [default: --key-file]
    #[arg(long, env = "KONTIKI_CLIENT_KEY_FILE", value_name = "FILE")]
    pub client_key_file: Option<String>,

    /// Generate a self-signed certificate for https:// URLs of clients [default: false]
    #[arg(long, env = "KONTIKI_AUTO_TLS", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub auto_tls: Option<bool>,

    /// Authorities of client certificates, in PEM format; clients then need one [default: none]
    #[arg(long, env = "KONTIKI_TRUSTED_CA_FILE", value_name = "FILE")]
    pub trusted_ca_file: Option<String>,

    /// Use the common name of client certificates as user name [default: false]
    #[arg(long, env = "KONTIKI_CLIENT_CERT_AUTH", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub client_cert_auth: Option<bool>,

    /// Revoked client certificates, in PEM or DER format [default: none]
    #[arg(long, env = "KONTIKI_CLIENT_CRL_FILE", value_name = "FILE")]
    pub client_crl_file: Option<String>,

    /// Common names, one of which a client certificate must have [default: any]
    #[arg(long, env = "KONTIKI_CLIENT_CERT_ALLOWED_CN", value_name = "NAMES")]
    pub client_cert_allowed_cn: Option<WordList>,

    /// Host names, one of which a client certificate must have [default: any]
    #[arg(long, env = "KONTIKI_CLIENT_CERT_ALLOWED_HOSTNAME", value_name = "NAMES")]
    pub client_cert_allowed_hostname: Option<WordList>,

    /// URLs to listen on for other members, comma-separated [default: http://localhost:2380]
    #[arg(long, env = "KONTIKI_LISTEN_PEER_URLS", value_name = "URLS")]
    pub listen_peer_urls: Option<UrlList>,

    /// Peer URLs at which the other members reach this one [default: --listen-peer-urls]
    #[arg(long, env = "KONTIKI_INITIAL_ADVERTISE_PEER_URLS", value_name = "URLS")]
    pub initial_advertise_peer_urls: Option<UrlList>,

    /// Initial members as NAME=URL,NAME=URL; identical on every member [default: this member only]
    #[arg(long, env = "KONTIKI_INITIAL_CLUSTER", value_name = "MEMBERS")]
    pub initial_cluster: Option<MemberList>,

    /// new: create a cluster; existing: join one to which this member was added [default: new]
    #[arg(
        long,
        env = "KONTIKI_INITIAL_CLUSTER_STATE",
        value_name = "STATE",
        hide_possible_values = true
    )]
    pub initial_cluster_state: Option<ClusterState>,

    /// Token that distinguishes clusters with the same URLs [default: etcd-cluster]
    #[arg(long, env = "KONTIKI_INITIAL_CLUSTER_TOKEN", value_name = "TEXT")]
    pub initial_cluster_token: Option<String>,

    /// Certificate of this member for connections between members [default: none]
    #[arg(long, env = "KONTIKI_PEER_CERT_FILE", value_name = "FILE")]
    pub peer_cert_file: Option<String>,

    /// Private key of --peer-cert-file
    #[arg(long, env = "KONTIKI_PEER_KEY_FILE", value_name = "FILE")]
    pub peer_key_file: Option<String>,

    /// Certificates of the authorities that sign the certificates of members
    #[arg(long, env = "KONTIKI_PEER_TRUSTED_CA_FILE", value_name = "FILE")]
    pub peer_trusted_ca_file: Option<String>,

    /// Require certificates of other members; always in force with --peer-cert-file
    #[arg(long, env = "KONTIKI_PEER_CLIENT_CERT_AUTH", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub peer_client_cert_auth: Option<bool>,

    /// List of revoked certificates of members [default: none]
    #[arg(long, env = "KONTIKI_PEER_CRL_FILE", value_name = "FILE")]
    pub peer_crl_file: Option<String>,

    /// Certificate for connections that this member opens [default: --peer-cert-file]
    #[arg(long, env = "KONTIKI_PEER_CLIENT_CERT_FILE", value_name = "FILE")]
    pub peer_client_cert_file: Option<String>,

    /// Private key of --peer-client-cert-file
    #[arg(long, env = "KONTIKI_PEER_CLIENT_KEY_FILE", value_name = "FILE")]
    pub peer_client_key_file: Option<String>,

    /// Encrypt connections between members with generated certificates, which nobody verifies; for
    /// trials only [default: false]
    #[arg(long, env = "KONTIKI_PEER_AUTO_TLS", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub peer_auto_tls: Option<bool>,

    /// Accept only members whose certificate has one of these common names, comma-separated
    /// [default: any]
    #[arg(long, env = "KONTIKI_PEER_CERT_ALLOWED_CN", value_name = "NAMES")]
    pub peer_cert_allowed_cn: Option<WordList>,

    /// Accept only members whose certificate is valid for one of these hosts, comma-separated
    /// [default: any]
    #[arg(long, env = "KONTIKI_PEER_CERT_ALLOWED_HOSTNAME", value_name = "HOSTS")]
    pub peer_cert_allowed_hostname: Option<WordList>,

    /// Accept connections from members whose certificate names neither their id nor their host
    /// [default: false]
    #[arg(
        long,
        visible_alias = "experimental-peer-skip-client-san-verification",
        env = "KONTIKI_PEER_SKIP_CLIENT_SAN_VERIFICATION",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    #[serde(alias = "experimental-peer-skip-client-san-verification")]
    pub peer_skip_client_san_verification: Option<bool>,

    /// Validity of generated certificates, in years [default: 1]
    #[arg(long, env = "KONTIKI_SELF_SIGNED_CERT_VALIDITY", value_name = "YEARS")]
    pub self_signed_cert_validity: Option<u32>,

    /// Accepted cipher suites of TLS 1.2, comma-separated [default: all that are secure]
    #[arg(long, env = "KONTIKI_CIPHER_SUITES", value_name = "SUITES")]
    pub cipher_suites: Option<WordList>,

    /// Lowest accepted TLS version: TLS1.2 or TLS1.3 [default: TLS1.2]
    #[arg(long, env = "KONTIKI_TLS_MIN_VERSION", value_name = "VERSION")]
    pub tls_min_version: Option<String>,

    /// Highest accepted TLS version: TLS1.2 or TLS1.3 [default: TLS1.3]
    #[arg(long, env = "KONTIKI_TLS_MAX_VERSION", value_name = "VERSION")]
    pub tls_max_version: Option<String>,

    /// Interval between heartbeats of the leader, in milliseconds [default: 100]
    #[arg(long, env = "KONTIKI_HEARTBEAT_INTERVAL", value_name = "MS")]
    pub heartbeat_interval: Option<u64>,

    /// Silence after which a leader is replaced at the latest, in milliseconds; usually half of it suffices [default: 1000]
    #[arg(long, env = "KONTIKI_ELECTION_TIMEOUT", value_name = "MS")]
    pub election_timeout: Option<u64>,

    /// Number of applied entries between snapshots [default: 100000]
    #[arg(long, env = "KONTIKI_SNAPSHOT_COUNT", value_name = "N")]
    pub snapshot_count: Option<u64>,

    /// Log size between snapshots, in bytes [default: 67108864]
    #[arg(long, env = "KONTIKI_SNAPSHOT_BYTES", value_name = "BYTES")]
    pub snapshot_bytes: Option<u64>,

    /// Time to keep log entries for slow followers, in milliseconds [default: 60000]
    #[arg(long, env = "KONTIKI_LOG_RETENTION", value_name = "MS")]
    pub log_retention: Option<u64>,

    /// Maximum log size to keep for slow followers, in bytes [default: 536870912]
    #[arg(long, env = "KONTIKI_LOG_RETENTION_BYTES", value_name = "BYTES")]
    pub log_retention_bytes: Option<u64>,

    /// Maximum rate for sending snapshots, in bytes per second [default: unlimited]
    #[arg(long, env = "KONTIKI_SNAPSHOT_BYTES_PER_SECOND", value_name = "BYTES")]
    pub snapshot_bytes_per_second: Option<u64>,

    /// Leadership priority; the up-to-date member with the highest one leads [default: unchanged]
    #[arg(long, env = "KONTIKI_PRIORITY", value_name = "0-255")]
    pub priority: Option<u8>,

    /// Serve linearizable reads under a leader lease, without a quorum round trip; relies on clocks,
    /// and must be set alike on all members [default: false]
    #[arg(long, env = "KONTIKI_LEASE_READS", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub lease_reads: Option<bool>,

    /// Maximum clock drift for leader leases, in parts per million [default: 1000]
    #[arg(long, env = "KONTIKI_LEASE_CLOCK_ERROR", value_name = "PPM")]
    pub lease_clock_error: Option<u32>,

    /// Safety margin of leader leases, in milliseconds [default: 5 % of --election-timeout]
    #[arg(long, env = "KONTIKI_LEASE_MARGIN", value_name = "MS")]
    pub lease_margin: Option<u64>,

    /// Interval for saving the remaining time of client leases, in milliseconds [default: 300000]
    #[arg(long, env = "KONTIKI_LEASE_CHECKPOINT_INTERVAL", value_name = "MS")]
    pub lease_checkpoint_interval: Option<u64>,

    /// Disk write time after which a leader steps down, in milliseconds [default: 3000]
    #[arg(long, env = "KONTIKI_DISK_STALL_TIMEOUT", value_name = "MS")]
    pub disk_stall_timeout: Option<u64>,

    /// Reject membership changes that would leave no quorum of live voters [default: true]
    #[arg(long, env = "KONTIKI_STRICT_RECONFIG_CHECK", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub strict_reconfig_check: Option<bool>,

    /// Data size above which writes are rejected, in bytes; 0 selects the default, a negative
    /// number disables the quota [default: 2147483648]
    #[arg(
        long,
        env = "KONTIKI_QUOTA_BACKEND_BYTES",
        value_name = "BYTES",
        allow_negative_numbers = true
    )]
    pub quota_backend_bytes: Option<i64>,

    /// Compare the data with the other members before serving clients, and refuse to start if it
    /// differs [default: false]
    #[arg(
        long,
        visible_alias = "experimental-initial-corrupt-check",
        env = "KONTIKI_INITIAL_CORRUPT_CHECK",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    #[serde(alias = "experimental-initial-corrupt-check")]
    pub initial_corrupt_check: Option<bool>,

    /// Interval for comparing the data of all members, such as 4h; 0 disables it [default: 0]
    #[arg(
        long,
        visible_alias = "experimental-corrupt-check-time",
        env = "KONTIKI_CORRUPT_CHECK_TIME",
        value_name = "TIME"
    )]
    #[serde(alias = "experimental-corrupt-check-time")]
    pub corrupt_check_time: Option<Period>,

    /// Compare the data of all members after each compaction [default: false]
    #[arg(
        long,
        visible_alias = "experimental-compact-hash-check-enabled",
        env = "KONTIKI_COMPACT_HASH_CHECK",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    #[serde(alias = "experimental-compact-hash-check-enabled")]
    pub compact_hash_check: Option<bool>,

    /// Interval for checking whether there was a compaction [default: 1m]
    #[arg(
        long,
        visible_alias = "experimental-compact-hash-check-time",
        env = "KONTIKI_COMPACT_HASH_CHECK_TIME",
        value_name = "TIME"
    )]
    #[serde(alias = "experimental-compact-hash-check-time")]
    pub compact_hash_check_time: Option<Period>,

    /// etcd's names for optional features: InitialCorruptCheck=true,CompactHashCheck=true
    /// [default: none]
    #[arg(long, env = "KONTIKI_FEATURE_GATES", value_name = "GATES")]
    pub feature_gates: Option<WordList>,

    /// Maximum size of a client request, in bytes [default: 1572864]
    #[arg(long, env = "KONTIKI_MAX_REQUEST_BYTES", value_name = "BYTES")]
    pub max_request_bytes: Option<u64>,

    /// Maximum number of operations in a transaction [default: 128]
    #[arg(long, env = "KONTIKI_MAX_TXN_OPS", value_name = "N")]
    pub max_txn_ops: Option<u64>,

    /// Interval between progress notifications of idle watches, such as 10m or 500ms [default: 10m]
    #[arg(
        long,
        visible_alias = "experimental-watch-progress-notify-interval",
        env = "KONTIKI_WATCH_PROGRESS_NOTIFY_INTERVAL",
        value_name = "TIME"
    )]
    #[serde(alias = "experimental-watch-progress-notify-interval")]
    pub watch_progress_notify_interval: Option<Period>,

    /// Maximum number of concurrent requests per client connection [default: unlimited]
    #[arg(long, env = "KONTIKI_MAX_CONCURRENT_STREAMS", value_name = "N")]
    pub max_concurrent_streams: Option<u32>,

    /// Idle time after which the server pings a client; 0 disables pings [default: 2h]
    #[arg(long, env = "KONTIKI_GRPC_KEEPALIVE_INTERVAL", value_name = "TIME")]
    pub grpc_keepalive_interval: Option<Period>,

    /// Time to wait for the response to a ping before closing the connection [default: 20s]
    #[arg(long, env = "KONTIKI_GRPC_KEEPALIVE_TIMEOUT", value_name = "TIME")]
    pub grpc_keepalive_timeout: Option<Period>,

    /// Origins that may use the HTTP API from browsers, comma-separated; * is any [default: none]
    #[arg(long, env = "KONTIKI_CORS", value_name = "ORIGINS")]
    pub cors: Option<WordList>,

    /// Host names accepted in requests to the HTTP API, comma-separated; * accepts all [default: *]
    #[arg(long, env = "KONTIKI_HOST_WHITELIST", value_name = "HOSTS")]
    pub host_whitelist: Option<WordList>,

    /// Tokens of users: simple, or jwt,sign-method=…,priv-key=FILE,pub-key=FILE,ttl=… [default:
    /// simple]
    #[arg(long, env = "KONTIKI_AUTH_TOKEN", value_name = "KIND")]
    pub auth_token: Option<AuthToken>,

    /// Time after which a simple token expires without use, in seconds [default: 300]
    #[arg(long, env = "KONTIKI_AUTH_TOKEN_TTL", value_name = "SECONDS")]
    pub auth_token_ttl: Option<u64>,

    /// Keep history by time (periodic) or by number of revisions (revision) [default: periodic]
    #[arg(
        long,
        env = "KONTIKI_AUTO_COMPACTION_MODE",
        value_name = "MODE",
        hide_possible_values = true
    )]
    pub auto_compaction_mode: Option<CompactionMode>,

    /// History to keep: hours, a duration such as 5m, or revisions; 0 keeps all [default: 0]
    #[arg(long, env = "KONTIKI_AUTO_COMPACTION_RETENTION", value_name = "TIME|N")]
    pub auto_compaction_retention: Option<String>,

    /// Log level: error, warn, info, debug or trace; or a filter: info,h2=debug [default: info]
    #[arg(long, env = "KONTIKI_LOG_LEVEL", value_name = "FILTER")]
    pub log_level: Option<String>,

    /// Log format: human or json [default: human]
    #[arg(long, env = "KONTIKI_LOG_FORMAT", value_name = "FORMAT", hide_possible_values = true)]
    pub log_format: Option<LogFormat>,

    /// Metrics detail: basic, or extensive with latencies per gRPC method [default: basic]
    #[arg(long, env = "KONTIKI_METRICS", value_name = "DETAIL", hide_possible_values = true)]
    pub metrics: Option<MetricsDetail>,

    /// Additional URLs that serve /metrics and /health, comma-separated [default: none]
    #[arg(long, env = "KONTIKI_LISTEN_METRICS_URLS", value_name = "URLS")]
    pub listen_metrics_urls: Option<UrlList<ServerUrl>>,

    /// Log outputs: stderr, stdout or file names, comma-separated [default: stderr]
    #[arg(long, env = "KONTIKI_LOG_OUTPUTS", value_name = "OUTPUTS")]
    pub log_outputs: Option<WordList>,

    /// Log of the requests that change something or are refused, as lines of JSON: stdout, stderr or a
    /// file name [default: none]
    #[arg(long, env = "KONTIKI_AUDIT_LOG", value_name = "OUTPUT")]
    pub audit_log: Option<String>,

    /// Add reads and renewals of leases to --audit-log [default: false]
    #[arg(long, env = "KONTIKI_AUDIT_LOG_READS", value_name = "BOOL", num_args = 0..=1,
        require_equals = true, default_missing_value = "true")]
    pub audit_log_reads: Option<bool>,

    /// File to which every consensus step is appended as a line of JSON [default: none]
    #[arg(long, env = "KONTIKI_TRACE", value_name = "FILE")]
    pub trace: Option<PathBuf>,

    /// Warnings about ignored settings, to be logged at startup
    #[arg(skip)]
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// The rule of automatic compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CompactionMode {
    /// Keep the history of a time span.
    #[default]
    Periodic,
    /// Keep a number of revisions.
    Revision,
}

/// Whether a node starts a new cluster or joins an existing one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterState {
    /// The cluster is new, and all its initial members start now.
    #[default]
    New,
    /// The cluster is running, and this member has been added to it.
    Existing,
}

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// One line of text per event.
    #[default]
    #[value(alias = "console")]
    #[serde(alias = "console")]
    Human,
    /// One JSON object per event.
    Json,
}

/// The detail of the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MetricsDetail {
    /// Metrics with negligible overhead.
    #[default]
    Basic,
    /// Also the latency of every gRPC method.
    Extensive,
}

impl Settings {
    /// Returns these settings, with missing ones taken from `fallback`.
    #[must_use]
    pub fn or(self, fallback: Self) -> Self {
        macro_rules! each {
            ($($field:ident),* $(,)?) => {
                Self {
                    $($field: self.$field.or(fallback.$field),)*
                    warnings: [self.warnings, fallback.warnings].concat(),
                }
            };
        }
        each!(
            name,
            data_dir,
            listen_client_urls,
            listen_client_http_urls,
            advertise_client_urls,
            cert_file,
            key_file,
            client_cert_file,
            client_key_file,
            auto_tls,
            trusted_ca_file,
            client_cert_auth,
            client_crl_file,
            client_cert_allowed_cn,
            client_cert_allowed_hostname,
            listen_peer_urls,
            initial_advertise_peer_urls,
            initial_cluster,
            initial_cluster_state,
            initial_cluster_token,
            peer_cert_file,
            peer_key_file,
            peer_trusted_ca_file,
            peer_client_cert_auth,
            peer_crl_file,
            peer_client_cert_file,
            peer_client_key_file,
            peer_auto_tls,
            peer_cert_allowed_cn,
            peer_cert_allowed_hostname,
            peer_skip_client_san_verification,
            self_signed_cert_validity,
            cipher_suites,
            tls_min_version,
            tls_max_version,
            heartbeat_interval,
            election_timeout,
            snapshot_count,
            snapshot_bytes,
            log_retention,
            log_retention_bytes,
            snapshot_bytes_per_second,
            priority,
            lease_reads,
            lease_clock_error,
            lease_margin,
            lease_checkpoint_interval,
            disk_stall_timeout,
            strict_reconfig_check,
            quota_backend_bytes,
            initial_corrupt_check,
            corrupt_check_time,
            compact_hash_check,
            compact_hash_check_time,
            feature_gates,
            max_request_bytes,
            max_txn_ops,
            watch_progress_notify_interval,
            max_concurrent_streams,
            grpc_keepalive_interval,
            grpc_keepalive_timeout,
            cors,
            host_whitelist,
            auth_token,
            auth_token_ttl,
            auto_compaction_mode,
            auto_compaction_retention,
            log_level,
            log_format,
            metrics,
            listen_metrics_urls,
            log_outputs,
            audit_log,
            audit_log_reads,
            trace,
        )
    }
}
