//! Opens or creates the log of a node, and binds its address. The identity of the group comes from
//! the existing log, from the group that the node joins, or from the settings of a new group.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use kontiki_core::{Change, Incarnation, LogStore, Membership, NodeId};
use kontiki_grpc::PeerTls;
use kontiki_storage::{
    Identity, OpenError, Options, Owner, Recovered, StateKept, Wal, is_successor,
};

use super::causes::{create_error, open_error, storage_error};
use super::join::Disk;
use super::servers::PeerListener;
use super::{Builder, Opened};
use crate::error::{StartError, StartErrorKind as Kind, advice};

/// A log, and the addresses of the members if the log does not contain them yet.
type Begun = (Wal, Recovered, BTreeMap<NodeId, String>);

pub(super) async fn open(builder: Builder) -> Result<Opened, StartError> {
    let id = node_id(builder.id)?;
    let mut config = builder.config.config(id)?;
    builder.tls_for(id)?;
    let mut options = builder.platform.log_options();
    options.segment_bytes = builder.segment_bytes.unwrap_or(options.segment_bytes);
    // `Opened` checks later whether the state machine needs the snapshot.
    options.state_kept = StateKept::Elsewhere;

    let found = Wal::identity_in(&builder.data_dir, &options).map_err(open_error)?;
    if builder.is_restored && found.is_none() {
        return Err(Kind::NoLog.error(format!(
            "this node is started as restored, but {} contains no log; {}",
            builder.data_dir.display(),
            advice::NO_LOG
        )));
    }
    let founders = if found.is_some() { None } else { builder.founders(id)? };
    // Bind the known addresses first, so that a failure leaves the disk unchanged.
    let mut listeners = bind(&builder.listen, builder.tls.is_some()).await?;
    let owner = found.map(|found| found.node_id).filter(|found| builder.accepts_node(*found));
    builder.recover_log(found, owner.unwrap_or(id), &options).await?;
    let (mut log, recovered, others) = match found {
        Some(_) => builder.resume(owner.unwrap_or(id), &mut listeners, &options).await?,
        None if builder.should_found(id).await? => {
            builder.found(id, founders, &mut listeners, &options).await?
        }
        None => builder.enter(id, None, &mut listeners, &options).await?,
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
    config.raft.id = recovered.identity.node_id;
    config.raft.incarnation = incarnation;
    let incarnation = incarnation.ok_or_else(|| {
        storage_error("the identity file has incarnation 0, which is invalid; restore the file")
    })?;
    Ok(Opened {
        tls: builder.tls_for(config.raft.id)?,
        config,
        incarnation,
        listeners,
        others,
        seeds: builder.seeds(),
        has_open_admin: builder.has_open_admin,
        rejoins: builder.rejoins,
        limit: builder.snapshot_bytes_per_second,
        dir: builder.data_dir,
        report: builder.report,
        platform: builder.platform,
        options,
        log,
        recovered,
    })
}

/// The three ways to begin. Each binds the node's own address unless `listeners` has others.
impl Builder {
    /// Continues with the existing log of the node `id`.
    async fn resume(
        &self,
        id: NodeId,
        listeners: &mut Vec<PeerListener>,
        options: &Options,
    ) -> Result<Begun, StartError> {
        let (log, recovered) = self.open_log(id, options)?;
        // A node that has lost its disk founds the group again if no member answers it. The group
        // has refused that log, and may have replaced the member since.
        if log.is_unused() && self.is_replaced(id).await {
            log.discard().map_err(storage_error)?;
            return self.enter(id, None, listeners, options).await;
        }
        let known = || recovered.memberships.iter().map(|(_, it)| it);
        let knows_members = known().any(|it| !it.members().is_empty());
        // A new member first receives the log or a snapshot from before its own entry.
        let lacks_address = listeners.is_empty()
            && !known().any(|it| it.member(id).is_some() || it.was_removed(id));
        if (!knows_members || lacks_address) && !self.seeds().is_empty() {
            return self.enter(id, Some((log, recovered)), listeners, options).await;
        }
        if lacks_address {
            return Err(StartError::Settings(format!(
                "node {id} stopped before it had received its own address from the group; start it \
                 with join, or with listen"
            )));
        }
        self.note_founders(&recovered);
        if listeners.is_empty() {
            *listeners = bind_known(&recovered, id, self.tls.is_some()).await?;
        }
        Ok((log, recovered, BTreeMap::new()))
    }

    /// Creates the log of a founder.
    async fn found(
        &self,
        id: NodeId,
        founders: Option<Membership>,
        listeners: &mut Vec<PeerListener>,
        options: &Options,
    ) -> Result<Begun, StartError> {
        let alone = || Membership::founded([(id, "")]);
        let founders = founders.or_else(alone).ok_or_else(zero_members)?;
        if listeners.is_empty() {
            *listeners = bind_own(&founders, id, self.tls.is_some()).await?;
        }
        let identity = new_identity(id, self.cluster_id.unwrap_or_default());
        let (log, recovered) = match &self.backup {
            Some(backup) => self.restore_log(backup, identity, founders, options).await?,
            None => self.create_log(identity, &founders, options)?,
        };
        Ok((log, recovered, BTreeMap::new()))
    }

    /// Joins as a new member, or as one that has `begun` but not received the members.
    async fn enter(
        &self,
        id: NodeId,
        begun: Option<(Wal, Recovered)>,
        listeners: &mut Vec<PeerListener>,
        options: &Options,
    ) -> Result<Begun, StartError> {
        if self.rejoins {
            listeners.clear(); // The node listens by itself while it waits for its replacement.
        }
        let disk = if begun.is_some() { Disk::Joined } else { Disk::Empty };
        let (found, id) = self.find_place(id, disk).await?;
        self.tls_for(id)?;
        if listeners.is_empty() {
            *listeners = self.bind_as(id, &found.membership).await?;
        }
        let (log, recovered) = match begun {
            Some(begun) => begun,
            None => {
                self.create_log(new_identity(id, found.cluster.0), &Membership::unknown(), options)?
            }
        };
        Ok((log, recovered, addresses(&found.membership)))
    }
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

    /// Returns the checked TLS settings of the node `id`.
    pub(super) fn tls_for(&self, id: NodeId) -> Result<Option<PeerTls>, StartError> {
        let tls = self.tls.clone().map(|tls| PeerTls { node: Some(id), ..tls });
        if let Some(tls) = &tls {
            tls.check().map_err(|error| StartError::Settings(error.to_string()))?;
        }
        Ok(tls)
    }

    /// Binds the addresses in the settings, or else that of the member `id`.
    pub(super) async fn bind_as(
        &self,
        id: NodeId,
        group: &Membership,
    ) -> Result<Vec<PeerListener>, StartError> {
        match self.listen.is_empty() {
            true => bind_own(group, id, self.tls.is_some()).await,
            false => bind(&self.listen, self.tls.is_some()).await,
        }
    }

    fn create_log(
        &self,
        identity: Identity,
        members: &Membership,
        options: &Options,
    ) -> Result<(Wal, Recovered), StartError> {
        Wal::create(&self.data_dir, identity, members, options).map_err(create_error)
    }

    /// Returns whether the settings allow this cluster id. Without one, they allow any.
    pub(super) fn accepts_cluster(&self, found: u64) -> bool {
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
        opened.map_err(open_error)
    }
}

/// Returns the identity of a new disk.
fn new_identity(node_id: NodeId, cluster_id: u64) -> Identity {
    Identity { cluster_id, node_id, incarnation: kontiki_platform::random().max(1) }
}

/// Returns the address of each member that has one.
pub(super) fn addresses(membership: &Membership) -> BTreeMap<NodeId, String> {
    let members = membership.members().iter().filter(|member| !member.address.is_empty());
    members.map(|member| (member.id, member.address.clone())).collect()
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
        let bound = kontiki_grpc::listen_on_platform(authority).await.map_err(|error| {
            let (kind, hint) = match error.kind() {
                ErrorKind::AddrInUse => (Kind::AddressInUse, advice::ADDRESS_IN_USE),
                _ => (Kind::Transport, "choose an address of this machine"),
            };
            kind.error(format!("cannot listen on {address} for peers: {error}; {hint}"))
        })?;
        let is_encrypted = has_tls && scheme != Some("http");
        listeners.push(PeerListener { listener: bound, is_encrypted });
    }
    Ok(listeners)
}
