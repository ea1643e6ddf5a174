//! A simulated machine: a disk, a program, and at most one process.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use kontiki::{Builder, Node, StartError, StopReason};
use kontiki_platform::{Boxed, Platform};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::names::NAME_PREFIX;
use super::process::{Process, Shared};
use super::service::{Goal, Service, Supervised};
use crate::disk::{Image, SimDisk};

type Program =
    dyn Fn(Builder) -> Boxed<'static, Result<Arc<dyn Supervised>, StartError>> + Send + Sync;

/// A machine of a [`World`](super::World). Clones are cheap and share it.
#[derive(Clone)]
pub struct Machine {
    id: u64,
    world: Arc<Shared>,
    state: Arc<Mutex<State>>,
    phase_changed: Arc<Notify>,
}

/// The reason why the program of a machine does not run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum End {
    /// The program was never started, was killed, or has lost its power.
    Killed,
    /// The start has failed.
    Refused(Arc<StartError>),
    /// The service has stopped.
    Stopped(StopReason),
}

struct State {
    disk: SimDisk,
    /// True from a restore of the disk until a start succeeds.
    is_restored: bool,
    clock_rate: f64,
    sync_time: Duration,
    program: Option<Arc<Program>>,
    process: Option<Arc<Process>>,
    phase: Phase,
}

#[derive(Clone)]
enum Phase {
    Starting,
    Running(Arc<dyn Supervised>),
    Stopping(Arc<dyn Supervised>),
    Ended(End),
}

/// The program.
impl Machine {
    /// Returns the id of this machine.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns an address at which other machines reach this one, such as `machine3:7000`.
    pub fn address(&self) -> String {
        format!("{NAME_PREFIX}{}:7000", self.id)
    }

    /// Sets the program of later starts, which gets a [`builder`](Self::builder) with the id of this
    /// machine. To upgrade a machine, install the next release and restart it.
    pub fn install<S, F>(&self, program: impl Fn(Builder) -> F + Send + Sync + 'static)
    where
        S: Service,
        F: Future<Output = Result<S, StartError>> + Send + 'static,
    {
        self.state().program = Some(Arc::new(move |builder| {
            let starting = program(builder);
            Box::pin(async { Ok(Arc::new(starting.await?) as Arc<dyn Supervised>) })
        }));
    }

    /// Kills the program and removes it, so that the world no longer starts or checks it.
    pub fn uninstall(&self) {
        self.kill();
        let _program = self.state().program.take();
    }

    /// Starts the program, unless it runs. The start proceeds even if the future is dropped.
    ///
    /// # Errors
    /// The program has ended before it served.
    ///
    /// # Panics
    /// Panics if no program is installed.
    #[track_caller]
    pub fn start(&self) -> impl Future<Output = Result<(), End>> + Send + use<> {
        let program = self.state().program.clone().expect("install a program first");
        if self.end().is_some() {
            self.note("starts");
            self.set_phase(Phase::Starting);
            self.spawn(self.clone().supervise(program));
        }
        let this = self.clone();
        async move {
            this.wait_while(|phase| matches!(phase, Phase::Starting)).await;
            this.end().map_or(Ok(()), Err)
        }
    }

    /// Shuts the service down, and waits for its end. A program that is still starting is killed.
    /// A frozen one ends only after it is healed.
    pub async fn stop(&self) {
        match self.phase() {
            Phase::Running(service) => {
                self.note("shuts down");
                self.set_phase(Phase::Stopping(Arc::clone(&service)));
                self.spawn(async move { service.stop().await });
            }
            Phase::Stopping(_) => {}
            Phase::Starting | Phase::Ended(_) => self.kill(),
        }
        self.finish_stopping().await;
    }

    /// Returns the running service, if it has this type.
    pub fn service<S: Service>(&self) -> Option<S> {
        let (Phase::Running(service) | Phase::Stopping(service)) = self.phase() else {
            return None;
        };
        (&*service as &dyn Any).downcast_ref().cloned()
    }

    /// Returns the reason why the program does not run. `None` while it starts or runs.
    pub fn end(&self) -> Option<End> {
        if let Phase::Ended(end) = self.phase() { Some(end) } else { None }
    }

    /// Spawns a task in the process of this machine. It freezes and ends with that process, and its
    /// panic fails the run.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        Platform::of(self.process()).spawn(task)
    }

    /// Returns the settings of the node `id` in the process of this machine, with the data directory
    /// `/raft` and a [trusted network](Builder::trusted_network). The world does not restart or check a node that the test starts with them.
    pub fn builder(&self, id: u64) -> Builder {
        let builder = Platform::of(self.process()).enter(|| Node::builder(id)).data_dir("/raft");
        let builder = builder.trusted_network();
        if self.state().is_restored { builder.rolled_back() } else { builder }
    }
}

/// Faults.
impl Machine {
    /// Kills the process. Its connections close, and its disk keeps all writes.
    pub fn kill(&self) {
        self.end_process(End::Killed);
    }

    /// Cuts the power. The machine falls silent, and its disk may lose unsynced writes.
    pub fn cut_power(&self) {
        self.note("loses its power");
        self.world.network.power_off(self.id);
        self.kill();
        let disk = self.disk().power_cut(kontiki_platform::random());
        self.state().disk = disk;
    }

    /// Cuts the power, and lets the old connections stay silent even after the next start, as a
    /// firewall does that drops their packets. Their other ends never get a reset.
    pub fn vanish(&self) {
        self.world.network.state().silence_connections_to(self.id);
        self.cut_power();
    }

    /// Suspends the process until the machine is healed. Its connections stay open.
    pub fn freeze(&self) {
        self.note("freezes");
        self.process().freeze();
    }

    /// Delays each job on the disk, until the machine is healed or its process ends.
    pub fn delay_disk(&self, delay: Duration) {
        self.note(format_args!("has a disk that takes {delay:?}"));
        self.process().delay_disk(delay);
    }

    /// Adds this time to each sync of a file or a directory. It is a property of the machine, so it
    /// outlasts restarts, new disks and [`heal`](Self::heal).
    pub fn set_sync_time(&self, time: Duration) {
        self.note(format_args!("has syncs that take {time:?}"));
        let mut state = self.state();
        state.sync_time = time;
        if let Some(process) = &state.process {
            process.set_sync_time(time);
        }
    }

    /// Multiplies the time of each [computation](super::compute), until the machine is healed or its
    /// process ends.
    pub fn slow_down(&self, factor: u32) {
        self.note(format_args!("computes {factor} times as long"));
        self.process().workers.set_slowdown(factor);
    }

    /// Sets the number of threads that run the tasks of the process, until it ends. While all of them
    /// [compute](super::compute), the process stands still. 2 by default, and at least 1.
    pub fn set_worker_threads(&self, count: usize) {
        self.process().workers.set_count(count.max(1));
    }

    /// Lets the threads of the process stand still at random, until it ends: for up to `longest` inside
    /// a turn of the engine and around a job, and ten times as long inside a flush of tables.
    pub fn preempt_threads(&self, longest: Duration) {
        self.process().set_preemption_max(longest);
    }

    /// Lets the clock of the next process gain this many parts per million, or lose them.
    pub fn set_clock_error(&self, ppm: i16) {
        self.note(format_args!("gets a clock error of {ppm} ppm"));
        self.state().clock_rate = 1.0 + f64::from(ppm) / 1e6;
    }

    /// Lets the wall clock of this machine differ from the [time of day](super::World::time_of_day) by so many
    /// milliseconds, at once and also after a restart.
    pub fn shift_time_of_day(&self, error_ms: i64) {
        self.note(format_args!("has a wall clock that is {error_ms} ms ahead"));
        self.world.wrong_clocks.lock().insert(self.id, error_ms);
    }

    /// Ends a freeze, a slowdown, a wrong time of day, and the delays and the injected faults of the disk.
    pub fn heal(&self) {
        self.world.wrong_clocks.lock().remove(&self.id);
        let State { disk, process, .. } = &*self.state();
        disk.forget_faults();
        disk.limit_growth(None);
        if let Some(process) = process {
            process.thaw();
            process.workers.set_slowdown(1);
            process.delay_disk(Duration::ZERO);
        }
    }

    /// Returns the disk, to inject faults or to copy files. It is valid until the process ends.
    pub fn disk(&self) -> SimDisk {
        self.state().disk.clone()
    }

    /// Kills the process, and puts an earlier [image](SimDisk::image) of the disk back. The program
    /// starts as [restored](Builder::rolled_back) until a start succeeds.
    pub fn restore_disk(&self, image: Image) {
        self.copy_disk(image);
        self.state().is_restored = true;
    }

    /// Kills the process, and replaces the disk by an [image](SimDisk::image) of any machine. The program
    /// is not told.
    pub fn copy_disk(&self, image: Image) {
        self.kill();
        self.note("gets an image of a disk");
        self.state().disk = SimDisk::from_image(image);
    }

    /// Kills the process, and replaces the disk by an empty one.
    pub fn lose_disk(&self) {
        self.kill();
        self.note("loses its disk");
        self.state().disk = SimDisk::new();
        self.state().is_restored = false;
    }
}

impl Machine {
    pub(super) fn new(world: &Arc<Shared>, id: u64) -> Self {
        world.network.power_on(id);
        let state = State {
            disk: SimDisk::new(),
            is_restored: false,
            clock_rate: 1.0,
            sync_time: Duration::ZERO,
            program: None,
            process: None,
            phase: Phase::Ended(End::Killed),
        };
        Self {
            id,
            world: Arc::clone(world),
            state: Arc::new(Mutex::new(state)),
            phase_changed: Arc::default(),
        }
    }

    pub(super) fn is_in_service(&self) -> bool {
        let is_removed = matches!(self.end(), Some(End::Stopped(StopReason::Removed)));
        !is_removed && self.state().program.is_some()
    }

    /// Fails with the obstacle unless the service has reached the goal. Like a supervisor, it first
    /// restarts a program that has ended.
    pub(super) async fn check(&self, goal: Goal) -> Result<(), String> {
        if let Phase::Running(service) = self.phase() {
            return service.check(goal).await;
        }
        let obstacle =
            self.end().map_or("is starting or stopping".to_owned(), |end| end.to_string());
        drop(self.start());
        Err(obstacle)
    }

    pub(super) async fn finish_stopping(&self) {
        self.wait_while(|phase| matches!(phase, Phase::Stopping(_))).await;
    }

    pub(super) fn note(&self, event: impl fmt::Display) {
        self.world.timeline.note(format_args!("machine {} {event}", self.id));
    }

    /// Runs the program, and ends the process after it.
    async fn supervise(self, program: Arc<Program>) {
        let end = match program(self.builder(self.id)).await {
            Ok(service) => {
                let end = service.end();
                self.state().is_restored = false;
                self.set_phase(Phase::Running(service));
                End::Stopped(end.await)
            }
            Err(error) => End::Refused(Arc::new(error)),
        };
        self.end_process(end);
    }

    /// Returns the process, and begins one if there is none.
    fn process(&self) -> Arc<Process> {
        let State { process, disk, clock_rate, sync_time, .. } = &mut *self.state();
        let start = || {
            let process = Process::start(&self.world, self.id, disk.clone(), *clock_rate);
            process.set_sync_time(*sync_time);
            process
        };
        Arc::clone(process.get_or_insert_with(start))
    }

    fn end_process(&self, end: End) {
        let Some(process) = self.state().process.take() else { return };
        self.note(&end);
        // Cut the disk and the network first, so that no destructor can reach them.
        let disk = self.disk().kill();
        self.state().disk = disk;
        self.world.network.close_all(self.id);
        process.end();
        if self.end().is_none() {
            self.set_phase(Phase::Ended(end));
        }
    }

    fn phase(&self) -> Phase {
        self.state().phase.clone()
    }

    fn set_phase(&self, phase: Phase) {
        let _earlier = mem::replace(&mut self.state().phase, phase);
        self.phase_changed.notify_waiters();
    }

    async fn wait_while(&self, holds: impl Fn(&Phase) -> bool) {
        while holds(&self.phase()) {
            self.phase_changed.notified().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed => f.write_str("was killed"),
            Self::Refused(error) => write!(f, "cannot start: {error}"),
            Self::Stopped(reason) => write!(f, "has stopped: {reason}"),
        }
    }
}

impl std::error::Error for End {}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("id", &self.id).field("end", &self.end()).finish()
    }
}
