//! The log messages and the `tracing` events about commands.

use std::io::Write;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use kontiki::{App, Context, Timers};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};
use tracing::subscriber::DefaultGuard;
use tracing::{Instrument, Level};

use crate::kit::site::Site;
use crate::kit::{eventually, simulate, world};

/// `RETURNS` is true if the app returns its timers.
#[derive(Default, Serialize, Deserialize)]
struct Alarms<const RETURNS: bool> {
    timers: Option<Box<Timers<Command>>>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Greet,
    Spoil { password: String },
    SpoilSoon,
}

impl<const RETURNS: bool> App for Alarms<RETURNS> {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        match command {
            Command::Greet => tracing::info!("greeting"),
            Command::Spoil { .. } => panic!("spoilt"),
            Command::SpoilSoon => {
                _ = self.timers.get_or_insert_default().schedule(context.time, spoil())
            }
        }
        context.index.0
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        self.timers.as_deref_mut().filter(|_| RETURNS)
    }
}

fn spoil() -> Command {
    Command::Spoil { password: "hunter2".into() }
}

/// The messages of this thread.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    pub fn capture(level: Level) -> (Self, DefaultGuard) {
        let log = Self::default();
        let writer = log.clone();
        let format =
            tracing_subscriber::fmt().without_time().with_ansi(false).with_max_level(level);
        (log, tracing::subscriber::set_default(format.with_writer(move || writer.clone()).finish()))
    }

    pub fn lines_with(&self, text: &str) -> Vec<String> {
        let all = String::from_utf8_lossy(&self.0.lock().expect("not poisoned")).into_owned();
        all.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("not poisoned").write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_panic_names_the_kind_of_its_command_and_no_value() {
    simulate(async {
        let (log, _guard) = Log::capture(Level::WARN);
        let node = Site::new(1).founder(1).start(Alarms::<true>::default()).await.expect("starts");
        node.execute(spoil()).await.expect_err("rejected");
        let line = log.lines_with("a command panicked").remove(0);
        assert!(
            line.contains(r#"kind="engine::events::Command::Spoil""#) && !line.contains("timer"),
            "{line}"
        );

        node.execute(Command::SpoilSoon).await.expect("executed");
        eventually("the timer panics", || {
            !log.lines_with("belongs to a timer, which is kept as failed").is_empty()
        })
        .await;
        assert!(log.lines_with("belongs to a timer")[0].contains("Command::Spoil\""));
        assert_eq!(log.lines_with("hunter2"), [""; 0]);
    });
}

#[test]
fn timers_that_the_app_does_not_return_get_one_warning() {
    async fn warnings<const RETURNS: bool>(number: u64) -> usize {
        let (log, _guard) = Log::capture(Level::WARN);
        let machine = world().machine(number);
        let builder = machine.builder(1).members([(1, machine.address())]).data_dir("/data");
        let node = builder.start(Alarms::<RETURNS>::default()).await.expect("starts");
        for _ in 0..2 {
            node.execute(Command::SpoilSoon).await.expect("executed");
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
        node.shutdown().await;
        log.lines_with("App::timers does not return").len()
    }
    simulate(async { assert_eq!([warnings::<true>(1).await, warnings::<false>(2).await], [0, 1]) });
}

#[test]
fn the_events_of_a_call_appear_in_the_span_of_its_caller() {
    simulate(async {
        let (log, _guard) = Log::capture(Level::DEBUG);
        let site = Site::new(3);
        let mut nodes = Vec::new();
        for number in 1..=3 {
            nodes
                .push(site.founder(number).start(Alarms::<true>::default()).await.expect("starts"));
        }
        let leader = nodes[0].leader().await.expect("running").get();
        let follower = &nodes[leader as usize % 3];
        let call = |name: &str| {
            follower.execute(Command::Greet).instrument(tracing::info_span!("request", name))
        };
        let events = |name: &str| {
            let lines = log.lines_with(&format!("request{{name=\"{name}\"}}: kontiki::call: "));
            Vec::from_iter(
                lines.iter().filter_map(|line| Some(line.split_once("call: ")?.1.to_owned())),
            )
        };

        let (one, other) = tokio::join!(call("one"), call("other"));
        for (name, index) in [("one", one.expect("executed")), ("other", other.expect("executed"))]
        {
            assert_eq!(
                events(name),
                ["queued commands=1".to_owned(), format!("committed index={index} commands=1")]
            );
            let greetings = log.lines_with(&format!("apply{{index={index}}}"));
            assert!(greetings[0].ends_with("greeting"), "{greetings:?}");
        }

        world().machine(leader).kill();
        let index = call("late").await.expect("executed");
        let events = events("late");
        assert!(events[1].starts_with("retried reason="), "{events:?}");
        assert_eq!(events.last(), Some(&format!("committed index={index} commands=1")));
    });
}

/// Takes the time that each command names.
#[derive(Default, Serialize, Deserialize)]
struct Slow {}

impl App for Slow {
    type Command = Duration;
    type Response = ();

    fn apply(&mut self, _: &Context, time: Duration) {
        kontiki_testkit::world::compute(time);
    }
}

#[test]
fn a_state_that_is_held_for_seconds_is_reported_once() {
    simulate(async {
        let (log, _guard) = Log::capture(Level::WARN);
        let node = Site::new(1).founder(1).start(Slow::default()).await.expect("starts");
        for (seconds, warnings) in [(1, 0), (5, 1)] {
            node.execute(Duration::from_secs(seconds)).await.expect("executed");
            assert_eq!(log.lines_with("the state is held for seconds").len(), warnings);
        }
    });
}

/// Blocks the thread of the engine until its log has the warning, and returns whether it has.
#[derive(Default, Serialize, Deserialize)]
struct Stuck {}

static LOG_OF_STUCK: OnceLock<Log> = OnceLock::new();

impl App for Stuck {
    const IS_QUICK: bool = true;
    type Command = ();
    type Response = bool;

    fn apply(&mut self, _: &Context, (): ()) -> bool {
        let has_warned = || !LOG_OF_STUCK.wait().lines_with("the state is held").is_empty();
        let deadline = Instant::now() + Duration::from_secs(60);
        while !has_warned() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        has_warned()
    }
}

#[tokio::test(start_paused = true)]
async fn a_quick_command_is_reported_while_it_blocks_the_only_thread_of_the_runtime() {
    let (log, _guard) = Log::capture(Level::WARN);
    let log = LOG_OF_STUCK.get_or_init(|| log);
    let nodes = Nodes::start(1, Stuck::default);
    nodes[1].read(|_| ()).await.expect("read");
    tokio::time::sleep(Duration::from_secs(1)).await; // The first check ends.
    std::thread::sleep(Duration::from_secs(5));
    assert_eq!(log.lines_with("the state is held"), [""; 0], "no task is running");
    assert_eq!(nodes[1].execute(()).await, Ok(true));
}

#[test]
fn a_shutdown_says_that_it_waits_only_if_a_command_holds_it_up() {
    simulate(async {
        let (log, _guard) = Log::capture(Level::WARN);
        for (seconds, warnings) in [(1, 0), (30, 1)] {
            let node = Site::new(1).founder(1).start(Slow::default()).await.expect("starts");
            node.execute(Duration::ZERO).await.expect("executed");
            let stopping = async {
                tokio::time::sleep(Duration::from_millis(500)).await;
                node.shutdown().await
            };
            drop(tokio::join!(biased; node.execute(Duration::from_secs(seconds)), stopping));
            assert_eq!(log.lines_with("the shutdown waits for an apply").len(), warnings);
        }
    });
}
