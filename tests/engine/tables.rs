//! Apps with tables, on simulated machines.

mod faults;
mod read_errors;
mod snapshots;
mod space;

use std::cell::Cell;
use std::collections::HashMap;
use std::time::Duration;

use kontiki::machine::Runner;
use kontiki::tables::{Import, KEY_BYTES_MAX, Prefetch, VALUE_BYTES_MAX};
use kontiki::{App, Builder, Context, GroupId, Host, Node, NotExecuted, Rejected, Table, Tables};
use kontiki_testkit::world::{Cluster, World};
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::sleep;

const SUMS: Table<u64, u64> = Table::new("sums");
const TEXTS: Table<Vec<u8>, String> = Table::new("texts");
const MAPS: Table<u8, HashMap<u8, u8>> = Table::new("maps");
const SECOND: Duration = Duration::from_secs(1);
const SHARD: GroupId = GroupId(7);

thread_local! {
    static HINTS: Cell<u64> = const { Cell::new(0) };
    static GLITCH: Cell<u64> = const { Cell::new(0) };
    static CAN_ENCODE: Cell<bool> = const { Cell::new(true) };
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Sums(#[serde(serialize_with = "encode")] Tables);

fn encode<S: Serializer>(tables: &Tables, serializer: S) -> Result<S::Ok, S::Error> {
    match CAN_ENCODE.get() {
        true => tables.serialize(serializer),
        false => Err(serde::ser::Error::custom("as requested")),
    }
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(u64, u64),
    Remove(u64),
    AddAndPanic,
    Texts { count: u8, key_bytes: usize, bytes: usize },
    HashMap,
    Reset,
}

impl App for Sums {
    const PREFETCH: Option<fn(&Command, &mut Prefetch)> = Some(|command, rows| match command {
        Command::Add(key, _) => {
            HINTS.set(HINTS.get() + 1);
            rows.add(SUMS, *key);
        }
        Command::Remove(_) => panic!("as requested"),
        _ => {}
    });
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: &Context, command: Command) {
        match command {
            Command::Add(key, amount) => {
                let sum = self.0.get(SUMS, key).unwrap_or(0) + amount + GLITCH.take();
                self.0.insert(SUMS, key, &sum);
            }
            Command::Remove(key) => _ = self.0.remove(SUMS, key),
            Command::AddAndPanic => {
                (1..4).for_each(|key| _ = self.0.insert(SUMS, key, &1000));
                self.0.remove(SUMS, 2);
                panic!("as requested");
            }
            Command::Texts { count, key_bytes, bytes } => {
                for key in 1..=count {
                    self.0.insert(TEXTS, vec![key; key_bytes], &"x".repeat(bytes));
                }
            }
            Command::HashMap => _ = self.0.insert(MAPS, 0, &(0..50).zip(1..).collect()),
            Command::Reset => *self = Self::default(),
        }
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

fn run(test: impl AsyncFn(World)) {
    World::search(1..2, test);
}

/// Lets the log lose its entries with each snapshot.
fn brief(builder: Builder) -> Builder {
    builder.log_retention(Duration::ZERO)
}

async fn nodes(world: &World, count: u64) -> Cluster<Node<Sums>> {
    world.start(count, |it| brief(it).start(Sums::default())).await
}

async fn hosts(world: &World, count: u64) -> Cluster<Host<Sums>> {
    world
        .start(count, |it| brief(it).start_host(Sums::default(), |it| it.start(Sums::default())))
        .await
}

async fn open(hosts: &Cluster<Host<Sums>>, id: u64, group: GroupId) -> Node<Sums> {
    hosts.get(id).await.open(group).await.expect("the host has a replica")
}

async fn add(node: &Node<Sums>, key: u64, amount: u64) {
    node.execute(Command::Add(key, amount)).await.expect("executed");
}

async fn sums(node: &Node<Sums>) -> Vec<(u64, u64)> {
    node.read(|it| it.0.range(SUMS, ..).collect()).await.expect("readable")
}

async fn compact(node: &Node<Sums>) {
    sums(node).await;
    sleep(SECOND / 2).await;
    let applied = node.status().applied;
    assert!(node.snapshot().await.expect("saved") >= applied);
    assert!(node.status().base >= applied, "{node:?}");
}

#[test]
fn commands_with_prefetched_rows_see_the_writes_of_their_batch() {
    run(async |world| {
        let nodes = nodes(&world, 1).await;
        let node = nodes.get(1).await;
        add(&node, 1, 5).await;
        add(&node, 2, 5).await;
        compact(&node).await;
        HINTS.set(0);
        let commands =
            [Command::Add(1, 1), Command::Remove(2), Command::Add(2, 1), Command::Add(1, 1)];
        assert_eq!(node.execute_many(commands).await, vec![Ok(()); 4]);
        assert_eq!(sums(&node).await, [(1, 7), (2, 1)]);
        assert_eq!(HINTS.get(), 3);
    });
}

#[test]
fn a_rejected_command_leaves_no_row_also_after_the_rows_before_it_were_saved() {
    run(async |world| {
        let nodes = nodes(&world, 1).await;
        let node = nodes.get(1).await;
        add(&node, 1, 5).await;
        compact(&node).await;
        add(&node, 2, 6).await;
        let texts = |count, key_bytes, bytes| Command::Texts { count, key_bytes, bytes };
        for (command, reason) in [
            (texts(1, KEY_BYTES_MAX, 0), Rejected::KeyTooLarge),
            (Command::AddAndPanic, Rejected::Panicked),
            (Command::Reset, Rejected::Panicked),
            (texts(1, 1, VALUE_BYTES_MAX), Rejected::ValueTooLarge),
            (texts(64, 1, 1 << 20), Rejected::TooManyWrites),
        ] {
            assert_eq!(node.execute(command).await, Err(NotExecuted::Rejected(reason).into()));
            assert_eq!(sums(&node).await, [(1, 5), (2, 6)]);
        }
        world.machine(1).stop().await;
        world.settle().await;
        let node = nodes.get(1).await;
        assert_eq!(sums(&node).await, [(1, 5), (2, 6)]);
        assert_eq!(node.read(|it| it.0.range(TEXTS, ..).count()).await, Ok(0));
    });
}

#[test]
fn a_caller_on_another_host_learns_which_limit_its_command_exceeds() {
    run(async |world| {
        let host = hosts(&world, 2).await.get(1).await;
        host.create(SHARD, [2], "").await.expect("created");
        let command = Command::Texts { count: 1, key_bytes: KEY_BYTES_MAX, bytes: 0 };
        let error = host.remote::<Sums>(SHARD, []).execute(command).await.expect_err("rejected");
        assert_eq!(error, NotExecuted::Rejected(Rejected::KeyTooLarge).into());
        assert!(error.to_string().contains("a key for a table exceeds 4 KiB"), "{error}");
    });
}

#[test]
fn a_wrong_row_is_repaired_but_the_order_of_a_hash_map_is_no_difference() {
    run(async |world| {
        let nodes = nodes(&world, 3).await;
        let repairs = || {
            nodes.running().iter().map(|it| it.status().app.expect("an app").repairs).sum::<u64>()
        };
        nodes.get(1).await.execute(Command::HashMap).await.expect("executed");
        sleep(3 * SECOND).await;
        assert_eq!(repairs(), 0);

        GLITCH.set(100);
        add(&nodes.get(1).await, 1, 5).await;
        sleep(5 * SECOND).await;
        assert_eq!(repairs(), 1);
        world.machines().iter().for_each(|it| it.cut_power());
        world.settle().await;
        for node in nodes.running() {
            assert_eq!(sums(&node).await, [(1, 5)]);
        }
        assert_eq!(repairs(), 0);
    });
}

#[test]
fn the_rows_of_the_first_leader_are_the_first_state_of_all() {
    run(async |world| {
        let dice = world.clone();
        let nodes = world.start(3, move |builder| {
            let mut first = Sums::default();
            first.0.insert(SUMS, dice.dice().any(), &1);
            builder.start(first)
        });
        let nodes = nodes.await;
        let first = sums(&nodes.get(1).await).await;
        assert_eq!(first.len(), 1);
        for id in 1..=3 {
            assert_eq!(sums(&nodes.get(id).await).await, first);
            world.machine(id).kill();
            world.settle().await;
            assert_eq!(sums(&nodes.get(id).await).await, first);
        }
    });
}

#[test]
fn imported_rows_are_moved_backed_up_and_salvaged_and_then_cost_no_writes() {
    run(async |world| {
        let hosts = hosts(&world, 3).await;
        let imported = world.machine(1).spawn(async {
            let mut import = Import::begin("/raft/1", Sums::default())?;
            import.change(|it| it.0.insert(SUMS, 2, &6))?;
            import.finish()
        });
        imported.await.expect("it runs").expect("imported");
        let host = hosts.get(1).await;
        host.restore(SHARD, [1, 2], "", "/raft/1").await.expect("restored");
        let node = open(&hosts, 1, SHARD).await;
        add(&node, 1, 2).await;
        compact(&node).await;
        add(&node, 1, 3).await;
        host.salvage(SHARD, Sums::default(), "/raft/2").await.expect("salvaged");
        for (from, to) in [(2, 3), (3, 2)] {
            host.move_replica(SHARD, from, to).await.expect("moved");
            assert_eq!(sums(&open(&hosts, to, SHARD).await).await, [(1, 5), (2, 6)]);
            world.settle().await;
        }
        node.backup("/raft/3").await.expect("written");
        for id in [2, 3] {
            host.restore(GroupId(id), [1], "", format!("/raft/{id}")).await.expect("restored");
            assert_eq!(sums(&open(&hosts, 1, GroupId(id)).await).await, [(1, 5), (2, 6)]);
        }

        sleep(5 * SECOND).await;
        let before = faults::file(&world.machine(1));
        sleep(15 * SECOND).await;
        assert!(before == faults::file(&world.machine(1)));
    });
}

#[test]
fn a_state_is_refused_if_its_rows_would_not_be_stored_or_compared() {
    #[derive(Default, Serialize, Deserialize)]
    struct Careless {
        #[serde(skip)]
        skipped: Option<Tables>,
        forgotten: Option<Tables>,
    }

    impl App for Careless {
        type Command = ();
        type Response = ();

        fn apply(&mut self, _: &Context, (): ()) {}

        fn disk_tables(&mut self) -> Option<&mut Tables> {
            self.skipped.as_mut()
        }
    }

    let error = |skipped, forgotten| {
        Runner::new(Careless { skipped, forgotten }).expect_err("refused").to_string()
    };
    assert!(error(Some(Tables::default()), None).contains("serde skips the tables"));
    assert!(error(None, Some(Tables::default())).contains("return it from `App::disk_tables`"));
}
