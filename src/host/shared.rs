//! The state that the engine shares with the callers of a host, and their way to the engine.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use kontiki_core::{Founding, GroupId, Membership, NodeId, ReplicaId};
use kontiki_driver::protocol::{Format, Registered};
use kontiki_driver::sessions::Answer;
use kontiki_driver::transfer::Receiver;
use kontiki_driver::{Applied, host};
use kontiki_storage::GroupFiles;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::HostError;
use super::backup::Backups;
use super::call_places::CallPlaces;
use super::groups::HostGroups;
use super::placement::Controller;
use super::receiving::Receiving;
use super::rules::RootRules;
use super::state_files::StateFiles;
use super::{departure, restored};
use crate::app::RootRegistry;
use crate::app::relay::AnyNode;
use crate::engine::callers::Caller;
use crate::engine::completion::{Completion, Completions};
use crate::engine::link::Link;
use crate::engine::reads::Consistency;
use crate::error::{ReadError, ReplicaDown, StopReason};
use crate::handle::sessions::Session;
use crate::peers::{AnswerFn, Answerer, HostPeers, Notice};
use crate::sync::lock;

/// The maximum number of calls that wait for the engine. Further callers wait.
pub(super) const CALLS_MAX: usize = 1024;

/// A function that the engine calls in its next turn.
pub(crate) type Call = Box<dyn FnOnce(&mut HostGroups) + Send>;

/// The shared state of a host, which keeps neither the host running nor its connections open.
pub(crate) struct Shared {
    this: Weak<Self>,
    pub(super) cluster: u64,
    pub(super) id: NodeId,
    pub(super) election_timeout: Duration,
    transport: Weak<dyn HostPeers>,
    pub(super) files: GroupFiles,
    pub(super) states: StateFiles,
    /// Set at the start.
    root: OnceLock<Root>,
    calls: mpsc::Sender<Call>,
    /// The replicas that have started, and the errors of those that could not.
    replicas: Mutex<BTreeMap<GroupId, Result<Arc<Running>, String>>>,
    pub(super) receiving: Receiving,
    pub(super) calling: CallPlaces,
    /// Held during a search for awaited members, so that only one waits for silent hosts.
    pub(super) searching: tokio::sync::Mutex<()>,
    /// Set at the start of a host with placement.
    pub(super) controller: OnceLock<Controller>,
    pub(super) backups: Backups,
    /// True once all replicas are asked to stop.
    pub(super) is_shutting_down: AtomicBool,
}

struct Root {
    session: Session,
    registry: RootRegistry,
    /// The function that answers other hosts.
    _answer: Arc<AnswerFn>,
}

/// A replica that has started.
pub(super) struct Running {
    pub(super) id: ReplicaId,
    pub(super) founding: Founding,
    pub(super) link: Link<Answer>,
    pub(super) completions: Completions<(Caller, Option<Applied<Answer>>)>,
    pub(super) service: Box<dyn AnyNode>,
    /// Locked while the disk works.
    pub(super) receiver: Mutex<Receiver>,
}

impl Running {
    pub(super) fn answerer(&self) -> &Answerer {
        self.link.questions.answerer()
    }
}

impl Shared {
    pub(crate) fn new(
        cluster: u64,
        id: NodeId,
        election_timeout: Duration,
        transport: Weak<dyn HostPeers>,
        files: GroupFiles,
        states: StateFiles,
    ) -> (Arc<Self>, mpsc::Receiver<Call>) {
        let (calls, called) = mpsc::channel(CALLS_MAX);
        let shared = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            cluster,
            id,
            election_timeout,
            transport,
            files,
            states,
            root: OnceLock::new(),
            calls,
            replicas: Mutex::default(),
            receiving: Receiving::default(),
            calling: CallPlaces::default(),
            searching: tokio::sync::Mutex::default(),
            controller: OnceLock::new(),
            backups: Backups::default(),
            is_shutting_down: AtomicBool::new(false),
        });
        (shared, called)
    }

    pub(super) fn strong(&self) -> Arc<Self> {
        self.this.upgrade().expect("it is borrowed")
    }

    pub(super) fn on_root_started(self: &Arc<Self>, session: Session, registry: RootRegistry) {
        let answer = self.answer_fn();
        self.root.get_or_init(|| Root { session, registry, _answer: Arc::clone(&answer) });
        self.root().link().questions.answer_for_host(&answer);
        self.root().link().host.get_or_init(|| Box::new(RootRules(Arc::downgrade(self))));
        // Its first call also causes the turn in which the replicas start, which wait for the root.
        self.root().link().platform.spawn(restored::catch_up(Arc::clone(self)));
    }

    pub(crate) fn has_root(&self) -> bool {
        self.root.get().is_some()
    }

    /// Returns whether the engine has ended, also without a reason, because its runtime is gone.
    pub(super) fn has_stopped(&self) -> bool {
        self.calls.is_closed()
    }

    pub(super) fn root(&self) -> &Session {
        &self.started_root().session
    }

    pub(super) fn registry(&self) -> &RootRegistry {
        &self.started_root().registry
    }

    fn started_root(&self) -> &Root {
        self.root.get().expect("neither callers nor replicas exist before the root")
    }

    pub(super) fn transport(&self) -> &Weak<dyn HostPeers> {
        &self.transport
    }

    /// Returns the members of the root.
    pub(super) fn hosts(&self) -> Arc<Membership> {
        Arc::clone(&self.root().link().members.borrow().membership)
    }

    /// Returns this host, and those to which it has a connection.
    pub(super) fn reachable_hosts(&self) -> Vec<NodeId> {
        self.hosts().members().iter().map(|it| it.id).filter(|id| self.is_reachable(*id)).collect()
    }

    /// Returns the link of the root, or of a replica that has started.
    pub(super) fn link_of(&self, group: GroupId) -> Option<Link<Answer>> {
        match group {
            GroupId::ROOT => Some(self.root().link().clone()),
            _ => Some(self.replica(group)?.ok()?.link.clone()),
        }
    }

    /// Returns whether a group came with a backup of all groups.
    pub(super) async fn is_restored(&self, group: GroupId) -> bool {
        self.registry().look(|it| it.is_restored(self.cluster, group.0)).await
    }

    /// Waits until this host has all registrations, and all hosts know placement and backups of all groups.
    pub(super) async fn wait_for_upgrade(&self) -> Result<(), HostError> {
        let deadline = Instant::now() + self.root().link().call_timeout / 2;
        loop {
            self.newest_record(GroupId::ROOT).await?;
            if self.registry().format() >= Format::Three {
                return Ok(());
            }
            if Instant::now() >= deadline && self.registry().is_founded() {
                return Err(HostError::NotUpgraded);
            }
            self.pause().await;
        }
    }

    /// Returns the id of a member of the root.
    pub(super) fn known_host(&self, number: u64) -> Result<NodeId, HostError> {
        let hosts = self.root().link().members.borrow();
        let id = NodeId::new(number).filter(|id| hosts.membership.member(*id).is_some());
        id.ok_or(HostError::UnknownHost(number))
    }

    /// Returns the id of a member of the root that may get a replica.
    pub(super) fn staying_host(&self, number: u64) -> Result<NodeId, HostError> {
        let id = self.known_host(number)?;
        if self.is_leaving(id) { Err(HostError::Leaving(number)) } else { Ok(id) }
    }

    pub(super) fn is_leaving(&self, host: NodeId) -> bool {
        departure::is_leaving(&self.root().link().members.borrow().membership, host)
    }

    /// Returns the record of a group, with every registration that has returned on any host.
    pub(super) async fn newest_record(
        &self,
        group: GroupId,
    ) -> Result<Option<Registered>, HostError> {
        loop {
            match self.root().link().read(Consistency::Linearizable).await {
                Ok(_) => return Ok(self.registry().look(|it| it.get(self.cluster, group.0)).await),
                Err(ReadError::Stopped) => return Err(HostError::Stopped),
                Err(_) => self.pause().await,
            }
        }
    }

    /// Ends a call at the call timeout.
    pub(super) async fn in_time<T>(
        &self,
        group: GroupId,
        call: impl Future<Output = Result<T, HostError>>,
    ) -> Result<T, HostError> {
        let late = |_| match self.registry().is_unconverted() {
            true => HostError::EarlierRelease,
            false => HostError::TimedOut(group),
        };
        let result = timeout_at(self.root().link().deadline(), call).await.map_err(late)?;
        result.map_err(|error| match (error, self.replica(group)) {
            (HostError::Members(error), Some(Ok(replica))) => replica.link.name_group(error).into(),
            (error, _) => error,
        })
    }

    pub(super) async fn pause(&self) {
        sleep(self.election_timeout / 50).await;
    }

    /// Waits until a restored host knows which groups it lacks.
    pub(super) async fn wait_for_lost_groups(&self) -> Result<(), HostError> {
        while self.call(|it| it.host.lacks_groups()).await? {
            self.pause().await;
        }
        Ok(())
    }

    /// Calls a function in the engine's next turn, unless this future is dropped before.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut HostGroups) -> T + Send + 'static,
    ) -> Result<T, HostError> {
        let (answer, answered) = oneshot::channel();
        let call = move |groups: &mut HostGroups| {
            if !answer.is_closed() {
                drop(answer.send(call(groups)));
            }
        };
        self.calls.send(Box::new(call)).await.map_err(|_| HostError::Stopped)?;
        answered.await.map_err(|_| HostError::Stopped)
    }

    /// Changes the replicas of the host, and waits until that is durable.
    pub(super) async fn change<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut host::Host) -> T + Send + 'static,
    ) -> Result<T, HostError> {
        let (result, durable) =
            self.call(|groups| (change(&mut groups.host), groups.durable())).await?;
        durable.await.map(|()| result).map_err(|_| HostError::Stopped)
    }

    /// Returns the replica of a group, as soon as it has started.
    pub(super) async fn started(&self, group: GroupId) -> Result<Arc<Running>, HostError> {
        if group == GroupId::ROOT {
            return Err(HostError::Root);
        }
        loop {
            if let Some(replica) = self.replica(group) {
                return replica.map_err(|reason| HostError::Failed { group, reason });
            }
            let start = self.call(move |groups| groups.start_of(group)).await?;
            // The sender is dropped when the start has ended, in whichever way.
            drop(start.ok_or(HostError::NoReplica { group, host: self.id.get() })?.await);
        }
    }

    pub(super) fn replica(&self, group: GroupId) -> Option<Result<Arc<Running>, String>> {
        lock(&self.replicas).get(&group).cloned()
    }

    /// Returns exactly this replica, if it belongs to the group with this fingerprint.
    pub(super) fn member(&self, id: ReplicaId, fingerprint: u64) -> Option<Arc<Running>> {
        let replica = self.replica(id.group)?.ok()?;
        (replica.id == id && replica.founding.fingerprint() == fingerprint).then_some(replica)
    }

    /// Lets a replica take another snapshot.
    pub(crate) fn on_snapshot_damaged(&self, id: ReplicaId) {
        if let Some(replica) = self.replica(id.group).and_then(Result::ok).filter(|it| it.id == id)
        {
            replica.completions.send(Completion::Notice(Notice::SnapshotDamaged));
        }
    }

    /// Leaves the reason for the callers of a replica that stops while its host runs.
    pub(super) fn on_replica_stopping(&self, group: GroupId, reason: &StopReason) {
        if let Some(Ok(replica)) = self.replica(group)
            && !self.is_shutting_down.load(Ordering::Relaxed)
        {
            *lock(&replica.link.down) = Some(ReplicaDown::stopped(replica.id, reason));
        }
    }

    pub(super) fn links(&self) -> Vec<Link<Answer>> {
        lock(&self.replicas).values().flatten().map(|replica| replica.link.clone()).collect()
    }

    pub(super) fn set_replica(
        &self,
        group: GroupId,
        replica: Option<Result<Arc<Running>, String>>,
    ) {
        let mut replicas = lock(&self.replicas);
        let _old = match replica {
            Some(replica) => replicas.insert(group, replica),
            None => replicas.remove(&group),
        };
        drop(replicas); // Before the old state is dropped, which may take long.
    }

    pub(super) fn clear_replicas(&self) {
        let _old = std::mem::take(&mut *lock(&self.replicas));
    }
}
