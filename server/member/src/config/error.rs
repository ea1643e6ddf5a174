//! Errors in the configuration.

use std::path::PathBuf;

use super::{ELECTION_TIMEOUT_MS_MAX, HEARTBEATS_PER_ELECTION_MIN, HttpUrl, ServerUrl, UrlList};

/// An invalid configuration. Each message says how to correct it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file of `--config-file` cannot be read.
    #[error("cannot read configuration file {}: {reason}", path.display())]
    FileUnreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        reason: String,
    },
    /// The file of `--config-file` has a syntax error, an unknown key or an invalid value.
    #[error("invalid configuration file {}: {reason}", path.display())]
    FileInvalid {
        /// The file.
        path: PathBuf,
        /// The position and the cause.
        reason: String,
    },
    /// A setting is empty.
    #[error("{setting} is empty; set a value or omit it for the default")]
    Empty {
        /// The setting.
        setting: &'static str,
    },
    /// A setting that must be positive is zero.
    #[error("{setting} is zero; set at least 1 (default: {default})")]
    Zero {
        /// The setting.
        setting: &'static str,
        /// Its default.
        default: u64,
    },
    /// A setting exceeds its maximum.
    #[error("{setting} is {value}; set at most {max}")]
    TooLarge {
        /// The setting.
        setting: &'static str,
        /// Its value.
        value: u64,
        /// The maximum.
        max: u64,
    },
    /// `--cors` contains an invalid origin.
    #[error("invalid origin {origin:?} in cors; write it as https://HOST or http://HOST:PORT")]
    Origin {
        /// The value.
        origin: String,
    },
    /// `--host-whitelist` contains an invalid host.
    #[error(
        "invalid host {host:?} in host-whitelist; write a host name or an IP address without a \
         scheme or a port"
    )]
    Host {
        /// The value.
        host: String,
    },
    /// A name contains a character that `--initial-cluster` or file names do not allow.
    #[error("the name {name:?} contains {letter:?}; use letters, digits, '-', '_' and '.'")]
    InvalidName {
        /// The name.
        name: String,
        /// The invalid character.
        letter: char,
    },
    /// A list contains a URL twice.
    #[error("{setting} contains {url} twice; remove one")]
    DuplicateUrl {
        /// The setting.
        setting: &'static str,
        /// The URL.
        url: ServerUrl,
    },
    /// A listen URL has a host name, which may resolve to several addresses or to another machine.
    #[error("cannot listen on {url} ({setting}); use an IP address of this machine or localhost")]
    ListenOnHostName {
        /// The setting.
        setting: &'static str,
        /// The URL.
        url: ServerUrl,
    },
    /// A URL requires TLS, but there is no certificate.
    #[error("{url} requires a certificate: set cert-file and key-file, or auto-tls for a trial")]
    CertificateMissing {
        /// The URL.
        url: ServerUrl,
    },
    /// A setting has no meaning without another one.
    #[error("{given} requires {missing}; set both")]
    Requires {
        /// The setting.
        given: &'static str,
        /// The missing setting.
        missing: &'static str,
    },
    /// A port serves both all requests and only HTTP requests.
    #[error(
        "{url} is in both listen-client-urls and listen-client-http-urls; give each its own port"
    )]
    SharedHttpUrl {
        /// The URL.
        url: ServerUrl,
    },
    /// A TLS version, a cipher suite or a certificate is invalid.
    #[error("{0}")]
    Tls(String),
    /// A peer URL has the scheme https, but there is no certificate.
    #[error(
        "{url} needs a certificate; set peer-cert-file, peer-key-file and peer-trusted-ca-file \
         (kontiki cert makes the files)"
    )]
    PeerCertificateMissing {
        /// The URL.
        url: HttpUrl,
    },
    /// The authority of the members' certificates is missing.
    #[error(
        "peer-cert-file is set, but peer-trusted-ca-file is not; set it to the certificate of the \
         authority that signs the members' certificates"
    )]
    AuthorityMissing,
    /// Two settings exclude each other.
    #[error("{} and {} exclude each other; remove one", settings[0], settings[1])]
    Exclusive {
        /// The settings.
        settings: [&'static str; 2],
    },
    /// Clients and peers have the same port.
    #[error(
        "listen-client-urls {client} and listen-peer-urls {peer} use the same port; change one"
    )]
    PortShared {
        /// The client URL.
        client: HttpUrl,
        /// The peer URL.
        peer: HttpUrl,
    },
    /// The node listens on a wildcard address, so the address for others is unknown.
    #[error(
        "{listen_name} {url} covers every address of this machine; set --{setting} to the one that \
         others should connect to"
    )]
    AdvertiseMissing {
        /// The setting with the listen URL.
        listen_name: &'static str,
        /// The URL.
        url: ServerUrl,
        /// The missing setting.
        setting: &'static str,
    },
    /// An advertised URL has a wildcard address.
    #[error("{setting} {url} is a wildcard address; set the address that others should connect to")]
    AdvertiseWildcard {
        /// The setting.
        setting: &'static str,
        /// The URL.
        url: ServerUrl,
    },
    /// Two members have the same peer URL.
    #[error("initial-cluster has {url} for both {} and {}; correct one", names[0], names[1])]
    DuplicatePeerUrl {
        /// The names of the members.
        names: [String; 2],
        /// The URL.
        url: HttpUrl,
    },
    /// This node is not in `--initial-cluster`.
    #[error(
        "{name} is not a member in initial-cluster ({}); set --name to one of the members or add \
         {name}=URL",
        names.join(", ")
    )]
    NotAMember {
        /// The name of this node.
        name: String,
        /// The names of the initial members.
        names: Vec<String>,
    },
    /// The peer URLs of this node differ between `--initial-cluster` and
    /// `--initial-advertise-peer-urls`.
    #[error(
        "initial-cluster has {cluster} for {name}, but initial-advertise-peer-urls is \
         {advertise}; make them the same"
    )]
    PeerUrlMismatch {
        /// The name of this node.
        name: String,
        /// The URLs in `--initial-cluster`.
        cluster: UrlList,
        /// The URLs in `--initial-advertise-peer-urls`.
        advertise: UrlList,
    },
    /// The election timeout is too short: a late heartbeat would depose a healthy leader.
    #[error(
        "election-timeout is {election_ms} ms, less than {HEARTBEATS_PER_ELECTION_MIN} heartbeats \
         of {heartbeat_ms} ms; make it at least {} ms or lower heartbeat-interval",
        (heartbeat_ms * HEARTBEATS_PER_ELECTION_MIN).min(ELECTION_TIMEOUT_MS_MAX)
    )]
    ElectionTooShort {
        /// The heartbeat interval.
        heartbeat_ms: u64,
        /// The election timeout.
        election_ms: u64,
    },
    /// The stall timeout is too short: a slow disk write would depose the leader.
    #[error(
        "disk-stall-timeout is {stall_ms} ms, less than two heartbeats of {heartbeat_ms} ms; set a \
         few seconds"
    )]
    StallTooShort {
        /// The stall timeout.
        stall_ms: u64,
        /// The heartbeat interval.
        heartbeat_ms: u64,
    },
    /// Clock drift and margin leave no time for the leader lease.
    #[error(
        "lease-clock-error and lease-margin use up the whole election-timeout of {election_ms} ms; \
         lower them"
    )]
    LeaseEmpty {
        /// The election timeout.
        election_ms: u64,
    },
    /// The cluster to join has no other member.
    #[error(
        "initial-cluster-state is existing, but initial-cluster has no other member; copy the \
         value that kontiki member add printed"
    )]
    NoOtherMember,
    /// The retention of automatic compaction is invalid.
    #[error(
        "invalid auto-compaction-retention {retention:?}; set a number or a duration such as 5m or \
         1h30m"
    )]
    Retention {
        /// The value.
        retention: String,
    },
    /// A feature gate is unknown or has no valid value.
    #[error(
        "invalid feature gate {gate:?} in feature-gates; set a feature of etcd 3.7, such as \
         InitialCorruptCheck=true"
    )]
    FeatureGate {
        /// The name and value.
        gate: String,
    },
    /// The log filter is invalid.
    #[error(
        "invalid log-level {log_level:?}: {reason}; set error, warn, info, debug, trace or a \
         filter such as info,kontiki_grpc=debug"
    )]
    LogLevel {
        /// The value.
        log_level: String,
        /// The cause.
        reason: String,
    },
}
