//! Opens the data directories and backups that the releases wrote. `tests/releases/record-store`
//! describes their content.

use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kontiki_server::store::{Options, Store};
use serde_json::{Value, json};

use crate::kit::{self, Node, run_to_end, web};
use crate::release::{Release, read, serve};

/// The parts of the store's state that a case has.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Content {
    Keys,
    Leases,
    Users,
}

impl Content {
    /// Returns everything that this release could store.
    fn all_of(release: &Release) -> Self {
        if release.is_first() { Self::Leases } else { Self::Users }
    }

    fn revision(self) -> i64 {
        if self == Self::Keys { 13 } else { 16 }
    }
}

/// Returns the directories of nodes that were stopped in order. They cover each store format.
fn stopped_cases() -> Vec<(Release, &'static str, Content)> {
    let cases = [
        ("store-keys", Content::Keys),
        ("store-leases", Content::Leases),
        ("store-users", Content::Users),
    ];
    let mut all = Vec::new();
    for release in Release::all() {
        let known = cases.iter().filter(|(_, content)| *content <= Content::all_of(&release));
        all.extend(known.map(|&(name, content)| (release.clone(), name, content)));
        all.push((release.clone(), "store-restored", Content::all_of(&release)));
    }
    all
}

/// A node could hide an unreadable store by building another one from its log.
#[test]
fn stores_open_without_their_log() {
    for (release, name, content) in stopped_cases() {
        let dir = release.unpack(name);
        let opened = Store::open(&dir.path().join("node/store"), &Options::default());
        let (_store, reader) = opened.expect("the store opens");
        assert_eq!((reader.compacted(), reader.revision()), (5, content.revision()));
        assert_eq!(reader.keys(), if content == Content::Keys { 7 } else { 8 });
        assert_eq!(reader.lease(7).is_some(), content >= Content::Leases);
    }
}

#[tokio::test]
async fn directories_open_with_all_their_content() {
    for (release, name, content) in stopped_cases() {
        check_directory(release.unpack(name).path(), content).await;
    }
}

#[tokio::test]
async fn directories_of_killed_nodes_open_with_all_their_content() {
    for release in Release::all() {
        check_directory(release.unpack("store-killed").path(), Content::all_of(&release)).await;
    }
}

#[tokio::test]
async fn logs_and_snapshots_open_without_their_store() {
    for release in Release::all() {
        for name in ["store-killed", "store-restored"] {
            let dir = release.unpack(name);
            std::fs::remove_dir_all(dir.path().join("node/store")).expect("removed");
            check_content(&serve(dir.path()).await, dir.path(), Content::all_of(&release));
        }
    }
}

#[tokio::test]
async fn backups_are_restored_with_all_their_content() {
    for release in Release::all() {
        let dir = release.unpack("backup");
        let mut restore = kit::command();
        restore.current_dir(dir.path()).args(["snapshot", "restore", "backup.db"]);
        restore.args(["--name=recorded", "--data-dir=node", "--bump-revision=0", "--keep-history"]);
        restore.arg(format!("--initial-advertise-peer-urls=http://127.0.0.1:{}", kit::ports(1)[0]));
        run_to_end(&mut restore).succeeded();
        check_directory(dir.path(), Content::all_of(&release)).await;
    }
}

/// Checks the content, and checks it again after today's code has written to the directory.
async fn check_directory(dir: &Path, content: Content) {
    let mut node = serve(dir).await;
    check_content(&node, dir, content);
    let put = json!({"key": base64("today"), "value": base64("yes")});
    let written = Caller::root(&node, content).ask("kv/put", &put);
    assert_eq!(written["header"]["revision"], (content.revision() + 1).to_string());
    assert_eq!(node.stop(), Some(0), "{}", node.log());

    let node = serve(dir).await;
    let root = Caller::root(&node, content);
    root.check_answers(dir);
    assert_eq!(root.value("today", 0), base64("yes"));
}

fn check_content(node: &Node, dir: &Path, content: Content) {
    let root = Caller::root(node, content);
    root.check_answers(dir);
    // Some values are spelled out, in case the recorded answers are empty.
    assert_eq!(root.value("colour", 0), base64("blue"));
    assert_eq!(root.value("colour", 5), base64("green"));
    assert_eq!(root.value("deleted", 10), base64("once"));
    assert_eq!(root.value("last", 0), base64("written"));
    let (_, compacted) = root.send("kv/range", &json!({"key": base64("colour"), "revision": 4}));
    assert_eq!(compacted["message"], "etcdserver: mvcc: required revision has been compacted");

    if content >= Content::Leases {
        let leases = root.ask("lease/leases", &json!({}));
        assert_eq!(leases["leases"], json!([{"ID": "7"}, {"ID": "8"}]));
        let lease = root.ask("lease/timetolive", &json!({"ID": 7, "keys": true}));
        assert_eq!(lease["grantedTTL"], "700000");
        assert_eq!(lease["keys"], json!([base64("leased/kept")]));
    }
    if content >= Content::Users {
        let anna = Caller::login(node, "anna");
        assert_eq!(anna.value("app/b", 0), base64("2"));
        let (_, denied) = anna.send("kv/range", &json!({"key": base64("colour")}));
        assert_eq!(denied["message"], "etcdserver: permission denied");
    }
}

/// A client of the JSON API.
struct Caller {
    port: u16,
    /// The header with the token, or nothing.
    authorization: String,
}

impl Caller {
    fn root(node: &Node, content: Content) -> Self {
        if content == Content::Users { Self::login(node, "root") } else { Self::anonymous(node) }
    }

    fn anonymous(node: &Node) -> Self {
        Self { port: node.serve.client_port, authorization: String::new() }
    }

    fn login(node: &Node, name: &str) -> Self {
        let caller = Self::anonymous(node);
        let credentials = json!({"name": name, "password": format!("password of {name}")});
        let answer = caller.ask("auth/authenticate", &credentials);
        let token = answer["token"].as_str().expect("a token");
        Self { authorization: format!("authorization: {token}\r\n"), ..caller }
    }

    /// Repeats the recorded requests, and expects the answers that the release gave.
    fn check_answers(&self, dir: &Path) {
        for line in read(&dir.join("answers.jsonl")).lines() {
            let recorded: Value = serde_json::from_str(line).expect("JSON");
            let path = recorded["path"].as_str().expect("a path");
            let request = &recorded["request"];
            let answer = self.ask(path, request);
            let fields = recorded["response"].as_object().expect("an object");
            // The header names the cluster and the term, and the remaining time of a lease passes.
            let mut lasting =
                fields.iter().filter(|(name, _)| !["header", "TTL"].contains(&&name[..]));
            let changed = lasting.find(|(name, value)| answer[name] != **value);
            assert_eq!(changed, None, "{path} {request} is now answered with {answer}");
        }
    }

    /// Returns the value of a key at a revision, or at the newest one for 0, in Base64.
    fn value(&self, key: &str, revision: i64) -> Value {
        let request = json!({"key": base64(key), "revision": revision});
        self.ask("kv/range", &request)["kvs"][0]["value"].clone()
    }

    fn ask(&self, path: &str, request: &Value) -> Value {
        let (status, answer) = self.send(path, request);
        assert_eq!(status, 200, "{path} {request}: {answer}");
        answer
    }

    fn send(&self, path: &str, request: &Value) -> (u16, Value) {
        let request = web::request(&format!("/v3/{path}"), &request.to_string(), "close");
        let request = request.replacen("\r\n", &format!("\r\n{}", self.authorization), 1);
        let (status, body) = web::exchange(self.port, &request).expect("the node answers");
        (status, serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}")))
    }
}

fn base64(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}
