//! The audit log: what clients did, on every way into a node.

use std::path::Path;
use std::process::Command;

use kontiki_server::proto::etcdserverpb::lease_client::LeaseClient;
use kontiki_server::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use kontiki_server::proto::etcdserverpb::watch_client::WatchClient;
use kontiki_server::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_server::proto::etcdserverpb::{
    LeaseGrantRequest, SnapshotRequest, WatchCreateRequest, WatchRequest,
};
use kontiki_server::proto::kontiki::TransferLeadershipRequest;
use kontiki_server::proto::kontiki::admin_client::AdminClient;
use kontiki_server::proto::v3lockpb::LockRequest;
use kontiki_server::proto::v3lockpb::lock_client::LockClient;
use serde_json::Value;
use tokio_stream::{StreamExt, once, pending};
use tonic::Code;

use crate::kit::{Cluster, eventually, run_to_end, until, web};
use crate::users::{Session, code, enable, next};

/// Waits until a log has `count` lines, and returns them without their varying fields.
async fn lines(path: &Path, count: usize) -> Vec<String> {
    let line = |line: &str| {
        let mut record: Value = serde_json::from_str(line).expect("a line of JSON");
        let fields = record.as_object_mut().expect("an object");
        let client = fields.remove("client").expect("an address");
        assert!(client.as_str().is_some_and(|it| it.starts_with("127.0.0.1:")), "{line}");
        assert!(fields.remove("time").is_some(), "{line}");
        record.to_string().replace("etcdserverpb.", "")
    };
    until("the lines are written", async || {
        let text = std::fs::read_to_string(path).ok()?;
        let lines: Vec<String> = text.lines().map(line).collect();
        (lines.len() >= count).then_some(lines)
    })
    .await
}

#[tokio::test]
async fn logs_changes_and_refusals_and_reads_on_request() {
    let mut cluster = Cluster::plan("audited");
    let paths = ["1", "2", "3"].map(|name| cluster.dir().join(name).with_extension("audit"));
    for (node, path) in cluster.nodes.iter_mut().zip(&paths) {
        let trace = path.with_extension("trace");
        node.serve.extra_args =
            vec![format!("--audit-log={}", path.display()), format!("--trace={}", trace.display())];
    }
    cluster.nodes[2].serve.extra_args.push("--audit-log-reads".to_owned());
    cluster.launch_steady().await;
    let root = enable(&cluster).await;
    let expected = [
        r#"{"code":"OK","method":"Auth/UserAdd","request":{"name":"root"}}"#,
        r#"{"code":"OK","method":"Auth/RoleAdd","request":{"name":"root"}}"#,
        r#"{"code":"OK","method":"Auth/UserGrantRole","request":{"role":"root","user":"root"}}"#,
        r#"{"code":"OK","method":"Auth/UserAdd","request":{"name":"alice"}}"#,
        r#"{"code":"OK","method":"Auth/RoleAdd","request":{"name":"a"}}"#,
        r#"{"code":"OK","method":"Auth/UserGrantRole","request":{"role":"a","user":"alice"}}"#,
        r#"{"code":"OK","method":"Auth/RoleGrantPermission","request":{"name":"a","perm":{"key":"a","permType":"READWRITE","range_end":"b"}}}"#,
        r#"{"code":"OK","method":"Auth/AuthEnable"}"#,
        r#"{"code":"OK","method":"Auth/Authenticate","request":{"name":"root"}}"#,
    ];
    assert_eq!(lines(&paths[0], expected.len()).await, expected);

    let mut alice = Session::to(&cluster, 1);
    alice.log_in("alice", "secret").await.expect_err("a wrong password");
    alice.log_in("alice", "alice's password").await.expect("the right password");
    assert_eq!(code(alice.put("a1", 0).await), Code::Ok);
    assert_eq!(code(alice.get("a1").await), Code::Ok);
    assert_eq!(code(alice.get("b").await), Code::PermissionDenied);
    let stranger = Session::to(&cluster, 1);
    assert_eq!(code(stranger.put("a1", 0).await), Code::InvalidArgument);
    let forged = Session { token: "forged".to_owned(), ..stranger };
    assert_eq!(code(forged.put("a1", 0).await), Code::Unauthenticated);
    let json = web::request("/v3/kv/put", r#"{"key":"Yf8=","value":"c2VjcmV0"}"#, "close");
    let json = json.replacen("host:", &format!("authorization: {}\r\nhost:", alice.token), 1);
    assert_eq!(web::exchange(cluster.client_ports()[1], &json).expect("a response").0, 200);
    let page = json.replacen("host:", "origin: http://evil\r\nhost:", 1);
    assert_eq!(web::exchange(cluster.client_ports()[1], &page).expect("a response").0, 403);
    let watch = |key: &'static str| {
        let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    let requests = alice.request(once(watch("a1")).chain(once(watch("b"))).chain(pending()));
    let stream = WatchClient::new(alice.channel.clone()).watch(requests).await;
    let mut stream = stream.expect("a stream").into_inner();
    assert!(!next(&mut stream).await.canceled);
    assert!(next(&mut stream).await.canceled);
    let grant = alice.request(LeaseGrantRequest { id: 7, ttl: 60 });
    LeaseClient::new(alice.channel.clone()).lease_grant(grant).await.expect("granted");
    assert_eq!(alice.keep_alive(7).await.expect("renewed"), 60);
    let lock = alice.request(LockRequest { name: "a".into(), lease: 7 });
    LockClient::new(alice.channel.clone()).lock(lock).await.expect("locked");
    let snapshot = alice.request(SnapshotRequest {});
    let refused = MaintenanceClient::new(alice.channel.clone()).snapshot(snapshot).await;
    assert_eq!(code(refused), Code::PermissionDenied);
    let transfer = alice.request(TransferLeadershipRequest { to: 9 });
    let refused = AdminClient::new(alice.channel.clone()).transfer_leadership(transfer).await;
    assert_eq!(code(refused), Code::PermissionDenied);
    let expected = [
        r#"{"code":"InvalidArgument","error":"etcdserver: authentication failed, invalid user ID or password","method":"Auth/Authenticate","request":{"name":"alice"}}"#,
        r#"{"code":"OK","method":"Auth/Authenticate","request":{"name":"alice"}}"#,
        r#"{"code":"OK","method":"KV/Put","request":{"key":"a1"},"user":"alice"}"#,
        r#"{"code":"PermissionDenied","error":"etcdserver: permission denied","method":"KV/Range","request":{"key":"b"},"user":"alice"}"#,
        r#"{"code":"InvalidArgument","error":"etcdserver: user name is empty","method":"KV/Put","request":{"key":"a1"}}"#,
        r#"{"code":"Unauthenticated","error":"etcdserver: invalid auth token","method":"KV/Put","request":{"key":"a1"}}"#,
        r#"{"code":"OK","method":"KV/Put","request":{"key":"a\\xff"},"user":"alice"}"#,
        r#"{"code":"PermissionDenied","error":"pages of http://evil may not use this store; pass --cors=http://evil to allow it"}"#,
        r#"{"code":"PermissionDenied","error":"etcdserver: permission denied","method":"Watch/Watch","request":{"key":"b"},"user":"alice"}"#,
        r#"{"code":"OK","method":"Lease/LeaseGrant","request":{"ID":"7","TTL":"60"},"user":"alice"}"#,
        r#"{"code":"OK","method":"v3lockpb.Lock/Lock","request":{"lease":"7","name":"a"},"user":"alice"}"#,
        r#"{"code":"PermissionDenied","error":"etcdserver: permission denied","method":"Maintenance/Snapshot","user":"alice"}"#,
        r#"{"code":"PermissionDenied","error":"etcdserver: permission denied","method":"kontiki.Admin/TransferLeadership","request":{"to":"9"},"user":"alice"}"#,
    ];
    assert_eq!(lines(&paths[1], expected.len()).await, expected);

    let root = root.at(&cluster, 2);
    root.get("a1").await.expect("permitted");
    let _watch = root.watch("a1").await;
    assert_eq!(root.keep_alive(7).await.expect("renewed"), 60);
    // The log also has the reads that waited for the cluster, so the number of lines is unknown.
    for expected in [
        r#"{"code":"OK","method":"KV/Range","request":{"key":"a1"},"user":"root"}"#,
        r#"{"code":"OK","method":"Watch/Watch","request":{"key":"a1"},"user":"root"}"#,
        r#"{"code":"OK","method":"Lease/LeaseKeepAlive","request":{"ID":"7"},"user":"root"}"#,
    ] {
        eventually(expected, async || {
            lines(&paths[2], 3).await.iter().any(|line| line == expected)
        })
        .await;
    }

    // Logs, stores and traces have the hashes of passwords, but no passwords.
    let find = |text: &str| {
        let mut grep = Command::new("grep");
        run_to_end(grep.args(["-r", "-l", "-a", "-F", text]).arg(cluster.dir())).stdout
    };
    assert!(find("$argon2id$").contains("raft"), "the log has the hashes");
    assert_eq!(find("'s password"), "");
}
