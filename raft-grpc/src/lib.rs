//! Peer transport over gRPC: [`GrpcTransport`] carries Raft messages and snapshots between nodes.
//!
//! The transport keeps two streams to each peer, one per [`Lane`](kontiki_core::Lane), each on its
//! own connection, so votes, heartbeats and read requests never queue behind entries. Queues are
//! bounded and sending never blocks: when a queue is full, messages are dropped, which Raft
//! tolerates. Snapshots use a separate stream. They are sent in checksummed chunks and resume after
//! a broken connection. [Questions](GrpcTransport::ask) and their answers have a connection of their
//! own, too.
//!
//! A [*host*](GrpcTransport::start_host) runs many groups. Their messages share the two streams to
//! each peer with the *root* group, whose members are the nodes. The root group has priority and
//! its own limits, and [the other groups take turns](GrpcTransport::send_to_hosts). A peer that is
//! not a host receives only the messages of the root group.
//!
//! Every stream begins with a handshake, in which both sides check the other's cluster, node id and
//! incarnation (the identity of its data directory). The transport also accepts a limited number of
//! *guests*: members that this node does not know yet. It rejects nodes that were removed, that
//! have another data directory, or that run twice, and reports the reason as a
//! [`PeerEvent::RefusedUs`]. A group knows itself by the incarnations in its membership, so the nodes
//! of another group are [refused and reported](GrpcTransport::conflicts), whatever their cluster id.
//!
//! The receiver of a handshake confirms it with the node that it names, at that node's address in
//! the membership, so each node must be reachable there. Other callers can neither impersonate a
//! member nor use much memory. This does not stop an attacker that can take over a member's address
//! or read the network; use [certificates](PeerTls) against those.
//!
//! The crate depends only on the core's message types. It does not interpret messages, and knows
//! neither the engine nor storage.
//!
//! ```text
//!  engine ── send ──► queue per peer and lane ──► Outgoing ──► HTTP/2 ───► the peer
//!  engine ◄── control, bulk ◄── Reader ◄── handshake ◄── HTTP/2 ◄───────── the peer
//!
//!  engine ── send_snapshot ──► Transfer ◄── SnapshotSource     offer, chunks ──► the peer
//!  engine ◄── events ◄── Receiver ──► SnapshotSink             ◄── receipts
//!
//!  engine ── publish_membership ──► Introduce ◄── discover ── a node that wants to join
//!                       handshake ◄── Confirm ── the receiver of the handshake
//! ```
//!
//! ```
//! # use std::collections::BTreeMap;
//! # use kontiki_core::{Envelope, Index, Instant, Message, NodeId, Round, Term, Transport};
//! # use kontiki_grpc::{ClusterId, Config, GrpcTransport, Identity, Inbound, Incarnation};
//! # use tokio::{net::TcpListener, sync::mpsc};
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let node = |id| NodeId::new(id).unwrap();
//! # let (a, b) = (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
//! # let peers = BTreeMap::from([
//! #     (node(1), a.local_addr()?.to_string()),
//! #     (node(2), b.local_addr()?.to_string()),
//! # ]);
//! let start = |id: u64| {
//!     let (control, received_control) = mpsc::channel(256);
//!     let (bulk, received_bulk) = mpsc::channel(64);
//!     let (events, _) = mpsc::channel(64);
//!     let incarnation = Incarnation::new(id).unwrap();
//!     let identity = Identity { cluster: ClusterId(7), node: node(id), incarnation };
//!     let inbound = Inbound { control, bulk, events, snapshots: None };
//!     let transport = GrpcTransport::start(identity, Config::default(), &peers, inbound)?;
//!     Ok::<_, kontiki_grpc::ConfigError>((transport, received_control, received_bulk))
//! };
//! let (one, ..) = start(1)?;
//! let (two, mut received, _) = start(2)?;
//! tokio::spawn(one.serve(a, std::future::pending()));
//! tokio::spawn(two.serve(b, std::future::pending()));
//!
//! let message = Message::Heartbeat { commit: Index(1), round: Round(1), sent_at: Instant(0) };
//! one.send(&mut vec![Envelope { from: node(1), to: node(2), term: Term(1), message }]);
//! assert_eq!(received.recv().await.unwrap()[0].from, node(1));
//! # Ok(())
//! # }
//! ```
//!
//! The payloads of entries in [`Inbound`] share their receive buffer. Copy a payload to keep it for
//! long.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod accept;
mod address;
mod admin;
mod admission;
mod caller;
mod channel;
mod codec;
mod config;
mod confirm;
mod decode;
mod discovery;
mod encode;
mod entries;
mod event;
mod failure;
mod hello;
mod host;
mod inbound_streams;
mod kinship;
#[doc(hidden)]
pub mod line;
mod link;
mod liveness;
mod log_limit;
mod mount;
mod moved;
#[doc(hidden)]
pub mod operator;
mod peer;
mod questions;
mod queue;
mod reason;
mod refusal;
mod routes;
mod server;
mod service;
mod shared;
mod snapshot;
mod sockets;
mod split;
mod stats;
mod stream;
#[cfg_attr(not(feature = "tls"), path = "tls/absent.rs")]
mod tls;
mod transport;
#[doc(hidden)]
pub mod wire;

/// The code that `tests/transport/generated.rs` generates from the files in `proto/`.
mod proto {
    #![allow(missing_docs, unused_qualifications, clippy::all)]
    include!("proto/generated.rs");
}

pub use accept::{Connections, listen};
pub use config::{ClusterId, Config, ConfigError, Identity};
pub use decode::DecodeError;
pub use discovery::{DiscoverError, Discovered, discover};
pub use event::PeerEvent;
pub use host::HostInbound;
pub use kontiki_core::Incarnation;
#[cfg(feature = "tls")]
pub use kontiki_tls;
pub use line::CallerLimits;
pub use mount::PeerPort;
pub use questions::QuestionError;
pub use refusal::Refused;
pub use service::Inbound;
pub use snapshot::{SnapshotSendError, SnapshotSending};
#[doc(hidden)]
pub use sockets::listen_on_platform;
pub use stats::{LaneStats, PeerStats, RoundTrips, TransferStats};
pub use tls::PeerTls;
#[cfg(feature = "tls")]
pub use tls::{AllowedNames, CALLER_URI, node_uri};
pub use transport::GrpcTransport;
#[doc(hidden)]
pub use {
    address::is_address,
    discovery::{Found, find_groups, survey},
    kinship::Standing,
};
