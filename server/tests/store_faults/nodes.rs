//! Searches on nodes in their own processes. They serve all acknowledged writes, or exit.

use std::fs;
use std::path::Path;

use kontiki_harness::poll;
use rand::RngExt;
use rustix::io::Errno;
use serde_json::json;

use crate::calls::{Fault, Trace};
use crate::files::{Damage, Image, Kind};
use crate::node::{Data, Node};
use crate::{Verdict, check_message, directory, search};

/// With these flags, the log soon begins after the first entry.
const SHORT_LOG: [&str; 2] = ["--snapshot-count=5", "--log-retention-bytes=100"];
/// With this flag, a member runs but does not campaign.
const PASSIVE: &str = "--election-timeout=50000";

#[test]
fn failed_calls() {
    let dir = directory();
    let mut node = single(dir.path());
    let (disk, file) = (node.dir.clone(), dir.path().join("trace"));
    node.start_with(|child| Trace::record(child, &disk, &file));
    write(&mut node, "key", &mut Data::new()).expect("no fault");
    node.stop();
    let trace = Trace::read(&file);
    search("nodes::failed_calls", 5, |random| {
        let fault = Fault::random(random, &trace);
        survives(&mut node, fault).map_err(|wrong| format!("{fault:?}: {wrong}"))
    });
}

#[test]
fn damaged_files() {
    let dir = directory();
    let (mut node, mut data) = (single(dir.path()), Data::new());
    let images = ["old", "new"].map(|prefix| {
        node.start();
        write(&mut node, prefix, &mut data).expect("no fault");
        node.stop();
        Image::of(&node.dir)
    });
    search("nodes::damaged_files", 12, |random| {
        node.kill();
        fs::remove_dir_all(&node.dir).expect("removed");
        images[1].write(&node.dir);
        let damage = Damage::inflict(random, &node.dir, &images[..1]);
        notices(&mut node, &damage, &data).map_err(|wrong| format!("{damage:?}: {wrong}"))
    });
}

#[test]
#[ignore = "slow: restarts nodes several times"]
fn damaged_members() {
    let dir = directory();
    let (mut nodes, mut data) = cluster(dir.path(), &SHORT_LOG);
    let older = nodes.each_mut().map(|node| {
        node.stop();
        let image = Image::of(&node.dir.join("store"));
        node.start();
        [image]
    });
    search("nodes::damaged_members", 3, |random| {
        let victim = random.random_range(0..nodes.len());
        let node = &mut nodes[victim];
        let settled = data.clone();
        write(node, &format!("{:02}", random.random_range(0..20)), &mut data)?;
        let is_running: bool = random.random();
        if !is_running {
            node.kill();
        }
        let damage = Damage::inflict(random, &node.dir.join("store"), &older[victim]);
        // An older store is a correct past state, which serializable reads may return.
        let least = if matches!(damage.kind, Kind::Older(_)) { Data::new() } else { settled };
        rebuilds(node, &least, &data)
            .map_err(|wrong| format!("{damage:?}, running: {is_running}: {wrong}"))
    });
}

/// The log of a member is complete with the default flags, and not with [`SHORT_LOG`].
#[test]
#[ignore = "slow: restarts nodes several times"]
fn a_member_serves_nothing_until_it_has_rebuilt_its_store() {
    for flags in [&[][..], &SHORT_LOG] {
        let dir = directory();
        let ([mut victim, mut second, mut third], data) = cluster(dir.path(), flags);
        [&mut victim, &mut second, &mut third].into_iter().for_each(|node| node.kill());
        damage_tables(&victim.dir.join("store"));
        if !flags.is_empty() {
            start_passive(&mut second);
        }
        // The second start finds the empty store of the first one.
        for _ in 0..2 {
            victim.start();
            let status = victim.retry(|node| node.call("maintenance/status", &json!({})));
            let errors = status.expect("a status").expect("the node runs")["errors"].to_string();
            assert!(errors.contains("rebuilding its store"), "{errors}");
            assert_eq!(errors.contains("repairing entries"), !flags.is_empty(), "{errors}");
            for call in ["kv/range", "watch", "auth/authenticate", "maintenance/snapshot"] {
                let request = r#"{"key": "AA==", "serializable": true}"#;
                let (_, body) = victim.http("POST", &format!("/v3/{call}"), request).expect(call);
                assert!(body.contains("rebuilding its store"), "{call}: {body}");
            }
            let pages =
                ["/livez", "/readyz?exclude=linearizable_read", "/health?serializable=true"];
            let codes = pages.map(|page| victim.http("GET", page, "").expect(page).0);
            assert_eq!(codes, [200, 503, 503]);
        }
        second.start();
        third.start();
        assert_eq!(victim.retry(Node::read_local), Ok(Some(data)));
        assert!(victim.dir.join("store.damaged").is_dir());
        poll(|| (!victim.dir.join("store.rebuilding").exists()).then_some(())).expect("durable");
    }
}

#[test]
#[ignore = "slow: restarts nodes several times"]
fn members_keep_their_logs_if_all_stores_are_damaged() {
    let dir = directory();
    let (mut nodes, mut data) = cluster(dir.path(), &SHORT_LOG);
    for node in &mut nodes {
        // Each node truncates its log when it applies entries after a flush.
        write(node, "more", &mut data).expect("no fault");
    }
    nodes.iter_mut().for_each(|node| node.kill());
    let copies = nodes.each_ref().map(|node| Image::of(&node.dir.join("store")));
    for node in &mut nodes {
        damage_tables(&node.dir.join("store"));
        node.start();
    }
    for node in &mut nodes {
        poll(|| node.log().contains("waiting for another member").then_some(()))
            .unwrap_or_else(|| panic!("{}", node.log()));
    }
    for node in &mut nodes {
        assert_eq!(node.stop(), Some(0), "{}", node.log());
    }
    for (node, copy) in nodes.iter_mut().zip(copies) {
        copy.write(&node.dir.join("store"));
        node.start();
    }
    for node in &mut nodes {
        assert_eq!(node.retry(Node::read).expect("it serves").as_ref(), Some(&data));
    }
}

/// The first member was alone once, so the start of its log names no other member.
#[test]
fn a_running_founder_rebuilds_its_store_from_members_that_joined() {
    let dir = directory();
    let (mut founder, mut data) = (single(dir.path()), Data::new());
    founder.start();
    write(&mut founder, "key", &mut data).expect("no fault");
    let mut members = founder.serve.as_member();
    let mut others = ["second", "third"].map(|name| {
        let mut node = Node::new(dir.path(), name);
        let added = json!({ "peerURLs": [node.serve.peer_url()] });
        founder.retry(|founder| founder.call("cluster/member/add", &added)).expect("added");
        members = format!("{members},{}", node.serve.as_member());
        node.serve.members.clone_from(&members);
        node.serve.extra_args.push("--initial-cluster-state=existing".to_owned());
        node.start();
        assert_eq!(node.retry(Node::read).expect("it serves").as_ref(), Some(&data));
        node
    });
    for is_interrupted in [false, true] {
        // A snapshot that was written for another member would replace the store.
        write(&mut founder, &is_interrupted.to_string(), &mut data).expect("no fault");
        if is_interrupted {
            others.iter_mut().for_each(|node| node.kill());
            founder.kill();
        }
        damage_tables(&founder.dir.join("store"));
        if is_interrupted {
            start_passive(&mut others[0]);
            founder.start();
        } else {
            assert_eq!(founder.defragment(), None, "a merge reads the damaged files");
        }
        poll(|| founder.log().contains("repaired the log").then_some(()))
            .unwrap_or_else(|| panic!("{}", founder.log()));
        if is_interrupted {
            founder.start();
            others.iter_mut().for_each(Node::start);
        }
        assert_eq!(founder.retry(Node::read).expect("it serves").as_ref(), Some(&data));
    }
    let mut names: Vec<_> = fs::read_dir(&founder.dir).expect("listed").flatten().collect();
    names.retain(|entry| entry.file_name().to_string_lossy().starts_with("store.damaged"));
    assert_eq!(names.len(), 1, "only the last damaged store is kept");
}

#[test]
fn a_member_keeps_its_store_after_errors_of_the_disk() {
    let dir = directory();
    let ([mut node, _second, _third], data) = cluster(dir.path(), &SHORT_LOG);
    let tables = node.dir.join("store/keyspaces/1/tables");
    let fault = Fault { at: 1, count: u32::MAX, error: Some(Errno::IO), ..Fault::default() };
    node.start_with(|child| fault.inject(child, &tables));
    assert_eq!(node.retry(Node::read), Ok(None));
    check_message(&node.last_lines(1), &tables.display().to_string()).expect("the file is named");
    node.start();
    assert_eq!(node.retry(Node::read), Ok(Some(data)));
    assert!(!node.dir.join("store.damaged").exists());
}

#[test]
fn a_member_rebuilds_a_store_that_the_disk_cannot_read() {
    let dir = directory();
    let ([mut node, _second, _third], data) = cluster(dir.path(), &SHORT_LOG);
    let tables = node.dir.join("store/keyspaces/1/tables");
    let error = Some(Errno::IO);
    let fault = Fault { at: 1, count: u32::MAX, error, thread: None, call: Some("read") };
    node.start_with(|child| fault.inject(child, &tables));
    poll(|| node.log().contains("the disk cannot read it").then_some(()))
        .unwrap_or_else(|| panic!("{}", node.log()));
    assert!(node.dir.join("store.damaged").exists());
    node.start();
    assert_eq!(node.retry(Node::read), Ok(Some(data)));
}

#[test]
fn members_take_their_stores_back_after_read_errors_on_all_of_them() {
    let dir = directory();
    let (mut nodes, data) = cluster(dir.path(), &SHORT_LOG);
    nodes.iter_mut().for_each(|node| node.kill());
    let error = Some(Errno::IO);
    for node in &mut nodes {
        let tables = node.dir.join("store/keyspaces/1/tables");
        let fault = Fault { at: 1, count: u32::MAX, error, thread: None, call: Some("read") };
        node.start_with(|child| fault.inject(child, &tables));
        poll(|| node.dir.join("store.damaged").exists().then_some(()))
            .unwrap_or_else(|| panic!("{}", node.log()));
    }
    nodes.iter_mut().for_each(Node::start);
    for node in &mut nodes {
        assert_eq!(node.retry(Node::read).expect("it serves").as_ref(), Some(&data));
    }
}

#[test]
fn a_failed_merge_stops_the_node() {
    let dir = directory();
    let mut node = single(dir.path());
    // Create the store first. That ends with a merge which is cancelled, and could take the fault.
    node.start();
    node.retry(|node| node.put("key", "value")).expect("no fault");
    node.stop();
    let disk = node.dir.clone();
    let fault =
        Fault { at: 1, count: 1, error: Some(Errno::NOSPC), thread: Some("merger"), call: None };
    node.start_with(|child| fault.inject(child, &disk));
    // Each compaction causes a flush.
    let mut revision = 2;
    poll(|| {
        revision += node.put("key", "value").map_or(0, |()| 1);
        node.call("kv/compaction", &json!({ "revision": revision, "physical": true }));
        node.has_exited().then_some(())
    })
    .expect("the node exits");
    assert_eq!(node.stop(), Some(1));
    check_message(&node.last_lines(1), "No space left").expect("the cause is named");
}

#[test]
fn a_new_data_directory_is_synced_in_its_parents() {
    let dir = directory();
    let (mut node, file) = (single(dir.path()), directory());
    let file = file.path().join("trace");
    node.start_with(|child| Trace::record(child, dir.path(), &file));
    node.retry(Node::read).expect("it serves");
    assert_eq!(Trace::read(&file).unsynced_directories(), Vec::<&Path>::new());
}

fn start_passive(node: &mut Node) {
    node.serve.extra_args.push(PASSIVE.to_owned());
    node.start();
    node.serve.extra_args.pop();
}

fn single(dir: &Path) -> Node {
    let mut node = Node::new(dir, "single");
    node.serve.extra_args.extend(SHORT_LOG.map(str::to_owned));
    node
}

/// Starts three nodes, each of which has the returned data in its store's files.
fn cluster(dir: &Path, flags: &[&str]) -> ([Node; 3], Data) {
    let mut nodes = ["n1", "n2", "n3"].map(|name| Node::new(dir, name));
    let members = nodes.each_ref().map(|node| node.serve.as_member()).join(",");
    for node in &mut nodes {
        node.serve.members.clone_from(&members);
        node.serve.extra_args.extend(flags.iter().map(|&flag| flag.to_owned()));
        node.start();
    }
    let mut data = Data::new();
    write(&mut nodes[0], "key", &mut data).expect("no fault");
    for node in &mut nodes {
        node.retry(Node::defragment).expect("no fault");
    }
    (nodes, data)
}

/// Writes keys to the store's files and some more to the log, until the node exits. Adds the
/// acknowledged ones to `data`.
fn write(node: &mut Node, prefix: &str, data: &mut Data) -> Result<(), String> {
    for number in 0..24 {
        let (key, value) = (format!("{prefix}/{number}"), format!("{number} ").repeat(20));
        if node.retry(|node| node.put(&key, &value))?.is_none() {
            break;
        }
        data.insert(key, value);
        if number % 10 == 9 {
            node.defragment();
        }
    }
    Ok(())
}

/// Flips the first bit of each file with rows.
fn damage_tables(store: &Path) {
    let list = |dir: &Path| fs::read_dir(dir).expect("listed").flatten().map(|it| it.path());
    for path in list(&store.join("keyspaces")).flat_map(|table| list(&table.join("tables"))) {
        // Ignore the error: a running store may have deleted the file.
        drop(Damage { path, kind: Kind::FlippedBit { at: 0, bit: 0 } }.apply(store, &[]));
    }
}

fn survives(node: &mut Node, fault: Fault) -> Verdict {
    node.kill();
    let (disk, mut data) = (node.dir.clone(), Data::new());
    fs::remove_dir_all(&disk).expect("removed");
    node.start_with(|child| fault.inject(child, &disk));
    write(node, "key", &mut data)?;
    let outcome = match node.stop() {
        Some(0) => "unaffected",
        None => "killed, then right",
        Some(_) => {
            check_message(&node.last_lines(1), &disk.display().to_string())?;
            "stopped, then right"
        }
    };
    node.start();
    let found = node.retry(Node::read)?;
    let found = found.ok_or_else(|| format!("good files are refused: {}", node.last_lines(1)))?;
    check_contains(&found, &data).map(|()| outcome)
}

fn notices(node: &mut Node, damage: &Damage, data: &Data) -> Verdict {
    node.start();
    // A single node whose log is damaged waits for `kontiki recover`, and says so in its status.
    let read = |node: &Node| {
        let status = node.call("maintenance/status", &json!({}))?;
        let is_refusing = status["errors"].to_string().contains("the log is corrupt");
        if is_refusing { Some(None) } else { node.read().map(Some) }
    };
    match node.retry(read)? {
        Some(Some(found)) if found == *data => Ok("right"),
        Some(Some(found)) => Err(format!("wrong data: {} of {} keys", found.len(), data.len())),
        Some(None) => Ok("refused"),
        None if !damage.path.starts_with("store") => {
            check_message(&node.last_lines(1), "error: ").map(|()| "refused")
        }
        None if node.dir.join("store.damaged").exists() || node.log().contains("*.damaged") => {
            Err(format!("the only voter has set data aside: {}", node.log()))
        }
        None => check_message(&node.last_lines(1), &damage.named(&node.dir)).map(|()| "refused"),
    }
}

/// Checks that a member has `least` whenever it answers, and `data` in the end.
fn rebuilds(node: &mut Node, least: &Data, data: &Data) -> Verdict {
    // A running node meets the damage when it reads its files.
    node.defragment();
    let log = if node.has_exited() { String::new() } else { node.log() };
    node.start();
    let exited = |node: &Node| format!("the member has exited: {}", node.last_lines(1));
    check_contains(&node.retry(Node::read_local)?.ok_or_else(|| exited(node))?, least)?;
    match node.retry(Node::read)?.ok_or_else(|| exited(node))? {
        found if found != *data => Err(format!("wrong data: {} of {}", found.len(), data.len())),
        _ if (log + &node.log()).contains("rebuilding the store") => Ok("rebuilt"),
        _ => Ok("right"),
    }
}

fn check_contains(found: &Data, expected: &Data) -> Result<(), String> {
    match expected.iter().find(|(key, value)| found.get(*key) != Some(value)) {
        Some((key, _)) => Err(format!("the acknowledged key {key} is {:?}", found.get(key))),
        None => Ok(()),
    }
}
