//! Replays the history in a data directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kontiki::replay::{Replay, ReplayError, Source};
use kontiki::{App, Context, GroupId, Index, Node, Table, Tables, Timers};
use serde::{Deserialize, Serialize};

use crate::kit::eventually;
use crate::kit::journals::Journal;
use crate::kit::site::Site;

const DONE: Table<String, u64> = Table::new("done");

/// `STEP` is the behaviour of a release.
#[derive(Default, Serialize, Deserialize)]
struct Queue<const STEP: u64 = 1> {
    jobs: BTreeMap<String, u64>,
    timers: Timers<Command>,
    tables: Tables,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    Add(String),
    Finish(String),
    Purge,
    PurgeSoon,
    Spoil,
}

impl<const STEP: u64> App for Queue<STEP> {
    type Command = Command;
    type Response = (u64, Duration);

    fn apply(&mut self, context: &Context, command: Command) -> (u64, Duration) {
        match command {
            Command::Add(job) => *self.jobs.entry(job).or_default() += STEP,
            Command::Finish(job) => _ = self.tables.insert(DONE, job, &context.index.0),
            Command::Purge => self.jobs.clear(),
            Command::PurgeSoon => _ = self.timers.schedule(context.time, Command::Purge),
            Command::Spoil => assert_ne!(STEP, 1, "spoilt"),
        }
        (context.index.0, context.time)
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

fn add(job: &str) -> Command {
    Command::Add(job.into())
}

fn jobs(queue: &Queue) -> Vec<String> {
    queue.jobs.keys().cloned().collect()
}

fn open(source: impl Into<Source>) -> Result<Replay<Queue>, ReplayError> {
    Replay::open(source, Queue::default)
}

async fn execute(node: &Node<Queue>, command: Command) -> Index {
    Index(node.execute(command).await.expect("executed").0)
}

async fn start(site: &Site) -> Node<Queue> {
    let node = site.founder(1).start(Queue::default()).await.expect("starts");
    node.read(|_| ()).await.expect("founded");
    node
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = dir.read_dir().expect("a directory").map(|entry| entry.expect("listed").path());
    paths.map(|path| (path.clone(), std::fs::read(path).expect("a file"))).collect()
}

#[tokio::test]
async fn a_replay_has_the_commands_that_took_effect_and_undoes_a_purge() {
    let site = Site::new(1);
    let node = start(&site).await;
    let (index, time) = node.execute(add("a")).await.expect("executed");
    for _ in 0..2 {
        node.execute_with_key("once", add("b")).await.expect("executed");
    }
    node.execute(Command::Spoil).await.expect_err("rejected");
    execute(&node, Command::PurgeSoon).await;
    while !node.read(jobs).await.expect("serves").is_empty() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    execute(&node, add("c")).await;
    let token = node.fencing_token().expect("the leader");

    let mut replay = open(site.path(1)).expect("opens beside the node");
    let executed = Vec::from_iter(std::iter::from_fn(|| replay.next_command().expect("replayed")));
    let commands = Vec::from_iter(executed.iter().map(|one| (one.command.clone(), one.is_timer)));
    let called = |command| (command, false);
    let timer = (Command::Purge, true);
    assert_eq!(
        commands,
        [called(add("a")), called(add("b")), called(Command::PurgeSoon), timer, called(add("c"))]
    );
    assert_eq!((executed[0].index.0, executed[0].time), (index, time));
    node.shutdown().await;

    let before = contents(&site.path(1));
    let mut replay = open(site.path(1)).expect("opens");
    let found = replay.find(|queue| queue.jobs.is_empty()).expect("replayed");
    assert_eq!(found.as_ref(), Some(&executed[3]), "the first state was empty too");
    replay.seek(executed[3].index.prev()).expect("retained");
    assert_eq!(replay.read(jobs).expect("read"), ["a", "b"]);
    replay.save(site.path("backup")).expect("saved");
    assert!(matches!(replay.find(|_| true), Err(ReplayError::HoldsAlready(_))));
    assert_eq!(replay.find(|_| false).expect("replayed"), None);
    let beyond = replay.range().end().next();
    let error = replay.seek(beyond).expect_err("the log ends before it");
    assert!(matches!(error, ReplayError::NotRetained { .. }));
    assert!(error.to_string().contains("for a later one"), "{error}");
    assert!(before == contents(&site.path(1)), "a file has changed");

    replay.seek(executed[1].index).expect("retained");
    replay.save(site.path("backup")).expect("replaced");
    site.lose_disk(1);
    let restored = site.founder(1).found_from_backup(site.path("backup")).start(Queue::default());
    let restored: Node<Queue> = restored.await.expect("starts");
    assert_eq!(restored.read(jobs).await.expect("serves"), ["a", "b"]);
    assert!(restored.fencing_token().expect("the leader") > token);
}

#[tokio::test]
async fn tables_are_replayed_from_the_directory_or_from_a_backup() {
    let site = Site::new(1);
    // With the founding in the log, a replay would begin there.
    let builder = site.founder(1).log_retention(Duration::ZERO);
    let node: Node<Queue> = builder.start(Queue::default()).await.expect("starts");
    node.read(|_| ()).await.expect("founded");
    node.snapshot().await.expect("taken");
    eventually("the log is compacted", || node.status().base > Index::ZERO).await;
    node.shutdown().await;
    let node = start(&site).await;
    let first = execute(&node, Command::Finish("a".into())).await;
    let backup = node.backup(site.path("backup")).await.expect("written").snapshot.last.index;
    let second = execute(&node, Command::Finish("b".into())).await;
    node.shutdown().await;
    // The backup has left snapshot files, which the tables soon replace.
    let snapshots = contents(&site.path(1))
        .into_keys()
        .filter(|path| path.extension().is_some_and(|end| end == "snap" || end == "past"));
    snapshots.for_each(|path| std::fs::remove_file(path).expect("removed"));
    let done =
        |queue: &Queue| Vec::from_iter(queue.tables.range(DONE, ..).map(|(_, at)| Index(at)));

    let before = contents(&site.path(1));
    let mut replay = open(site.path(1)).expect("opens");
    assert!(*replay.range().start() >= second, "{replay:?}");
    assert_eq!(replay.read(done).expect("read"), [first, second]);
    let error = replay.seek(first).expect_err("gone").to_string();
    assert!(error.contains(&format!("entries {} to", replay.range().start())), "{error}");
    replay.save(site.path("later")).expect("saved");
    assert_eq!(open(site.path("later")).expect("opens").read(done).expect("read"), [first, second]);

    let mut replay =
        open(Source::new(site.path(1)).start_from(site.path("backup"))).expect("opens");
    assert_eq!((*replay.range().start(), replay.read(done).expect("read")), (backup, vec![first]));
    let found = replay.find(|queue| queue.tables.count(DONE) == 2).expect("replayed");
    assert_eq!(found.map(|found| found.index), Some(second));
    assert!(before == contents(&site.path(1)), "a file has changed");
}

#[tokio::test]
async fn a_replay_starts_from_a_backup_that_was_taken_right_after_the_start() {
    let site = Site::new(1);
    let node: Node<Queue> = site.founder(1).start(Queue::default()).await.expect("starts");
    node.backup(site.path("backup")).await.expect("written");
    execute(&node, add("a")).await;
    node.shutdown().await;
    let mut replay =
        open(Source::new(site.path(1)).start_from(site.path("backup"))).expect("opens");
    assert_eq!(replay.next_command().expect("replayed").expect("one").command, add("a"));
}

#[tokio::test]
async fn a_group_of_a_host_is_replayed_from_its_founding() {
    let site = Site::new(1);
    let host = site.founder(1).start_host((), |group| group.start(Queue::<1>::default()));
    let host = host.await.expect("starts");
    for group in [7, 8].map(GroupId) {
        host.create(group, [1], "queue").await.expect("created");
        execute(&host.open(group).await.expect("opens"), add(&group.0.to_string())).await;
    }
    let mut replay = open(Source::new(site.path(1)).group(GroupId(8))).expect("opens");
    assert_eq!(replay.next_command().expect("replayed").expect("one").command, add("8"));
    assert_eq!(replay.next_command().expect("replayed"), None);
    // The groups have commands at the same indexes.
    let mut seven = open(Source::new(site.path(1)).group(GroupId(7))).expect("opens");
    seven.next_command().expect("replayed");
    seven.save(site.path("seven")).expect("saved");
    execute(&host.open(GroupId(8)).await.expect("opens"), add("later")).await;
    let mixed = Source::new(site.path(1)).group(GroupId(8)).start_from(site.path("seven"));
    eventually("the digests of group 8 refute the backup of group 7", || {
        matches!(open(mixed.clone()), Err(ReplayError::State(_)))
    })
    .await;
    let error = open(Source::new(site.path(1)).group(GroupId(9))).expect_err("no such group");
    assert!(error.to_string().contains("has no group 9"), "{error}");
}

#[tokio::test]
async fn a_backup_of_another_group_is_refused_even_with_an_equal_state() {
    let (site, other) = (Site::new(1), Site::new(1));
    let purged = async |site| {
        let node = start(site).await;
        for _ in 0..30 {
            execute(&node, Command::Purge).await;
            tokio::time::sleep(Duration::from_millis(20)).await; // So that checks come between them.
        }
        node
    };
    let backup = purged(&other).await.backup(other.path("backup")).await.expect("written");
    let node = purged(&site).await;
    while execute(&node, Command::Purge).await <= backup.snapshot.last.index {}
    node.shutdown().await;
    let error = open(Source::new(site.path(1)).start_from(other.path("backup")));
    assert!(error.expect_err("refused").to_string().contains("of another group"));
}

#[tokio::test]
async fn a_replay_refuses_other_code_and_other_files() {
    let site = Site::new(1);
    let node = start(&site).await;
    node.execute(Command::Spoil).await.expect_err("rejected");
    execute(&node, add("a")).await;
    node.shutdown().await;

    let mut other = Replay::open(site.path(1), Queue::<2>::default).expect("opens");
    let first = other.next_command().expect("replayed").expect("a command");
    assert_eq!(first.command, add("a"), "a rejection holds for a release that would not panic");
    let error = other.next_command().expect_err("differs").to_string();
    assert!(error.contains("differs in `jobs"), "{error}");
    let error = Replay::open(site.path(1), Journal::default).expect_err("another app");
    assert!(matches!(error, ReplayError::State(_)), "{error}");

    let refusal = |path: PathBuf| open(path).expect_err("refused").to_string();
    assert!(refusal(site.path("missing")).contains("does not exist"));
    assert!(refusal(site.path("")).contains("has no log of Kontiki"));
    assert!(refusal(site.path(1).join("meta.0")).contains("is not a backup"));

    let mut files = contents(&site.path(1)).into_iter();
    let is_segment = |path: &Path| path.extension().is_some_and(|extension| extension == "wal");
    let (segment, mut bytes) = files.rfind(|(path, _)| is_segment(path)).expect("a segment");
    bytes[3 * 512 + 100] ^= 1;
    std::fs::write(&segment, bytes).expect("written");
    let error = refusal(site.path(1));
    assert!(
        error.contains(segment.to_str().expect("text")) && error.contains("another node"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_is_read_while_its_node_writes_it() {
    let site = Site::new(1);
    let node = start(&site).await;
    let writing = tokio::spawn(async move { while node.execute(add("a")).await.is_ok() {} });
    let dir = site.path(1);
    let reading = tokio::task::spawn_blocking(move || {
        for _ in 0..5 {
            let mut replay = open(&dir).expect("a write in progress is no damage");
            replay.seek(*replay.range().end()).expect("replayed");
        }
    });
    reading.await.expect("no panic");
    writing.abort();
}

#[tokio::test]
async fn tables_that_change_while_they_are_read_are_not_called_damaged() {
    let site = Site::new(1);
    let node = start(&site).await;
    let rewrite = async || {
        let commands = (0..1000).map(|job| execute(&node, Command::Finish(format!("{job:0200}"))));
        futures_util::future::join_all(commands).await;
        drop(node.snapshot().await);
    };
    let open = || {
        let files = kontiki::internal::Files::open(&site.path(1)).expect("opens");
        files.newest_state(GroupId::ROOT).map(|state| state.expect("saved").1)
    };
    rewrite().await;
    let mut state = std::iter::repeat_with(open).take(100).find_map(Result::ok).expect("opens");
    for _ in 0..6 {
        rewrite().await;
    }
    let error = state.read_to_end(&mut Vec::new()).expect_err("its pages are reused").to_string();
    assert!(error.contains("was changed by its node") && !error.contains("damaged"), "{error}");

    node.shutdown().await;
    let file = site.path(1).join("tables.db");
    let mut bytes = std::fs::read(&file).expect("read");
    bytes[8192..].fill(7);
    std::fs::write(&file, bytes).expect("written");
    let error = open().err().expect("refused").to_string();
    assert!(error.contains("is damaged"), "{error}");
}
