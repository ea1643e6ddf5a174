//! The table of all settings of `kontiki serve`.
//!
//! ```text
//! /// Help text
//! field: Type, "VALUE" = default, or "former-name" => CheckedType, rule;
//! ```
//! A row declares a field of [`Settings`], its flag, its `KONTIKI_…` and `ETCD_…` variables, its key
//! in files, and its default. With `=>`, it also declares the field of [`ServeConfig`] and its line
//! in `--print-config`; the rule, from `rules.rs`, checks the value. The other rows go into the
//! `combined` fields, which [`ServeConfig::resolve`] computes. The parts after `"VALUE"` are
//! optional, and `"BOOL"` makes the flag a switch.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use kontiki::PeerTls;
use kontiki_tls::Protocol;
use serde::{Deserialize, Serialize};

use super::declare::{cached, declare, given};
use super::rules::*;
use super::urls::listen_urls;
use super::*;

declare! {
    settings {
        /// Name of this member, unique in the cluster
        name: String, "NAME" = "default";
        /// Directory for the log and the data [default: ${name}.kontiki]
        data_dir: PathBuf, "DIR";
        /// URLs to listen on for clients, comma-separated
        listen_client_urls: UrlList<ServerUrl>, "URLS" = "http://localhost:2379";
        /// URLs that serve HTTP requests only; --listen-client-urls then serves gRPC only [default:
        /// none]
        listen_client_http_urls: UrlList<ServerUrl>, "URLS" => Vec<ServerUrl>, listen_urls;
        /// Client URLs to announce in the member list [default: --listen-client-urls]
        advertise_client_urls: UrlList<ServerUrl>, "URLS";
        /// Certificate for https:// URLs of clients and metrics, in PEM format [default: none]
        cert_file: String, "FILE";
        /// Private key of --cert-file, in PEM format [default: none]
        key_file: String, "FILE";
        /// Generate a self-signed certificate for https:// URLs of clients
        auto_tls: bool, "BOOL" = false;
        /// Authorities of client certificates, in PEM format; clients then need one [default: none]
        trusted_ca_file: String, "FILE";
        /// Use the common name of client certificates as user name
        client_cert_auth: bool, "BOOL" = false;
        /// Revoked client certificates, in PEM or DER format [default: none]
        client_crl_file: String, "FILE";
        /// Common names, one of which a client certificate must have [default: any]
        client_cert_allowed_cn: WordList, "NAMES";
        /// Host names, one of which a client certificate must have [default: any]
        client_cert_allowed_hostname: WordList, "NAMES";
        /// URLs to listen on for other members, comma-separated
        listen_peer_urls: UrlList, "URLS" = "http://localhost:2380";
        /// Peer URLs at which the other members reach this one [default: --listen-peer-urls]
        initial_advertise_peer_urls: UrlList, "URLS";
        /// Initial members as NAME=URL,NAME=URL; identical on every member [default: this member only]
        initial_cluster: MemberList, "MEMBERS";
        /// new: create a cluster; existing: join one to which this member was added
        initial_cluster_state: ClusterState, "STATE" = "new" => ClusterState, any;
        /// Token that distinguishes clusters with the same URLs
        initial_cluster_token: String, "TEXT" = "etcd-cluster";
        /// Certificate of this member for connections between members [default: none]
        peer_cert_file: String, "FILE";
        /// Private key of --peer-cert-file
        peer_key_file: String, "FILE";
        /// Certificates of the authorities that sign the certificates of members
        peer_trusted_ca_file: String, "FILE";
        /// Require certificates of other members; always in force with --peer-cert-file
        peer_client_cert_auth: bool, "BOOL";
        /// List of revoked certificates of members [default: none]
        peer_crl_file: String, "FILE";
        /// Certificate for connections that this member opens [default: --peer-cert-file]
        peer_client_cert_file: String, "FILE";
        /// Private key of --peer-client-cert-file
        peer_client_key_file: String, "FILE";
        /// Encrypt connections between members with generated certificates, which nobody verifies; for
        /// trials only
        peer_auto_tls: bool, "BOOL" = false;
        /// Accept only members whose certificate has one of these common names, comma-separated
        /// [default: any]
        peer_cert_allowed_cn: WordList, "NAMES";
        /// Accept only members whose certificate is valid for one of these hosts, comma-separated
        /// [default: any]
        peer_cert_allowed_hostname: WordList, "HOSTS";
        /// Accept connections from members whose certificate names neither their id nor their host
        peer_skip_client_san_verification: bool, "BOOL" = false,
            or "experimental-peer-skip-client-san-verification";
        /// Validity of generated certificates, in years
        self_signed_cert_validity: u32, "YEARS" = 1 => u32, years;
        /// Accepted cipher suites of TLS 1.2, comma-separated [default: all that are secure]
        cipher_suites: WordList, "SUITES";
        /// Lowest accepted TLS version: TLS1.2 or TLS1.3
        tls_min_version: String, "VERSION" = "TLS1.2";
        /// Highest accepted TLS version: TLS1.2 or TLS1.3
        tls_max_version: String, "VERSION" = "TLS1.3";
        /// Interval between heartbeats of the leader, in milliseconds
        heartbeat_interval: u64, "MS" = 100;
        /// Silence after which a leader is replaced at the latest, in milliseconds; usually half of it
        /// suffices
        election_timeout: u64, "MS" = 1000;
        /// Number of applied entries between snapshots
        snapshot_count: u64, "N" = 100000 => u64, zero_is_default;
        /// Log size between snapshots, in bytes
        snapshot_bytes: u64, "BYTES" = 67108864 => u64, positive;
        /// Time to keep log entries for slow followers, in milliseconds
        log_retention: u64, "MS" = 60000 => Duration, millis;
        /// Maximum log size to keep for slow followers, in bytes
        log_retention_bytes: u64, "BYTES" = 536870912 => u64, any;
        /// Maximum rate for sending snapshots, in bytes per second [default: unlimited]
        snapshot_bytes_per_second: u64, "BYTES" => Option<u64>, optional_positive;
        /// Leadership priority; the up-to-date member with the highest one leads [default: unchanged]
        priority: u8, "0-255" => Option<u8>, optional;
        /// Serve linearizable reads under a leader lease, without a quorum round trip; relies on
        /// clocks, and takes effect once the leader and a majority have it
        lease_reads: bool, "BOOL" = false;
        /// Maximum clock drift for leader leases, in parts per million
        lease_clock_error: u32, "PPM" = 1000;
        /// Safety margin of leader leases, in milliseconds [default: 5 % of --election-timeout]
        lease_margin: u64, "MS";
        /// Interval for saving the remaining time of client leases, in milliseconds
        lease_checkpoint_interval: u64, "MS" = 300000 => Duration, positive_millis;
        /// Disk write time after which a leader yields to a faster node, in milliseconds
        disk_stall_timeout: u64, "MS" = 3000;
        /// Reject membership changes that would leave no quorum of live voters
        strict_reconfig_check: bool, "BOOL" = true => bool, any;
        /// Data size above which writes are rejected, in bytes; 0 selects the default, a negative
        /// number disables the quota
        quota_backend_bytes: i64, "BYTES" = 2147483648 => Option<u64>, quota;
        /// Wait for the comparison of the data that follows each start, before serving clients
        initial_corrupt_check: bool, "BOOL" = false, or "experimental-initial-corrupt-check";
        /// Interval for comparing the data of all members; 0 compares only after starts
        corrupt_check_time: Period, "TIME" = "4h", or "experimental-corrupt-check-time";
        /// Compare the data of all members after each compaction
        compact_hash_check: bool, "BOOL" = false, or "experimental-compact-hash-check-enabled";
        /// Interval for checking whether there was a compaction
        compact_hash_check_time: Period, "TIME" = "1m", or "experimental-compact-hash-check-time";
        /// etcd's names for optional features: InitialCorruptCheck=true,CompactHashCheck=true [default:
        /// none]
        feature_gates: WordList, "GATES";
        /// Maximum size of a client request, in bytes
        max_request_bytes: u64, "BYTES" = 1572864;
        /// Maximum number of operations in a transaction
        max_txn_ops: u64, "N" = 128 => usize, count;
        /// Interval between progress notifications of idle watches, such as 10m or 500ms
        watch_progress_notify_interval: Period, "TIME" = "10m",
            or "experimental-watch-progress-notify-interval" => Duration, notify_interval;
        /// Maximum number of concurrent requests per client connection [default: unlimited]
        max_concurrent_streams: u32, "N" => Option<u32>, zero_is_unlimited;
        /// Idle time after which the server pings a client; 0 disables pings
        grpc_keepalive_interval: Period, "TIME" = "2h";
        /// Time to wait for the response to a ping before closing the connection
        grpc_keepalive_timeout: Period, "TIME" = "20s";
        /// Origins that may use the HTTP API from browsers, comma-separated; * is any [default: none]
        cors: WordList, "ORIGINS" => Vec<String>, origins;
        /// Host names accepted in requests to the HTTP API, comma-separated; * accepts all
        host_whitelist: WordList, "HOSTS" = "*" => Vec<String>, hosts;
        /// Tokens of users: simple, or jwt,sign-method=…,priv-key=FILE,pub-key=FILE,ttl=…
        auth_token: AuthToken, "KIND" = "simple" => AuthToken, any;
        /// Time after which a simple token expires without use, in seconds
        auth_token_ttl: u64, "SECONDS" = 300;
        /// Keep history by time (periodic) or by number of revisions (revision)
        auto_compaction_mode: CompactionMode, "MODE" = "periodic";
        /// History to keep: hours, a duration such as 5m, or revisions; 0 keeps all
        auto_compaction_retention: String, "TIME|N" = "0";
        /// Log level: error, warn, info, debug or trace; or a filter: info,h2=debug
        log_level: String, "FILTER" = "info" => String, log_level;
        /// Log format: human or json
        log_format: LogFormat, "FORMAT" = "human" => LogFormat, any;
        /// Metrics detail: basic, or extensive with latencies per gRPC method
        metrics: MetricsDetail, "DETAIL" = "basic" => MetricsDetail, any;
        /// Additional URLs that serve /metrics and /health, comma-separated [default: none]
        listen_metrics_urls: UrlList<ServerUrl>, "URLS" => Vec<ServerUrl>, listen_urls;
        /// Log outputs: stderr, stdout or file names, comma-separated
        log_outputs: WordList, "OUTPUTS" = "stderr" => Vec<LogOutput>, log_outputs;
        /// Log of the requests that change something or are refused, as lines of JSON: stdout, stderr
        /// or a file name [default: none]
        audit_log: String, "OUTPUT";
        /// Add reads and renewals of leases to --audit-log
        audit_log_reads: bool, "BOOL" = false;
        /// File to which every consensus step is appended as a line of JSON [default: none]
        trace: PathBuf, "FILE" => Option<PathBuf>, optional;
    }

    combined {
        /// The name of this member, unique in the cluster.
        name: String,
        /// The directory of the log and the data.
        data_dir: PathBuf,
        /// The URLs to listen on for clients.
        listen_client_urls: Vec<ServerUrl>,
        /// The client URLs in the member list.
        advertise_client_urls: Vec<ServerUrl>,
        /// TLS for clients. `None` if no URL for clients uses it.
        client_tls: Option<ClientTls>,
        /// The URLs to listen on for peers.
        listen_peer_urls: Vec<HttpUrl>,
        /// The URLs at which peers reach this node.
        initial_advertise_peer_urls: Vec<HttpUrl>,
        /// The initial members including this one, ordered by id.
        initial_cluster: Vec<Member>,
        /// The token that distinguishes clusters with the same URLs.
        initial_cluster_token: String,
        /// The id of a new cluster with these initial members.
        initial_cluster_id: u64,
        /// The certificates for connections between members. `None`: all of them are unencrypted.
        peer_tls: Option<PeerTls>,
        /// The accepted TLS versions and cipher suites.
        tls_protocol: Protocol,
        /// The interval between heartbeats of the leader.
        heartbeat_interval: Duration,
        /// The longest silence of a leader before its followers replace it.
        election_timeout: Duration,
        /// The leader lease for linearizable reads. `None`: disabled.
        lease_reads: Option<LeaseReads>,
        /// The duration after which a log write counts as stalled.
        disk_stall_timeout: Duration,
        /// The data directory was put back from a copy. Applies to one start, so no file can set it.
        is_restored: bool,
        /// The comparison of the data of all members.
        corruption_checks: CorruptionChecks,
        /// The maximum size of a client request.
        max_request_bytes: usize,
        /// The idle time after which the server pings a client connection, and the time to wait for the
        /// response. `None`: no pings.
        keepalive: Option<(Duration, Duration)>,
        /// The time after which a simple token expires without use.
        auth_token_ttl: Duration,
        /// The automatic compaction. `None`: disabled.
        auto_compaction: Option<AutoCompaction>,
        /// The log of the requests of clients. `None`: disabled.
        audit: Option<AuditConfig>,
        /// Warnings about settings that are ignored or adjusted, to be logged at startup.
        warnings: Vec<String>,
    }
}
