//! Cluster discovery: a node that wants to join asks seed addresses for the cluster id and the
//! membership. `discover` takes the first answer. `find_groups` asks all addresses at once and
//! keeps the newest answer of each group; groups differ in their cluster ids, or share no disk.
//!
//! Any caller gets the ids and addresses of the members. These are not enough to impersonate a
//! member; see [`confirm`](super::confirm).

use std::collections::BTreeSet;
use std::sync::Arc;

use http::Uri;
pub use kontiki_core::internal::handshake::mark;
use kontiki_core::{Index, Membership, MembershipDecodeError, NodeId};
use kontiki_platform::JoinSet;
use tokio::time::timeout;
use tonic::{Request, Status};

use super::Handshaker;
use crate::config::{ClusterId, Config, ConfigError};
use crate::net::dialer::Dialer;
use crate::net::failure::Failure;
use crate::net::{Expected, address};
use crate::protocol::VERSION;
use crate::protocol::proto::{self, discovery_client::DiscoveryClient};

/// The size limit of a reply.
const REPLY_BYTES_MAX: usize = 4 << 20;
/// The factor for the timeouts. Each step may then take an election timeout, and no group works over a
/// longer round trip.
const TIMEOUT_FACTOR: u32 = 2;

/// A member's description of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovered {
    /// The cluster.
    pub cluster: ClusterId,
    /// The member that answered.
    pub node: NodeId,
    /// The log index of the membership.
    pub index: Index,
    /// The latest committed membership that the member knows, without incarnations.
    pub membership: Membership,
    /// The members that have joined already.
    pub joined: BTreeSet<NodeId>,
}

/// The reason why discovery failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoverError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(ConfigError),
    /// The addresses are invalid.
    #[error("invalid member address {address:?}: {reason}; write it as host:port")]
    Address {
        /// The given addresses.
        address: String,
        /// What is wrong with it.
        reason: String,
    },
    /// No member answered. The caller may retry.
    #[error("no member of the cluster answers: {tried}")]
    Unreachable {
        /// The failure at each address.
        tried: String,
    },
    /// No member answered, but a server runs at one of the addresses, and its secret, its certificates or
    /// its protocol do not fit this side. [`discover`] reports this case as `Unreachable`.
    #[error("no member of the cluster answers: {tried}")]
    Mismatch {
        /// The failure at each address.
        tried: String,
    },
}

/// Asks a member for what a node needs to know to join the cluster.
///
/// `addresses` are those of any members, `host:port` each, separated by commas. They are tried in
/// turn, each with twice the [`connect_timeout`](Config::connect_timeout) and the
/// [`handshake_timeout`](Config::handshake_timeout). With TLS, the certificate of a member must
/// name the host in its address, because the caller does not know the node's id yet.
///
/// # Errors
/// Returns an error if an address or a certificate is invalid, or if no member answers.
#[doc(alias = "bootstrap")]
pub async fn discover(addresses: &str, config: &Config) -> Result<Discovered, DiscoverError> {
    let (dialer, addresses) = prepare(addresses, config.clone())?;
    let mut tried = Vec::new();
    for address in addresses {
        match ask_from_outside(Arc::clone(&dialer), address).await {
            Ok(found) => return Ok(found.group),
            Err(failure) => tried.push(failure.message),
        }
    }
    Err(DiscoverError::Unreachable { tried: tried.join("; ") })
}

/// Does the same as [`find_groups`], and returns only the descriptions.
pub async fn survey(addresses: &str, config: &Config) -> Result<Vec<Discovered>, DiscoverError> {
    Ok(find_groups(addresses, config).await?.into_iter().map(|found| found.group).collect())
}

/// Does the same as [`discover`], but asks all addresses at once. Returns the newest answer of each
/// group, because a member may lag behind, and a foreign node may have its address.
pub async fn find_groups(addresses: &str, config: &Config) -> Result<Vec<Found>, DiscoverError> {
    let (dialer, addresses) = prepare(addresses, config.clone())?;
    let mut asking = JoinSet::new();
    for address in addresses {
        asking.spawn(ask_from_outside(Arc::clone(&dialer), address));
    }
    let mut answers = Vec::new();
    let mut tried = Vec::new();
    let mut has_mismatch = false;
    while let Some(Ok(answer)) = asking.join_next().await {
        match answer {
            Ok(found) => answers.push(found),
            Err(failure) => {
                has_mismatch |= failure.is_mismatch;
                tried.push(failure.message);
            }
        }
    }
    if answers.is_empty() {
        let tried = tried.join("; ");
        return Err(if has_mismatch {
            DiscoverError::Mismatch { tried }
        } else {
            DiscoverError::Unreachable { tried }
        });
    }
    let newest = answers.iter().filter(|it| !answers.iter().any(|other| other.outdates(it)));
    Ok(newest.cloned().collect())
}

/// The answer of one member.
#[derive(Clone, Debug)]
pub struct Found {
    /// The member's description of its group.
    pub group: Discovered,
    /// The [marks](mark) of the members' disks. Empty in a new group.
    pub marks: BTreeSet<(NodeId, u32)>,
    /// True if the member was started for an existing group.
    pub expects_history: bool,
    /// True if the member is connected to a majority of the voters, counting itself.
    pub has_majority: bool,
    /// The address at which the member was asked, if it was.
    address: Uri,
}

impl Found {
    /// Returns the address at which the member was asked.
    pub fn address(&self) -> String {
        address::list(std::slice::from_ref(&self.address))
    }

    pub(crate) fn may_be_same_group(&self, other: &Self) -> bool {
        let is_undecided = self.marks.is_empty() || other.marks.is_empty();
        self.group.cluster == other.group.cluster
            && (is_undecided || !self.marks.is_disjoint(&other.marks))
    }

    fn outdates(&self, other: &Self) -> bool {
        self.may_be_same_group(other) && self.group.index > other.group.index
    }
}

/// Loads the certificates and parses the addresses of a process that is no member.
pub(crate) fn prepare(
    addresses: &str,
    config: Config,
) -> Result<(Arc<Dialer>, Vec<Uri>), DiscoverError> {
    let dialer = Dialer::new(config).map_err(DiscoverError::Config)?;
    let parsed = dialer
        .parse(addresses)
        .map_err(|reason| DiscoverError::Address { address: addresses.to_owned(), reason })?;
    Ok((Arc::new(dialer), parsed))
}

async fn ask_from_outside(dialer: Arc<Dialer>, address: Uri) -> Result<Found, Failure> {
    let found = ask(&dialer, Expected::Host, &address, TIMEOUT_FACTOR).await;
    found.map_err(|failure| Failure {
        message: format!("{address}: {}", failure.message),
        ..failure
    })
}

pub(super) async fn ask(
    dialer: &Dialer,
    expected: Expected,
    address: &Uri,
    timeout_factor: u32,
) -> Result<Found, Failure> {
    let channel = dialer.call(expected, address, timeout_factor).await?;
    let mut client = DiscoveryClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
    let asked = client.introduce(Request::new(proto::IntroduceRequest {}));
    match timeout(dialer.config.handshake_timeout * TIMEOUT_FACTOR, asked).await {
        Ok(answer) => Ok(Found { address: address.clone(), ..read(answer?.into_inner())? }),
        Err(_) => Err("connected, but the request timed out".to_owned().into()),
    }
}

pub(crate) fn read(answer: proto::Introduction) -> Result<Found, Failure> {
    if answer.version != VERSION {
        let theirs = answer.version;
        return Err(format!(
            "the member uses version {theirs} of the peer protocol, this node uses version \
             {VERSION}; run releases with the same version"
        )
        .into());
    }
    let node = NodeId::new(answer.node).ok_or_else(|| "the node id is zero".to_owned())?;
    let membership = Membership::decode(&answer.membership)
        .map_err(|error: MembershipDecodeError| error.to_string())?;
    let (cluster, index) = (ClusterId(answer.cluster), Index(answer.membership_index));
    let joined = answer.joined.into_iter().filter_map(NodeId::new);
    let marks = joined.clone().zip(answer.marks).collect();
    Ok(Found {
        group: Discovered { cluster, node, index, membership, joined: joined.collect() },
        marks,
        expects_history: answer.expects_history,
        has_majority: answer.has_majority,
        address: Uri::default(),
    })
}

impl Handshaker {
    pub(crate) fn introduction(&self) -> Result<proto::Introduction, Status> {
        let identity = &self.identity;
        let Some((index, membership)) = self.peers.membership() else {
            let node = identity.node;
            return Err(Status::unavailable(format!("node {node:#} has not joined a cluster yet")));
        };
        let joined = membership.members().iter().filter(|it| it.incarnation.is_some());
        Ok(proto::Introduction {
            version: VERSION,
            cluster: identity.cluster.0,
            node: identity.node.get(),
            marks: joined.clone().filter_map(|member| member.incarnation).map(mark).collect(),
            joined: joined.map(|member| member.id.get()).collect(),
            membership: Membership::clone(&membership).without_incarnations().encode().into(),
            membership_index: index.0,
            expects_history: self.foreign.expects_history(),
            has_majority: self.has_majority(),
        })
    }
}
