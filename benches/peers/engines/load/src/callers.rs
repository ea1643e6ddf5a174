//! The callers: in a closed loop, or with calls that begin independently.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::runtime::Runtime;

use crate::tally::Tally;
use crate::{Error, Member};

/// A caller pauses after a failed call, twice as long after each further one. Otherwise a library
/// that refuses calls under overload would lose its CPU time to their retries.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(640);

/// The pause between two looks for calls that are due. Waking up for each would take most of a core.
const TICK: Duration = Duration::from_micros(150);

pub struct Load {
    /// The size of a command. With zero, the callers read.
    pub bytes: usize,
    pub pace: Pace,
    pub warm: Duration,
    pub measure: Duration,
    /// The measurement continues until the first member has written so many snapshots.
    pub snapshots_min: u64,
}

/// The slowest call of a measurement, whether or not it has failed, and the snapshots that were written during it.
#[derive(Default)]
pub struct Pauses {
    pub slowest_nanos: u64,
    pub snapshots: u64,
}

pub enum Pace {
    /// The end of a call begins the next one.
    InFlight(usize),
    /// Calls begin at random times, whether or not the earlier ones have ended.
    PerSecond(f64),
}

impl Load {
    /// Runs the callers, and prints the three answers.
    pub fn run(&self, runtime: &Runtime, members: &[impl Member]) -> Pauses {
        let tally = Arc::new(Tally::new());
        self.start(runtime, members, &tally);

        sleep(self.warm);
        let start = Instant::now();
        let earlier_snapshots = members[0].snapshots();
        let snapshots = || members[0].snapshots() - earlier_snapshots;
        tally.is_measuring.store(true, Relaxed);
        println!("0");
        sleep(self.measure);
        while snapshots() < self.snapshots_min {
            sleep(PAUSE_MIN);
        }
        tally.is_measuring.store(false, Relaxed);
        let nanos = start.elapsed().as_nanos();
        let snapshots = snapshots();
        println!("{} {} {nanos}", tally.calls(), tally.failed.load(Relaxed));

        tally.is_over.store(true, Relaxed);
        // Each caller has a reference.
        while Arc::strong_count(&tally) > 1 {
            sleep(PAUSE_MIN);
        }
        let tally = Arc::into_inner(tally).expect("all callers have ended");
        let [p50, p99, slowest_nanos] =
            [50, 99, 100].map(|percent| tally.percentile_nanos(percent));
        println!(
            "{p50} {p99} {} {}",
            tally.all_succeeded.into_inner(),
            tally.all_failed.into_inner()
        );
        let slowest_nanos = slowest_nanos.max(tally.slowest_failure_nanos.into_inner());
        Pauses { slowest_nanos, snapshots }
    }

    fn start<M: Member>(&self, runtime: &Runtime, members: &[M], tally: &Arc<Tally>) {
        let caller = |number: usize, count: usize| Caller {
            member: members[number % members.len()].clone(),
            commands: (number..number + count).map(|seed| noise(seed, self.bytes)).collect(),
            tally: Arc::clone(tally),
        };
        match self.pace {
            Pace::InFlight(calls) => {
                let feed = Feed {
                    commands: caller(0, calls.min(1024)).commands,
                    tally: Arc::clone(tally),
                };
                if let Some(stream) = members[0].write_stream(feed, calls) {
                    return drop(runtime.spawn(stream));
                }
                for first in (0..calls).step_by(M::BATCH_MAX) {
                    runtime.spawn(caller(first, M::BATCH_MAX.min(calls - first)).repeat());
                }
            }
            Pace::PerSecond(rate) => {
                let caller = Arc::new(caller(0, 1));
                runtime.spawn_blocking(move || caller.arrive(rate));
            }
        }
    }
}

/// The commands of a stream, and the count of their outcomes.
pub struct Feed {
    commands: Vec<Bytes>,
    tally: Arc<Tally>,
}

impl Feed {
    /// Returns the command with this number, unless the load is over.
    pub fn command(&self, number: usize) -> Option<Bytes> {
        (!self.tally.is_over.load(Relaxed))
            .then(|| self.commands[number % self.commands.len()].clone())
    }

    /// Counts commands that have succeeded within this time.
    pub fn record(&self, count: u64, time: Duration) {
        self.tally.all_succeeded.fetch_add(count, Relaxed);
        if self.tally.is_measuring.load(Relaxed) {
            self.tally.record(time, count);
        }
    }

    pub fn record_failure(&self, error: &Error) {
        self.tally.record_failure(error, 1);
    }
}

struct Caller<M> {
    member: M,
    /// The commands of a call. They differ, because a log may store repeated bytes once.
    commands: Vec<Bytes>,
    tally: Arc<Tally>,
}

impl<M: Member> Caller<M> {
    async fn repeat(self) {
        let mut succeeded = 0;
        let mut pause = PAUSE_MIN;
        let mut start = Instant::now();
        while !self.tally.is_over.load(Relaxed) {
            if let Some(end) = self.call(start).await {
                start = end;
                succeeded += self.commands.len() as u64;
                pause = PAUSE_MIN;
            } else {
                tokio::time::sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
                start = Instant::now();
            }
        }
        self.tally.all_succeeded.fetch_add(succeeded, Relaxed);
    }

    /// Starts a task for each call of a Poisson process. A call is timed from its planned start.
    fn arrive(self: Arc<Self>, rate: f64) {
        let mut planned = Instant::now();
        let mut state = 0;
        while !self.tally.is_over.load(Relaxed) {
            if planned > Instant::now() {
                sleep(TICK);
                continue;
            }
            let caller = Arc::clone(&self);
            tokio::spawn(async move {
                let has_succeeded = caller.call(planned).await.is_some();
                caller.tally.all_succeeded.fetch_add(has_succeeded.into(), Relaxed);
            });
            let uniform = (f64::from(random(&mut state)) + 1.0) / 2_f64.powi(32);
            planned += Duration::from_secs_f64(uniform.recip().ln() / rate);
        }
    }

    /// Makes one call, and returns the time of its end if it has succeeded.
    async fn call(&self, start: Instant) -> Option<Instant> {
        let Self { member, commands, tally } = self;
        let count = commands.len() as u64;
        let result = match commands[0].is_empty() {
            true => member.read().await.map(drop),
            false => member.write_many(commands).await,
        };
        let end = Instant::now();
        match &result {
            Ok(()) if tally.is_measuring.load(Relaxed) => tally.record(end - start, count),
            Ok(()) => {}
            Err(error) => {
                tally.record_failure(error, count);
                tally.slowest_failure_nanos.fetch_max((end - start).as_nanos() as u64, Relaxed);
            }
        }
        result.ok().map(|()| end)
    }
}

/// Returns bytes that cannot be compressed. They are never freed, so that a clone needs no reference count.
fn noise(seed: usize, len: usize) -> Bytes {
    let mut state = seed as u64;
    Bytes::from_static(Vec::from_iter((0..len).map(|_| (random(&mut state) >> 24) as u8)).leak())
}

fn random(state: &mut u64) -> u32 {
    *state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
    (*state >> 32) as u32
}
