//! Opens or creates the log of a node, and binds its address. The identity of the group comes from
//! the existing log, from the group that the node joins, or from the settings of a new group.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Change, Incarnation, LogStore, Member, Membership, NodeId};
use kontiki_grpc::{ClusterId, Discovered, PeerTls, discover};
use kontiki_storage::{
    Identity, OpenError, Options, Owner, Recovered, StateKept, Wal, is_successor,
};
use tokio::net::TcpListener;
use tokio::time;

use super::opened::PeerListener;
use super::{Builder, Opened};
use crate::error::StartError;

/// The time within which a member of the group must answer a node that joins.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);
/// The pause between two attempts to join.
const JOIN_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn open(builder: Builder) -> Result<Opened, StartError> {
    let id = node_id(builder.id)?;
    let mut config = builder.config.config(id)?;
    let tls = builder.tls.clone().map(|tls| PeerTls { node: Some(id), ..tls });
    if let Some(tls) = &tls {
        tls.check().map_err(|error| StartError::Settings(error.to_string()))?;
    }
    let mut options = Options::default();
    options.segment_bytes = builder.segment_bytes.unwrap_or(options.segment_bytes);
    // `Opened` checks later whether the state machine needs the snapshot.
    options.state_kept = StateKept::Elsewhere;

    let exists = Wal::exists(&builder.data_dir, &options).map_err(storage_error)?;
    if builder.is_restored && !exists {
        return Err(StartError::Settings(format!(
            "this node is started as restored, but {} contains no log; restore the copy there, or \
             correct the data directory",
            builder.data_dir.display()
        )));
    }
    let founders = if exists { None } else { builder.founders(id)? };
    // Bind the known addresses first, so that a failure leaves the disk unchanged.
    let has_tls = builder.tls.is_some();
    let mut listeners = bind(&builder.listen, has_tls).await?;
    let found = Wal::identity_in(&builder.data_dir, &options).map_err(storage_error)?;
    builder.recover_log(found, id, &options).await?;
    let begun = if exists { Some(builder.open_log(id, &options)?) } else { None };
    let knows_members = |recovered: &Recovered| {
        recovered.memberships.iter().any(|(_, known)| !known.members().is_empty())
    };
    let (mut log, recovered, others) = match begun {
        Some((log, recovered)) if builder.join.is_empty() || knows_members(&recovered) => {
            builder.note_founders(&recovered);
            if listeners.is_empty() {
                listeners = bind_known(&recovered, id, has_tls).await?;
            }
            (log, recovered, BTreeMap::new())
        }
        None if builder.join.is_empty() => {
            let alone = || Membership::founded([(id, "")]);
            let founders = founders.or_else(alone).ok_or_else(zero_members)?;
            if listeners.is_empty() {
                listeners = bind_own(&founders, id, has_tls).await?;
            }
            let cluster = builder.cluster_id.unwrap_or_default();
            let (log, recovered) = match &builder.backup {
                Some(backup) => {
                    let identity = new_identity(id, cluster);
                    builder.restore_log(backup, identity, founders, &options).await?
                }
                None => builder.create_log(id, cluster, &founders, &options)?,
            };
            (log, recovered, BTreeMap::new())
        }
        // A new member, or one that stopped before it received the membership.
        begun => {
            let found = builder.discover(id).await?;
            if listeners.is_empty() {
                listeners = bind_own(&found.membership, id, has_tls).await?;
            }
            let (log, recovered) = match begun {
                Some(begun) => begun,
                None => {
                    builder.check_not_joined(id, &found)?;
                    let (cluster, nobody) = (found.cluster.0, Membership::unknown());
                    builder.create_log(id, cluster, &nobody, &options)?
                }
            };
            (log, recovered, addresses(&found.membership))
        }
    };
    // Refuse before the state machine is opened, so that nothing on this disk changes.
    if let Some(contradiction) = log.knowledge().contradiction {
        return Err(StartError::Contradiction(contradiction));
    }
    if builder.is_restored {
        let mut knowledge = log.knowledge();
        knowledge.is_restored = true;
        log.remember(&knowledge).map_err(storage_error)?;
    }
    let incarnation = Incarnation::new(recovered.identity.incarnation);
    config.raft.incarnation = incarnation;
    let incarnation = incarnation.ok_or_else(|| {
        storage_error("the identity file has incarnation 0, which is invalid; restore the file")
    })?;
    let limit = builder.snapshot_bytes_per_second;
    let (dir, seeds) = (builder.data_dir, builder.join.join(","));
    Ok(Opened {
        config,
        incarnation,
        listeners,
        others,
        seeds,
        tls,
        has_open_admin: builder.has_open_admin,
        limit,
        dir,
        options,
        log,
        recovered,
    })
}

impl Builder {
    /// Returns the configuration of a new group, or `None` if no members were given.
    fn founders(&self, id: NodeId) -> Result<Option<Membership>, StartError> {
        let wrong = |reason: String| Err(StartError::Settings(reason));
        let mut addresses = BTreeMap::new();
        for (member, address) in &self.founders {
            let member = node_id(*member)?;
            if let Some((other, _)) = addresses.iter().find(|(_, known)| *known == address)
                && self.founders.len() > 1
            {
                return wrong(format!(
                    "members {other} and {member} have the same address, {address:?}; give each \
                     its own"
                ));
            }
            if addresses.insert(member, address.as_str()).is_some() {
                return wrong(format!("two members have the id {member}; give each its own"));
            }
        }
        if !addresses.is_empty() && !addresses.contains_key(&id) {
            return wrong(format!("this node, {id}, is not among the members; add it to them"));
        }
        if !addresses.is_empty() && !self.join.is_empty() {
            return wrong("both members and join were given; a node does only one of them".into());
        }
        let Some(founders) = Membership::founded(addresses) else { return Ok(None) };
        let mut changes = Vec::new();
        for (member, metadata) in &self.metadata {
            changes.push(Change::SetMetadata(node_id(*member)?, metadata.clone()));
        }
        if changes.is_empty() {
            return Ok(Some(founders));
        }
        let founders = founders.changed(&changes, |_| false);
        founders
            .map(Some)
            .map_err(|error| StartError::Settings(format!("invalid metadata of a member: {error}")))
    }

    /// Logs a difference between the members in the settings and those in the log.
    fn note_founders(&self, recovered: &Recovered) {
        let Some((_, newest)) = recovered.memberships.last() else { return };
        let given: BTreeMap<u64, &str> =
            self.founders.iter().map(|(id, address)| (*id, address.as_str())).collect();
        let members = newest.members().iter();
        let members = members.map(|member| (member.id.get(), member.address.as_str())).collect();
        if !given.is_empty() && given != members {
            tracing::info!(dir = %self.data_dir.display(), ?members, ?given,
                "the members in the log differ from the settings; using those in the log");
        }
    }

    /// Asks the group that this node joins for its id and its members.
    async fn discover(&self, id: NodeId) -> Result<Discovered, StartError> {
        let addresses = self.join.join(",");
        let settings = kontiki_grpc::Config { tls: self.tls.clone(), ..Default::default() };
        let deadline = time::Instant::now() + JOIN_PATIENCE;
        let found = loop {
            match discover(&addresses, &settings).await {
                Ok(found) if found.membership.member(id).is_some() => break found,
                Ok(found) if time::Instant::now() >= deadline => {
                    return Err(StartError::Join(not_a_member(id, &found)));
                }
                Err(error) if time::Instant::now() >= deadline => {
                    return Err(StartError::Join(format!(
                        "cannot join the group: {error}; pass the addresses of running members"
                    )));
                }
                Ok(found) if found.membership.was_removed(id) => {
                    return Err(StartError::Join(not_a_member(id, &found)));
                }
                Ok(_) | Err(_) => time::sleep(JOIN_PAUSE).await,
            }
        };
        let wrong = |reason| Err(StartError::Join(reason));
        if !self.accepts_cluster(found.cluster.0) {
            let ClusterId(theirs) = found.cluster;
            return wrong(format!(
                "the group at {addresses} has cluster id {theirs:x}, not the given one; correct \
                 the addresses or the cluster id"
            ));
        }
        Ok(found)
    }

    /// Refuses to join as a member that has already joined with another disk.
    fn check_not_joined(&self, id: NodeId, found: &Discovered) -> Result<(), StartError> {
        if !found.joined.contains(&id) {
            return Ok(());
        }
        Err(StartError::Join(format!(
            "member {id} has already joined with another disk, and {} is empty. Its vote and its \
             log are lost, so replace it with a new member: call `Handle::change_membership`, or \
             run `kontiki member replace`",
            self.data_dir.display()
        )))
    }

    fn create_log(
        &self,
        id: NodeId,
        cluster_id: u64,
        members: &Membership,
        options: &Options,
    ) -> Result<(Wal, Recovered), StartError> {
        let identity = new_identity(id, cluster_id);
        Wal::create(&self.data_dir, identity, members, options).map_err(storage_error)
    }

    /// Returns whether the settings allow this cluster id. Without one, they allow any.
    fn accepts_cluster(&self, found: u64) -> bool {
        self.cluster_id.is_none_or(|given| given == found || is_successor(found, given))
    }

    /// Opens the existing log.
    fn open_log(&self, id: NodeId, options: &Options) -> Result<(Wal, Recovered), StartError> {
        let owner = Owner { cluster_id: self.cluster_id.unwrap_or_default(), node_id: id };
        let opened = match Wal::open(&self.data_dir, owner, options) {
            Err(OpenError::WrongOwner { found, .. })
                if self.accepts_cluster(found.cluster_id) && found.node_id == id =>
            {
                Wal::open(&self.data_dir, found, options)
            }
            opened => opened,
        };
        opened.map_err(storage_error)
    }
}

/// Returns the identity of a new disk.
fn new_identity(node_id: NodeId, cluster_id: u64) -> Identity {
    Identity { cluster_id, node_id, incarnation: rand::random_range(1..=u64::MAX) }
}

/// Returns the address of each member.
fn addresses(membership: &Membership) -> BTreeMap<NodeId, String> {
    let member = |member: &Member| (member.id, member.address.clone());
    membership.members().iter().map(member).collect()
}

fn not_a_member(id: NodeId, found: &Discovered) -> String {
    let (cluster, removed) = (found.cluster, found.membership.was_removed(id));
    if removed {
        format!(
            "node {id} was removed from cluster {cluster}, and removed ids cannot be used again; \
             add this node with another id and an empty directory"
        )
    } else {
        format!(
            "node {id} is not a member of cluster {cluster}, according to node {}; add it first",
            found.node
        )
    }
}

fn node_id(id: u64) -> Result<NodeId, StartError> {
    let zero = || StartError::Settings("0 is not a valid node id; use another number".into());
    NodeId::new(id).ok_or_else(zero)
}

fn zero_members() -> StartError {
    StartError::Settings("a group needs at least one member".into())
}

/// Binds this node's address from the newest configuration that contains it. A removed node also
/// does this, so that a member can tell it of its removal.
async fn bind_known(
    recovered: &Recovered,
    id: NodeId,
    has_tls: bool,
) -> Result<Vec<PeerListener>, StartError> {
    let memberships = recovered.memberships.iter().rev();
    match memberships.map(|(_, known)| known).find(|known| known.member(id).is_some()) {
        Some(known) => bind_own(known, id, has_tls).await,
        None => Ok(Vec::new()),
    }
}

/// Binds the address at which other members reach this node. A single member needs none.
async fn bind_own(
    membership: &Membership,
    id: NodeId,
    has_tls: bool,
) -> Result<Vec<PeerListener>, StartError> {
    let own = membership.member(id).map_or("", |member| member.address.as_str());
    if own.is_empty() && membership.members().len() <= 1 {
        return Ok(Vec::new());
    }
    bind(&own.split(',').map(|it| it.trim().to_owned()).collect::<Vec<_>>(), has_tls).await
}

/// Binds addresses of the form `host:port`, with an optional scheme.
async fn bind(addresses: &[String], has_tls: bool) -> Result<Vec<PeerListener>, StartError> {
    let mut listeners = Vec::new();
    for address in addresses {
        let (scheme, authority) = match address.split_once("://") {
            Some((scheme, rest)) => (Some(scheme), rest.trim_end_matches('/')),
            None => (None, address.as_str()),
        };
        if scheme == Some("https") && !has_tls {
            let reason = format!("cannot listen on {address}: https needs certificates; call tls");
            return Err(StartError::Settings(reason));
        }
        let bound = TcpListener::bind(authority).await.map_err(|error| {
            let hint = "stop the process that uses it, or choose an address of this machine";
            StartError::Transport(format!("cannot listen on {address} for peers: {error}; {hint}"))
        })?;
        let is_encrypted = has_tls && scheme != Some("http");
        listeners.push(PeerListener { listener: bound, is_encrypted });
    }
    Ok(listeners)
}

pub(super) fn storage_error(error: impl std::fmt::Display) -> StartError {
    StartError::Storage(error.to_string())
}
