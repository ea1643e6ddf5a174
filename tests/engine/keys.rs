//! Commands with keys.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::Duration;

use kontiki::membership::{Change, NewMember};
use kontiki::{App, Caller, CallerLimits, Context, ExecuteError, NotExecuted, Rejected};
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::kit::site::Site;
use crate::kit::{id, simulate, world};

/// Counts its commands. It has room for three short keys.
#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Plain,
    Other,
    Panic,
    List(Vec<u64>),
    Hashed(HashMap<u64, u64>, HashSet<u64>),
    Pairs(BTreeSet<(u64, u64)>),
    Limit(Limit),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Limit {
    Quota { quota: u64 },
    Lock { is_locked: bool, reason: String },
}

impl App for Counter {
    const KEY_RETENTION: Duration = Duration::from_secs(60);
    const KEY_MEMORY_BYTES: u64 = 3 * 130;
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, _: &Context, command: Command) -> u64 {
        assert!(!matches!(command, Command::Panic));
        self.0 += 1;
        self.0
    }
}

fn refused(reason: NotExecuted) -> Result<u64, ExecuteError> {
    Err(reason.into())
}

#[test]
fn a_repetition_through_any_process_gets_the_first_response_also_after_a_restart() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            builder.serve_callers(CallerLimits::default()).start(Counter::default())
        };
        let nodes = world.start(3, program).await;
        assert_eq!(nodes.get(1).await.execute_with_key("a", Command::Plain).await, Ok(1));
        for id in 1..=3 {
            let node = nodes.get(id).await;
            assert_eq!(node.execute_with_key("a", Command::Plain).await, Ok(1));
            node.snapshot().await.expect("written");
        }
        world.machines().iter().for_each(|machine| machine.cut_power());
        world.settle().await;
        let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
        let remote = connecting.await.expect("runs").expect("connects").root::<Counter>();
        assert_eq!(remote.execute_with_key("a", Command::Plain).await, Ok(1));
        assert_eq!(
            remote.execute_with_key("a", Command::Other).await,
            refused(NotExecuted::KeyReused)
        );
        assert_eq!(remote.execute_with_key("b", Command::Other).await, Ok(2));
        assert_eq!(nodes.get(2).await.execute_with_key("b", Command::Other).await, Ok(2));

        assert_eq!(remote.execute_request("c", "body", Command::Plain).await, Ok(3));
        assert_eq!(remote.execute_request("c", "body", Command::Other).await, Ok(3));
        assert_eq!(nodes.get(2).await.execute_request("c", "body", Command::Other).await, Ok(3));
        assert_eq!(
            remote.execute_request("c", "other", Command::Plain).await,
            refused(NotExecuted::KeyReused)
        );
        assert_eq!(
            remote.execute_with_key("d", Command::Plain).await,
            refused(NotExecuted::KeysFull)
        );
    });
}

#[test]
fn an_unknown_outcome_can_be_retried() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    simulate(async {
        let node =
            Site::new(1).node(1).call_timeout(TIMEOUT).start(Counter(0)).await.expect("starts");
        assert_eq!(node.execute(Command::Plain).await, Ok(1));
        world().machine(1).delay_disk(2 * TIMEOUT);
        assert_eq!(node.execute_with_key("a", Command::Plain).await, Err(ExecuteError::Unknown));
        world().machine(1).delay_disk(Duration::ZERO);
        sleep(5 * TIMEOUT).await;
        assert_eq!(node.execute_with_key("a", Command::Plain).await, Ok(2));
        assert_eq!(node.read(|counter| counter.0).await, Ok(2));
    });
}

#[test]
fn a_full_table_refuses_new_keys_and_keeps_the_others_for_their_time() {
    simulate(async {
        let node = Site::new(1).node(1).start(Counter(0)).await.expect("starts");
        let call = |key: &'static str| node.execute_with_key(key, Command::Plain);
        let rejected = refused(NotExecuted::Rejected(Rejected::Panicked));
        assert_eq!(node.execute_with_key("a", Command::Panic).await, rejected);
        assert_eq!([call("a").await, call("b").await, call("c").await], [Ok(1), Ok(2), Ok(3)]);
        sleep(Duration::from_secs(59)).await;
        assert_eq!([call("d").await, call("a").await], [refused(NotExecuted::KeysFull), Ok(1)]);
        sleep(Duration::from_secs(2)).await;
        assert_eq!([call("d").await, call("a").await], [Ok(4), Ok(5)]);
        for len in [0, 129] {
            let outcome = node.execute_with_key(vec![7; len], Command::Plain).await;
            assert_eq!(outcome, refused(NotExecuted::InvalidKey));
        }
        assert_eq!(node.execute_with_key([7; 128], Command::Plain).await, Ok(6));
    });
}

#[test]
fn the_order_of_a_list_tells_commands_apart_and_that_of_a_hash_table_does_not() {
    simulate(async {
        let node = Site::new(1).node(1).start(Counter(0)).await.expect("starts");
        let hashed = || Command::Hashed((0..50).zip(1..).collect(), (0..50).collect());
        for _ in 0..3 {
            assert_eq!(node.execute_with_key("a", hashed()).await, Ok(1));
        }
        assert_eq!(node.execute_with_key("b", Command::List(vec![0, 1, 2])).await, Ok(2));
        for other in [vec![0, 2, 1], vec![0, 1, 2, 0], vec![1, 2], vec![]] {
            let outcome = node.execute_with_key("b", Command::List(other)).await;
            assert_eq!(outcome, refused(NotExecuted::KeyReused));
        }
        let pairs = |one, other| Command::Pairs([(1, one), (2, other)].into());
        assert_eq!(node.execute_with_key("c", pairs(3, 4)).await, Ok(3));
        assert_eq!(node.execute_with_key("c", pairs(4, 3)).await, refused(NotExecuted::KeyReused));
    });
}

#[test]
fn variants_without_names_and_without_data_are_told_apart() {
    simulate(async {
        let node = Site::new(1).node(1).start(Counter(0)).await.expect("starts");
        let call = |limit| node.execute_with_key("a", Command::Limit(limit));
        assert_eq!(call(Limit::Quota { quota: 0 }).await, Ok(1));
        let lock = Limit::Lock { is_locked: false, reason: String::new() };
        assert_eq!(call(lock).await, refused(NotExecuted::KeyReused));
    });
}

#[test]
fn each_node_warns_and_refuses_at_its_own_limit_and_keeps_the_keys_of_the_others() {
    simulate(async {
        let site = Site::new(2);
        let start = |id, bytes| site.founder(id).key_memory_bytes(bytes).start(Counter(0));
        let (small, large) = tokio::try_join!(start(1, 160), start(2, 10_000)).expect("they start");
        // The third member never starts.
        let absent = NewMember { id: id(3), address: site.new_address(3) };
        small.change_membership(Change::AddLearner(absent).into()).await.expect("added");
        let warnings = || {
            world().timeline().iter().filter(|line| line.contains("keys is nearly full")).count()
        };
        assert_eq!(small.execute_with_key("a", Command::Plain).await, Ok(1));
        sleep(Duration::from_secs(1)).await;
        let app = small.status().app.expect("an app");
        assert_eq!((app.key_bytes, app.key_bytes_max, warnings()), (131, 160, 1));

        for (key, count) in ["b", "c", "d", "e"].into_iter().zip(2..) {
            assert_eq!(large.execute_with_key(key, Command::Plain).await, Ok(count));
            assert_eq!(small.execute_with_key(key, Command::Plain).await, Ok(count));
        }
        assert_eq!(
            small.execute_with_key("f", Command::Plain).await,
            refused(NotExecuted::KeysFull)
        );
        assert_eq!(warnings(), 1);
    });
}

/// Refuses odd amounts until an even one has come. From version 2 on, a refusal leaves its key unused.
#[derive(Default, Serialize, Deserialize)]
struct Gate<const VERSION: u32>(u64);

impl<const VERSION: u32> App for Gate<VERSION> {
    const VERSION: u32 = VERSION;
    type Command = u64;
    type Response = Option<u64>;

    fn apply(&mut self, _: &Context, amount: u64) -> Option<u64> {
        if self.0 == 0 && amount % 2 == 1 {
            return None;
        }
        self.0 += amount;
        Some(self.0)
    }

    fn uses_key(context: &Context, response: &Option<u64>) -> bool {
        context.version() < 2 || response.is_some()
    }
}

#[test]
fn a_response_can_leave_its_key_unused_from_a_version_on() {
    simulate(async {
        let site = Site::new(1);
        let node = site.node(1).start(Gate::<1>(0)).await.expect("starts");
        assert_eq!(node.execute_with_key("old", 1).await, Ok(None));
        node.shutdown().await;
        let node = site.node(1).start(Gate::<2>(0)).await.expect("starts");
        node.read(|_| ()).await.expect("serves");
        node.activate_version(2).await.expect("activated");
        assert_eq!(node.execute_with_key("new", 1).await, Ok(None));
        assert_eq!(node.execute(2).await, Ok(Some(2)));
        for _ in 0..2 {
            assert_eq!(node.execute_with_key("old", 1).await, Ok(None));
            assert_eq!(node.execute_with_key("new", 1).await, Ok(Some(3)));
        }
        node.shutdown().await;
        let node = site.node(1).start(Gate::<2>(0)).await.expect("starts");
        assert_eq!(node.execute_with_key("new", 1).await, Ok(Some(3)));
    });
}
