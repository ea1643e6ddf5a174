//! The command `kontiki debug`.

use std::collections::BTreeMap;
use std::path::Path;

use kontiki::{App, Context, GroupId, Table, Tables};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::group::{Group, Sum, kontiki};
use crate::kit::{Ran, Serve, program, until};

const SIZES: Table<(String, u32), Vec<u64>> = Table::new("sizes");

#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    names: BTreeMap<u32, String>,
    tables: Tables,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Put { name: String, number: u32 },
}

impl App for Shelf {
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, context: &Context, Command::Put { name, number }: Command) -> u64 {
        self.tables.insert(SIZES, (name.as_str(), number), &vec![7]);
        self.names.insert(number, name);
        context.index.0
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

async fn debug(verb: &str, path: &Path, flags: &[&str]) -> Ran {
    kontiki(&[&["debug", verb, path.to_str().expect("text")], flags].concat()).await
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

fn commands(text: &str) -> Vec<Value> {
    lines(text).into_iter().filter(|line| line["kind"] == "command").collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prints_the_commands_and_the_state_of_an_app_without_its_types() {
    let group = Group::planned(1);
    let dir = &group.data_dir(1);
    let node = group.founder(1).start(Shelf::default()).await.expect("starts");
    node.read(|_| ()).await.expect("founded");
    node.snapshot().await.expect("taken");
    let put = |name: &str, number| Command::Put { name: name.into(), number };
    let first = node.execute(put("a\"\n", 1)).await.expect("executed");
    let second = node.execute_with_key("key", put("b", 2)).await.expect("executed");

    let all = commands(&debug("entries", dir, &[]).await.succeeded());
    assert_eq!(all.len(), 2);
    assert_eq!(all[0]["command"], json!({"Put": {"name": "a\"\n", "number": 1}}));
    assert_eq!([&all[0]["index"], &all[0]["term"]], [first, node.status().leadership.term.0]);
    assert!(all[0]["time"].as_f64().expect("a time") <= all[1]["time"].as_f64().expect("a time"));
    assert_eq!(all[1]["key"], "key");
    let second = &second.to_string();
    let one = lines(&debug("entries", dir, &["--from", second, "--to", second]).await.succeeded());
    assert_eq!((one.len(), &one[0]["call"]), (1, &all[1]["call"]));

    let backup = &group.dir.path().join("backup");
    node.backup(backup).await.expect("written");
    node.shutdown().await;
    for path in [dir, backup] {
        let state = lines(&debug("state", path, &[]).await.succeeded());
        assert_eq!(state[0]["state"]["names"], json!({"1": "a\"\n", "2": "b"}));
        let rows = Vec::from_iter(
            state[1..].iter().map(|row| json!([row["table"], row["key"], row["value"]])),
        );
        assert_eq!(rows, [json!(["sizes", ["a\"\n", 1], [7]]), json!(["sizes", ["b", 2], [7]])]);
    }
    debug("entries", backup, &[]).await.failed(1, "a backup has no entries");
    debug("entries", group.dir.path(), &[]).await.failed(1, "has no log of Kontiki");
    debug("entries", dir, &["--group", "7"]).await.failed(1, "has no group 7");
    debug("entries", dir, &["--from", "9", "--to", "8"]).await.failed(2, "exchange them");

    // The entries before the damage are still printed.
    let paths = dir.read_dir().expect("listed").map(|file| file.expect("listed").path());
    let segment =
        paths.filter(|path| path.extension().is_some_and(|end| end == "wal")).max().expect("one");
    let mut bytes = std::fs::read(&segment).expect("read");
    let at = bytes.windows(3).position(|window| window == b"key").expect("the second command");
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).expect("written");
    let ran = debug("entries", dir, &[]).await;
    assert_eq!(commands(&ran.failed(1, "read the directory of another node").stdout).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn selects_the_groups_of_a_host_and_of_its_backup() {
    let group = Group::planned(1);
    let dir = &group.data_dir(1);
    let host = group.founder(1).start_host(Sum::default(), |group| group.start(Sum::default()));
    let host = host.await.expect("starts");
    for id in [7, 8] {
        host.create(GroupId(id), [1], "sum").await.expect("created");
        host.open::<Sum>(GroupId(id))
            .await
            .expect("opens")
            .execute(10 * id)
            .await
            .expect("executed");
    }
    let pairs = |lines: Vec<Value>, field: &str| {
        json!(Vec::from_iter(lines.iter().map(|line| [&line["group"], &line[field]])))
    };
    let all = commands(&debug("entries", dir, &[]).await.succeeded());
    assert_eq!(pairs(all, "command"), json!([[7, 70], [8, 80]]));
    let one = commands(&debug("entries", dir, &["--group", "8"]).await.succeeded());
    assert_eq!(pairs(one, "command"), json!([[8, 80]]));

    let backup = &group.dir.path().join("backup");
    host.backup(backup).await.expect("written");
    let states = lines(&debug("state", backup, &[]).await.succeeded());
    assert_eq!(pairs(states, "state"), json!([[0, 0], [7, 70], [8, 80]]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn skips_only_the_command_that_a_node_has_named() {
    let group = Group::planned(1);
    let dir = &group.data_dir(1);
    let node = group.founder(1).start(Sum::default()).await.expect("starts");
    node.read(|_| ()).await.expect("founded");
    node.snapshot().await.expect("taken");
    for amount in [1, 2] {
        node.execute(amount).await.expect("executed");
    }
    node.shutdown().await;
    let all = commands(&debug("entries", dir, &[]).await.succeeded());
    let [first, second] = [0, 1].map(|at| all[at]["index"].to_string());
    let marks = || {
        let names = dir.read_dir().expect("listed").map(|file| file.expect("listed").file_name());
        names.filter(|name| name.to_string_lossy().starts_with("skip-")).count()
    };

    debug("entries", dir, &["--aborted"]).await.failed(1, "has no record of an aborted command");
    debug("skip", dir, &[&second]).await.failed(1, "pass --named-elsewhere");
    debug("skip", dir, &["1", "--named-elsewhere"]).await.failed(1, "has no command");
    std::fs::write(dir.join("executing-0"), format!("{second:0>20}\n")).expect("written");
    debug("skip", dir, &[&second]).await.failed(1, "has not crashed twice");
    std::fs::write(dir.join("aborted-0"), format!("{second} 1\n")).expect("written");
    debug("skip", dir, &[&first, "--named-elsewhere"])
        .await
        .failed(1, &format!("crashing in entry {second}"));
    assert_eq!(marks(), 0);
    assert_eq!(lines(&debug("entries", dir, &["--aborted"]).await.succeeded()), all[1..]);
    assert_eq!(lines(&debug("skip", dir, &[&second]).await.succeeded()), all[1..]);
    assert_eq!(marks(), 1);

    std::fs::remove_file(dir.join("aborted-0")).expect("removed");
    debug("skip", dir, &["999999"]).await.failed(1, "has no command");
    let ran = debug("skip", dir, &["999999", "--named-elsewhere"]).await;
    assert!(ran.stderr.contains("lacks entry 999999"), "{}", ran.stderr);
    assert_eq!(marks(), 2);

    let folder = &group.dir.path().join("kontiki-log-1");
    std::fs::create_dir(folder).expect("created");
    std::fs::write(folder.join("aborted-0"), "5 2\n").expect("written");
    debug("skip", folder, &["4"]).await.failed(1, "crashing in entry 5");
    debug("skip", folder, &["5"]).await.succeeded();
    assert!(folder.join("skip-0-5").exists(), "beside a log of the user's");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prints_the_requests_of_the_store_without_credentials() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Serve::new(program(), dir.path(), "one").start();
    let endpoints = format!("--endpoints={}", node.serve.endpoint());
    let run = async |args: &[&str]| kontiki(&[args, &[&endpoints]].concat()).await;
    until("the node serves", async || {
        (run(&["put", "colour", "blue"]).await.code == Some(0)).then_some(())
    })
    .await;
    run(&["del", "colour"]).await.succeeded();
    let backup = dir.path().join("backup");
    run(&["snapshot", "save", backup.to_str().expect("text")]).await.succeeded();
    run(&["user", "add", "root:hunter2"]).await.succeeded();
    run(&["user", "grant-role", "root", "root"]).await.succeeded();
    run(&["auth", "enable"]).await.succeeded();
    run(&["put", "colour", "red", "--user=root:hunter2"]).await.succeeded();

    for path in [node.serve.data_dir.clone(), node.serve.data_dir.join("raft")] {
        let all = commands(&debug("entries", &path, &[]).await.succeeded());
        let find =
            |pointer| all.iter().rev().find_map(|line| line["command"].pointer(pointer)).cloned();
        assert_eq!(find("/put"), Some(json!({"key": "colour", "value": "red"})));
        assert_eq!(find("/delete_range/key"), Some(json!("colour")));
        assert_eq!(
            find("/auth/add_user"),
            Some(json!({"name": "root", "hashedPassword": "hidden", "options": {}}))
        );
        assert_eq!(find("/auth/token_secret"), Some(json!("hidden")));
    }
    let copy = &dir.path().join("copy");
    std::fs::create_dir(copy).expect("created");
    for file in node
        .serve
        .data_dir
        .join("raft")
        .read_dir()
        .expect("listed")
        .map(|file| file.expect("listed"))
    {
        drop(std::fs::hard_link(file.path(), copy.join(file.file_name()))); // It may be gone.
    }
    let text = debug("entries", copy, &[]).await.succeeded();
    assert!(text.contains(r#""token_secret":"hidden""#), "{text}");
    debug("state", &node.serve.data_dir, &[]).await.failed(1, "kontiki snapshot save");
    let versions = lines(&debug("state", &backup, &[]).await.succeeded());
    assert_eq!((&versions[0]["key"], &versions[0]["value"]), (&json!("colour"), &json!("blue")));
    assert_eq!(versions[1], json!({"revision": 3, "key": "colour", "deleted": true}));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prints_the_command_and_the_deadline_of_a_timer() {
    /// Schedules each text for a day in 2001.
    #[derive(Default, Serialize, Deserialize)]
    struct Bell(kontiki::Timers<Result<String, String>>);

    impl App for Bell {
        type Command = Result<String, String>;
        type Response = ();

        fn apply(&mut self, _: &Context, command: Self::Command) {
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
            if let Ok(text) = command {
                self.0.schedule_at(time, Err(text));
            }
        }

        fn timers(&mut self) -> Option<&mut kontiki::Timers<Self::Command>> {
            Some(&mut self.0)
        }
    }

    let group = Group::planned(1);
    let node = group.founder(1).start(Bell::default()).await.expect("starts");
    node.execute(Ok("ring".into())).await.expect("executed");
    node.wait_for(|bell| bell.0.is_empty()).await.expect("serves");
    node.shutdown().await;
    let all = lines(&debug("entries", &group.data_dir(1), &[]).await.succeeded());
    let timer = all.iter().find(|line| line["kind"] == "timer").expect("it has fired");
    assert_eq!(
        [&timer["due"], &timer["command"]],
        [&json!("2001-09-09T01:46:40Z"), &json!({"Err": "ring"})]
    );
}
