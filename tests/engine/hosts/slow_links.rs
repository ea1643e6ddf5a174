//! States and large commands cross slow links at the speed of the link.

use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{App, Context, GroupId};
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Texts, on_hosts, open};

const GROUP: GroupId = GroupId(7);
const MEGABIT: u64 = 125_000;
const PART_BYTES: usize = 500_000;

/// A link, and the state that crosses it.
#[derive(Clone, Copy, Debug)]
struct Case {
    bytes_per_second: u64,
    round_trip_ms: u64,
    parts: usize,
    /// The allowed multiple of the time that the link needs. It also bounds the bytes on the link.
    factor: f64,
}

const NEAR: Case = Case { bytes_per_second: MEGABIT, round_trip_ms: 0, parts: 3, factor: 1.2 };
const FAR: Case = Case { round_trip_ms: 300, factor: 1.5, ..NEAR };
const FAR_AND_WIDE: Case = Case { bytes_per_second: 8 * MEGABIT, parts: 20, ..FAR };

impl Case {
    /// Slows the links of machine 3 down.
    fn impose(self, world: &World) {
        for (from, to) in [(1, 3), (2, 3), (3, 1), (3, 2)] {
            world.network().throttle(from, to, self.bytes_per_second);
            world.network().delay(from, to, Duration::from_millis(self.round_trip_ms / 2));
        }
    }

    /// Waits for the beginning of a transfer, and fails unless it ends in time.
    async fn time(self, has_begun: impl Fn() -> bool, has_ended: impl Fn() -> bool) {
        crate::kit::eventually("the transfer begins", has_begun).await;
        let began = Instant::now();
        let needed = (self.parts * PART_BYTES) as f64 / self.bytes_per_second as f64;
        while !has_ended() {
            assert!(began.elapsed().as_secs_f64() < self.factor * needed, "too slow: {self:?}");
            sleep(Duration::from_millis(20)).await;
        }
        println!("{self:?}: {:?}, and the link needs {needed} s", began.elapsed());
    }
}

fn move_group(case: Case, reset_after: Option<Duration>) {
    on_hosts(3, async |world, hosts| {
        let one = hosts.get(1).await;
        one.create(GROUP, [1], "").await.expect("created");
        let old = open(&one, 7).await;
        for _ in 0..case.parts {
            old.execute("x".repeat(PART_BYTES)).await.expect("executed");
        }
        let covered = old.snapshot().await.expect("taken");
        case.impose(&world);
        sleep(Duration::from_secs(3)).await;
        let root = one.root().clone();
        let term = root.status().leadership.term;

        let moving = world.machine(1).spawn(async move {
            while one.move_replica(GROUP, 1, 3).await == Err(HostError::TimedOut(GROUP)) {}
        });
        if let Some(pause) = reset_after {
            let network = world.network().clone();
            world.spawn(async move {
                sleep(pause).await;
                network.reset(1, 3);
            });
        }
        let new = open(&hosts.get(3).await, 7).await;
        case.time(|| true, || new.status().applied >= covered).await;
        moving.await.expect("ends");
        assert_eq!(new.read(|texts| texts.0.len()).await, Ok(case.parts));
        assert_eq!(root.status().leadership.term, term, "the transfer has caused an election");
    });
}

#[test]
#[ignore = "slow: simulates a transfer on a slow link"]
fn a_group_moves_at_the_speed_of_the_link() {
    [NEAR, FAR, FAR_AND_WIDE].into_iter().for_each(|case| move_group(case, None));
}

#[test]
#[ignore = "slow: simulates a transfer on a slow link"]
fn a_snapshot_resumes_after_a_broken_connection() {
    move_group(Case { parts: 6, factor: 1.5, ..NEAR }, Some(Duration::from_secs(20)));
}

/// Appends texts. A faulty replica ignores empty ones.
#[derive(Serialize, Deserialize)]
struct Fallible {
    texts: Vec<String>,
    #[serde(skip)]
    is_faulty: bool,
}

impl App for Fallible {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: &Context, text: String) {
        self.texts.extend(Some(text).filter(|it| !(self.is_faulty && it.is_empty())));
    }
}

#[test]
#[ignore = "slow: simulates a transfer on a slow link"]
fn a_diverged_node_fetches_a_state_at_the_speed_of_the_link() {
    for case in [NEAR, FAR] {
        World::run(0, async |world| {
            let mut nodes = Vec::new();
            for id in 1..=3 {
                let members = (1..=3).map(|id| (id, world.machine(id).address()));
                let builder = world.machine(id).builder(id).members(members);
                let state = Fallible { texts: Vec::new(), is_faulty: id == 3 };
                nodes.push(builder.start(state).await.expect("starts"));
            }
            for _ in 0..case.parts {
                nodes[2].execute("x".repeat(PART_BYTES)).await.expect("executed");
            }
            sleep(Duration::from_secs(1)).await;
            case.impose(&world);
            nodes[0].execute(String::new()).await.expect("executed");
            let app = || nodes[2].status().app.expect("it runs an App");
            case.time(|| app().divergence.is_some(), || app().repairs == 1).await;
            assert_eq!(nodes[2].read(|it| it.texts.len()).await, Ok(case.parts + 1));
        });
    }
}

#[test]
fn a_remote_command_that_needs_seconds_on_the_wire_is_sent_once() {
    on_hosts(3, async |world, hosts| {
        let three = hosts.get(3).await;
        three.create(GROUP, [1, 2], "").await.expect("created");
        let remote = three.remote::<Texts>(GROUP, []);
        remote.execute("a".into()).await.expect("executed");
        FAR.impose(&world);
        let began = Instant::now();
        assert_eq!(remote.execute("x".repeat(PART_BYTES)).await, Ok(2));
        assert!(began.elapsed() < Duration::from_secs(6), "the link needs 4 s");
    });
}
