//! The state machine factory: calls the application's function to start the `App` or the state
//! machine of a replica.
//!
//! An error or a panic of that function fails only this replica. If the log no longer has the
//! entries that the state lacks, and no snapshot fills the gap, an `App` must get its state from
//! another member, and a custom state machine fails to start. A restore also calls the function, in
//! a *trial* that only checks that the `App` can read the backup.

use std::any::Any;
use std::fmt;
use std::io::Read;
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kontiki_core::{GroupId, Index, SavedReplica, SnapshotStore};
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{AnyApp, Use};
use kontiki_driver::sessions::Answer;
use kontiki_driver::trace::{Recorder, Sink};
use kontiki_driver::{App, Runner, StateMachine, describe};
use tokio::sync::oneshot;

use super::machine::{HostedMachine, MachineService, MachineType};
use super::peers::GroupPeers;
use super::rules::GroupRules;
use crate::app::relay::Relay;
use crate::app::typed::{self, Typed};
use crate::app::{Deployment, Service};
use crate::database::Loss;
use crate::engine::erased::{AnyMachine, AnyReader};
use crate::engine::replica::{Facilities, Replica, ReplicaParts};
use crate::error::{StartError, StartErrorKind as Kind, StopReason};
use crate::handle::{Handle, launch};
use crate::host::cluster::Cluster;
use crate::host::files::{Files, REBUILD};
use crate::host::table::{ReplicaTable, Running, StartFailure};
use crate::saved::lacks_snapshot;
use crate::sync::watch;

const OTHER_GROUP: &str = "the function of start_host returned another group";

/// The function that starts each replica of a host.
pub(crate) type Factory = dyn Fn(Group) -> Result<Started, StartError> + Send + Sync;

/// A replica that is about to start: after its creation, after a move to this host, or after a
/// restart of the host. [`Host::restore`](crate::Host::restore) also passes one to check its backup
/// with the group's `App`; that one never runs.
#[doc(alias("shard", "partition"))]
pub struct Group(Purpose, Options);

/// The settings of one replica.
#[derive(Default)]
struct Options {
    trace: Option<Sink>,
}

/// A replica that [`Group::start`] has prepared. Return it to the host.
#[must_use]
pub struct Started(JobResult);

enum Purpose {
    Launch(Box<Launch>),
    Trial(Trial),
}

enum JobResult {
    Launched(Box<Launched>),
    Tried(Result<(), CodecError>),
}

/// A backup that the `App` of a future group must be able to read.
pub(in crate::host) struct Trial {
    pub(in crate::host) group: GroupId,
    pub(in crate::host) kind: String,
    pub(in crate::host) state: Box<dyn Read + Send + Sync>,
}

/// The inputs of a replica's start, besides its `App`.
pub(super) struct Launch {
    pub(super) saved: SavedReplica,
    pub(super) config: kontiki_core::Config,
    pub(super) facilities: Arc<Facilities>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) table: Arc<ReplicaTable>,
    pub(super) files: Arc<Files>,
}

pub(super) struct Launched {
    pub(super) hosted: Box<Replica<Answer>>,
    pub(super) running: Running,
    pub(super) stopped: watch::Sender<Option<StopReason>>,
}

type Complete = Box<dyn FnOnce(Arc<dyn Relay>) -> Launched>;

impl Group {
    /// Returns the id of the group.
    pub fn id(&self) -> GroupId {
        match &self.0 {
            Purpose::Launch(launch) => launch.saved.id.group,
            Purpose::Trial(trial) => trial.group,
        }
    }

    /// Returns the kind with which the group was [created](crate::Host::create).
    pub fn kind(&self) -> &str {
        match &self.0 {
            Purpose::Launch(launch) => launch.saved.founding.kind(),
            Purpose::Trial(trial) => &trial.kind,
        }
    }

    /// Records every event and effect of this replica's core, as [`Builder::trace`](crate::Builder::trace)
    /// does for the root. Records do not name their group, so give each group a sink of its own.
    #[must_use]
    pub fn trace(mut self, sink: Sink) -> Self {
        self.1.trace = Some(sink);
        self
    }

    /// Runs `app` in this replica. As with [`Builder::start`](crate::Builder::start), it is the
    /// initial state of a new group, and an existing group ignores it.
    ///
    /// # Errors
    /// The state cannot be encoded, or the replica's snapshot is missing or damaged.
    pub fn start<A: App>(self, app: A) -> Result<Started, StartError> {
        let typed = typed::of::<A>();
        Ok(Started(match self.0 {
            Purpose::Launch(launch) => {
                let machine = Runner::new(app).map_err(StartError::state)?.erase();
                JobResult::Launched(Box::new(launch.start_app(typed, machine, self.1)?))
            }
            Purpose::Trial(mut trial) => {
                JobResult::Tried(typed.constants().verify_image(&mut trial.state))
            }
        }))
    }

    /// Runs a state machine of your own in this replica. `open` gets a directory for its files, which
    /// is empty for a new replica, and which the host deletes after the replica was moved or removed.
    ///
    /// Open files only in `open`. It is not called for the check of a backup, so the machine first sees
    /// a backup in [`restore`](StateMachine::restore).
    ///
    /// # Errors
    /// The error of `open`, or the machine has lost entries that the log no longer has.
    pub fn start_machine<M: HostedMachine, E: fmt::Display>(
        self,
        open: impl FnOnce(&Path) -> Result<M, E>,
    ) -> Result<Started, StartError> {
        let Purpose::Launch(launch) = self.0 else { return Ok(Started(JobResult::Tried(Ok(())))) };
        let dir = launch.create_dir()?;
        let failed = |error| {
            Kind::State
                .error(format!("cannot open the state machine in {}: {error}", dir.display()))
        };
        let machine = open(&dir).map_err(failed)?;
        let reader = Box::new(machine.reader());
        let machine = AnyMachine::new(machine);
        let launched =
            launch.start_machine(MachineType::of::<M>(), machine, reader, &dir, self.1)?;
        Ok(Started(JobResult::Launched(Box::new(launched))))
    }
}

impl Purpose {
    /// Calls the application's function.
    fn call(self, factory: &Factory) -> Result<JobResult, StartFailure> {
        match panic::catch_unwind(AssertUnwindSafe(|| factory(Group(self, Options::default())))) {
            Ok(Ok(Started(outcome))) => Ok(outcome),
            Ok(Err(error)) => Err(StartFailure(format!("{:?}", crate::error::Error::from(error)))),
            Err(panic) => Err(StartFailure(describe(&*panic))),
        }
    }
}

impl Trial {
    /// Returns whether the `App` reads the backup, or the reason why there is no `App`.
    pub(in crate::host) fn call(
        self,
        factory: &Factory,
    ) -> Result<Result<(), CodecError>, StartFailure> {
        match Purpose::Trial(self).call(factory)? {
            JobResult::Tried(verdict) => Ok(verdict),
            JobResult::Launched(_) => Err(StartFailure(OTHER_GROUP.to_owned())),
        }
    }
}

impl Launch {
    pub(super) fn call(self, factory: &Factory) -> Result<Launched, StartFailure> {
        let id = self.saved.id;
        match Purpose::Launch(Box::new(self)).call(factory)? {
            JobResult::Launched(launched) if launched.running.id == id => Ok(*launched),
            _ => Err(StartFailure(OTHER_GROUP.to_owned())),
        }
    }

    fn start_app(
        self,
        app: &'static dyn Typed,
        machine: Runner<dyn AnyApp>,
        options: Options,
    ) -> Result<Launched, StartError> {
        let id = self.saved.id;
        let Files { log, states } = &*self.files;
        let deployment = Deployment::Hosted {
            group: id.group,
            kind: self.saved.founding.kind().into(),
            root: self.cluster.registry().clone(),
        };
        let view = machine.view();
        let is_founder = self.saved.founding.membership(id.group).is_voter(id.member);
        let checked = view
            .look(|replica| replica.check_founder(self.saved.saved.log.last_index(), is_founder));
        checked.map_err(|reason| StartError::settings(reason.into()))?;
        let unstarted = Service::prepare(app, view.clone(), deployment);
        view.load(&states.database, id, Use::Replica).map_err(|error| Kind::State.error(error))?;
        states.aborts.watch(id, &view);
        if self.has_lost_state(machine.applied()) {
            let saved = &self.saved.saved;
            let is_current = saved.repair_target.is_none() && !saved.knowledge.is_restored;
            let members = saved.memberships.last().filter(|_| is_current).map(|(_, it)| &**it);
            let index = saved.snapshot.index;
            Loss { data_dir: &states.data_dir, member: id.member, members, index }
                .rebuild(&view)?;
        }
        let mut snapshots = log.snapshots(id);
        if view.look(|replica| replica.has_tables()) {
            snapshots = states.database.snapshots(id, snapshots);
        }
        let (handle, complete) = self.create(AnyMachine::new(machine), snapshots, options)?;
        Ok(complete(unstarted.start(handle.link())))
    }

    fn create_dir(&self) -> Result<PathBuf, StartError> {
        self.files.states.create_dir(self.saved.id).map_err(|error| Kind::Storage.error(error))
    }

    fn start_machine(
        self,
        machine_type: MachineType,
        machine: AnyMachine<Answer>,
        reader: Box<dyn Any + Send + Sync>,
        dir: &Path,
        options: Options,
    ) -> Result<Launched, StartError> {
        if self.has_lost_state(machine.applied()) {
            return Err(Kind::StateLost.error(format!(
                "the state machine in {} lacks commands that the log no longer has; put its files \
                 back, restore a backup, or create the file {REBUILD} there to get the state of \
                 other voters",
                dir.display()
            )));
        }
        let snapshots = self.files.log.snapshots(self.saved.id);
        let (handle, complete) = self.create(machine, snapshots, options)?;
        Ok(complete(Arc::new(MachineService::new(machine_type, handle, reader))))
    }

    fn has_lost_state(&self, applied: Index) -> bool {
        applied < self.saved.saved.log.base().index && lacks_snapshot(&self.files.log, &self.saved)
    }

    /// Creates the replica. Returns its handle, and a function that completes the launch with the
    /// service built on that handle.
    fn create(
        self,
        machine: AnyMachine<Answer>,
        snapshots: Arc<dyn SnapshotStore>,
        options: Options,
    ) -> Result<(Handle<Answer>, Complete), StartError> {
        let Self { saved, config, facilities, cluster, table, files } = self;
        let SavedReplica { id, founding, mut saved, .. } = saved;
        saved.applied = machine.applied();
        let seed = ReplicaParts {
            raft: config,
            saved,
            reader: AnyReader::new(files.log.reader(id)),
            snapshots,
            transport: Arc::new(GroupPeers::new(Arc::clone(&cluster), id, &founding)),
            machine,
            hosted: Some(id),
        };
        let (mut replica, link, stopped) = Replica::new(&facilities, seed)?;
        if let Some(sink) = options.trace {
            replica
                .driver
                .observe(Box::new(Recorder::new(launch::trace_identity(link.clock, None), sink)));
        }
        let rules = GroupRules::new(&table, cluster.root().clone(), id.group);
        link.metrics.group.get_or_init(|| id.group);
        // The founding of a restored group has the checksum of its backup.
        link.origin.get_or_init(|| cluster.id ^ id.group.0 ^ founding.fingerprint());
        link.host.get_or_init(|| Box::new(rules));
        // The host keeps the replica running, not its handles.
        let handle = Handle::new(link.clone(), oneshot::channel().0);
        let listed = handle.clone();
        let complete = move |service| {
            let completions = Arc::clone(replica.completions());
            let running = Running {
                id,
                founding,
                link,
                handle: listed,
                completions,
                service,
                receiver: Default::default(),
            };
            Launched { hosted: Box::new(replica), running, stopped }
        };
        Ok((handle, Box::new(complete)))
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.id())
            .field("kind", &self.kind())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Started {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Started").finish_non_exhaustive()
    }
}
