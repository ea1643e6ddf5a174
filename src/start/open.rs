//! The bootstrap loop: performs the steps that [`decide`] chooses, until the node has its log and
//! its listeners.
//!
//! Each step binds the known addresses first, so that a failure leaves the disk unchanged. The node
//! does not listen during discovery, so that *founders* (the first members of a new group) which
//! start together do not wait for each other's replies.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Incarnation, Index, NodeId};
use kontiki_driver::life::{
    Cause, Disk, Heard, Intent, Standing, StartAction, decide, decide_with,
};
#[cfg(feature = "grpc-plaintext")]
use kontiki_driver::life::{Need, OldLog};
use kontiki_storage::Recovered;
use tokio::time::{Instant, sleep};

use super::causes::storage_error;
use super::directory::{self, Directory, OpenLog};
#[cfg(not(feature = "grpc-plaintext"))]
use super::disabled::{PeerListener, bind_as, bind_given};
use super::explain::explain;
use super::facts::{self, Discovery};
#[cfg(feature = "grpc-plaintext")]
use super::listen::{address_in, addresses, bind_as, bind_given, bind_newer, stored_address};
use super::opened::Opened;
use super::plan::{Plan, Program};
#[cfg(feature = "grpc-plaintext")]
use super::request::{RequestOutcome, Requester};
#[cfg(feature = "grpc-plaintext")]
use super::servers::PeerListener;
use super::settings::Settings;
use super::{archive, called, disaster};
#[cfg(feature = "grpc-plaintext")]
use super::{opened::Grpc, plan::check_reachable};
use crate::error::StartError;
use crate::status::GivenId;

/// The pause between two attempts to join.
const JOIN_PAUSE: Duration = Duration::from_millis(250);

/// A start in progress.
struct Start<'a> {
    plan: &'a Plan,
    directory: Directory,
    disk: Disk,
    log: Option<OpenLog>,
    /// The listeners of `Builder::listen`, while they are bound.
    listeners: Option<Vec<PeerListener>>,
    discovery: Discovery,
    #[cfg(feature = "grpc-plaintext")]
    requester: Requester<'a>,
    /// The time at which the node stops waiting to be admitted to the group.
    deadline: Instant,
}

/// The result of the loop: the log and the listeners with which the node enters its group.
struct Entered {
    log: OpenLog,
    listeners: Vec<PeerListener>,
    standing: Standing,
    /// The addresses of the members, if the log does not contain them yet.
    others: BTreeMap<NodeId, String>,
}

pub(super) async fn open(settings: Settings, program: Program) -> Result<Opened, StartError> {
    let mut plan = Plan::validate(settings, program)?;
    // A staged backup is gone when the node runs.
    let running = plan.intent.clone();
    archive::find_staged_backup(&mut plan);
    let (directory, found) = Directory::find(&plan)?;
    plan.intent.never_founds |= directory.lost_log.is_some();
    plan.intent.was_called =
        called::is_marked(&*plan.options.disk, &plan.settings.data_dir).map_err(storage_error)?;
    match found {
        Some(found) => archive::finish_restore(&plan, found).await?,
        None => _ = plan.founders()?,
    }
    let mut start = Start {
        plan: &plan,
        directory,
        disk: facts::of_identity(found),
        log: None,
        listeners: None,
        discovery: Discovery::default(),
        #[cfg(feature = "grpc-plaintext")]
        requester: Requester::new(&plan),
        deadline: Instant::now(),
    };
    let entered = start.run().await;
    #[cfg(feature = "grpc-plaintext")]
    start.requester.end().await;
    finish(&plan, running, entered?)
}

impl Start<'_> {
    async fn run(&mut self) -> Result<Entered, StartError> {
        let Plan { intent, settings, .. } = self.plan;
        let mut step = decide(intent, &self.disk, Heard::NotAsked);
        loop {
            step = match step {
                StartAction::Open { cluster, id } => self.open(cluster, id).await?,
                StartAction::Recover(id) => self.recover(id).await?,
                StartAction::Ask => {
                    self.deadline = Instant::now() + settings.engine.start_timeout();
                    self.ask().await?;
                    self.decide(Heard::First(&self.discovery.replies))
                }
                #[cfg(feature = "grpc-plaintext")]
                StartAction::Request { reply, id, need } => self.request(reply, id, need).await?,
                StartAction::Wait(cause) => {
                    self.retry(explain(cause, settings, &self.discovery)).await?
                }
                StartAction::Refuse(Cause::NothingToJoin) => return self.await_leader(),
                StartAction::Refuse(cause) => {
                    return Err(explain(cause, settings, &self.discovery));
                }
                StartAction::Found(standing) | StartAction::Restore(standing) => {
                    return self.found(standing).await;
                }
                StartAction::Resume(standing) => return self.resume(standing).await,
                #[cfg(feature = "grpc-plaintext")]
                StartAction::Join { reply, id, old } => return self.join(reply, id, old).await,
                #[cfg(not(feature = "grpc-plaintext"))]
                StartAction::Request { .. } | StartAction::Join { .. } => {
                    unreachable!("no group has answered")
                }
            };
        }
    }

    fn decide(&self, heard: Heard<'_>) -> StartAction {
        decide_with(&self.plan.intent, &self.disk, heard, facts::senders(&self.plan.settings))
    }

    async fn open(&mut self, cluster: u64, id: NodeId) -> Result<StartAction, StartError> {
        self.listeners = Some(self.take_listeners().await?);
        let (log, recovered) = self.log.insert(self.directory.open(self.plan, cluster, id)?);
        self.disk = Disk::Open(facts::of_log(log, recovered));
        Ok(decide(&self.plan.intent, &self.disk, Heard::NotAsked))
    }

    async fn recover(&mut self, id: NodeId) -> Result<StartAction, StartError> {
        let Disk::Closed { cluster, .. } = self.disk else {
            unreachable!("only a closed log is recovered")
        };
        self.listeners = Some(self.take_listeners().await?);
        disaster::recover_log(self.plan, cluster, id).await?;
        self.disk = facts::of_identity(directory::identity(self.plan)?);
        let recovered = Intent { recovery: None, ..self.plan.intent.clone() };
        Ok(decide(&recovered, &self.disk, Heard::NotAsked))
    }

    async fn ask(&mut self) -> Result<(), StartError> {
        self.listeners = None;
        #[cfg(feature = "grpc-plaintext")]
        {
            self.discovery = Discovery::run(&self.plan.transport(self.plan.intent.id)?).await;
        }
        Ok(())
    }

    #[cfg(feature = "grpc-plaintext")]
    async fn request(
        &mut self,
        reply: usize,
        id: NodeId,
        need: Need,
    ) -> Result<StartAction, StartError> {
        // A replacement can keep the stored address.
        if need != Need::Replacement {
            check_reachable(&self.plan.settings).map_err(StartError::settings)?;
        }
        let RequestOutcome { error, retry_after } =
            self.requester.send(&self.discovery.members_like(reply), id, need).await?;
        if !retry_after.is_zero() {
            self.deadline =
                Instant::now() + retry_after + self.plan.settings.engine.start_timeout();
        }
        self.retry(error).await
    }

    /// Repeats the discovery after a pause. Fails with `error` once the deadline has passed.
    async fn retry(&mut self, error: StartError) -> Result<StartAction, StartError> {
        if Instant::now() >= self.deadline {
            return Err(error);
        }
        sleep(JOIN_PAUSE).await;
        self.ask().await?;
        Ok(self.decide(Heard::Again(&self.discovery.replies)))
    }

    async fn found(&mut self, standing: Standing) -> Result<Entered, StartError> {
        let plan = self.plan;
        if standing == Standing::Expected {
            tracing::info!(
                "this founder counts once a majority of the voters has recorded its disk"
            );
        }
        let listeners = bind_as(&plan.settings, plan.intent.id, plan.founders()?).await?;
        Ok(Entered {
            log: self.directory.found(plan).await?,
            listeners,
            standing,
            others: BTreeMap::new(),
        })
    }

    async fn resume(&mut self, standing: Standing) -> Result<Entered, StartError> {
        let (log, recovered) = self.log.take().expect("only an open log is resumed");
        note_founders(self.plan, &recovered);
        note_removal(&self.discovery, &recovered);
        let listeners = self.listeners_for(&recovered).await?;
        Ok(Entered { log: (log, recovered), listeners, standing, others: BTreeMap::new() })
    }

    #[cfg(feature = "grpc-plaintext")]
    async fn join(
        &mut self,
        reply: usize,
        id: NodeId,
        old: Option<OldLog>,
    ) -> Result<Entered, StartError> {
        self.requester.claim_address(&self.discovery.members_like(reply), id).await?;
        self.requester.end().await;
        let group = &self.discovery.replies[reply];
        self.plan.transport(id)?;
        let listeners = bind_as(&self.plan.settings, id, &group.membership).await?;
        let log = self.directory.join(self.plan, group.cluster, id, old.zip(self.log.take()))?;
        Ok(Entered {
            log,
            listeners,
            standing: Standing::Expected,
            others: addresses(&group.membership),
        })
    }

    /// Handles an empty disk that may not bootstrap a group, and has no seeds. On a transport of
    /// the user's, a new member waits for the leader instead. The leader's handshake stops the node
    /// if it has lost a disk.
    fn await_leader(&mut self) -> Result<Entered, StartError> {
        let Plan { intent, settings, .. } = self.plan;
        let refuse = |cause| explain(cause, settings, &self.discovery);
        if settings.own_transport.is_none() || settings.may_found {
            let lost_log = self.directory.lost_log.take();
            return Err(lost_log.unwrap_or_else(|| refuse(Cause::NothingToJoin)));
        }
        if intent.applied > Index::ZERO {
            return Err(refuse(Cause::StateAhead));
        }
        let cluster = intent.cluster_id.unwrap_or_default();
        Ok(Entered {
            log: self.directory.join(self.plan, cluster, intent.id, None)?,
            listeners: Vec::new(),
            standing: Standing::Expected,
            others: BTreeMap::new(),
        })
    }

    /// Returns the listeners of a node that has this log.
    #[cfg_attr(not(feature = "grpc-plaintext"), allow(unused_variables))]
    async fn listeners_for(
        &mut self,
        recovered: &Recovered,
    ) -> Result<Vec<PeerListener>, StartError> {
        #[cfg(feature = "grpc-plaintext")]
        if self.plan.settings.listens_as_member() {
            let founded = address_in(&recovered.founders, recovered.identity.node_id);
            return bind_newer(&self.plan.settings, founded, stored_address(recovered)).await;
        }
        self.take_listeners().await
    }

    async fn take_listeners(&mut self) -> Result<Vec<PeerListener>, StartError> {
        match self.listeners.take() {
            Some(listeners) => Ok(listeners),
            None => bind_given(&self.plan.settings).await,
        }
    }
}

fn finish(plan: &Plan, intent: Intent, entered: Entered) -> Result<Opened, StartError> {
    let settings = &plan.settings;
    let (mut log, recovered) = entered.log;
    let ignored_backup = disaster::ignored_backup(plan, &recovered, &log.snapshots());
    archive::remove_restore_files(plan, log.dir())?;
    // Refuse before the state machine is opened, so that nothing on this disk changes.
    if let Some(contradiction) = log.knowledge().contradiction {
        return Err(contradiction.into());
    }
    if plan.intent.was_called {
        called::clear(&*plan.options.disk, &settings.data_dir).map_err(storage_error)?;
    }
    if settings.is_restored {
        let mut knowledge = log.knowledge();
        knowledge.is_restored = true;
        log.remember(&knowledge)?;
    }
    let incarnation = Incarnation::new(recovered.identity.incarnation);
    let mut config = plan.config.clone();
    config.raft.id = recovered.identity.node_id;
    let incarnation = incarnation.ok_or_else(|| {
        storage_error("the identity file has incarnation 0, which is invalid; restore the file")
    })?;
    let has_joined = recovered.founders.members().is_empty();
    Ok(Opened {
        config,
        incarnation,
        first_id: intent.id,
        ignored_backup,
        #[cfg(feature = "grpc-plaintext")]
        grpc: Grpc::new(
            plan,
            intent,
            &log,
            &recovered,
            entered.listeners,
            entered.standing,
            entered.others,
        )?,
        metadata: settings
            .own_metadata()
            .filter(|text| has_joined && !text.is_empty())
            .map(str::to_owned),
        own_transport: settings.own_transport.clone(),
        dir: log.dir().to_owned(),
        platform: settings.platform.clone(),
        options: plan.options.clone(),
        log,
        recovered,
        database: None,
        has_tables: false,
        table_cache_bytes: settings.table_cache_bytes,
    })
}

/// Warns if a node resumes although a reply lists it as removed. It may never hear from a member
/// again.
fn note_removal(discovery: &Discovery, Recovered { identity, .. }: &Recovered) {
    let mut groups = discovery.replies.iter().filter(|group| group.cluster == identity.cluster_id);
    if let Some(group) = groups.find(|group| group.membership.was_removed(identity.node_id)) {
        tracing::warn!(witness = %group.node.display(), "a group says that it has removed this \
             node, but it may be a foreign group; if it is this node's group, start the node with \
             an empty directory");
    }
}

/// Logs a difference between the members in the settings and those in the log.
fn note_founders(plan: &Plan, recovered: &Recovered) {
    let settings = &plan.settings;
    if let Err(error) = plan.founders() {
        tracing::warn!(%error,
            "the settings are invalid for a new node, so a start with an empty directory would fail");
    }
    let Some((_, newest)) = recovered.memberships.last() else { return };
    let given: BTreeMap<u64, &str> =
        settings.founders.iter().map(|(id, address)| (*id, address.as_str())).collect();
    let members = newest.members().iter();
    let members = members
        .map(|member| (GivenId::of(newest, member.id).id, member.address.as_str()))
        .collect();
    if !given.is_empty() && given != members {
        tracing::info!(dir = %settings.data_dir.display(), ?members, ?given,
            "the members in the log differ from the settings, which only give addresses");
    }
}
