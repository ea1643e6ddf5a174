//! Deleted data leaves the log in bounded time, and the tables with the replacement of their member.

use std::time::Duration;

use kontiki::{App, Builder, Context, GroupId, Node, Table, Tables};
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECRET: &str = "correct horse";
const KEPT: &str = "battery staple";
const RETENTION: Duration = Duration::from_secs(2);
const AGE_MAX: Duration = Duration::from_secs(15);
const PASSWORDS: Table<u8, String> = Table::new("passwords");

#[derive(Default, Serialize, Deserialize)]
struct Vault {
    tables: Option<Tables>,
    passwords: [Option<String>; 2],
}

impl App for Vault {
    type Command = (u8, Option<String>);
    type Response = ();

    fn apply(&mut self, _: &Context, (user, password): Self::Command) {
        match (&mut self.tables, password) {
            (Some(tables), Some(password)) => drop(tables.insert(PASSWORDS, user, &password)),
            (Some(tables), None) => drop(tables.remove(PASSWORDS, user)),
            (None, password) => self.passwords[usize::from(user)] = password,
        }
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut()
    }
}

impl Vault {
    fn with_tables() -> Self {
        Self { tables: Some(Tables::default()), ..Self::default() }
    }

    fn get(&self, user: u8) -> Option<String> {
        let in_memory = || self.passwords[usize::from(user)].clone();
        self.tables.as_ref().map_or_else(in_memory, |tables| tables.get(PASSWORDS, user))
    }
}

fn forgetful(builder: Builder) -> Builder {
    builder.log_retention(RETENTION).log_age_max(AGE_MAX).segment_bytes(256 << 10).rejoin()
}

/// Returns the names of the files that contain the secret, on all machines.
fn traces(world: &World) -> Vec<String> {
    let files = world.machines().into_iter().flat_map(|machine| machine.disk().files());
    let traces = files.filter(|(_, bytes)| String::from_utf8_lossy(bytes).contains(SECRET));
    traces.map(|(path, _)| path.display().to_string()).collect()
}

async fn write_and_delete(node: &Node<Vault>) {
    node.execute((0, Some(SECRET.into()))).await.expect("executed");
    node.execute((1, Some(KEPT.into()))).await.expect("executed");
    node.snapshot().await.expect("written");
    node.execute((0, None)).await.expect("executed");
}

async fn assert_kept(node: Node<Vault>) {
    assert_eq!(
        node.read(|vault| [vault.get(0), vault.get(1)]).await,
        Ok([None, Some(KEPT.into())])
    );
}

#[test]
fn a_deleted_value_leaves_all_files_of_an_idle_node() {
    World::run(0, async |world| {
        let nodes = world.start(1, |builder| forgetful(builder).start(Vault::default())).await;
        write_and_delete(&nodes.get(1).await).await;
        assert_eq!(traces(&world).len(), 2, "the log and the snapshot");
        sleep(RETENTION + AGE_MAX).await;
        assert_eq!(traces(&world), [""; 0]);
        world.machine(1).cut_power();
        world.settle().await;
        assert_kept(nodes.get(1).await).await;
    });
}

#[test]
fn the_retention_outlasts_the_age() {
    World::run(0, async |world| {
        let program =
            |builder| forgetful(builder).log_retention(10 * AGE_MAX).start(Vault::default());
        let node = world.start(1, program).await.get(1).await;
        write_and_delete(&node).await;
        let base = node.status().base;
        sleep(2 * AGE_MAX).await;
        assert_eq!(node.status().base, base);
    });
}

#[test]
fn a_host_forgets_beside_a_stopped_group_and_then_lets_its_groups_sleep() {
    World::run(0, async |world| {
        let program =
            |builder| forgetful(builder).start_host((), |group| group.start(Vault::default()));
        let hosts = world.start(3, program).await;
        let [idle, stopped] = [GroupId(1), GroupId(2)];
        let open = async |id, group| hosts.get(id).await.open::<Vault>(group).await.expect("open");
        for group in [idle, stopped] {
            hosts.get(1).await.create(group, [1, 2, 3], "vault").await.expect("created");
        }
        open(1, stopped).await.execute((1, Some(KEPT.into()))).await.expect("executed");
        open(3, stopped).await.shutdown().await;
        write_and_delete(&open(1, idle).await).await;
        sleep(RETENTION + AGE_MAX).await;
        assert_eq!(traces(&world), [""; 0]);

        sleep(AGE_MAX).await; // The entries that have compared the replicas expire too.
        let node = open(1, idle).await;
        let before = node.status();
        assert_eq!(before.base, before.last);
        for _ in 0..AGE_MAX.as_millis() / 50 {
            sleep(Duration::from_millis(50)).await;
            assert!(hosts.get(1).await.groups().await.expect("runs")[0].is_asleep);
        }
        assert_eq!(
            (node.status().last, node.status().leadership),
            (before.last, before.leadership)
        );

        world.machines().iter().for_each(|machine| machine.cut_power());
        world.settle().await;
        for group in [idle, stopped] {
            assert_kept(open(3, group).await).await;
        }
    });
}

#[test]
fn replacing_each_member_removes_deleted_rows() {
    World::run(0, async |world| {
        let nodes = world.start(3, |builder| forgetful(builder).start(Vault::with_tables())).await;
        write_and_delete(&nodes.get(1).await).await;
        sleep(RETENTION + AGE_MAX).await;
        assert!(traces(&world).iter().all(|file| file.ends_with("tables.db")));
        for machine in world.machines() {
            machine.stop().await;
            machine.lose_disk();
            world.settle().await;
            let node = nodes.get(machine.id()).await;
            while !node.status().members.membership.is_voter(node.status().id) {
                sleep(Duration::from_millis(100)).await;
            }
            assert_kept(node).await;
        }
        assert_eq!(traces(&world), [""; 0]);
    });
}
