//! Opens or creates the log of a node, and binds its address. The identity of the group comes from
//! the existing log, from the group that the node joins, or from the settings of a new group.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Incarnation, Index, LogPosition, LogStore, Membership, NodeId, RepairTarget};
use kontiki_grpc::CallerLimits;
use kontiki_grpc::internal::Standing;
use kontiki_storage::{
    Archive, Identity, OpenError, Options, Owner, Recovered, StateKept, Wal, is_successor,
};

use super::causes::{create_error, open_error, storage_error};
use super::connect::Network;
use super::founding::Beginning;
use super::join::Disk;
use super::listen::address_in;
use super::provisional::{Newcomer, Provisional};
use super::servers::PeerListener;
use super::{Builder, Opened};
use crate::database::{FILE_NAME, OpenDatabase};
use crate::error::{StartError, StartErrorKind as Kind, advice};
use crate::host::CallerService;
use crate::status::GivenId;

/// The log of a node, and its way into the group.
struct Begun {
    log: Wal,
    recovered: Recovered,
    listeners: Vec<PeerListener>,
    standing: Standing,
    /// The addresses of the members, if the log does not contain them yet.
    others: BTreeMap<NodeId, String>,
}

/// The log that a joining node has already.
enum Present {
    NoLog,
    /// The log is deleted once the node has a place in the group.
    InVain(Wal, Provisional),
    /// The node has joined with this log, but has not received the members.
    Joined(Wal, Box<Recovered>),
}

/// The kind of start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Machine,
    App,
    Host,
}

pub(super) async fn open(mut builder: Builder, program: Program) -> Result<Opened, StartError> {
    let id = node_id(builder.id)?;
    let mut config = builder.config.config(id)?;
    builder.join_unless_founder()?;
    builder.transport(id)?;
    builder.check_for(program, config.raft.election_timeout)?;
    if builder.platform.simulated().is_none() {
        // The program may change its working directory later.
        builder.data_dir = std::path::absolute(&builder.data_dir).unwrap_or(builder.data_dir);
    }
    let mut options = builder.platform.log_options();
    options.segment_bytes = builder.segment_bytes.unwrap_or(options.segment_bytes);
    options.validate().map_err(|error| Kind::Settings.error(error))?;
    // `Opened` checks later whether the state machine needs the snapshot.
    options.state_kept = StateKept::Elsewhere;

    let settings = builder.clone();
    builder.find_staged_backup(&options);
    let found = Wal::identity_in(&builder.data_dir, &options).map_err(open_error)?;
    if builder.is_restored && found.is_none() {
        return Err(Kind::NoLog.error(format!(
            "this node is started as restored, but {} contains no log; {}",
            builder.data_dir.display(),
            advice::NO_LOG
        )));
    }
    let Begun { mut log, recovered, listeners, standing, others } = match found {
        Some(found) => {
            builder.finish_restore(found, &options).await?;
            builder.resume(found, id, &options).await?
        }
        None => builder.begin(id, program, &options).await?,
    };
    builder.remove_restore_files(&options)?;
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
    let provisional = Provisional::of(&log, &recovered).filter(|_| !settings.seeds().is_empty());
    let newcomer = provisional.map(|log| Newcomer { settings, log });
    let stored = stored_address(&recovered);
    let network = Network {
        settings: builder.transport(config.raft.id)?,
        listeners,
        encryption: builder.encryption(),
        listens_as_member: builder.listens_as_member(),
        moved_to: builder.given_address().filter(|it| Some(*it) != stored).map(str::to_owned),
        port: builder.port,
        standing,
        others,
    };
    Ok(Opened {
        config,
        incarnation,
        network,
        has_open_admin: builder.has_open_admin,
        rejoins: builder.rejoins,
        accepts_joins: builder.joins_as.is_some(),
        newcomer,
        callers: builder.caller_limits.map(CallerService::new),
        dir: builder.data_dir,
        report: builder.report,
        platform: builder.platform,
        options,
        log,
        recovered,
        database: None,
        has_tables: false,
    })
}

/// The ways to begin. Each binds the known addresses first, so that a failure leaves the disk unchanged.
impl Builder {
    /// Continues with the existing log.
    async fn resume(
        &self,
        found: Identity,
        id: NodeId,
        options: &Options,
    ) -> Result<Begun, StartError> {
        let id = if self.accepts_node(found.node_id) { found.node_id } else { id };
        let mut listeners = self.bind_given().await?;
        self.recover_log(found, id, options).await?;
        let (log, recovered) = self.open_log(id, options)?;
        let provisional = Provisional::of(&log, &recovered);
        if let Some(provisional) = provisional {
            // Founders that restart together must not wait for each other's answers.
            drop(listeners);
            if let Some(group) = self.superseding_group(provisional).await? {
                self.check_applied(provisional.shared_with(&group).index)?;
                return self.enter(id, Present::InVain(log, provisional), options).await;
            }
            listeners = self.bind_given().await?;
        }
        let known = || recovered.memberships.iter().map(|(_, it)| it);
        let knows_members = known().any(|it| !it.members().is_empty());
        // A new member first receives the log or a snapshot from before its own entry.
        let lacks_address = self.listens_as_member()
            && !known().any(|it| it.member(id).is_some() || it.was_removed(id));
        if (!knows_members || lacks_address) && !self.seeds().is_empty() {
            drop(listeners);
            return self.enter(id, Present::Joined(log, recovered.into()), options).await;
        }
        if lacks_address {
            return Err(StartError::Settings(format!(
                "node {id:#} stopped before it had received its own address from the group; start it \
                 with join, or with listen"
            )));
        }
        self.note_founders(&recovered);
        if self.listens_as_member() {
            listeners = self
                .bind_newer(address_in(&recovered.founders, id), stored_address(&recovered))
                .await?;
        }
        let standing = provisional.map_or(Standing::Expected, |log| self.standing_with(log));
        Ok(Begun { log, recovered, listeners, standing, others: BTreeMap::new() })
    }

    /// Begins with an empty directory. The node listens only after it has asked the others, so that
    /// founders which start together do not wait for each other's answers.
    async fn begin(
        &self,
        id: NodeId,
        program: Program,
        options: &Options,
    ) -> Result<Begun, StartError> {
        let alone = || Membership::founded([(id, self.given_address().unwrap_or_default())]);
        let founders = self.founders(id)?.or_else(alone).ok_or_else(zero_members)?;
        let Beginning::Found(standing) = self.beginning(id).await? else {
            self.check_applied(Index::ZERO)?;
            return self.enter(id, Present::NoLog, options).await;
        };
        let listeners = self.bind_as(id, &founders).await?;
        let identity = new_identity(id, self.cluster_id.unwrap_or_default());
        let (log, recovered) = match &self.backup {
            Some(backup) if program == Program::Host && Archive::is_at(&*options.disk, backup) => {
                self.restore_host(backup, identity, founders, options).await?
            }
            Some(backup) => self.restore_log(backup, identity, founders, options).await?,
            None => self.create_log(identity, &founders, options)?,
        };
        Ok(Begun { log, recovered, listeners, standing, others: BTreeMap::new() })
    }

    /// Joins as a new member, or as one that has not received the members.
    async fn enter(
        &self,
        id: NodeId,
        present: Present,
        options: &Options,
    ) -> Result<Begun, StartError> {
        let disk = if matches!(present, Present::Joined(..)) { Disk::Joined } else { Disk::Empty };
        let (found, id) = self.find_place(id, disk).await?;
        self.transport(id)?;
        let listeners = self.bind_as(id, &found.membership).await?;
        let create =
            || self.create_log(new_identity(id, found.cluster.0), &Membership::unknown(), options);
        let (log, recovered) = match present {
            Present::NoLog => create()?,
            Present::InVain(log, provisional) => {
                tracing::warn!(identity = %log.identity(), "deleting a log that was begun in vain");
                log.delete().map_err(storage_error)?;
                OpenDatabase::delete(&*options.disk, &self.data_dir.join(FILE_NAME));
                expecting(create()?, provisional.shared_with(&found))?
            }
            Present::Joined(log, recovered) => (log, *recovered),
        };
        let others = addresses(&found.membership);
        Ok(Begun { log, recovered, listeners, standing: Standing::Expected, others })
    }
}

impl Builder {
    /// Checks the settings that only some programs may have.
    fn check_for(&self, program: Program, election_timeout: Duration) -> Result<(), StartError> {
        let refuse = |reason: &str| Err(StartError::Settings(reason.to_owned()));
        if let Some(CallerLimits { connections, calls, calls_per_second, call_bytes, .. }) =
            self.caller_limits
        {
            if program == Program::Machine {
                return refuse("serve_callers needs an App or a host; use start or start_host");
            }
            if [connections, calls, calls_per_second, call_bytes].contains(&0) {
                return refuse("a limit of callers is zero; raise it, or leave out serve_callers");
            }
        }
        match &self.placement {
            Some(placement) if program == Program::Host => placement.validate(election_timeout),
            Some(_) => refuse("placement needs a host; use start_host"),
            None => Ok(()),
        }
    }

    /// Logs a difference between the members in the settings and those in the log.
    fn note_founders(&self, recovered: &Recovered) {
        let Some((_, newest)) = recovered.memberships.last() else { return };
        let given: BTreeMap<u64, &str> =
            self.founders.iter().map(|(id, address)| (*id, address.as_str())).collect();
        let members = newest.members().iter();
        let members = members
            .map(|member| (GivenId::of(newest, member.id).id, member.address.as_str()))
            .collect();
        if !given.is_empty() && given != members {
            tracing::info!(dir = %self.data_dir.display(), ?members, ?given,
                "the members in the log differ from the settings, which only give addresses");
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

/// Notes that a new log lacks the entries up to `last`, so that its state machine may keep their effects.
fn expecting(
    (mut log, mut recovered): (Wal, Recovered),
    last: LogPosition,
) -> Result<(Wal, Recovered), StartError> {
    if last > LogPosition::ZERO {
        let mut knowledge = log.knowledge();
        knowledge.repair_target = Some(RepairTarget { last });
        log.remember(&knowledge).map_err(storage_error)?;
        recovered.repair_target = knowledge.repair_target;
    }
    Ok((log, recovered))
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

pub(super) fn node_id(id: u64) -> Result<NodeId, StartError> {
    let zero = || StartError::Settings("0 is not a valid node id; use another number".into());
    NodeId::new(id).ok_or_else(zero)
}

fn zero_members() -> StartError {
    StartError::Settings("a group needs at least one member".into())
}

/// Returns this node's address in the newest configuration that contains it. A removed node listens
/// too, so that a member can tell it of its removal.
fn stored_address(recovered: &Recovered) -> Option<&str> {
    let id = recovered.identity.node_id;
    let (_, newest) = recovered.memberships.iter().rfind(|(_, it)| it.member(id).is_some())?;
    address_in(newest, id)
}
