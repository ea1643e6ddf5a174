//! Peer transport over gRPC: [`GrpcTransport`] carries Raft messages and snapshots between nodes.
//!
//! The transport keeps two streams to each peer, one per [`Lane`](kontiki_core::Lane), each on its
//! own connection, so votes, heartbeats and read requests never queue behind entries. Queues are
//! bounded and sending never blocks: when a queue is full, messages are dropped, which Raft
//! tolerates. Snapshots use a separate stream. They are sent in chunks and resume after
//! a broken connection. [RPCs](GrpcTransport::ask) between nodes outside of Raft, which the API
//! calls *questions*, also have their own connections.
//!
//! Every request and response has checksums, also with TLS. A damaged one counts as lost.
//!
//! A [*host*](GrpcTransport::start_host) is a node that runs many groups. All hosts are members of
//! the *root* group. The messages of all groups share the two streams to each peer. The root group
//! has priority and its own limits, and [the other groups take turns](GrpcTransport::send_to_hosts).
//! A peer that is not a host receives only the messages of the root group.
//!
//! Every stream begins with a handshake, in which both sides check the other's cluster, node id and
//! incarnation (the identity of its data directory). The transport rejects a node that was removed,
//! has a different data directory, or runs twice, and the rejected node gets the reason as a
//! [`PeerEvent::RefusedUs`]. It accepts a limited number of members that this node does not know
//! yet. A group is identified by the incarnations in its membership, so a node of a foreign group is
//! [refused and reported](GrpcTransport::conflicts) even if it has the same cluster id.
//!
//! To verify a handshake, the receiver calls the sender back at the sender's address in the
//! membership, so each node must be reachable at that address. Other callers can neither impersonate
//! a member nor use much memory. The check does not stop an attacker who can take over a member's
//! address or read the network. Use a [`Secret`] or [certificates](PeerTls) in that case.
//!
//! The crate uses the message types of the core, but does not interpret the messages. It depends on
//! neither the engine nor the storage. If you drive the core from an event loop of your own, use
//! [`CoreTransport`], which performs the effects for the network, and hands out events for the core.
//!
//! # Layers
//!
//! Each module uses only the modules below it.
//!
//! | module | job | state |
//! |---|---|---|
//! | `transport` | [`GrpcTransport`], the server and its routes, [`PeerPort`] | the services |
//! | `services` | messages, snapshots, calls, discovery and admin calls | each service has its own |
//! | `handshake` | identifies the peer of a stream; connects and reconnects | this node's identity |
//! | `peers` | the table of peers, and each peer's queues, open streams and calls in flight | one entry for each peer |
//! | `net` | sockets, TLS, HTTP/2, checksums, the detection of dead connections | the certificates, and a copy of the settings |
//! | `protocol` | protobuf messages, their encoding and their sizes | none |
//! | `config`, `stats`, `log_limit` | the settings, the statistics, and the limit on repeated warnings | |
//!
//! One message passes through them like this:
//!
//! ```text
//!  sender    transport   send() puts the message into the queue of its peer and lane
//!            peers       HTTP/2 polls that queue, which yields the waiting messages as one batch
//!            protocol    the batch is encoded
//!            net         the batch gets a checksum, and crosses the connection that `handshake` keeps open
//!  receiver  transport   the server has routed the stream to its service
//!            services    the reader, which `handshake` has admitted, decodes and checks the batch,
//!                        and puts the messages into a channel of `Inbound`
//! ```
//!
//! # Example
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
//! The payloads of entries in [`Inbound`] share their receive buffer, so one payload keeps the
//! whole buffer allocated. Copy a payload if you keep it for a long time.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod config;
mod handshake;
#[doc(hidden)]
pub mod internal;
mod log_limit;
mod net;
mod peers;
mod protocol;
mod services;
mod stats;
mod transport;

pub use config::{ClusterId, Config, ConfigError, Identity, PeerTls};
pub use handshake::discovery::{DiscoverError, Discovered, discover};
pub use kontiki_core::Incarnation;
pub use net::accept::{Connections, listen};
pub use peers::event::PeerEvent;
pub use protocol::fields::DecodeError;
pub use protocol::refusal::Refused;
pub use services::calls::{CallerLimits, QuestionError};
pub use services::messages::{HostInbound, Inbound, Receivers};
pub use services::snapshots::{SnapshotSendError, SnapshotSending};
pub use stats::{LaneStats, PeerStats, RoundTrips, TransferStats};
pub use transport::GrpcTransport;
pub use transport::for_core::{CoreTransport, CoreTransportError};
pub use transport::port::PeerPort;
#[cfg(feature = "tls")]
pub use {
    config::tls::CALLER_URI,
    config::{AllowedNames, Secret, SecretError},
    kontiki_tls,
    net::tls::node_uri,
};
