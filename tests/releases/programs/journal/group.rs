//! Runs three nodes as processes, and kills them under load. This file needs nothing of Kontiki.
//!
//! ```text
//!   leader    ── early ── load ──────── snapshot, backup ── late ── load ───────── killed
//!   follower  ── early ── load ──────── snapshot ────────── late ── load ─ killed
//!   laggard   ── early ── load ─ killed
//! ```
//!
//! `early` and `late` are one round of each kind of command. The group activates version 2 after `early`.
//! The leader ends with entries that are not committed, and the laggard needs a snapshot.
//!
//! | file | content |
//! |---|---|
//! | `1/`, `2/`, `3/` | the data directories |
//! | `members` | their addresses |
//! | `roles` | the ids of the leader, the follower and the laggard |
//! | `acknowledged` | each line of the state that a response or a read has shown |

use std::error::Error;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub(crate) type Failure = Box<dyn Error>;

/// The answer of a node whose release lacks the feature.
pub(crate) const UNSUPPORTED: &str = "unsupported";

/// Records a group in the current directory, and its backup in `backup_dir`.
pub(crate) fn record(first_port: u16, backup_dir: &str) -> Result<(), Failure> {
    choose_addresses(first_port)?;
    let mut nodes = [Node::start(1, 1)?, Node::start(2, 1)?, Node::start(3, 1)?];
    round(&mut nodes[0], "early")?;
    for (id, node) in (1..).zip(&mut nodes) {
        node.ask("read")?;
        node.kill()?;
        *node = Node::start(id, 2)?;
    }
    nodes[0].ask("activate")?;
    round(&mut nodes[1], "activated")?;

    let leader = nodes[0].number("leader")? as usize - 1;
    nodes.rotate_left(leader);
    let [mut first, mut second, mut laggard] = nodes;
    laggard.ask("read")?;
    let goal = count_acknowledged()? + 20;
    first.ask("load a 15")?;
    wait_until("writes", || Ok(count_acknowledged()? >= goal))?;
    laggard.kill()?;

    let lagging = first.number("last")?.max(second.number("last")?);
    let mut fillers = 0..;
    wait_until("truncated logs", || {
        first.ask(&format!("write filler-{}", fillers.next().ok_or("no number")?))?;
        for node in [&mut first, &mut second] {
            node.ask("read")?;
            node.ask("snapshot")?;
        }
        Ok(first.number("base")?.min(second.number("base")?) > lagging + 1)
    })?;
    fs::copy("acknowledged", format!("{backup_dir}/acknowledged"))?;
    second.ask(&format!("backup {backup_dir}/backup"))?;

    round(&mut second, "late")?;
    if first.number("leader")? != first.id {
        std::mem::swap(&mut first, &mut second);
    }
    let (mut leader, mut follower) = (first, second);
    leader.ask("timer soon 3")?;
    let goal = count_acknowledged()? + 40;
    leader.ask("load b 1000")?;
    follower.ask("load c 1000")?;
    wait_until("writes", || Ok(count_acknowledged()? >= goal))?;
    follower.kill()?;
    leader.ask("load d 1")?;
    std::thread::sleep(Duration::from_millis(200));
    let (durable, committed) = (leader.number("durable")?, leader.number("committed")?);
    let snapshot = leader.number("snapshot-index")?;
    leader.kill()?;
    println!("lagging {lagging}, snapshot {snapshot}, committed {committed}, durable {durable}");
    assert!(durable > committed, "all entries are committed; record again");
    Ok(fs::write("roles", format!("{} {} {}\n", leader.id, follower.id, laggard.id))?)
}

/// Writes the file `members`.
pub(crate) fn choose_addresses(first_port: u16) -> Result<(), Failure> {
    let addresses = [0, 1, 2].map(|offset| format!("127.0.0.1:{}\n", first_port + offset));
    Ok(fs::write("members", addresses.concat())?)
}

pub(crate) fn members() -> Result<Vec<(u64, String)>, Failure> {
    Ok((1..).zip(fs::read_to_string("members")?.lines().map(str::to_owned)).collect())
}

/// Appends a line to a file. All nodes share the file, so the line is a single write.
pub(crate) fn acknowledge(file: &str, line: &str) {
    let file = File::options().create(true).append(true).open(file);
    file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("writable");
}

/// Answers the requests of [`record`], which are lines on the standard input.
pub(crate) async fn serve(
    answer: impl AsyncFn(&[&str]) -> Result<String, Failure>,
) -> Result<(), Failure> {
    for line in std::io::stdin().lines() {
        match answer(&Vec::from_iter(line?.split(' '))).await {
            Ok(answer) => println!("ok {answer}"),
            Err(error) => println!("error {error:?}"),
        }
    }
    Ok(())
}

/// Executes each kind of command. One timer fires, and the other one never does.
fn round(node: &mut Node, name: &str) -> Result<(), Failure> {
    node.ask(&format!("write write-{name}"))?;
    node.ask(&format!("annotate annotate-{name}"))?;
    node.ask(&format!("key key-{name}"))?;
    node.ask(&format!("panic panic-{name}"))?;
    node.ask(&format!("timer pending-{name} 4000000000"))?;
    if node.ask(&format!("timer fired-{name} 0"))? != UNSUPPORTED {
        wait_until("a timer", || {
            node.ask("read")?;
            Ok(fs::read_to_string("acknowledged")?.contains(&format!(" fired-{name} ")))
        })?;
    }
    node.ask("read").map(drop)
}

fn count_acknowledged() -> Result<usize, Failure> {
    Ok(fs::read_to_string("acknowledged")?.lines().count())
}

fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while !holds()? {
        if std::time::Instant::now() > deadline {
            return Err(format!("waited a minute for {what}").into());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// A process of this program, which is killed when this is dropped.
struct Node {
    id: u64,
    process: Child,
}

impl Node {
    fn start(id: u64, version: u32) -> Result<Self, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["node", &id.to_string(), &version.to_string()]);
        Ok(Self { id, process: command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()? })
    }

    fn ask(&mut self, request: &str) -> Result<String, Failure> {
        writeln!(self.process.stdin.as_mut().ok_or("no input")?, "{request}")?;
        let mut line = String::new();
        BufReader::new(self.process.stdout.as_mut().ok_or("no output")?).read_line(&mut line)?;
        let answer = line.strip_prefix("ok ").ok_or(format!("node {}, {request}: {line}", self.id));
        Ok(answer?.trim_end().to_owned())
    }

    fn number(&mut self, request: &str) -> Result<u64, Failure> {
        Ok(self.ask(request)?.parse()?)
    }

    fn kill(&mut self) -> Result<(), Failure> {
        self.process.kill()?;
        Ok(self.process.wait().map(drop)?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Ignore the error: the process has ended.
        let _ = self.kill();
    }
}
