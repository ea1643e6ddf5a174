//! The types of the values in the settings and in the configuration.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use kontiki::NodeId;
use serde::{Deserialize, Serialize};

use super::HttpUrl;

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

/// The choice between starting a new cluster and joining an existing one.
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
    /// This node serves clients only after the comparison that follows its start.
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
    /// True if reads are logged too.
    pub has_reads: bool,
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
