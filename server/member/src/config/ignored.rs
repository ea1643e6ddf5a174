//! Flags of etcd that have no effect in Kontiki, with the reason.
//!
//! They are accepted so that the command line of an etcd server also starts a Kontiki node, which
//! logs a warning for each of them. The table covers etcd 3.5, including the deprecated flags that
//! it accepts, and the flags that later releases have added or renamed.

use super::Settings;

/// The type of a value. Values that etcd rejects are rejected here too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    /// The value is optional and defaults to true.
    Bool,
    Unsigned,
    Signed,
    Time,
    OneOf(&'static [&'static str]),
    /// The value is optional and not checked, as in etcd.
    Anything,
}

/// An ignored flag.
#[derive(Clone, Copy, Debug)]
pub(super) struct IgnoredFlag {
    pub name: &'static str,
    pub kind: Kind,
    /// The value that matches the behaviour of Kontiki, and therefore causes no warning.
    pub matching: &'static str,
    /// The reason, or the alternative.
    pub reason: &'static str,
}

impl IgnoredFlag {
    pub fn named(name: &str) -> Option<&'static Self> {
        IGNORED.iter().find(|flag| flag.name == name)
    }
}

impl Settings {
    /// Returns the warning about an ignored flag with which etcd would not found a cluster of one.
    pub fn ignored_membership(&self) -> Option<&str> {
        let is_alone = self.initial_cluster.is_none();
        let is_it = |it: &&str| it.ends_with(NO_PROXY) || is_alone && it.ends_with(NO_MEMBERS);
        self.warnings.iter().map(String::as_str).find(is_it)
    }
}

const fn flag(
    name: &'static str,
    kind: Kind,
    matching: &'static str,
    reason: &'static str,
) -> IgnoredFlag {
    IgnoredFlag { name, kind, matching, reason }
}

const BOLT: &str = "the storage engine is not bbolt and needs no such tuning";
const NO_CLIENT: &str = "members do not connect to the client port";
const GONE: &str = "etcd ignores it too";
const V2: &str = "the etcd v2 API is not supported";
const PROXY: &str = "proxy mode is not supported; use etcd's grpc-proxy";
const DISCOVERY: &str = "discovery is not supported; use --initial-cluster or kontiki member add";
/// The reasons for the flags that turn discovery and the proxy on.
const NO_MEMBERS: &str = "members cannot be discovered; name them in --initial-cluster";
const NO_PROXY: &str = "the node cannot be a proxy; use etcd's grpc-proxy";
const ROTATION: &str = "log rotation is not supported; use an external tool";
const TRACING: &str =
    "distributed tracing is not supported; --trace writes consensus steps to a file";
const BCRYPT: &str = "new passwords are hashed with Argon2id, which has no such cost";
const DEFRAGMENT: &str = "defragmentation does not block requests";
const FAST_START: &str = "there are no election ticks to advance";
const LEASES: &str = "lease checkpoints are always enabled; see --lease-checkpoint-interval";
const RETENTION: &str = "log retention depends on age and size; see --log-retention";
const DOWNGRADE: &str = "downgrades are not supported";
const LEARNERS: &str = "the number of learners is not limited separately";
const MLOCK: &str = "memory locking is not supported; disable swap";
const SLOW: &str = "slow requests are not logged";
const SWEEP: &str = "compacted revisions are deleted in the background in small steps";

/// All ignored flags, ordered by name.
pub(super) const IGNORED: &[IgnoredFlag] = &[
    flag("backend-batch-interval", Kind::Time, "0s", BOLT),
    flag("backend-batch-limit", Kind::Signed, "0", BOLT),
    flag("backend-bbolt-freelist-type", Kind::Text, "map", BOLT),
    flag("bcrypt-cost", Kind::Unsigned, "10", BCRYPT),
    flag("bootstrap-defrag-threshold-megabytes", Kind::Unsigned, "0", BOLT),
    flag("client-cert-file", Kind::Text, "", NO_CLIENT),
    flag("client-key-file", Kind::Text, "", NO_CLIENT),
    flag("cluster-active-size", Kind::Anything, "", GONE),
    flag("cluster-remove-delay", Kind::Anything, "", GONE),
    flag("cluster-sync-interval", Kind::Anything, "", GONE),
    flag("compaction-batch-limit", Kind::Signed, "1000", SWEEP),
    flag("compaction-sleep-interval", Kind::Time, "10ms", SWEEP),
    flag("config", Kind::Anything, "", GONE),
    flag("debug", Kind::Bool, "false", "use --log-level=debug"),
    flag("disable-log-sampling", Kind::Bool, "true", "log lines are never sampled"),
    flag("discovery", Kind::Text, "", NO_MEMBERS),
    flag("discovery-cacert", Kind::Text, "", DISCOVERY),
    flag("discovery-cert", Kind::Text, "", DISCOVERY),
    flag("discovery-dial-timeout", Kind::Time, "2s", DISCOVERY),
    flag("discovery-endpoints", Kind::Text, "", DISCOVERY),
    flag("discovery-fallback", Kind::OneOf(&["exit", "proxy"]), "proxy", DISCOVERY),
    flag("discovery-insecure-skip-tls-verify", Kind::Bool, "false", DISCOVERY),
    flag("discovery-insecure-transport", Kind::Bool, "true", DISCOVERY),
    flag("discovery-keepalive-time", Kind::Time, "2s", DISCOVERY),
    flag("discovery-keepalive-timeout", Kind::Time, "6s", DISCOVERY),
    flag("discovery-key", Kind::Text, "", DISCOVERY),
    flag("discovery-password", Kind::Text, "", DISCOVERY),
    flag("discovery-proxy", Kind::Text, "", DISCOVERY),
    flag("discovery-request-timeout", Kind::Time, "5s", DISCOVERY),
    flag("discovery-srv", Kind::Text, "", NO_MEMBERS),
    flag("discovery-srv-name", Kind::Text, "", DISCOVERY),
    flag("discovery-token", Kind::Text, "", NO_MEMBERS),
    flag("discovery-user", Kind::Text, "", DISCOVERY),
    flag("distributed-tracing-address", Kind::Text, "localhost:4317", TRACING),
    flag("distributed-tracing-instance-id", Kind::Text, "", TRACING),
    flag("distributed-tracing-sampling-rate", Kind::Signed, "0", TRACING),
    flag("distributed-tracing-service-name", Kind::Text, "etcd", TRACING),
    flag("downgrade-check-time", Kind::Time, "5s", DOWNGRADE),
    flag("enable-distributed-tracing", Kind::Bool, "false", TRACING),
    flag("enable-grpc-gateway", Kind::Bool, "true", "the HTTP API is always enabled"),
    flag("enable-log-rotation", Kind::Bool, "false", ROTATION),
    flag("enable-pprof", Kind::Bool, "false", "Go profiles are not available; use perf"),
    flag("enable-v2", Kind::Bool, "false", V2),
    flag("experimental-backend-bbolt-freelist-type", Kind::Text, "map", BOLT),
    flag("experimental-bootstrap-defrag-threshold-megabytes", Kind::Unsigned, "0", BOLT),
    flag("experimental-compaction-batch-limit", Kind::Signed, "1000", SWEEP),
    flag("experimental-compaction-sleep-interval", Kind::Time, "10ms", SWEEP),
    flag("experimental-distributed-tracing-address", Kind::Text, "localhost:4317", TRACING),
    flag("experimental-distributed-tracing-instance-id", Kind::Text, "", TRACING),
    flag("experimental-distributed-tracing-sampling-rate", Kind::Signed, "0", TRACING),
    flag("experimental-distributed-tracing-service-name", Kind::Text, "etcd", TRACING),
    flag("experimental-downgrade-check-time", Kind::Time, "5s", DOWNGRADE),
    flag("experimental-enable-distributed-tracing", Kind::Bool, "false", TRACING),
    flag("experimental-enable-lease-checkpoint", Kind::Bool, "true", LEASES),
    flag("experimental-enable-lease-checkpoint-persist", Kind::Bool, "true", LEASES),
    flag("experimental-enable-v2v3", Kind::Text, "", V2),
    flag("experimental-max-learners", Kind::Signed, "1", LEARNERS),
    flag("experimental-memory-mlock", Kind::Bool, "false", MLOCK),
    flag("experimental-snapshot-catchup-entries", Kind::Unsigned, "5000", RETENTION),
    flag("experimental-stop-grpc-service-on-defrag", Kind::Bool, "false", DEFRAGMENT),
    flag("experimental-txn-mode-write-with-shared-buffer", Kind::Bool, "true", BOLT),
    flag(
        "experimental-wait-cluster-ready-timeout",
        Kind::Time,
        "5s",
        "clients are served at once, and requests wait for a leader until they time out",
    ),
    flag("experimental-warning-apply-duration", Kind::Time, "100ms", SLOW),
    flag("experimental-warning-unary-request-duration", Kind::Time, "300ms", SLOW),
    flag("force", Kind::Anything, "", GONE),
    flag(
        "force-new-cluster",
        Kind::Bool,
        "false",
        "the node starts as a normal member; to recover from the loss of a majority, stop it and \
         run kontiki recover",
    ),
    flag(
        "grpc-keepalive-min-time",
        Kind::Time,
        "5s",
        "the ping frequency of clients is not limited",
    ),
    flag("initial-election-tick-advance", Kind::Bool, "true", FAST_START),
    flag("log-output", Kind::Text, "default", "use --log-outputs"),
    flag("log-package-levels", Kind::Text, "", "use --log-level=info,MODULE=debug"),
    flag("log-rotation-config-json", Kind::Text, "", ROTATION),
    flag(
        "logger",
        Kind::OneOf(&["zap", "capnslog"]),
        "zap",
        "there is only one logger; see --log-format",
    ),
    flag("max-learners", Kind::Signed, "1", LEARNERS),
    flag("max-result-buffer", Kind::Anything, "", GONE),
    flag("max-retry-attempts", Kind::Anything, "", GONE),
    flag("max-snapshots", Kind::Unsigned, "", "only one snapshot is kept"),
    flag(
        "max-wals",
        Kind::Unsigned,
        "",
        "old log entries are removed automatically after a snapshot",
    ),
    flag("memory-mlock", Kind::Bool, "false", MLOCK),
    flag("peer-election-timeout", Kind::Anything, "", GONE),
    flag("peer-heartbeat-interval", Kind::Anything, "", GONE),
    flag("pre-vote", Kind::Bool, "true", "pre-vote is always enabled"),
    flag("proxy", Kind::OneOf(&["off", "readonly", "on"]), "off", NO_PROXY),
    flag("proxy-dial-timeout", Kind::Unsigned, "1000", PROXY),
    flag("proxy-failure-wait", Kind::Unsigned, "5000", PROXY),
    flag("proxy-read-timeout", Kind::Unsigned, "0", PROXY),
    flag("proxy-refresh-interval", Kind::Unsigned, "30000", PROXY),
    flag("proxy-write-timeout", Kind::Unsigned, "5000", PROXY),
    flag("raft-read-timeout", Kind::Time, "5s", "--election-timeout limits how long peers wait"),
    flag("raft-write-timeout", Kind::Time, "5s", "--election-timeout limits how long peers wait"),
    flag("retry-interval", Kind::Anything, "", GONE),
    flag("snapshot", Kind::Anything, "", GONE),
    flag("snapshot-catchup-entries", Kind::Unsigned, "5000", RETENTION),
    flag(
        "socket-reuse-address",
        Kind::Bool,
        "false",
        "the option is set automatically where it is safe",
    ),
    flag("socket-reuse-port", Kind::Bool, "false", "nodes must not share a port"),
    flag(
        "unsafe-no-fsync",
        Kind::Bool,
        "false",
        "writes are always synced before they are acknowledged",
    ),
    flag("v", Kind::Anything, "", GONE),
    flag(
        "v2-deprecation",
        Kind::OneOf(&[
            "not-yet",
            "write-only",
            "write-only-skip-check",
            "write-only-drop-data",
            "gone",
        ]),
        "gone",
        V2,
    ),
    flag("vv", Kind::Anything, "", GONE),
    flag("wal-dir", Kind::Text, "", "the log is in DATA-DIR/raft; mount another disk there"),
    flag("warning-apply-duration", Kind::Time, "100ms", SLOW),
    flag("warning-unary-request-duration", Kind::Time, "300ms", SLOW),
];

/// All feature gates of etcd 3.7 that are ignored, ordered by name.
pub(super) const IGNORED_GATES: &[IgnoredFlag] = &[
    flag("AllAlpha", Kind::Bool, "false", "name the features instead"),
    flag("AllBeta", Kind::Bool, "false", "name the features instead"),
    flag("FastLeaseKeepAlive", Kind::Bool, "true", "leases are always renewed this way"),
    flag("LeaseCheckpoint", Kind::Bool, "true", LEASES),
    flag("LeaseCheckpointPersist", Kind::Bool, "true", LEASES),
    flag("PriorityRequest", Kind::Bool, "false", "all requests are applied in their order"),
    flag("SetMemberLocalAddr", Kind::Bool, "false", "the system chooses the local address"),
    flag("StopGRPCServiceOnDefrag", Kind::Bool, "false", DEFRAGMENT),
    flag("TxnModeWriteWithSharedBuffer", Kind::Bool, "true", BOLT),
];
