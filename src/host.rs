//! Multi-Raft: many groups in one process, for example one for each shard of a service.
//!
//! All groups of a [`Host`] share one engine, one log with one sync (group commit), and one set of
//! connections to each other host. Idle groups sleep (quiescence), and then cost no CPU time and no
//! writes.
//!
//! ```no_run
//! # use kontiki::{App, GroupId, Node};
//! # async fn example<Routes: App + Default, Shard: App<Command = u64> + Default>() -> Result<(), kontiki::Error> {
//! let host = Node::builder(1)
//!     .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
//!     .data_dir("data")
//!     .start_host(Routes::default(), |group| group.start(Shard::default()))
//!     .await?;
//! host.ensure(GroupId(7), [1, 2, 3], "shard").await?;
//! let shard: Node<Shard> = host.open(GroupId(7)).await?;
//! shard.execute(42).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The hosts are the members of the *root* group, an ordinary [`Node`](crate::Node) that never
//! sleeps. Its `App` holds the metadata that all hosts need, such as the group of each key, or is
//! `()`.

// The layers, from the top. Each uses only those below it, and `tests/architecture` checks that.
//
//   api        `Host` and its calls
//   service    assembles the parts, and dispatches each RPC to its handler
//   placement  chooses the hosts of groups, and rebalances them
//   backup     a consistent backup of all groups, and the backup of one
//   remote     calls to groups on other hosts: `Remote` and `Caller`
//   groups     creates, moves, finds, recovers and removes groups
//   replicas   the event loop of the replicas, and the start of one
//   transfer   sends the snapshot of a replica to another host
//   table      the replicas that have started
//   cluster    the root group, and the RPC client for other hosts
//   messages   the RPCs between hosts
//   files      the files of the replicas' states
//   error      `HostError`
//
// A command for a group on another host enters `remote`, which sends an RPC to that host through
// `cluster`. There, `service` dispatches the RPC to `remote` again, which finds the replica in the
// `table` and proposes the command. The replica appends it in its next turn in `replicas`.

mod api;
mod backup;
mod cluster;
mod error;
mod files;
mod groups;
mod messages;
mod placement;
mod remote;
mod replicas;
mod service;
mod table;
mod transfer;

pub use crate::error::query::QueryError;
pub use api::Host;
pub use error::HostError;
pub(crate) use files::{OnRemoved, StateFiles};
pub use groups::locating::GroupLocation;
pub(crate) use groups::status::Counts;
pub use groups::status::GroupStatus;
pub use kontiki_driver::host::HostLimits;
pub use kontiki_driver::host::planner::{
    HostPlacement, HostState, Move, MoveReason, PlacementStatus,
};
pub(crate) use messages::Freshness;
pub use placement::Placement;
pub(crate) use remote::CallerService;
pub use remote::{Caller, CallerBuilder, ConnectError, Remote, RemoteMachine};
pub(crate) use replicas::HostGroups;
pub(crate) use replicas::factory::Factory;
pub use replicas::factory::{Group, Started};
pub use replicas::machine::{HostedMachine, MachineNode};
pub(crate) use service::{HostService, Hosting, RootParts};
