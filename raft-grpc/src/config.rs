//! The node's identity (cluster, node id and disk) and the settings of its transport: timeouts,
//! reconnect backoff, and the limits of queues and messages.
//!
//! `Config::for_timing` derives the timeouts from those of Raft, so that a lost peer is detected
//! within about one election timeout. `Config::validate` refuses timeouts and sizes of zero. It
//! also requires that a gRPC message holds two batches or two snapshot chunks, within the 2 GiB of
//! HTTP/2.

#[cfg(feature = "tls")]
#[cfg(feature = "tls")]
mod secret;
#[cfg(feature = "tls")]
pub(crate) mod tls;

use std::fmt;
use std::time::Duration;

use kontiki_core::{Incarnation, NodeId};

#[cfg(feature = "tls")]
pub use {
    secret::{Secret, SecretError},
    tls::{AllowedNames, PeerTls},
};

/// The certificates of a node. They need the feature `tls`.
#[cfg(not(feature = "tls"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerTls {}

/// The longest wait for a step of a handshake, in handshake timeouts.
pub(crate) const TIMEOUT_FACTOR_MAX: u32 = 8;
/// The longest wait for a connection, in connect timeouts. Within a longer attempt, TCP would retry
/// too rarely to notice the end of a partition.
pub(crate) const CONNECT_TIMEOUT_FACTOR_MAX: u32 = 4;

/// Identifies a cluster. Generated once, when the cluster is created, and stored on disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

/// Identifies this node. Every stream begins with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The identity of its data directory.
    pub incarnation: Incarnation,
}

/// Settings of the transport.
///
/// The defaults suit a heartbeat interval of 100 ms and an election timeout of 1 s. Use
/// [`for_timing`](Self::for_timing) for other timings.
///
/// ```
/// use std::time::Duration;
/// let config = kontiki_grpc::Config::for_timing(Duration::from_millis(50), Duration::from_millis(500));
/// assert!(config.validate().is_ok());
/// ```
#[derive(Clone, Debug)]
pub struct Config {
    /// The timeout for establishing a connection. It grows to at most four times as much while
    /// attempts fail. Default: 500 ms.
    pub connect_timeout: Duration,
    /// The timeout for the handshake on a new stream. It grows to at most eight times as much while
    /// attempts fail. Default: 500 ms.
    pub handshake_timeout: Duration,
    /// The pause after the first failed attempt to connect. Doubles after each further failure,
    /// with jitter. Default: 20 ms.
    pub backoff_min: Duration,
    /// The longest pause between attempts, well below the election timeout. Default: 200 ms.
    pub backoff_max: Duration,
    /// The interval at which both ends of a connection show that they run. Default: 300 ms.
    pub keepalive_interval: Duration,
    /// The further time without any received byte after which a connection is closed. While the
    /// control lane to a peer is open, its other connections may be silent four times as long.
    /// Default: 700 ms.
    pub keepalive_timeout: Duration,
    /// The age at which queued messages are dropped while there is no connection, because old
    /// heartbeats are of no use. Default: 200 ms.
    pub stale_after: Duration,
    /// The most bytes queued for one peer on the bulk lane. Default: 32 MiB.
    ///
    /// This limit and the next two apply to the root group of a host. Its other groups have
    /// [limits in proportion](crate::GrpcTransport::send_to_hosts) to the two sizes.
    pub bulk_bytes_max: usize,
    /// The most bytes queued for one peer on the control lane. Default: 1 MiB.
    pub control_bytes_max: usize,
    /// The most messages queued for one peer on each lane. Default: 16384.
    pub queue_messages_max: usize,
    /// The target size of a gRPC message. Larger appends are split; only a single entry may exceed
    /// it. Default: 256 KiB.
    pub batch_bytes_max: usize,
    /// The largest gRPC message that is sent or accepted. It must hold the largest entry. Default:
    /// 16 MiB.
    pub message_bytes_max: usize,
    /// The HTTP/2 flow-control window: the most unread bytes in flight on one connection. Default:
    /// 4 MiB.
    pub window_bytes: u32,
    /// The addresses of any members: `host:port`, separated by commas. The transport asks them
    /// about callers that no peer knows, and looks there for peers that it cannot reach. A node that
    /// has not received the membership yet depends on them. Default: empty.
    #[doc(alias("bootstrap servers", "discovery"))]
    pub seeds: String,
    /// The most *unknown members*: nodes that are not peers, but members of a newer configuration, such as its
    /// leader or a candidate. Default: 16.
    pub guests_max: usize,
    /// The most snapshot bytes in one message. Default: 256 KiB.
    pub snapshot_chunk_bytes: usize,
    /// The most snapshot bytes sent per second, to all peers together. Default: no limit.
    #[doc(alias("throttle", "rate limit"))]
    pub snapshot_bytes_per_second: Option<u64>,
    /// The time without progress after which a snapshot transfer is aborted. Default: 60 s.
    pub snapshot_stall_timeout: Duration,
    /// The certificates for connections to addresses with the scheme `https`, which is then the
    /// default. Default: none; connections are not encrypted.
    pub tls: Option<PeerTls>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_millis(500),
            handshake_timeout: Duration::from_millis(500),
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_millis(200),
            keepalive_interval: Duration::from_millis(300),
            keepalive_timeout: Duration::from_millis(700),
            stale_after: Duration::from_millis(200),
            bulk_bytes_max: 32 << 20,
            control_bytes_max: 1 << 20,
            queue_messages_max: 16384,
            batch_bytes_max: 256 << 10,
            message_bytes_max: 16 << 20,
            window_bytes: 4 << 20,
            seeds: String::new(),
            guests_max: 16,
            snapshot_chunk_bytes: 256 << 10,
            snapshot_bytes_per_second: None,
            snapshot_stall_timeout: Duration::from_secs(60),
            tls: None,
        }
    }
}

/// An invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A setting is zero.
    #[error("{0} is zero; set it to at least 1")]
    Zero(&'static str),
    /// The message limit is too small for a full batch.
    #[error(
        "message_bytes_max ({message_bytes_max}) is less than twice batch_bytes_max \
         ({batch_bytes_max}); set it to at least twice that, and above the largest entry"
    )]
    MessageTooSmall {
        /// The message limit.
        message_bytes_max: usize,
        /// The size of a full batch.
        batch_bytes_max: usize,
    },
    /// The message limit is too small for a snapshot chunk.
    #[error(
        "message_bytes_max ({message_bytes_max}) is less than twice snapshot_chunk_bytes \
         ({chunk_bytes}); reduce snapshot_chunk_bytes"
    )]
    ChunkTooLarge {
        /// The message limit.
        message_bytes_max: usize,
        /// The size of a chunk.
        chunk_bytes: usize,
    },
    /// A setting exceeds 2 GiB, the limit of HTTP/2.
    #[error("{0} exceeds 2 GiB, the limit of HTTP/2; reduce it")]
    TooLarge(&'static str),
    /// The longest pause is shorter than the first one.
    #[error("backoff_max is less than backoff_min; set it to at least backoff_min")]
    BackoffShrinks,
    /// A peer's address is invalid.
    #[error("invalid address {address:?} of peer {node:#}: {reason}; write it as host:port")]
    Address {
        /// The peer.
        node: NodeId,
        /// Its address.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The addresses in [`Config::seeds`] are invalid.
    #[error("invalid addresses of members {address:?}: {reason}; write each as host:port")]
    Seeds {
        /// The addresses.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The certificates are invalid.
    #[error("cannot use the certificates for peers: {0}")]
    Tls(String),
}

impl Config {
    /// Returns the defaults with timeouts in proportion to these timings. A lost peer is detected
    /// within about one election timeout, and a connection is restored well within one.
    pub fn for_timing(heartbeat_interval: Duration, election_timeout: Duration) -> Self {
        let least = Duration::from_millis(1);
        Self {
            connect_timeout: (election_timeout / 2).max(least),
            handshake_timeout: (election_timeout / 2).max(least),
            backoff_min: (heartbeat_interval / 5).max(least),
            backoff_max: (election_timeout / 5).max(least),
            keepalive_interval: (election_timeout * 3 / 10).max(least),
            keepalive_timeout: (election_timeout * 7 / 10).max(least),
            stale_after: (heartbeat_interval * 2).max(least),
            ..Self::default()
        }
    }

    /// Checks the settings.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        for (name, value) in [
            ("connect_timeout", self.connect_timeout),
            ("handshake_timeout", self.handshake_timeout),
            ("backoff_min", self.backoff_min),
            ("keepalive_interval", self.keepalive_interval),
            ("keepalive_timeout", self.keepalive_timeout),
            ("stale_after", self.stale_after),
            ("snapshot_stall_timeout", self.snapshot_stall_timeout),
        ] {
            if value.is_zero() {
                return Err(ConfigError::Zero(name));
            }
        }
        for (name, value) in [
            ("bulk_bytes_max", self.bulk_bytes_max),
            ("control_bytes_max", self.control_bytes_max),
            ("queue_messages_max", self.queue_messages_max),
            ("batch_bytes_max", self.batch_bytes_max),
            ("window_bytes", self.window_bytes as usize),
            ("snapshot_chunk_bytes", self.snapshot_chunk_bytes),
            (
                "snapshot_bytes_per_second",
                self.snapshot_bytes_per_second.map_or(1, |it| it as usize),
            ),
        ] {
            if value == 0 {
                return Err(ConfigError::Zero(name));
            }
        }
        self.validate_sizes()
    }

    fn validate_sizes(&self) -> Result<(), ConfigError> {
        let &Self { message_bytes_max, batch_bytes_max, .. } = self;
        if message_bytes_max / 2 < batch_bytes_max {
            return Err(ConfigError::MessageTooSmall { message_bytes_max, batch_bytes_max });
        }
        if self.snapshot_chunk_bytes > message_bytes_max / 2 {
            let chunk_bytes = self.snapshot_chunk_bytes;
            return Err(ConfigError::ChunkTooLarge { message_bytes_max, chunk_bytes });
        }
        if message_bytes_max > i32::MAX as usize {
            return Err(ConfigError::TooLarge("message_bytes_max"));
        }
        if self.window_bytes > i32::MAX as u32 {
            return Err(ConfigError::TooLarge("window_bytes"));
        }
        if self.backoff_max < self.backoff_min {
            return Err(ConfigError::BackoffShrinks);
        }
        Ok(())
    }
}
