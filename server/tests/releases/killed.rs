//! Starts the groups and the hosts that were killed under load in each release, and restores the backup of
//! an `App`. `tests/releases/programs/journal` describes their history.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use kontiki::machine::{Entry, Handle, Payload, SnapshotError, StateMachine};
use kontiki::{App, Builder, Consistency, Index, Node};

use self::lines::{Command, Lines};
use self::plain::Plain;
use self::timed::{BUSY, IDLE, Journal, start_host};
use crate::kit::{DEADLINE, until};
use crate::release::{Release, assert_acknowledged, name_in, read};

#[path = "../../../tests/releases/programs/journal/lines.rs"]
mod lines;
#[path = "../../../tests/releases/programs/first/plain.rs"]
pub(crate) mod plain;
#[path = "../../../tests/releases/programs/journal/timed.rs"]
mod timed;

/// The positions in the file `roles`.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const LAGGARD: usize = 2;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for the elections of each release"]
async fn groups_open_with_every_acknowledged_command() {
    check_groups(&[LEADER, FOLLOWER, LAGGARD]).await;
}

/// The follower may not know that its last entries are committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for the elections of each release"]
async fn groups_open_without_their_leader() {
    check_groups(&[FOLLOWER, LAGGARD]).await;
}

/// The leader's last entries are committed only now, and only after the laggard has received a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for the elections of each release"]
async fn groups_open_without_the_follower_that_was_up_to_date() {
    check_groups(&[LEADER, LAGGARD]).await;
}

#[tokio::test]
async fn backups_of_an_app_are_restored_with_every_acknowledged_command() {
    for release in Release::all().iter().filter(|release| release.has_hosts()) {
        let dir = release.unpack("app-backup");
        for run in 0..2 {
            let builder = Node::builder(1).data_dir(dir.path().join("1")).call_timeout(DEADLINE);
            let builder = builder.found_from_backup(dir.path().join("backup"));
            let node = builder.start(Journal::<2>::default()).await.expect("starts");
            assert_acknowledged(&dir.path().join("acknowledged"), &node.lines().await);
            assert_pending_timers(&node, &["early", "activated"]).await;
            continue_today(&node, run).await;
            node.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for the elections of each release"]
async fn hosts_open_with_their_idle_group_and_their_busy_one() {
    let _ports = lock_ports("hosts");
    for ids in [&[1, 2, 3][..], &[2, 3]] {
        let releases = Release::all().into_iter().filter(Release::has_hosts);
        join_all(releases.map(async |release| check_hosts(&release, ids).await)).await;
    }
}

async fn check_groups(roles: &[usize]) {
    let _ports = lock_ports("groups");
    let check = async |release: Release| {
        if release.is_first() {
            check_group::<(Handle<String>, Plain)>(&release, roles).await;
        } else if release.has_hosts() {
            check_group::<Node<Journal<2>>>(&release, roles).await;
        } else {
            check_group::<Node<Lines>>(&release, roles).await;
        }
    };
    join_all(Release::all().into_iter().map(check)).await;
}

/// Checks the members with these roles, and checks them again after today's code has written to their directories.
async fn check_group<M: Member>(release: &Release, roles: &[usize]) {
    let dir = release.unpack("group-killed");
    let ids = read(&dir.path().join("roles"));
    let ids = Vec::from_iter(ids.split_whitespace().map(|id| id.parse().expect("an id")));
    for run in 0..2 {
        let starts = roles.iter().map(|role| M::start(builder(dir.path(), ids[*role])));
        let members = join_all(starts).await;
        for member in &members {
            let lines = member.lines().await;
            assert_acknowledged(&dir.path().join("acknowledged"), &lines);
            assert!(!lines.iter().any(|line| name_in(line).starts_with("panic")), "{lines:?}");
            assert_eq!(lines.iter().any(|line| name_in(line) == "today-0"), run == 1);
            member.check_features(release).await;
        }
        continue_today(members.last().expect("the laggard"), run).await;
        let states = join_all(members.iter().map(M::lines)).await;
        assert!(states.iter().all(|state| *state == states[0]), "{release:?}: {states:?}");
        join_all(members.iter().map(M::stop)).await;
    }
}

async fn check_hosts(release: &Release, ids: &[u64]) {
    let dir = release.unpack("hosts-killed");
    for run in 0..2 {
        let start = async |id: &u64| start_host(builder(dir.path(), *id)).await.expect("starts");
        let hosts = join_all(ids.iter().map(start)).await;
        for host in &hosts {
            assert_acknowledged(&dir.path().join("acknowledged-root"), &host.root().lines().await);
        }
        for (group, file) in [(IDLE, "acknowledged-idle"), (BUSY, "acknowledged-busy")] {
            let mut nodes = Vec::new();
            for host in &hosts {
                let node = host.open::<Journal<2>>(group).await.expect("opens");
                let lines = node.lines().await;
                assert_acknowledged(&dir.path().join(file), &lines);
                assert_eq!(lines.iter().any(|line| name_in(line) == "today-0"), run == 1);
                assert_pending_timers(&node, &["early", "late"]).await;
                if release.has_keys() {
                    assert_known_keys(&node, &["early", "late"]).await;
                }
                nodes.push(node);
            }
            continue_today(&nodes[0], run).await;
        }
        join_all(hosts.iter().map(|host| host.shutdown())).await;
    }
}

/// Writes a command and a snapshot after those of the release.
async fn continue_today(member: &impl Member, run: usize) {
    let position = member.lines().await.len();
    let line = member.write_and_snapshot(format!("today-{run}")).await;
    assert!(line.starts_with(&format!("{position} today-{run}")), "{line} is not line {position}");
}

/// Asserts that the state has the timer that each round has set for the distant future, and no other.
async fn assert_pending_timers(node: &Node<Journal<2>>, rounds: &[&str]) {
    let mut timers = node.read(|journal| journal.timers.clone()).await.expect("read");
    let pending = Vec::from_iter(std::iter::from_fn(|| timers.pop_due(Duration::MAX)));
    let expected = rounds.iter().map(|round| Command::Write(format!("pending-{round}")));
    assert_eq!(pending, Vec::from_iter(expected));
}

/// Asserts that the keyed command of each round gets its first response, and is not executed again.
async fn assert_known_keys(node: &Node<Journal<2>>, rounds: &[&str]) {
    let before = node.lines().await;
    for key in rounds.iter().map(|round| format!("key-{round}")) {
        let first = before.iter().find(|line| name_in(line) == key).expect("executed");
        let again = node.execute_with_key(&key, Command::Write(key.clone())).await;
        assert_eq!(again.as_ref(), Ok(first));
    }
    assert_eq!(node.lines().await, before);
}

/// A node may have taken the snapshot by itself, as it does after a conversion.
#[track_caller]
fn assert_snapshot(taken: Result<Index, SnapshotError>) {
    assert!(matches!(taken, Ok(_) | Err(SnapshotError::NothingNew { .. })), "{taken:?}");
}

fn builder(dir: &Path, id: u64) -> Builder {
    let members = read(&dir.join("members"));
    let builder = Node::builder(id).members((1..).zip(members.lines()));
    builder.data_dir(dir.join(id.to_string())).segment_bytes(1 << 20).call_timeout(DEADLINE)
}

/// Waits until no other test on this machine uses the ports that the directories of a case remember.
fn lock_ports(case: &str) -> File {
    let path = std::env::temp_dir().join(format!("kontiki-recorded-{case}.lock"));
    // Another user may own the file.
    let file = File::open(&path).or_else(|_| File::create(&path)).expect("a file for the lock");
    file.lock().expect("locked");
    file
}

/// A node with the kind of state that its release has recorded.
trait Member {
    async fn start(builder: Builder) -> Self;
    /// Reads the state linearizably.
    async fn lines(&self) -> Vec<String>;
    /// Returns the line of the command.
    async fn write_and_snapshot(&self, name: String) -> String;
    async fn check_features(&self, _: &Release) {}
    async fn stop(&self);
}

/// An `App` that a release has recorded.
trait Recorded: App<Command = Command, Response = String> + AsRef<Lines> + Default {
    async fn check_features(_: &Node<Self>, _: &Release) {}
}

impl Recorded for Lines {}

impl Recorded for Journal<2> {
    async fn check_features(node: &Node<Self>, release: &Release) {
        let has_fired =
            async || node.lines().await.into_iter().find(|line| name_in(line) == "soon");
        let line = until("the last timer of the release fires", has_fired).await;
        assert!(line.contains(" v2 "), "the activation is lost: {line}");
        assert_pending_timers(node, &["early", "activated", "late"]).await;
        if release.has_keys() {
            assert_known_keys(node, &["early", "activated", "late"]).await;
        }
    }
}

impl<A: Recorded> Member for Node<A> {
    async fn start(builder: Builder) -> Self {
        builder.start(A::default()).await.expect("starts")
    }

    async fn lines(&self) -> Vec<String> {
        self.read(|state| state.as_ref().0.clone()).await.expect("read")
    }

    async fn write_and_snapshot(&self, name: String) -> String {
        let line = self.execute(Command::Write(name)).await.expect("executed");
        assert_snapshot(self.snapshot().await);
        line
    }

    async fn check_features(&self, release: &Release) {
        A::check_features(self, release).await;
    }

    async fn stop(&self) {
        self.shutdown().await;
    }
}

impl Member for (Handle<String>, Plain) {
    async fn start(builder: Builder) -> Self {
        let machine = Plain::default();
        (builder.cluster_id(1).start_machine(machine.clone()).await.expect("starts"), machine)
    }

    async fn lines(&self) -> Vec<String> {
        until("a read", async || self.0.read(Consistency::Linearizable).await.ok()).await;
        self.1.lines.lock().expect("no panic").clone()
    }

    async fn write_and_snapshot(&self, name: String) -> String {
        // An election may interrupt a proposal, and this state machine has no sessions.
        let line = until("the command is applied", async || {
            let applied = self.lines().await.into_iter().find(|line| name_in(line) == name);
            match applied {
                None => Some(self.0.propose(name.clone().into()).await.ok()?.response),
                applied => applied,
            }
        })
        .await;
        assert_snapshot(self.0.snapshot().await);
        line
    }

    async fn stop(&self) {
        self.0.shutdown().await;
    }
}
