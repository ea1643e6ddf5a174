//! Runs a test under a seed, and reports its failure.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;
use std::{env, fmt, mem};

use tokio::time::sleep;

use super::World;
use crate::panics;

/// The environment variable that replaces the seeds of a search.
const SEED_VARIABLE: &str = "KONTIKI_SEED";
/// The number of lines of the timeline that a failure prints.
const LINES_SHOWN: usize = 200;

type Test<'a> = Pin<Box<dyn Future<Output = ()> + 'a>>;

/// A run that has passed.
#[derive(Debug)]
#[non_exhaustive]
pub struct Run<T> {
    /// The result of the test.
    pub output: T,
    /// The virtual time that the run took.
    pub elapsed: Duration,
    /// A hash of the notes, and of the time and order of all jobs and random numbers. If two runs of
    /// a seed differ in it, [some code](super#your-own-code) does not repeat.
    pub fingerprint: u64,
}

/// A run that has failed. It prints the end of its timeline, or with `{:#}` all of it.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    /// The seed, which repeats the failure.
    pub seed: u64,
    /// The message of the first panic.
    pub reason: String,
    /// The last 100,000 faults, notes and log messages, each with its time and its machine.
    pub timeline: Vec<String>,
}

/// Runs. Each has a tokio runtime of its own, so call these functions from a plain `#[test]`.
impl World {
    /// Runs a test once for each seed, or only for that in the environment variable `KONTIKI_SEED`.
    ///
    /// # Panics
    /// Panics at the first [`Failure`], and if there is no seed.
    #[track_caller]
    pub fn search(seeds: impl IntoIterator<Item = u64>, test: impl AsyncFn(World)) {
        if let Ok(seed) = env::var(SEED_VARIABLE) {
            let Ok(seed) = seed.parse() else {
                panic!("{SEED_VARIABLE} is {seed:?}; set it to a number")
            };
            if let Err(failure) = Self::try_run(seed, &test) {
                panic!("{failure:#}");
            }
            return;
        }
        let mut seeds = seeds.into_iter().peekable();
        assert!(seeds.peek().is_some(), "the search has no seeds; pass a range such as 0..100");
        for seed in seeds {
            if let Err(failure) = Self::try_run(seed, &test) {
                panic!(
                    "{failure}\nrepeat it, with the whole timeline, by setting {SEED_VARIABLE}={seed}"
                );
            }
        }
    }

    /// Runs a test with one seed, and returns its result.
    ///
    /// # Panics
    /// Panics with the [`Failure`].
    #[track_caller]
    pub fn run<T>(seed: u64, test: impl AsyncFnOnce(World) -> T) -> T {
        match Self::try_run(seed, test) {
            Ok(run) => run.output,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Runs a test with one seed.
    ///
    /// # Errors
    /// The test or a task of the world has panicked, or the run is stuck.
    ///
    /// # Panics
    /// Panics inside of a tokio runtime.
    #[track_caller]
    pub fn try_run<T>(seed: u64, test: impl AsyncFnOnce(World) -> T) -> Result<Run<T>, Failure> {
        let mut output = None;
        let slot = &mut output;
        let test = |world| -> Test<'_> { Box::pin(async { *slot = Some(test(world).await) }) };
        let Run { output: (), elapsed, fingerprint } = Self::run_boxed(seed, Box::new(test))?;
        Ok(Run { output: output.expect("the test has ended"), elapsed, fingerprint })
    }

    /// Takes the test in a box, so that the runtime is not compiled again for each test.
    #[track_caller]
    fn run_boxed<'a>(
        seed: u64,
        test: Box<dyn FnOnce(World) -> Test<'a> + 'a>,
    ) -> Result<Run<()>, Failure> {
        assert!(
            tokio::runtime::Handle::try_current().is_err(),
            "a world has its own runtime; use #[test] instead of #[tokio::test]"
        );
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().expect("it needs no I/O");
        let _runtime = runtime.enter();
        let world = Self::new(seed);
        let timeline = &world.shared.timeline;
        let _logging = timeline.capture_logs();
        panics::last(); // Forgets a panic before this run.
        let mut test = test(world.clone());
        let test = poll_fn(|context| world.shared.supervise(|| test.as_mut().poll(context)));
        let running = async {
            tokio::select! {
                biased;
                reason = world.shared.failure() => Err(reason),
                reason = world.time_out() => Err(reason),
                output = test => Ok(output),
            }
        };
        let ended = panics::catch(|| world.outside.enter(|| runtime.block_on(running)));
        let result = match ended.flatten() {
            Ok(output) => {
                Ok(Run { output, elapsed: timeline.elapsed(), fingerprint: timeline.fingerprint() })
            }
            Err(reason) => Err(Failure { seed, reason, timeline: timeline.lines() }),
        };
        // A program may own a clone of the world.
        let machines = mem::take(&mut *world.machines.lock());
        machines.values().for_each(|machine| machine.uninstall());
        result
    }

    async fn time_out(&self) -> String {
        while self.elapsed() < *self.shared.time_limit.lock() {
            sleep(Duration::from_secs(1)).await;
        }
        format!(
            "the test is stuck after {:?}; if it needs longer, call World::set_time_limit",
            self.elapsed()
        )
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hidden =
            if f.alternate() { 0 } else { self.timeline.len().saturating_sub(LINES_SHOWN) };
        self.timeline[hidden..].iter().try_for_each(|line| writeln!(f, "{line}"))?;
        write!(f, "seed {} failed: {}", self.seed, self.reason)
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
