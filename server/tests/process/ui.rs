//! The status page: its files, its data, and who may see them.

mod browser;

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kontiki_client::Options;
use kontiki_client::concurrency::TtlLock;
use kontiki_client::concurrency::elector::Record;
use kontiki_harness::certificates::Issuer;
use kontiki_server::proto::etcdserverpb::kv_client::KvClient;
use kontiki_server::proto::etcdserverpb::lease_client::LeaseClient;
use kontiki_server::proto::etcdserverpb::request_op::Request::RequestPut;
use kontiki_server::proto::etcdserverpb::{LeaseGrantRequest, PutRequest, RequestOp, TxnRequest};
use kontiki_server::proto::v3electionpb::CampaignRequest;
use kontiki_server::proto::v3electionpb::election_client::ElectionClient;
use kontiki_server::proto::v3lockpb::LockRequest;
use kontiki_server::proto::v3lockpb::lock_client::LockClient;
use kontiki_tls::{Authority, ClientTls, Connector, Identity, Pem, Protocol};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::kit::{Cluster, Load, Node, eventually, kontiki, until, web};
use crate::refusals::{single_node, start_with_key};
use crate::users::{Session, enable};

/// Returns a request with further header lines.
fn request(path: &str, host: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n")
}

/// Returns the state that a node shows to the owner of a token, or the status of its refusal.
fn state(node: &Node, token: &str) -> Result<Value, u16> {
    let token = format!("authorization: {token}\r\n");
    let request = request("/ui/state", "localhost", &token);
    match web::exchange(node.serve.client_port, &request).expect("an answer") {
        (200, body) => Ok(serde_json::from_str(&body).expect("JSON")),
        (status, _) => Err(status),
    }
}

/// Returns one field of each item in a list.
fn each(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|item| item[field].clone()).collect()
}

impl Session {
    async fn grant(&self, id: i64) {
        let grant = self.request(LeaseGrantRequest { id, ttl: 3600 });
        LeaseClient::new(self.channel.clone()).lease_grant(grant).await.expect("granted");
    }

    async fn lock(&self, name: &'static [u8], lease: i64) {
        let lock = self.request(LockRequest { name: name.into(), lease });
        LockClient::new(self.channel.clone()).lock(lock).await.expect("locked");
    }

    async fn campaign(&self, name: &'static str, lease: i64, value: impl Into<Bytes>) {
        let campaign = CampaignRequest { name: name.into(), lease, value: value.into() };
        let mut elections = ElectionClient::new(self.channel.clone());
        elections.campaign(self.request(campaign)).await.expect("elected");
    }

    /// Attaches keys to a lease in one transaction.
    async fn attach(&self, lease: i64, keys: impl Iterator<Item = String>) {
        let put = |key| Some(RequestPut(PutRequest::new(key, "").with_lease(lease)));
        let success = keys.map(|key| RequestOp { request: put(key) }).collect();
        let txn = TxnRequest { success, ..TxnRequest::default() };
        let mut kv = KvClient::new(self.channel.clone());
        until("the keys are written", async || kv.txn(self.request(txn.clone())).await.ok()).await;
    }
}

#[tokio::test]
async fn the_files_are_small_and_foreign_pages_get_no_data() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "node");
    serve.extra_args.push("--advertise-client-urls=http://store.test:2379".to_owned());
    let node = start_with_key(serve).await;
    let port = node.serve.client_port;

    let sources = concat!(env!("CARGO_MANIFEST_DIR"), "/member/src/server/routing/ui");
    let mut bytes = 0;
    for file in std::fs::read_dir(sources).expect("the files of the page") {
        let name = file.expect("a file").file_name().into_string().expect("a name");
        let path = match name.rsplit('.').next() {
            Some("rs") => continue,
            Some("html") => "/ui".to_owned(),
            _ => format!("/ui/{name}"),
        };
        let (mut connection, mut answer) = (web::connect(port).expect("connected"), String::new());
        connection.write_all(request(&path, "localhost", "").as_bytes()).expect("sent");
        connection.read_to_string(&mut answer).expect("an answer");
        let policy = "content-security-policy: default-src 'none'; script-src 'self';";
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains(policy), "{answer}");
        bytes += answer.len();
    }
    assert!((10_000..100_000).contains(&bytes), "{bytes} bytes");

    // The gateway refuses a login with 400, because users are disabled.
    for (method, path, host, origin, expected) in [
        ("GET", "/ui/state", "127.0.0.1:1", None, 200),
        ("GET", "/ui/state", "[::1]:1", None, 200),
        ("GET", "/ui/state", "store.test:1", Some("http://store.test:1"), 200),
        ("GET", "/ui/state", "localhost:1", Some("http://localhost:2"), 403),
        ("GET", "/ui/state", "localhost:1", Some("null"), 403),
        ("GET", "/ui/state", "rebound.test:1", None, 421),
        ("POST", "/ui/login", "localhost:1", Some("http://localhost:1"), 400),
        ("POST", "/ui/login", "localhost:1", Some("http://foreign.test"), 403),
        ("POST", "/ui/login", "rebound.test:1", Some("http://rebound.test:1"), 421),
        ("POST", "/v3/kv/put", "store.test:1", Some("http://store.test:1"), 403),
        ("POST", "/ui/state", "localhost", None, 405),
        ("GET", "/ui/", "localhost", None, 307),
        ("GET", "/ui/state.rs", "localhost", None, 404),
    ] {
        let origin = origin.map(|origin| format!("origin: {origin}\r\n")).unwrap_or_default();
        let request = request(path, host, &origin).replacen("GET", method, 1);
        let (status, body) = web::exchange(port, &request).expect("an answer");
        assert_eq!(status, expected, "{request}{body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for periodic work"]
async fn a_follower_knows_the_state_and_the_requests_of_the_others() {
    let cluster = Cluster::start_with(&["--election-timeout=2000"]).await;
    let leader = cluster.leader().await;
    let (busy, shown) = ((leader + 1) % 3, (leader + 2) % 3);
    let load = Load::start("load", &[cluster.endpoint(busy)], 1);
    let seen = until("the requests of another follower are shown", async || {
        let seen = state(&cluster.nodes[shown], "").ok()?;
        let sample = seen["traffic"].as_array()?.last()?;
        let is_complete = each(&seen["members"], "is_current") == json!([true, true, true])
            && each(&seen["members"], "name") == json!(["n1", "n2", "n3"]);
        (is_complete && sample["rate"].as_f64()? > 0.0).then(|| seen.clone())
    })
    .await;
    load.stop().await;
    let term = cluster.term(leader).await;
    for (at, member) in seen["members"].as_array().expect("a list").iter().enumerate() {
        assert_eq!(member["id"], format!("{:x}", cluster.id(at).await));
        assert_eq!(member["role"], if at == leader { "leader" } else { "follower" });
        assert_eq!(member["term"], term);
        assert_eq!(member["rate"].as_f64() > Some(0.0), at == busy, "{member}");
    }
    assert_eq!(seen["changes"][0]["leader"], seen["members"][leader]["id"]);

    let member = |at: usize| state(&cluster.nodes[shown], "").expect("shown")["members"][at].take();
    eventually("the follower has no lag", async || member(busy)["lag"] == 0).await;
    cluster.nodes[busy].pause();
    for _ in 0..10 {
        cluster.client(leader).put_with_retry("behind", vec![7; 10_000]).await;
    }
    eventually("the lag and the size are shown", async || {
        let [paused, leader] = [busy, leader].map(member);
        let larger = leader["bytes"].as_u64() > paused["bytes"].as_u64().map(|it| it + 90_000);
        matches!(paused["lag"].as_u64(), Some(10..=12)) && larger
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for an election"]
async fn the_time_without_a_leader_counts_from_the_last_contact() {
    let cluster = Cluster::start_with(&["--election-timeout=2000"]).await;
    let old = cluster.leader().await;
    let term = cluster.term(old).await;
    let change = || state(&cluster.nodes[(old + 1) % 3], "").expect("shown")["changes"][0].clone();
    eventually("the leader is shown", async || change()["term"] == term).await;

    cluster.nodes[old].pause();
    let paused_at = Instant::now();
    let mut waited = Duration::ZERO;
    let newest = loop {
        let asked_at = Instant::now();
        let newest = change();
        if newest["term"] != term {
            break newest;
        }
        waited = asked_at - paused_at;
        assert!(waited < Duration::from_secs(30), "no leader was elected");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    // The margin is for the last message of the old leader, and for the task that records the new one.
    let gap = Duration::from_millis(newest["gap_ms"].as_u64().expect("a gap"));
    assert!(gap + Duration::from_millis(150) >= waited, "{gap:?} after {waited:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for an election"]
async fn a_new_leader_vouches_only_for_members_that_have_reported() {
    let mut cluster = Cluster::start_with(&["--election-timeout=2000"]).await;
    let old = cluster.leader().await;
    let shown = (old + 1) % 3;
    for _ in 0..20 {
        cluster.client(old).put_with_retry("key", "value").await;
    }
    cluster.converged().await;
    let term = cluster.term(old).await;

    cluster.nodes[old].kill();
    let mut elected_at = None;
    let killed_at = Instant::now();
    while elected_at.is_none_or(|at: Instant| at.elapsed() < Duration::from_secs(2)) {
        assert!(killed_at.elapsed() < Duration::from_secs(30), "no leader was elected");
        let seen = state(&cluster.nodes[shown], "").expect("shown");
        if seen["term"] != term && !seen["leader"].is_null() {
            elected_at = elected_at.or(Some(Instant::now()));
            assert_ne!(seen["members"][old]["role"], "follower", "{seen}");
            let members = seen["members"].as_array().expect("a list");
            assert!(members.iter().all(|member| member["lag"].as_u64() < Some(20)), "{seen}");
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn users_see_the_holders_that_they_may_read_and_lists_are_limited() {
    let cluster = Cluster::start_with(&["--max-txn-ops=2000", "--election-timeout=2000"]).await;
    let root = enable(&cluster).await;
    let mut alice = Session::to(&cluster, 0);
    alice.log_in("alice", "alice's password").await.expect("the right password");
    let queues =
        |user: &Session| state(&cluster.nodes[0], &user.token).expect("a user")["queues"].take();
    assert_eq!(state(&cluster.nodes[0], "wrong"), Err(401));
    let anonymous = request("/ui/state", "localhost", "");
    assert_eq!(web::exchange(cluster.client_ports()[0], &anonymous).expect("an answer").0, 401);

    for lease in 0x1a..=0x1c {
        root.grant(lease).await;
    }
    // The holder has neither the first nor the last key.
    root.lock(b"a \"lock\"\xff\n\xe2\x80\xae", 0x1b).await;
    root.lock(b"a/lock", 0x1b).await;
    root.put("a/lock/1a", 0x1a).await.expect("queued");
    root.put("a/lock/1c", 0x1c).await.expect("queued");
    root.put("a/no lock/1a", 0x1c).await.expect("written");
    root.campaign("secret", 0x1a, "x".repeat(300)).await;
    let all = queues(&root);
    assert_eq!(
        each(&all["list"], "name"),
        json!([r#"a "lock"\xff\n\u{202e}"#, "a/lock", "secret"])
    );
    assert_eq!(each(&all["list"], "lease"), json!(["1b", "1b", "1a"]));
    assert_eq!(each(&all["list"], "waiting"), json!([0, 2, 0]));
    assert_eq!(each(&all["list"], "value"), json!(["", "", "x".repeat(200) + "…"]));
    let readable =
        json!({ "list": [all["list"][0], all["list"][1]], "total": 2, "is_partial": false });
    assert_eq!(queues(&alice), readable);

    let summary = || {
        let found = queues(&root);
        json!([found["list"].as_array().map(Vec::len), found["total"], found["is_partial"]])
    };
    root.attach(0x1c, (0..60).map(|number| format!("many/{number}/1c"))).await;
    assert_eq!(summary(), json!([50, 63, false]));
    for lease in 1..=5 {
        root.grant(lease).await;
        root.attach(lease, (0..1001).map(|number| format!("event/{lease}/{number}x"))).await;
        // One large lease hides nothing, but five use up the search.
        let expected = if lease < 5 { json!([50, 63, true]) } else { json!([0, 0, true]) };
        assert_eq!(summary(), expected, "{lease}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn all_kinds_of_holders_are_shown_until_they_release() {
    let cluster = Cluster::start_with(&["--election-timeout=2000"]).await;
    let client = cluster.client(0).0;
    let session = Session::to(&cluster, 0);
    let put = async |key, value: Vec<u8>, lease| {
        let put = PutRequest::new(key, value).with_lease(lease);
        until("the key is written", async || client.put(put.clone()).await.ok()).await;
    };
    let record = |identity: &str| {
        let record = Record {
            holder_identity: identity.to_owned(),
            lease_duration_seconds: 15,
            acquire_time: String::new(),
            renew_time: "noon".to_owned(),
            lease_transitions: 0,
        };
        serde_json::to_vec(&record).expect("JSON")
    };
    put("a record", record("anna"), 0).await;
    put("released", record("bert"), 0).await;
    put("released", record(""), 0).await;
    put("secret record", record("cleo"), 0).await;
    session.grant(1).await;
    session.campaign("election", 1, "dora").await;
    session.campaign("job", 1, "lock:emil").await;
    session.lock(b"mutex", 1).await;
    put("no lock", vec![b'a'; 32], 1).await;
    let lock = TtlLock::new(&client, "ttl", Duration::from_secs(3600));
    lock.acquire().await.expect("answered").expect("free").release().await.expect("released");
    let list =
        |token: &str| state(&cluster.nodes[0], token).expect("shown")["queues"]["list"].take();
    assert_eq!(
        each(&list(""), "name"),
        json!(["a record", "election", "job", "mutex", "secret record"])
    );

    let held = lock.acquire().await.expect("answered").expect("free");
    let all = list("");
    let kinds = ["lease record", "election", "lock", "lock", "lease record", "TTL lock"];
    assert_eq!(each(&all, "kind"), json!(kinds));
    assert_eq!(each(&all, "value"), json!(["anna", "dora", "emil", "", "cleo", null]));
    assert_eq!(json!([all[0]["renewed"], all[5]["token"]]), json!(["noon", held.token().0]));

    enable(&cluster).await;
    let mut alice = Session::to(&cluster, 0);
    alice.log_in("alice", "alice's password").await.expect("the right password");
    assert_eq!(each(&list(&alice.token), "name"), json!(["a record"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_certificate_names_the_user_of_the_page() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("authority");
    issuer.write_own(dir.path(), "ca");
    issuer.write(dir.path(), "node", &["127.0.0.1"]);
    let file = |name: &str| dir.path().join(name).display().to_string();
    let mut serve = single_node(&dir, "node");
    let (plain, secure) = (serve.endpoint(), kontiki_harness::free_address());
    serve.extra_args = vec![
        format!("--listen-client-urls=http://{plain},https://{secure}"),
        format!("--cert-file={}", file("node.crt")),
        format!("--key-file={}", file("node.key")),
        format!("--trusted-ca-file={}", file("ca.crt")),
        format!("--audit-log={}", file("audit.log")),
        "--client-cert-auth".to_owned(),
    ];
    let _node = start_with_key(serve).await;
    for command in ["user add root --no-password", "auth enable"] {
        let command = format!("{command} --endpoints={plain}");
        kontiki(&command.split(' ').collect::<Vec<_>>()).succeeded();
    }
    for (name, status, text) in [("root", 200, r#""user":"root""#), ("nobody", 403, "not a user")] {
        issuer.write(dir.path(), name, &[]);
        let pem = |name: &str| Pem::file(dir.path().join(name));
        let (certificate, key) = (pem(&format!("{name}.crt")), pem(&format!("{name}.key")));
        let tls = Connector::new(ClientTls {
            servers: Some(Authority { certificates: pem("ca.crt"), revocations: None }),
            identity: Some(Identity { certificate, key }),
            protocol: Protocol::default(),
        });
        let options = Options { tls: Some(tls.expect("certificates")), ..Options::default() };
        let mut stream = options.open(&secure.parse().expect("an address")).await.expect("open");
        stream.write_all(request("/ui/state", "any.test", "").as_bytes()).await.expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("an answer");
        let is_expected = answer.starts_with(&format!("HTTP/1.1 {status} "));
        assert!(is_expected && answer.contains(text), "{answer}");
    }
    let refusal = r#""user":"nobody","method":"ui/state""#;
    let log = || std::fs::read_to_string(file("audit.log")).expect("an audit log");
    eventually("the refusal is logged", async || log().contains(refusal)).await;
}
