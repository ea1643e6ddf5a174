//! Real processes keep every acknowledged increment through kills, lost disks and changes of members.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use std::{fs, thread};

use kontiki_harness::{DEADLINE, Process, command, free_address, poll, run_to_end};
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_own-loop");

/// The founders 1 to 3, and an address for a fourth node.
struct Group {
    running: BTreeMap<usize, Process>,
    /// The addresses by node id. The first ones are unused.
    clients: [String; 5],
    peers: [String; 5],
    dir: TempDir,
}

/// Sends one request. Returns an error if it has certainly not reached the node.
fn send(address: &str, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    let reply = writeln!(stream, "{request}").and_then(|()| io::read_to_string(stream));
    Ok(reply.ok().and_then(|reply| reply.strip_suffix('\n').map(Into::into)).unwrap_or_default())
}

impl Group {
    fn new() -> Self {
        let addresses = || std::array::from_fn(|_| free_address());
        let dir = tempfile::tempdir().expect("a directory");
        Self { running: BTreeMap::new(), clients: addresses(), peers: addresses(), dir }
    }

    fn found() -> Self {
        let mut group = Self::new();
        for node in 1..=3 {
            group.start(node);
        }
        // Each node leads once, so that the group has met all three disks before a test begins.
        for node in [3, 2, 1] {
            group.lead(node);
            group.get(node);
        }
        group
    }

    fn path(&self, name: impl ToString) -> PathBuf {
        self.dir.path().join(name.to_string())
    }

    /// Starts a node. The first three are the founders.
    fn start(&mut self, node: usize) {
        self.start_among(node, &Vec::from_iter(1..=node.max(3)));
    }

    fn start_among(&mut self, node: usize, peers: &[usize]) {
        let mut serve = command(PROGRAM);
        serve.arg("serve").arg(self.path(node)).args([&node.to_string(), &self.clients[node]]);
        if node > 3 {
            serve.arg("--join");
        }
        serve.args(peers.iter().map(|peer| format!("{peer}={}", self.peers[*peer])));
        let log = self.path(format!("{node}.log"));
        self.running.insert(node, Process::spawn_logging(&mut serve, &log));
    }

    fn lose_disk(&mut self, node: usize) {
        self.kill(node);
        fs::remove_dir_all(self.path(node)).expect("removed");
    }

    /// Checks that a node executes nothing for longer than an election takes.
    #[track_caller]
    fn expect_no_service(&self, node: usize) {
        self.until(node, "status", |reply| reply.starts_with("ok"));
        for _ in 0..40 {
            let reply = send(&self.clients[node], "increment").expect("the node runs");
            assert!(reply.starts_with("retry"), "node {node} has replied `{reply}`");
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn kill(&mut self, node: usize) {
        self.running.remove(&node).expect("the node runs");
    }

    fn log(&self, node: usize) -> String {
        fs::read_to_string(self.path(format!("{node}.log"))).unwrap_or_default()
    }

    /// Repeats a request until its reply is wanted, and returns that reply.
    #[track_caller]
    fn until(&self, node: usize, request: &str, is_wanted: impl Fn(&str) -> bool) -> String {
        let mut last = Ok(String::new());
        let reply = poll(|| {
            last = send(&self.clients[node], request);
            last.as_ref().ok().filter(|reply| is_wanted(reply)).cloned()
        });
        reply.unwrap_or_else(|| panic!("`{request}` at node {node}: {last:?}"))
    }

    #[track_caller]
    fn get(&self, node: usize) -> u64 {
        let reply = self.until(node, "get", |reply| reply.starts_with("ok "));
        reply[3..].parse().expect("a number")
    }

    #[track_caller]
    fn lead(&self, node: usize) {
        let leads = poll(|| {
            send(&self.clients[node], &format!("transfer {node}")).ok()?;
            send(&self.clients[node], "status").ok()?.starts_with("ok Leader").then_some(())
        });
        assert!(leads.is_some(), "node {node} does not become the leader");
    }

    /// Gets `count` increments acknowledged, and returns the value after them.
    #[track_caller]
    fn increment(&self, node: usize, count: u64) -> u64 {
        let before = self.get(node);
        for _ in 0..count {
            self.until(node, "increment", |reply| reply.starts_with("ok"));
        }
        let after = self.get(node);
        assert!(after >= before + count, "{count} increments led from {before} to {after}");
        after
    }

    /// Requests a change until the node has these members.
    #[track_caller]
    fn change(&self, node: usize, request: &str, members: &str) {
        self.until(node, request, |reply| {
            let status = send(&self.clients[node], "status").unwrap_or_default();
            reply == "ok" || status.ends_with(members)
        });
        self.until(node, "status", |status| status.ends_with(members));
    }

    /// Waits until a node exits with this error.
    #[track_caller]
    fn expect_exit(&mut self, node: usize, error: &str) {
        let status = self.running.remove(&node).expect("the node was started").wait();
        assert_eq!(status.and_then(|status| status.code()), Some(1));
        assert!(self.log(node).contains(error), "node {node} has not printed `{error}`");
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if thread::panicking() {
            (1..=4).for_each(|node| eprintln!("node {node}:\n{}", self.log(node)));
        }
    }
}

/// The increments of all clients, by their outcomes.
#[derive(Default)]
struct Tally {
    acknowledged: AtomicU64,
    unknown: AtomicU64,
    /// The highest value that a client has seen.
    highest: AtomicU64,
    is_over: AtomicBool,
}

/// Stops the clients when it is dropped, so that a failed test does not wait for them.
struct StopClients<'a>(&'a Tally);

impl Drop for StopClients<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

impl Tally {
    /// Increments and reads at one node until the test is over. Returns the values of the increments.
    fn run_client(&self, address: &str) -> Vec<u64> {
        let mut values = Vec::new();
        let check = |least: u64, reply: &str| {
            let value: u64 = reply.strip_prefix("ok ")?.parse().expect("a number");
            assert!(value >= least, "the counter went back from {least} to {value}");
            self.highest.fetch_max(value, SeqCst);
            Some(value)
        };
        poll(|| {
            let least = self.highest.load(SeqCst) + 1;
            if let Ok(reply) = send(address, "increment") {
                values.extend(check(least, &reply));
                if reply.starts_with("ok") {
                    self.acknowledged.fetch_add(1, SeqCst);
                } else if !reply.starts_with("retry") {
                    self.unknown.fetch_add(1, SeqCst);
                }
                check(self.highest.load(SeqCst), &send(address, "get").unwrap_or_default());
            }
            self.is_over.load(SeqCst).then_some(())
        });
        values
    }

    fn wait_for(&self, count: u64) {
        let target = self.acknowledged.load(SeqCst) + count;
        poll(|| (self.acknowledged.load(SeqCst) >= target).then_some(())).expect("progress");
    }
}

#[test]
fn kills_under_load_lose_and_repeat_no_increment() {
    let mut group = Group::found();
    let tally = Tally::default();
    let addresses = group.clients.clone();
    let values: Vec<u64> = thread::scope(|scope| {
        let stop = StopClients(&tally);
        let clients = [1, 1, 2, 2, 3, 3].map(|node| {
            let (tally, address) = (&tally, &addresses[node]);
            scope.spawn(move || tally.run_client(address))
        });
        // The first victim is the leader. Each misses more entries than the others keep in their logs.
        for victims in [&[1][..], &[2], &[3], &[1, 2, 3]] {
            tally.wait_for(50);
            victims.iter().for_each(|node| group.kill(*node));
            if victims.len() == 1 {
                tally.wait_for(220);
            }
            let least = tally.highest.load(SeqCst);
            victims.iter().for_each(|node| group.start(*node));
            for &node in victims {
                assert!(group.get(node) >= least, "node {node} was read before it had caught up");
            }
        }
        tally.wait_for(50);
        drop(stop);
        clients.into_iter().flat_map(|client| client.join().expect("no violation")).collect()
    });
    assert_eq!(BTreeSet::from_iter(&values).len(), values.len(), "two increments had one value");
    let least = tally.acknowledged.into_inner();
    let most = least + tally.unknown.into_inner();
    for node in 1..=3 {
        let value = group.get(node);
        assert!((least..=most).contains(&value), "node {node} has {value}, not {least} to {most}");
    }
}

#[test]
fn a_node_that_has_lost_its_disk_is_refused_and_replaced() {
    let mut group = Group::found();
    group.increment(1, 5);
    group.get(3);
    group.kill(3);
    let value = group.increment(1, 120);
    group.kill(1);
    group.lose_disk(2);

    // Together these two would be a majority that knows only the first five increments.
    group.start(3);
    group.start(2);
    group.expect_exit(2, "another data directory");
    group.start(1);
    assert_eq!(group.get(3), value);

    group.change(1, "remove 2", "members 1, 3");
    group.start(4);
    group.change(3, &format!("add 4={}", group.peers[4]), "members 1, 3, 4");
    group.lead(4);
    assert_eq!(group.get(4), value);
    group.kill(1);
    assert!(group.increment(4, 1) > value);
}

#[test]
fn empty_founders_found_no_second_group() {
    let mut group = Group::found();
    group.increment(3, 5);
    group.kill(3);
    for node in [1, 2] {
        group.lose_disk(node);
    }
    group.start(1);
    group.start(2);
    group.expect_no_service(1);
    group.until(1, "get", |reply| reply.contains("start node 3"));
    group.start(3);
    group.expect_exit(1, "another data directory");
    group.expect_exit(2, "another data directory");
}

#[test]
fn the_only_founder_founds_no_second_group_even_after_a_restart() {
    let mut group = Group::new();
    group.start_among(1, &[1]);
    group.increment(1, 5);
    group.start_among(4, &[1, 4]);
    group.change(1, &format!("add 4={}", group.peers[4]), "members 1, 4");
    group.get(4);
    group.lose_disk(1);
    group.start_among(1, &[1]);
    group.expect_exit(1, "another data directory");
    group.kill(4);
    group.start_among(1, &[1]);
    group.expect_no_service(1);
    group.until(1, "get", |reply| reply.contains("has lost entries"));
}

#[test]
fn a_refused_twin_never_takes_the_place_of_its_original() {
    let mut group = Group::found();
    group.kill(3);
    let mut copy = Group::new();
    copy.peers[..3].clone_from_slice(&group.peers[..3]);
    run_to_end(command("cp").arg("-r").arg(group.path(3)).arg(copy.path(3))).succeeded();
    group.start(3);
    let value = group.increment(3, 5);
    copy.start(3);
    copy.expect_exit(3, "copy");
    assert_eq!(group.get(3), value);

    group.kill(3);
    copy.peers[3].clone_from(&group.peers[3]);
    copy.start(3);
    copy.expect_exit(3, "outdated copy");
    group.start(3);
    assert_eq!(group.get(3), value);
}

#[test]
fn each_forwarded_command_gets_its_response_and_one_snapshot_remains() {
    let group = Group::found();
    let replies: BTreeSet<String> = thread::scope(|scope| {
        let increment = |_| group.until(2, "increment", |reply| !reply.starts_with("retry"));
        let clients = [(); 8].map(|()| scope.spawn(move || Vec::from_iter((0..10).map(increment))));
        clients.into_iter().flat_map(|client| client.join().expect("no failure")).collect()
    });
    assert_eq!(replies, (1..=80).map(|value| format!("ok {value}")).collect());

    group.increment(1, 250);
    let snapshots = || {
        let files = fs::read_dir(group.path(1)).expect("a directory").flatten();
        files.filter(|file| file.path().extension().is_some_and(|ending| ending == "snap")).count()
    };
    assert!(poll(|| (snapshots() == 1).then_some(())).is_some(), "{} snapshots", snapshots());
}

#[test]
fn a_damaged_snapshot_is_replaced_from_the_leader() {
    let mut group = Group::found();
    let value = group.increment(1, 120);
    group.until(3, "status", |status| !status.contains("snapshot 0,"));
    group.kill(3);
    for file in fs::read_dir(group.path(3)).expect("a directory") {
        let path = file.expect("a file").path();
        if path.extension().is_some_and(|extension| extension == "snap") {
            let mut bytes = fs::read(&path).expect("readable");
            let last_of_state = bytes.len() - 25; // The trailer has 24 bytes.
            bytes[last_of_state] ^= 1;
            fs::write(path, bytes).expect("written");
        }
    }
    group.start(3);
    assert_eq!(group.get(3), value);
    let mut files = fs::read_dir(group.path(3)).expect("a directory").flatten();
    assert!(files.any(|file| file.file_name().to_string_lossy().ends_with(".snap.damaged")));
}

#[test]
fn a_removed_leader_exits_and_the_others_continue() {
    let mut group = Group::found();
    let value = group.increment(2, 3);
    group.change(2, "remove 1", "members 2, 3");
    group.expect_exit(1, "node 1 was removed");
    assert_eq!(group.get(3), value);
}

#[test]
fn wrong_input_is_refused_with_advice() {
    let dir = tempfile::tempdir().expect("a directory");
    let (client, peer) = (free_address(), format!("1={}", free_address()));
    let program = |line: &str| {
        let mut program = command(PROGRAM);
        program.current_dir(&dir).args(line.split(' '));
        program
    };
    let fails = |line: &str, error| _ = run_to_end(&mut program(line)).failed(1, error);
    fails("serve data", "usage");
    fails(&format!("serve data 0 {client} {peer}"), "`0` is no node id");
    fails(&format!("serve data 2 {client} {peer}"), "node 2 has no peer address");
    fails(&format!("serve data 1 {client} {peer} {peer}"), "node 1 is listed twice");
    fails(&format!("serve data 1 {client} 1=nowhere"), "write ID=HOST:PORT");
    assert!(!dir.path().join("data").exists());

    let log = dir.path().join("waiting.log");
    let waiting =
        Process::spawn_logging(&mut program(&format!("serve new 1 {client} --join {peer}")), &log);
    poll(|| fs::read_to_string(&log).ok().filter(|log| log.contains("in no group")))
        .expect("a hint");
    drop(waiting);

    let mut serve = program(&format!("serve data 1 {client} {peer}"));
    let _node = Process::spawn_logging(&mut serve, &dir.path().join("log"));
    poll(|| send(&client, "get").ok().filter(|reply| reply == "ok 0")).expect("the node serves");
    fails(&format!("ask {client} decrement"), "send increment, get");
    fails(&format!("ask {client} remove 1"), "refused");
    fails(&format!("ask {client} transfer 9"), "node 9 is no voter");
    assert_eq!(run_to_end(&mut program(&format!("ask {client} increment"))).succeeded(), "ok 1\n");
}
