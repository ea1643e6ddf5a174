//! Tests the consumer on a PostgreSQL server that each test starts, and that listens only on a socket in its directory.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{self, Child, Stdio};

use kontiki_testkit::nodes::Nodes;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::*;

const NOBODY: u32 = 65534;
const PATIENCE: Duration = Duration::from_secs(60);

struct Server {
    process: Child,
    dir: TempDir,
}

/// Returns the folder with the programs of PostgreSQL. Debian keeps them out of `PATH`.
fn programs() -> Option<PathBuf> {
    let debian = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut folders =
        std::env::split_paths(&path).chain(debian.map(|version| version.path().join("bin")));
    folders.find(|folder| folder.join("initdb").exists())
}

impl Server {
    /// Returns `None` if PostgreSQL is not installed, which CI does not accept.
    async fn start() -> Option<Self> {
        let Some(programs) = programs() else {
            assert!(std::env::var_os("CI").is_none(), "install PostgreSQL");
            eprintln!("skipped: PostgreSQL is not installed");
            return None;
        };
        let dir = tempfile::tempdir().expect("created");
        let command = |program: &str| {
            let mut command = process::Command::new(programs.join(program));
            command
                .current_dir(&dir)
                .arg("-D")
                .arg(dir.path())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            // The server refuses to run as root.
            if geteuid().is_root() {
                chown(&dir, Some(NOBODY), Some(NOBODY)).expect("changed");
                command.uid(NOBODY).gid(NOBODY);
            }
            command
        };
        let created = command("initdb")
            .args(["--username=test", "--no-sync", "--encoding=UTF8", "--locale=C"])
            .status();
        assert!(created.expect("initdb runs").success());
        let process = command("postgres").args(["-h", "", "-k"]).arg(dir.path()).spawn();
        let server = Self { process: process.expect("postgres runs"), dir };
        let create = async {
            loop {
                match server.plan().connect().await {
                    Ok(client) => return client.batch_execute(SCHEMA).await.expect("created"),
                    Err(_) => sleep(Duration::from_millis(50)).await,
                }
            }
        };
        timeout(PATIENCE, create).await.expect("the server answers");
        Some(server)
    }

    fn plan(&self) -> SeatingPlan {
        SeatingPlan::new(&format!("host={} user=test dbname=postgres", self.dir.path().display()))
    }

    async fn seats(&self) -> Vec<i64> {
        let client = self.plan().connect().await.expect("connects");
        let rows = client.query("SELECT seat FROM seats ORDER BY seat", &[]).await.expect("read");
        rows.iter().map(|row| row.get(0)).collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        kill_process(Pid::from_child(&self.process), Signal::QUIT).expect("it runs");
        self.process.wait().expect("it ends");
    }
}

/// Returns the page that sells a seat after a position. Its last position depends only on that one.
fn sale(after: Position, seat: u32) -> Page<(u32, String)> {
    let last = Position { number: after.number + 1, ..after };
    let page = serde_json::json!({ "after": after, "events": [[last, [seat, "O'Neil"]]] });
    serde_json::from_value(page).expect("a page")
}

#[tokio::test]
async fn only_one_of_several_overlapping_calls_continues_the_plan() {
    let Some(server) = Server::start().await else { return };
    let token = FencingToken(1);
    server.plan().rebuild(token, Position::default(), BTreeMap::new()).await.expect("rebuilt");
    for round in 0..10 {
        let after = server.plan().resume(token).await.expect("read").expect("a position");
        let call = |seat| {
            let plan = server.plan();
            async move { plan.receive(token, sale(after, seat)).await.is_ok() }
        };
        let calls = JoinSet::from_iter((0..8).map(|offset| call(8 * round + offset)));
        assert_eq!(calls.join_all().await.into_iter().filter(|is_stored| *is_stored).count(), 1);
    }
    assert_eq!(server.seats().await.len(), 10);
    let after = server.plan().resume(FencingToken(2)).await.expect("read").expect("a position");
    assert!(server.plan().receive(token, sale(after, 999)).await.is_err(), "the token is old");
}

#[tokio::test]
async fn a_call_that_is_dropped_at_any_await_stores_all_or_nothing() {
    let Some(server) = Server::start().await else { return };
    let plan = server.plan();
    let token = FencingToken(1);
    plan.rebuild(token, Position::default(), BTreeMap::new()).await.expect("rebuilt");
    for polls in 1..40 {
        let after = plan.resume(token).await.expect("read").expect("a position");
        assert_eq!(server.seats().await.len() as u64, after.number);
        let mut call = Box::pin(plan.receive(token, sale(after, polls)));
        let mut left = polls;
        std::future::poll_fn(|context| {
            left -= 1;
            if call.as_mut().poll(context).is_ready() || left == 0 {
                ().into()
            } else {
                std::task::Poll::Pending
            }
        })
        .await;
    }
    assert!(
        (1..39).contains(&server.seats().await.len()),
        "some calls have ended, and some have not"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_sale_arrives_once_through_failovers_and_another_group_is_refused() {
    let Some(server) = Server::start().await else { return };
    let nodes = Nodes::start(3, Office::default);
    let _relays = JoinSet::from_iter(nodes.iter().map(|node| relay(node.clone(), server.plan())));
    let mut seats = 0..;
    for _ in 0..3 {
        let leader = nodes.leader().await;
        for seat in seats.by_ref().take(50) {
            assert_eq!(
                nodes[leader].execute(Command::Sell(seat, "Ada".into())).await,
                Ok(Ok(true))
            );
        }
        // The former leader still delivers while the others elect the next one.
        nodes.isolate(leader);
        let other = &nodes[leader.get() % 3 + 1];
        let delivered = other.wait_for(|office| office.outbox.is_empty());
        timeout(PATIENCE, delivered).await.expect("delivered").expect("serves");
        nodes.heal();
    }
    assert_eq!(server.seats().await, Vec::from_iter(0..150));

    let token = server.plan().begin().await.expect("read").1.token;
    let dir = tempfile::tempdir().expect("created");
    let other =
        Node::builder(1).data_dir(dir.path()).start(Office::default()).await.expect("starts");
    let _relay = JoinSet::from_iter([relay(other.clone(), server.plan())]);
    let refused = async {
        while !other.metrics().contains("SeatingPlan\"} 2\n") {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, refused).await.expect("the relay fails twice");
    assert_eq!(server.seats().await.len(), 150);
    assert_eq!(server.plan().begin().await.expect("read").1.token, token);
}
