//! One run of a program on a simulated machine: the platform that the engine sees.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{fmt, io, mem};

use kontiki_platform::{Boxed, Listener, Preemption, Simulated, Socket, Work};
use kontiki_storage::Options;
use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use super::network::Network;
use super::threads::{self, Workers};
use super::timeline::Timeline;
use crate::disk::SimDisk;
use crate::seeded::{self, Seeded};
use crate::{Dice, panics};

/// The number of polls without a step of the clock at which a task counts as spinning.
const POLLS_MAX: u64 = 2_000_000;

/// The parts of a world that all of its processes use.
pub(super) struct Shared {
    pub(super) timeline: Arc<Timeline>,
    pub(super) network: Network,
    pub(super) time_limit: Mutex<Duration>,
    pub(super) seeded: Seeded,
    /// The machines whose clocks are wrong, with their errors in milliseconds.
    pub(super) wrong_clocks: Mutex<BTreeMap<u64, i64>>,
    failure: SetOnce<String>,
    /// The time of the last poll, and the number of polls at that time.
    polls: Mutex<(Duration, u64)>,
}

pub(super) struct Process {
    world: Arc<Shared>,
    machine: u64,
    disk: SimDisk,
    clock_rate: f64,
    state: Mutex<State>,
    delay_changed: Notify,
    pub(super) workers: Workers,
}

#[derive(Default)]
struct State {
    tasks: Vec<AbortHandle>,
    has_ended: bool,
    /// Set while the process is frozen, with the tasks that want to run.
    frozen: Option<Vec<Waker>>,
    disk_delay: Duration,
    sync_time: Duration,
    preemption_max: Duration,
    /// The number of syncs for which a thread has waited.
    syncs: u64,
}

impl Shared {
    pub(super) fn new(seed: u64) -> Self {
        let timeline = Timeline::new();
        Self {
            network: Network::new(&timeline),
            timeline,
            time_limit: Mutex::new(Duration::from_secs(3600)),
            seeded: Seeded::new(seed),
            wrong_clocks: Mutex::default(),
            failure: SetOnce::new(),
            polls: Mutex::default(),
        }
    }

    /// Waits for the first panic of a task.
    pub(super) async fn failure(&self) -> String {
        self.failure.wait().await.clone()
    }

    /// Polls a task. Its panic fails the run, and so does one since the last poll, which has ended a
    /// task of plain tokio. A panic that the task catches does not.
    pub(super) fn supervise<T>(&self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        let mut reason = panics::last();
        if reason.is_empty() {
            let polled = panics::catch(|| {
                self.count_poll();
                poll()
            });
            let with_place = panics::last();
            reason = match polled {
                Ok(polled) => return polled,
                Err(message) if with_place.is_empty() => message,
                Err(_) => with_place,
            };
        }
        // Ignore the error: an earlier panic ends the run.
        let _ = self.failure.set(reason.trim_start().to_owned());
        Poll::Pending
    }

    /// Panics if tasks keep running without waiting, because the virtual time then stands still.
    fn count_poll(&self) {
        let now = self.timeline.elapsed();
        let (at, count) = &mut *self.polls.lock();
        *count = if mem::replace(at, now) == now { *count + 1 } else { 0 };
        assert!(*count < POLLS_MAX, "a task spins, so the time stands still; let it sleep");
    }
}

impl Process {
    pub(super) fn start(
        world: &Arc<Shared>,
        machine: u64,
        disk: SimDisk,
        clock_rate: f64,
    ) -> Arc<Self> {
        world.network.power_on(machine);
        Arc::new(Self {
            world: Arc::clone(world),
            machine,
            disk,
            clock_rate,
            state: Mutex::default(),
            delay_changed: Notify::new(),
            workers: Workers::new(),
        })
    }

    /// Ends all tasks. None of them runs again.
    pub(super) fn end(&self) {
        let ended =
            mem::replace(&mut *self.state.lock(), State { has_ended: true, ..State::default() });
        ended.tasks.iter().for_each(AbortHandle::abort);
    }

    pub(super) fn freeze(&self) {
        self.state.lock().frozen.get_or_insert_default();
    }

    pub(super) fn thaw(&self) {
        let waiting = self.state.lock().frozen.take();
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// Sets the delay of later jobs on the disk, and ends that of the waiting ones.
    pub(super) fn delay_disk(&self, delay: Duration) {
        self.state.lock().disk_delay = delay;
        self.delay_changed.notify_waiters();
    }

    pub(super) fn set_sync_time(&self, time: Duration) {
        self.state.lock().sync_time = time;
    }

    pub(super) fn set_preemption_max(&self, time: Duration) {
        self.state.lock().preemption_max = time;
    }

    /// Keeps the thread busy for the syncs of the code that has just run.
    fn wait_for_syncs(&self) {
        let mut state = self.state.lock();
        let total = self.disk.syncs();
        let count = total - mem::replace(&mut state.syncs, total);
        if count > 0 {
            threads::block_for(state.sync_time.saturating_mul(count as u32));
        }
    }

    fn check_running(&self) -> io::Result<()> {
        match self.state.lock().has_ended {
            true => Err(io::Error::other("the process has ended")),
            false => Ok(()),
        }
    }
}

impl Simulated for Process {
    fn random(&self) -> u64 {
        self.world.timeline.hash(self.machine);
        self.world.seeded.random()
    }

    fn unix_time(&self) -> Duration {
        let right = self.world.seeded.unix_time();
        let error_ms = self.world.wrong_clocks.lock().get(&self.machine).copied().unwrap_or(0);
        let error = Duration::from_millis(error_ms.unsigned_abs());
        if error_ms < 0 { right.saturating_sub(error) } else { right + error }
    }

    fn log_options(&self) -> Options {
        seeded::log_options(&self.disk)
    }

    fn clock_rate(&self) -> f64 {
        self.clock_rate
    }

    fn on_spawned(&self, task: AbortHandle) {
        let State { tasks, has_ended, .. } = &mut *self.state.lock();
        if *has_ended {
            return task.abort();
        }
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
            tasks.reserve(tasks.len());
        }
        tasks.push(task);
    }

    fn poll_task(
        &self,
        context: &mut Context<'_>,
        poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        if let Some(waiting) = &mut self.state.lock().frozen {
            waiting.push(context.waker().clone());
            return Poll::Pending;
        }
        self.world.timeline.set_machine(self.machine);
        let polled = self.workers.poll(context, |context| {
            let polled = self.world.supervise(|| poll(context));
            self.wait_for_syncs();
            polled
        });
        self.world.timeline.set_machine(0);
        polled
    }

    fn work(&self, kind: Work) -> Boxed<'_, ()> {
        Box::pin(async move {
            let delay = self.state.lock().disk_delay;
            if kind != Work::Apply && !delay.is_zero() {
                // Either outcome ends the delay.
                let _ = timeout(delay, self.delay_changed.notified()).await;
            }
            // Tokio's timers count whole milliseconds.
            let choices_ms = if kind == Work::Log { [1, 1, 2, 3] } else { [0, 0, 1, 2] };
            match choices_ms[self.random() as usize % choices_ms.len()] {
                0 => {}
                ms => sleep(Duration::from_millis(ms)).await,
            }
        })
    }

    fn busy_until(&self) -> Option<Instant> {
        threads::busy_until()
    }

    fn take_busy_until(&self) -> Option<Instant> {
        self.wait_for_syncs();
        threads::take_busy_until()
    }

    fn busy_time(&self) -> Duration {
        threads::busy_time()
    }

    fn preemption(&self, point: Preemption) -> Option<Duration> {
        let longest = self.state.lock().preemption_max;
        if longest.is_zero() {
            return None;
        }
        // Jobs with steps are rare, and each step stands for much work.
        let (per_mille, longest) = match point {
            Preemption::InTurn | Preemption::AroundJob => (20, longest),
            Preemption::InJob => (800, longest.saturating_mul(10)),
        };
        let mut dice = Dice::new(self.random());
        dice.chance(per_mille).then(|| dice.within((Duration::ZERO, longest)))
    }

    fn resolve<'a>(&'a self, name: &'a str) -> Boxed<'a, io::Result<String>> {
        Box::pin(self.world.network.resolve(name))
    }

    fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        self.check_running()?;
        Ok(Box::new(self.world.network.listen(self.machine, address)?))
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Boxed<'a, io::Result<Box<dyn Socket>>> {
        Box::pin(async move {
            self.check_running()?;
            let socket = self.world.network.connect(self.machine, host, port).await?;
            self.check_running()?;
            Ok(Box::new(socket) as Box<dyn Socket>)
        })
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Process").field(&self.machine).finish()
    }
}
