//! The untyped core of a `Node`: the state that its calls share with its maintenance task.
//!
//! [`Facts`] is a copy of the replica's status in a watch channel, so that tasks can wait for a
//! condition without locking the state. It may lag, so it only lets calls begin. Their results pass the gate of
//! the supervisor itself.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kontiki_core::{Index, NodeId};
use kontiki_driver::View;
use kontiki_driver::protocol::{
    AnyApp, Claim, Closed, Control, Overview, Phase, Replica, Roster, ShapeLists, Supervision,
    Supervisor,
};
use kontiki_driver::sessions::{Answer, Clocks, Outcome};
use kontiki_platform::Boxed;
use tokio::task::JoinError;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::Instrument;

use super::capturing::Capturing;
use super::decode_test::DecodeTests;
use super::deployment::Deployment;
use super::host::TokioHost;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
use super::querying::QueryQueue;
use super::route::ReplicaRoute;
use super::typed::Typed;
use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::Session;
use crate::status::AppStatus;
use crate::sync::SyncBoxed;
use crate::sync::watch;

/// The longest time that a shutdown waits for the last comparison.
const LAST_CHECK_MAX: Duration = Duration::from_secs(1);

/// A replica and its connection to the group. It does not keep the node running.
pub(crate) struct Service {
    pub(super) app: &'static dyn Typed,
    pub(super) id: NodeId,
    pub(super) link: Link<Answer>,
    pub(super) session: Session,
    pub(super) view: View<dyn AnyApp>,
    pub(super) supervision: Supervision,
    pub(super) shapes: ShapeLists,
    pub(super) host: Arc<TokioHost>,
    pub(super) facts: watch::Sender<Facts>,
    pub(super) decode_tests: DecodeTests,
    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub(super) queries: Arc<QueryQueue>,
    pub(super) deployment: Deployment,
    pub(super) arrivals: super::arrivals::Arrivals,
}

/// A copy of the replica's status. [`Service::publish`] updates it shortly after each change.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) overview: Overview,
    pub(super) has_background_work: bool,
    pub(super) capturing: Capturing,
    pub(super) usual_digest_time: Duration,
    /// The reason why no call may begin.
    closed: Option<Closed>,
    pub(super) has_supervisor_duties: bool,
    pub(super) last_skipped: Index,
    pub(super) last_check: Option<LastCheck>,
    pub(super) has_warned_of_keys: bool,
    /// True once the node has caught up after its start, and was compared with the group.
    pub(super) has_joined: bool,
    /// True once a call has waited for `has_joined`. An idle group of a host joins only then.
    pub(super) is_wanted: bool,
}

/// The last periodic check that this node has proposed. A host keeps it while the duties of the group pause.
#[derive(Clone, Copy)]
pub(super) struct LastCheck {
    pub(super) at: Instant,
    pub(super) applied: Index,
    /// The time by which the checks up to this one were ahead of their pace.
    pub(super) lead: Duration,
}

/// The facts that a command needs.
#[derive(Clone, Copy, Default)]
pub(crate) struct Serving {
    pub(super) active_version: u32,
    pub(super) starts: u64,
}

impl Facts {
    /// Returns the facts for a call, or the reason why none may begin.
    pub(super) fn serving(&self) -> Result<Serving, &Closed> {
        let Overview { active_version, starts, .. } = self.overview;
        let serving = Serving { active_version, starts };
        self.closed.as_ref().map_or(Ok(serving), Err)
    }
}

/// A service whose state machine has not started yet.
pub(crate) struct Unstarted {
    app: &'static dyn Typed,
    view: View<dyn AnyApp>,
    supervision: Supervision,
    shapes: ShapeLists,
    host: Arc<TokioHost>,
    deployment: Deployment,
    has_tables: bool,
}

impl Unstarted {
    /// Starts the tasks of the service, once its state machine runs behind this link.
    pub(crate) fn start(self, link: Link<Answer>) -> Arc<Service> {
        let Self { app, view, supervision, shapes, host, deployment, has_tables } = self;
        let mut status = link.status.lock();
        status.app = Some(AppStatus { version: app.constants().version, ..AppStatus::default() });
        let id = status.id;
        let has_lost_entries = status.repair_target.is_some() || status.awaited_voters.is_some();
        drop(status);
        if has_lost_entries {
            supervision.change(Supervisor::on_entries_lost);
        }
        *link.changed_at.lock() = Some(Index::ZERO);
        link.is_unfounded.store(true, Ordering::Release);
        let service = Arc::new_cyclic(|service| Service {
            app,
            id,
            session: Session::idle(
                Arc::new(ReplicaRoute { link: link.clone(), service: service.clone() }),
                link.clone(),
            ),
            link,
            view,
            supervision,
            shapes,
            host,
            facts: watch::channel(Facts { closed: Some(Closed::Behind), ..Facts::default() }).0,
            decode_tests: DecodeTests::default(),
            #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
            queries: Arc::new(QueryQueue::new()),
            deployment,
            arrivals: Default::default(),
        });
        if has_tables {
            service.follow_tables();
        }
        service.link.platform.spawn(Arc::clone(&service).maintain().in_current_span());
        service
    }
}

impl Service {
    /// Prepares the replica behind a view for the start of its state machine.
    pub(crate) fn prepare(
        app: &'static dyn Typed,
        view: View<dyn AnyApp>,
        deployment: Deployment,
    ) -> Unstarted {
        let host = Arc::new(TokioHost::new());
        view.change(|replica| replica.set_host(host.clone()));
        if let Deployment::Hosted { .. } = deployment {
            view.change(Replica::name_hosts);
        }
        let supervision = view.look(|replica| replica.supervision().clone());
        let shapes = view.look(|replica| replica.shape_lists().clone());
        let has_tables = view.look(Replica::has_tables);
        Unstarted { app, view, supervision, shapes, host, deployment, has_tables }
    }

    /// Returns the version of this release.
    pub(super) fn version(&self) -> u32 {
        self.app.constants().version
    }

    /// Returns the clocks that a command would get now, on a replica whose state has these.
    pub(super) fn present(&self, applied: Clocks) -> Clocks {
        self.link.time.estimate(self.link.clock.now(), applied)
    }

    /// Calls `look` with the replica as soon as it is unlocked.
    pub(super) async fn look<T>(&self, look: impl FnOnce(&Replica<dyn AnyApp>) -> T) -> T {
        self.host.look(&self.view, look).await
    }

    /// Runs a job that may block.
    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        job: impl FnOnce(&View<dyn AnyApp>) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let view = self.view.clone();
        self.link.locking.run(move || job(&view)).await
    }

    /// Brings the facts and the status up to date.
    pub(super) async fn publish(&self) {
        // The replica stays locked, so that an older overview cannot replace a newer one.
        self.look(|replica| {
            self.facts.send_modify(|facts| {
                facts.overview = replica.overview();
                self.link.time.on_clocks_applied(facts.overview.clocks);
                facts.usual_digest_time = replica.usual_digest_time();
                let (has_open_skip, doubted) = self.supervision.look(|supervisor| {
                    // Calls are written only in the newest format, which the maintenance task begins.
                    let is_old = !facts.overview.format.is_newest();
                    facts.closed =
                        supervisor.admits(Claim::Call).err().or(is_old.then_some(Closed::Behind));
                    facts.has_joined = supervisor.has_joined();
                    facts.has_supervisor_duties = supervisor.has_duties();
                    (supervisor.has_open_skip(), supervisor.doubted())
                });
                facts.last_skipped = replica.last_skipped();
                *self.link.changed_at.lock() = Some(facts.overview.changed_at);
                self.link.is_unfounded.store(replica.phase() == Phase::New, Ordering::Release);
                facts.has_background_work = replica.has_background_work();
                let unfinished = replica.unfinished_capture_bytes();
                facts.capturing.follow(unfinished.is_some(), Instant::now());
                self.link
                    .unfinished_capture_bytes
                    .store(unfinished.unwrap_or(0), Ordering::Relaxed);
                self.warn_of_keys(facts, replica.key_bytes());
                let Overview { active_version, repairs, rejected, state_bytes, .. } =
                    facts.overview;
                let app = AppStatus {
                    version: self.version(),
                    active_version,
                    divergence: facts.closed.as_ref().and_then(describe),
                    doubted_entry: doubted.map(|index| index.0),
                    repairs,
                    rejected_commands: rejected,
                    failed_timers: facts.overview.timers.failed,
                    state_bytes,
                    capture_wait_ms: replica.capture_wait().as_millis() as u64,
                    key_bytes: replica.key_bytes(),
                    key_bytes_max: self.key_bytes_max(),
                    uncompared: replica.uncompared(),
                    has_open_skip,
                };
                self.link.status.lock().app = Some(app);
            });
        })
        .await;
    }

    /// Waits until `find` returns a value for the facts.
    pub(super) async fn until<T>(&self, mut find: impl FnMut(&Facts) -> Option<T>) -> T {
        let mut facts = self.facts.subscribe();
        loop {
            if let Some(found) = find(&facts.borrow_and_update()) {
                return found;
            }
            // Ignore the error: `self` owns the sender.
            let _ = facts.changed().await;
        }
    }

    /// Waits until this node serves.
    pub(super) async fn serving(&self, deadline: Instant) -> Result<Serving, NotExecuted> {
        let known = self.facts.borrow().serving().ok();
        let serving = match known {
            Some(serving) => serving,
            None => self.wait_for_serving(deadline).await?,
        };
        Ok(self.with_root(serving))
    }

    /// Adds the facts of the host's root.
    pub(super) fn with_root(&self, mut serving: Serving) -> Serving {
        if let Deployment::Hosted { root, .. } = &self.deployment {
            // The replicas of a host announce their starts late, but its root does at once.
            serving.starts += root.starts();
        }
        serving
    }

    fn wait_for_serving(&self, deadline: Instant) -> SyncBoxed<'_, Result<Serving, NotExecuted>> {
        self.facts.send_if_modified(|facts| !mem::replace(&mut facts.is_wanted, true));
        let decided = |facts: &Facts| match facts.serving() {
            Ok(serving) => Some(Ok(serving)),
            Err(Closed::Diverged(reason)) => Some(Err(NotExecuted::Diverged(reason.to_string()))),
            Err(_) => None,
        };
        let late = |_| {
            let difference = self.facts.borrow().closed.as_ref().and_then(describe);
            self.link.explain(difference.map_or_else(|| self.link.lag(), NotExecuted::Diverged))
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = self.link.stopped() => Err(self.link.explain(NotExecuted::Stopped)),
                serving = timeout_at(deadline, self.until(decided)) => serving.map_err(late)?,
            }
        })
    }

    /// Proposes a control entry, and returns whether it has taken effect.
    pub(super) async fn propose(
        &self,
        entry: &Control,
        deadline: Instant,
    ) -> Result<bool, ExecuteError> {
        Ok(self.session.propose(entry.encode(), deadline).await? == Outcome::Ticked)
    }

    /// Proposes a check: an entry at which all members compute and compare the digests of their
    /// states.
    pub(super) async fn check(&self, is_start: bool) -> Result<bool, ExecuteError> {
        let now = self.link.platform.unix_time();
        let unix_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let check = Control::Check { roster: self.roster(), unix_ms, is_start };
        let entry = self
            .link
            .origin
            .get()
            .map_or_else(|| check.encode(), |origin| check.encode_with_origin(*origin));
        Ok(self.session.propose(entry, self.link.deadline()).await? == Outcome::Ticked)
    }

    /// See [`Node::force_state`](super::Node::force_state).
    pub(crate) fn force_state(&self) -> Boxed<'_, Result<(), ExecuteError>> {
        Box::pin(async {
            if self.look(Replica::is_lost).await {
                let reason = "this node has lost its state; choose another one";
                return Err(NotExecuted::Diverged(reason.into()).into());
            }
            let force = Control::Force { node: self.id.get() };
            if !self.propose(&force, self.link.deadline()).await? {
                return Err(NotExecuted::Unavailable.into()); // The group is not founded yet.
            }
            self.publish().await;
            Ok(())
        })
    }

    /// Records a digest of the state in the log, unless that takes long.
    pub(super) fn check_before_shutdown(&self) -> Boxed<'_, ()> {
        // Ignore the error: the group may have lost its majority already.
        Box::pin(async { _ = timeout(LAST_CHECK_MAX, self.last_check()).await })
    }

    /// Waits until the log has a report of this node that covers all commands.
    async fn last_check(&self) {
        let is_running = self.link.stopped.borrow().is_none();
        let has_leader = self.link.leadership().current().leader.is_some();
        if !is_running || !has_leader || self.facts.borrow().serving().is_err() {
            return;
        }
        let is_applied = {
            let status = self.link.status.lock();
            status.applied >= status.last
        };
        self.publish().await;
        let is_checked = is_applied && !self.facts.borrow().overview.needs_check;
        if is_checked || self.check(false).await.is_ok() {
            self.publish().await;
            let id = self.id.get();
            self.until(|facts| facts.overview.reporters.contains(&id).then_some(())).await;
        }
    }

    pub(super) fn roster(&self) -> Roster {
        Roster::of(&self.link.members.borrow().membership)
    }

    /// Returns the other members.
    pub(super) fn peers(&self) -> Vec<NodeId> {
        let members = self.link.members.borrow();
        members.membership.members().iter().map(|it| it.id).filter(|id| *id != self.id).collect()
    }
}

/// Returns the text of the difference that closes the gate.
pub(super) fn describe(closed: &Closed) -> Option<String> {
    closed.divergence().map(ToString::to_string)
}
