//! Hosts beside a process of an earlier release, and such a release on their files.

#[path = "../../releases/bank.rs"]
#[expect(dead_code, reason = "its `main` runs in the old release")]
mod bank;
#[path = "../../releases/served.rs"]
#[expect(dead_code, reason = "its `main` runs in the old release")]
mod served;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kontiki::host::HostError;
use kontiki::{Caller, CallerLimits, GroupId, Host, NotExecuted, Placement};

use self::bank::{Bank, Deposits};
use self::served::Echo;
use super::{Texts, start_group};
use crate::kit::LIMIT;
use crate::kit::site::Site;

/// A process of the old release.
struct Old(Child);

impl Old {
    fn command(program: &Path, site: &Site, number: u64) -> Command {
        let mut command = Command::new(program);
        command.args(["first", &number.to_string()]).arg(site.path(number));
        command.arg(site.addresses.join(","));
        command
    }

    fn start(program: &Path, site: &Site, number: u64) -> Self {
        let mut command = Self::command(program, site, number);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("starts"))
    }

    /// Repeats a request until it succeeds, and returns the answer.
    fn ask(&mut self, line: &str) -> String {
        let mut answer = String::new();
        for _ in 0..3 {
            answer.clear();
            writeln!(self.0.stdin.as_mut().expect("piped"), "{line}").expect("written");
            BufReader::new(self.0.stdout.as_mut().expect("piped"))
                .read_line(&mut answer)
                .expect("read");
            if let Some(answer) = answer.strip_prefix("ok ") {
                return answer.trim().to_owned();
            }
        }
        panic!("{line}: {answer}");
    }
}

impl Drop for Old {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

fn build_old_release(commit: &str, example: &str) -> PathBuf {
    let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/build");
    let built = Command::new(build).arg(commit).stderr(Stdio::inherit()).output().expect("runs");
    assert!(built.status.success(), "the old release cannot be built");
    Path::new(String::from_utf8(built.stdout).expect("a path").trim())
        .join("examples")
        .join(example)
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => [(path.clone(), std::fs::read(path).expect("readable"))].into(),
    };
    dir.read_dir().expect("readable").flatten().flat_map(|entry| read(entry.path())).collect()
}

async fn start(site: &Site, number: u64, call_timeout: Duration) -> Host<Bank> {
    let builder = site.founder(number).segment_bytes(1 << 20).call_timeout(call_timeout);
    builder.start_host(Bank::default(), start_group).await.expect("starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an earlier release"]
async fn groups_wait_for_the_last_old_node_whose_release_then_refuses_their_directory() {
    let (program, site, group) = (build_old_release("6570a09", "bank"), Site::new(3), GroupId(7));
    let [mut first, second, mut third] =
        [1, 2, 3].map(|number| Old::start(&program, &site, number));
    first.ask("deposit Anna 1");
    drop((first, second));

    let brief = Duration::from_secs(2);
    let (one, two) = (start(&site, 1, brief).await, start(&site, 2, brief).await);
    assert_eq!(third.ask("read"), r#"{"balances": {"Anna": 1}}"#);
    let refused = tokio::join!(one.create(group, [1, 2, 3], "texts"), two.remove(GroupId(8)));
    assert_eq!(refused, (Err(HostError::EarlierRelease), Err(HostError::EarlierRelease)));
    third.ask("deposit Anna 2");

    // Nothing was converted, so a host can still go back.
    two.shutdown().await;
    let mut second = Old::start(&program, &site, 2);
    assert_eq!(second.ask("read"), r#"{"balances": {"Anna": 3}}"#);
    drop((second, third));

    let (two, three) = (start(&site, 2, LIMIT).await, start(&site, 3, LIMIT).await);
    two.create(group, [2, 3], "texts").await.expect("created");
    assert_eq!(three.remote::<Texts>(group, []).execute("a".into()).await, Ok(1));
    assert_eq!(three.root().read(|bank| bank.balances["Anna"]).await, Ok(3));
    three.shutdown().await;

    let before = files(&site.path(3));
    let ran = Old::command(&program, &site, 3).stdin(Stdio::null()).output().expect("runs");
    let error = String::from_utf8_lossy(&ran.stderr);
    assert!(!ran.status.success() && error.contains("format 3"), "{error}");
    assert!(files(&site.path(3)) == before, "the old release has changed a file");

    let three = start(&site, 3, LIMIT).await;
    assert_eq!(three.remote::<Texts>(group, []).execute("b".into()).await, Ok(2));
    for host in [one, two, three] {
        host.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an earlier release"]
async fn placement_backups_and_callers_wait_for_the_last_node_of_the_previous_release() {
    let program = build_old_release("33db866", "bank");
    let site = Site::new(2);
    let [first, mut second] = [1, 2].map(|number| Old::start(&program, &site, number));
    second.ask("deposit Anna 1");
    drop(first);
    let upgrade = async |number| {
        let builder = site.founder(number).call_timeout(Duration::from_secs(30));
        let builder = builder.placement(Placement::new(2)).serve_callers(CallerLimits::default());
        builder.start_host(Bank::default(), start_group).await.expect("starts")
    };
    let one = upgrade(1).await;
    second.ask("deposit Anna 2");
    let caller = Caller::builder(&site.addresses[..1]).call_timeout(LIMIT).connect().await;
    let bank = caller.expect("connects").root::<Bank>();
    let deposit = || bank.execute(Deposits::Deposit { name: "Anna".into(), amount: 4 });

    let (paused, saved, called) =
        tokio::join!(one.pause_placement(), one.backup(site.path("backup")), deposit());
    assert_eq!(paused, Err(HostError::NotUpgraded));
    assert_eq!(saved.err(), Some(HostError::NotUpgraded));
    let error = called.expect_err("refused");
    assert!(error.to_string().contains("an earlier release of Kontiki"), "{error}");
    assert_eq!(second.ask("read"), r#"{"balances": {"Anna": 3}}"#);

    drop(second);
    let two = upgrade(2).await;
    for host in [&one, &two] {
        host.resume_placement().await.expect("all are upgraded");
    }
    one.backup(site.path("backup")).await.expect("saved");
    deposit().await.expect("executed");
    assert_eq!(two.root().read(|bank| bank.balances["Anna"]).await, Ok(7));
    for host in [one, two] {
        host.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an earlier release"]
async fn a_node_of_a_release_without_batches_executes_each_command_of_a_list_once() {
    let site = Site::new(1);
    let mut old = Old::start(&build_old_release("0e990a9", "served"), &site, 1);
    assert_eq!(old.ask("count"), "0");
    let caller = Caller::builder(&site.addresses).call_timeout(LIMIT).connect().await;
    let outcomes = caller.expect("connects").root::<Echo>().execute_many(1..=1500).await;
    let (commands, mut counts): (Vec<_>, Vec<_>) =
        outcomes.into_iter().map(|outcome| outcome.expect("executed")).unzip();
    counts.sort_unstable();
    assert!(commands.into_iter().eq(1..=1500) && counts.into_iter().eq(1..=1500));
    assert_eq!(old.ask("count"), "1500");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds an earlier release"]
async fn keys_wait_for_the_last_node_without_format_4_while_lists_and_streams_work() {
    let (program, site) = (build_old_release("55c627f", "bank"), Site::new(2));
    let [first, mut second] = [1, 2].map(|number| Old::start(&program, &site, number));
    second.ask("deposit Anna 1");
    drop(first);
    let upgrade = async |number, call_timeout| {
        let builder = site.founder(number).call_timeout(call_timeout);
        builder.start(Bank::default()).await.expect("starts")
    };
    let deposit = |amount| Deposits::Deposit { name: "Anna".into(), amount };
    let one = upgrade(1, Duration::from_secs(10)).await;
    second.ask("deposit Anna 1");

    let amounts = || (1..=100).map(Ok).collect::<Vec<_>>();
    assert_eq!(one.execute_many((1..=100).map(deposit)).await, amounts());
    let outcomes = one.execute_stream(stream::iter(1..=100).map(deposit));
    assert_eq!(outcomes.collect::<Vec<_>>().await, amounts());
    let refused = one.execute_with_key("key", deposit(7)).await;
    assert_eq!(refused, Err(NotExecuted::NotUpgraded.into()));
    assert_eq!(second.ask("read"), r#"{"balances": {"Anna": 10102}}"#);

    drop(second);
    let two = upgrade(2, LIMIT).await;
    for node in [&two, &one] {
        assert_eq!(node.execute_with_key("key", deposit(7)).await, Ok(7));
    }
    assert_eq!(two.read(|bank| bank.balances["Anna"]).await, Ok(10_109));
    two.shutdown().await;

    // The old release refuses to start, or stops.
    let mut old = Old::command(&program, &site, 2);
    old.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut old = old.spawn().expect("starts");
    drop(writeln!(old.stdin.take().expect("piped"), "stopped"));
    let ran = old.wait_with_output().expect("ends");
    let said = String::from_utf8([ran.stdout, ran.stderr].concat()).expect("text");
    assert!(said.contains("upgrade"), "{said}");
    one.shutdown().await;
}
