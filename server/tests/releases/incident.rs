//! The worst day of a store: a backup, an upgrade, a mistaken deletion, a second backup, the search for the
//! command, a repair, and restores. A watcher and a fence observe all of it.

use std::collections::BTreeMap;

use kontiki_client::proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, WatchCreateRequest};
use kontiki_client::proto::mvccpb::event::EventType;
use kontiki_client::{Client, Timeouts, WatchError, Watcher};
use kontiki_harness::command;
use serde_json::Value;

use crate::kit::{
    self, Cluster, Serve, eventually, kontiki, run_to_end, text, until, with_deadline,
};
use crate::release::Release;

const PREFIX: &str = "routes/";
/// The key whose event shows that the watcher has seen all earlier ones.
const MARKER: &str = "routes/marker";
/// Lua prints lower numbers exactly.
const LUA_LIMIT: i64 = 100_000_000_000_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "builds an earlier release"]
async fn watchers_and_fencing_tokens_stay_right_through_an_incident() {
    let old = Release::newest().binary();
    let mut cluster = Cluster::plan("monday");
    cluster.nodes.iter_mut().for_each(|node| node.start_with(command(&old)));
    cluster.settled().await;
    let mut users = Users::start(&cluster).await;
    cluster.client(0).put_with_retry("routes/a", "1").await;
    cluster.client(0).put_with_retry("routes/b", "1").await;
    users.check(&cluster, "a=1 b=1").await;
    let nightly = save(&cluster, "nightly");

    for node in &mut cluster.nodes {
        assert_eq!(node.stop(), Some(0));
    }
    cluster.start_all();
    cluster.client(0).put_with_retry("routes/b", "2").await;
    users.check(&cluster, "a=1 b=2").await;

    let delete = async || users.client.delete(DeleteRangeRequest::prefix(PREFIX)).await.is_ok();
    eventually("the routes are deleted", delete).await;
    cluster.client(0).put_with_retry("routes/a", "3").await;
    users.check(&cluster, "a=3").await;
    let harmed = save(&cluster, "harmed");

    let entries = debug("entries", &cluster.nodes[0].serve.data_dir.to_string_lossy());
    let is_harm = |entry: &Value| entry["command"]["delete_range"]["key"] == PREFIX;
    assert!(entries.iter().any(is_harm), "{entries:?}");
    repair(&cluster, &debug("state", &harmed)).await;
    users.check(&cluster, "a=3 b=2").await;
    let repaired = save(&cluster, "repaired");

    cluster.nodes[2].kill();
    restore(&cluster.nodes[2].serve, &repaired, &[]);
    cluster.nodes[2].serve.run_to_failure().failed(4, "second cluster");
    users.check(&cluster, "a=3 b=2").await;
    assert_eq!(users.gaps, 0);

    for (gaps, backup, routes) in [(1, &repaired, "a=3 b=2"), (2, &nightly, "a=1 b=1")] {
        cluster.kill_all();
        for Serve { token, .. } in cluster.nodes.iter_mut().map(|node| &mut node.serve) {
            *token = format!("restore{gaps}");
        }
        for serve in cluster.nodes.iter().map(|node| &node.serve) {
            let flags = [
                format!("--name={}", serve.name),
                format!("--initial-cluster={}", serve.members),
                format!("--initial-cluster-token={}", serve.token),
                format!("--initial-advertise-peer-urls={}", serve.peer_url()),
            ];
            restore(serve, backup, &flags);
        }
        cluster.start_all();
        users.check(&cluster, routes).await;
        assert_eq!(users.gaps, gaps);
        cluster.same_hash().await;
    }
}

/// A cache that a watch updates, and a receiver of fencing tokens. Neither is ever restarted.
struct Users {
    client: Client,
    watcher: Watcher,
    routes: BTreeMap<String, String>,
    /// The number of times that the watcher was told to read the keys again.
    gaps: usize,
    token: i64,
}

impl Users {
    async fn start(cluster: &Cluster) -> Self {
        let urls = cluster.endpoints().iter().map(|url| url.parse().expect("valid")).collect();
        let client = Client::new(urls, Timeouts { command: kit::DEADLINE, ..Timeouts::default() });
        let watcher = client.watch(WatchCreateRequest::prefix(PREFIX)).await.expect("open");
        Self { client, watcher, routes: BTreeMap::new(), gaps: 0, token: 0 }
    }

    /// Checks that the next token is higher, and that the cache has these routes.
    async fn check(&mut self, cluster: &Cluster, expected: &str) {
        let endpoints = format!("--endpoints={}", cluster.endpoints().join(","));
        let lock = ["lock", "job", &endpoints, "--", "printenv", "KONTIKI_FENCING_TOKEN"];
        let token = until("a token", async || kontiki(&lock).stdout.trim().parse().ok()).await;
        assert!((self.token + 1..LUA_LIMIT).contains(&token), "{token} after {}", self.token);
        self.token = token;

        let marked = cluster.client(0).put_with_retry(MARKER, "").await;
        while self.watcher.next_revision() <= marked {
            with_deadline("an event", self.follow()).await;
        }
        self.routes.remove(MARKER);
        let routes =
            self.routes.iter().map(|(key, value)| format!("{}={value}", &key[PREFIX.len()..]));
        assert_eq!(Vec::from_iter(routes).join(" "), expected);
    }

    async fn follow(&mut self) {
        let next = self.watcher.next_revision();
        let changes = match self.watcher.next().await {
            Err(WatchError::Compacted { .. }) => return self.read_again().await,
            changes => changes.expect("the watch continues"),
        };
        for event in changes.events {
            let kv = event.kv.as_ref().expect("a key");
            assert!(kv.mod_revision >= next, "{event:?} is repeated");
            match event.r#type() {
                EventType::Put => self.routes.insert(text(&kv.key), text(&kv.value)),
                EventType::Delete => self.routes.remove(&text(&kv.key)),
            };
        }
    }

    async fn read_again(&mut self) {
        let read = self.client.range(RangeRequest::prefix(PREFIX)).await.expect("the routes");
        let next = read.header.expect("a header").revision + 1;
        let watch = WatchCreateRequest::prefix(PREFIX).from_revision(next);
        self.watcher = self.client.watch(watch).await.expect("open");
        self.routes = read.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect();
        self.gaps += 1;
    }
}

/// Puts back the last value of each deleted route, unless it has been written since.
async fn repair(cluster: &Cluster, history: &[Value]) {
    let mut values = BTreeMap::new();
    for version in history {
        let key = version["key"].as_str().expect("text");
        if let Some(value) = version["value"].as_str() {
            values.insert(key, value);
        } else if key.starts_with(PREFIX) {
            let create = async || cluster.client(0).swap(key, None, values[key]).await.is_ok();
            eventually("the route exists", create).await;
        }
    }
}

fn save(cluster: &Cluster, name: &str) -> String {
    let file = cluster.dir().join(name).display().to_string();
    kontiki(&["snapshot", "save", &file, "--endpoints", &cluster.endpoint(0)]).succeeded();
    file
}

fn restore(serve: &Serve, backup: &str, flags: &[String]) {
    std::fs::remove_dir_all(&serve.data_dir).expect("removed");
    let mut restore = kit::command();
    restore.args(["snapshot", "restore", backup, "--data-dir"]).arg(&serve.data_dir);
    run_to_end(restore.args(flags)).succeeded();
}

fn debug(command: &str, path: &str) -> Vec<Value> {
    let lines = kontiki(&["debug", command, path]).succeeded();
    lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}
