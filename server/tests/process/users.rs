//! Users of a cluster: every node knows them, and changes take effect everywhere.

use std::io::{Seek, Write};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kontiki_client::{Client, Options, Timeouts, User};
use kontiki_server::proto::authpb::Permission;
use kontiki_server::proto::etcdserverpb::auth_client::AuthClient;
use kontiki_server::proto::etcdserverpb::kv_client::KvClient;
use kontiki_server::proto::etcdserverpb::lease_client::LeaseClient;
use kontiki_server::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use kontiki_server::proto::etcdserverpb::watch_client::WatchClient;
use kontiki_server::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_server::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, AuthenticateRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, StatusRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use kontiki_server::proto::v3lockpb::LockRequest;
use kontiki_server::proto::v3lockpb::lock_client::LockClient;
use tokio_stream::{StreamExt, once, pending};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use crate::kit::{Cluster, DEADLINE, command, run_to_end, until, web, with_deadline};

/// A connection to one node, with the token of a user.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) channel: Channel,
    pub(crate) token: String,
}

impl Session {
    pub(crate) fn to(cluster: &Cluster, at: usize) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{}", cluster.endpoint(at)));
        let channel = endpoint.expect("an address").timeout(DEADLINE).connect_lazy();
        Self { channel, token: String::new() }
    }

    /// Returns a session with the same token at another node.
    pub(crate) fn at(&self, cluster: &Cluster, at: usize) -> Self {
        Self { token: self.token.clone(), ..Self::to(cluster, at) }
    }

    pub(crate) async fn log_in(&mut self, name: &str, password: &str) -> Result<(), Status> {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let answer = AuthClient::new(self.channel.clone()).authenticate(request).await?;
        self.token = answer.into_inner().token;
        Ok(())
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if !self.token.is_empty() {
            request.metadata_mut().insert("token", self.token.parse().expect("a token"));
        }
        request
    }

    pub(crate) fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel.clone())
    }

    pub(crate) async fn get(&self, key: &'static str) -> Result<(), Status> {
        let range = RangeRequest { key: key.into(), ..RangeRequest::default() };
        KvClient::new(self.channel.clone()).range(self.request(range)).await.map(drop)
    }

    pub(crate) async fn put(&self, key: &'static str, lease: i64) -> Result<(), Status> {
        let put = PutRequest { key: key.into(), lease, ..PutRequest::default() };
        KvClient::new(self.channel.clone()).put(self.request(put)).await.map(drop)
    }

    pub(crate) async fn watch(&self, key: &'static str) -> Streaming<WatchResponse> {
        let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let request = self.request(once(create).chain(pending()));
        let answer = WatchClient::new(self.channel.clone()).watch(request).await;
        let mut stream = answer.expect("a stream").into_inner();
        assert!(next(&mut stream).await.created);
        stream
    }

    /// Renews a lease once, and returns its time to live.
    pub(crate) async fn keep_alive(&self, id: i64) -> Result<i64, Status> {
        let request = self.request(once(LeaseKeepAliveRequest { id }));
        let answer = LeaseClient::new(self.channel.clone()).lease_keep_alive(request).await?;
        Ok(answer.into_inner().message().await?.map_or(0, |kept| kept.ttl))
    }
}

pub(crate) async fn next(stream: &mut Streaming<WatchResponse>) -> WatchResponse {
    let next = with_deadline("a response to a watch", stream.message()).await;
    next.expect("the stream works").expect("the stream is open")
}

pub(crate) fn code<T>(result: Result<T, Status>) -> Code {
    result.map_or_else(|status| status.code(), |_| Code::Ok)
}

/// Creates `root`, and `alice`, who may use the keys `a` to `b`. Returns the session of `root`.
pub(crate) async fn enable(cluster: &Cluster) -> Session {
    let mut root = Session::to(cluster, 0);
    let mut auth = root.auth();
    for (name, role) in [("root", "root"), ("alice", "a")] {
        let (name, password) = (name.to_owned(), format!("{name}'s password"));
        let add = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        auth.user_add(add).await.expect("added");
        auth.role_add(AuthRoleAddRequest { name: role.into() }).await.expect("added");
        let grant = AuthUserGrantRoleRequest { user: name, role: role.into() };
        auth.user_grant_role(grant).await.expect("granted");
    }
    let perm = Some(Permission { perm_type: 2, key: "a".into(), range_end: "b".into() });
    let grant = AuthRoleGrantPermissionRequest { name: "a".into(), perm };
    auth.role_grant_permission(grant).await.expect("granted");
    auth.auth_enable(AuthEnableRequest {}).await.expect("enabled");
    root.log_in("root", "root's password").await.expect("the right password");
    root
}

/// Like [`enable`], with `root` alone and a hash that is quick to verify.
pub(crate) async fn enable_root(cluster: &Cluster) -> Session {
    let mut root = Session::to(cluster, 0);
    let mut auth = root.auth();
    let hashed_password = STANDARD.encode(bcrypt::hash("root's password", 4).expect("a hash"));
    let add = AuthUserAddRequest { name: "root".into(), hashed_password, ..Default::default() };
    auth.user_add(add).await.expect("added");
    let grant = AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth.user_grant_role(grant).await.expect("granted");
    auth.auth_enable(AuthEnableRequest {}).await.expect("enabled");
    root.log_in("root", "root's password").await.expect("the right password");
    root
}

#[tokio::test]
async fn users_and_their_rights_are_the_same_on_all_nodes() {
    let mut cluster = Cluster::start_steady().await;
    let root = enable(&cluster).await;
    let mut alice = Session::to(&cluster, 1);
    for (name, password) in [("alice", "wrong"), ("nobody", "alice's password"), ("alice", "")] {
        let status = alice.log_in(name, password).await.expect_err("no such user or password");
        let expected = "etcdserver: authentication failed, invalid user ID or password";
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, expected));
    }
    alice.log_in("alice", "alice's password").await.expect("the right password");
    for at in [2, 0, 1] {
        let alice = alice.at(&cluster, at);
        assert_eq!(code(alice.put("a1", 0).await), Code::Ok, "node {at}");
        assert_eq!(code(alice.get("a1").await), Code::Ok, "node {at}");
        assert_eq!(code(alice.get("b").await), Code::PermissionDenied, "node {at}");
        let stranger = Session::to(&cluster, at);
        assert_eq!(code(stranger.get("a1").await), Code::InvalidArgument, "node {at}");
    }

    leases_and_locks(&cluster, &alice).await;
    json(&cluster, &alice);

    // Tokens outlive the leader.
    let leader = leader(&cluster, &root).await;
    cluster.nodes[leader].kill();
    let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
    cluster.leader_among_users(&alice, &others).await;
    for at in &others {
        assert_eq!(code(alice.at(&cluster, *at).get("a1").await), Code::Ok, "node {at}");
    }
    let (via, root) = (others[0], root.at(&cluster, others[0]));

    // A revoked role ends a watch at another node.
    let mut watch = alice.at(&cluster, others[1]).watch("a1").await;
    let revoke = AuthUserRevokeRoleRequest { name: "alice".into(), role: "a".into() };
    root.auth().user_revoke_role(root.request(revoke)).await.expect("revoked");
    let end = next(&mut watch).await;
    assert!(end.canceled && end.cancel_reason.ends_with("permission denied"), "{end:?}");
    assert_eq!(code(alice.at(&cluster, via).get("a1").await), Code::PermissionDenied);

    // A new password ends the token, and so does the deletion of the user.
    let change = AuthUserChangePasswordRequest {
        name: "alice".into(),
        password: "new".into(),
        ..Default::default()
    };
    root.auth().user_change_password(root.request(change)).await.expect("changed");
    let mut alice = alice.at(&cluster, others[1]);
    // The answer is the same if this node is still applying the change.
    assert_eq!(code(alice.get("a1").await), Code::Unauthenticated);
    alice.log_in("alice", "alice's password").await.expect_err("the old password");
    alice.log_in("alice", "new").await.expect("the new password");
    assert_eq!(code(alice.get("a1").await), Code::PermissionDenied);
    let delete = AuthUserDeleteRequest { name: "alice".into() };
    root.auth().user_delete(root.request(delete)).await.expect("deleted");
    assert_eq!(code(alice.get("a1").await), Code::Unauthenticated);

    // Users survive a restart of all nodes, and `root` keeps the token.
    cluster.kill_all();
    cluster.start_all();
    let root = root.at(&cluster, leader);
    until("the cluster serves", async || root.get("b").await.ok()).await;
    assert_eq!(code(alice.get("a1").await), Code::Unauthenticated);
}

#[tokio::test]
async fn a_member_that_lags_answers_tokens_like_the_others() {
    let cluster = Cluster::start_steady().await;
    cluster.make_leader(0).await;
    // The request waits in the socket, beside the entries that the member has missed.
    let read_late = async |user: &Session| {
        let resume = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            cluster.nodes[2].resume();
        };
        code(tokio::join!(user.get("a1"), resume).0)
    };
    let mut alice = Session::to(&cluster, 2);
    alice.get("a1").await.expect("users are disabled");
    cluster.nodes[2].pause();
    let root = enable(&cluster).await;
    let mut login = Session::to(&cluster, 0);
    login.log_in("alice", "alice's password").await.expect("the right password");
    alice.token = login.token;
    assert_eq!(read_late(&alice).await, Code::Ok);

    cluster.nodes[2].pause();
    let delete = AuthUserDeleteRequest { name: "alice".into() };
    root.auth().user_delete(root.request(delete)).await.expect("deleted");
    assert_eq!(read_late(&alice).await, Code::Unauthenticated);
}

/// Returns the index of the leader. The status of a node requires a user.
async fn leader(cluster: &Cluster, user: &Session) -> usize {
    until("a node is the leader", async || {
        for at in 0..3 {
            let user = user.at(cluster, at);
            let mut client = MaintenanceClient::new(user.channel.clone());
            let status = client.status(user.request(StatusRequest {})).await.ok()?.into_inner();
            if status.leader == status.header?.member_id {
                return Some(at);
            }
        }
        None
    })
    .await
}

impl Cluster {
    /// Waits until the nodes in `among` serve the requests of a user.
    async fn leader_among_users(&self, user: &Session, among: &[usize]) {
        for at in among {
            let user = user.at(self, *at);
            until("the nodes serve", async || user.get("a1").await.ok()).await;
        }
    }
}

/// Leases and locks follow the permissions for their keys, also if another node is the leader.
async fn leases_and_locks(cluster: &Cluster, alice: &Session) {
    let grant = LeaseGrantRequest { id: 7, ttl: 60 };
    let mut leases = LeaseClient::new(alice.channel.clone());
    leases.lease_grant(alice.request(grant)).await.expect("granted");
    assert_eq!(code(alice.put("a2", 7).await), Code::Ok);
    for at in 0..3 {
        let (user, stranger) = (alice.at(cluster, at), Session::to(cluster, at));
        assert_eq!(user.keep_alive(7).await.expect("renewed"), 60, "node {at}");
        assert_eq!(code(stranger.keep_alive(7).await), Code::InvalidArgument, "node {at}");
        let query = user.request(LeaseTimeToLiveRequest { id: 7, keys: true });
        let found = LeaseClient::new(user.channel.clone()).lease_time_to_live(query).await;
        assert_eq!(found.expect("permitted").into_inner().keys, ["a2"], "node {at}");
    }
    for (name, expected) in [("a", Code::Ok), ("b", Code::PermissionDenied)] {
        let lock = alice.request(LockRequest { name: name.into(), lease: 7 });
        let locked = LockClient::new(alice.channel.clone()).lock(lock).await;
        assert_eq!(code(locked), expected, "{name}");
    }
}

/// The JSON gateway accepts the same tokens.
fn json(cluster: &Cluster, alice: &Session) {
    let port = cluster.client_ports()[0];
    let body = r#"{"key":"YTE="}"#;
    let request = web::request("/v3/kv/range", body, "close");
    let with_token = |token: &str| {
        request.replacen("host: test", &format!("host: test\r\nauthorization: {token}"), 1)
    };
    for (request, expected) in [
        (with_token(&alice.token), 200),
        (with_token(&format!("Bearer {}", alice.token)), 200),
        (with_token("unknown"), 401),
        (request.clone(), 400),
    ] {
        let (status, body) = web::exchange(port, &request).expect("a response");
        assert_eq!(status, expected, "{body}");
    }
}

#[tokio::test]
#[ignore = "slow: waits for leases or tokens to expire"]
async fn tokens_expire_unless_they_are_used() {
    let cluster = Cluster::start_with(&["--auth-token-ttl=2"]).await;
    let root = enable(&cluster).await;
    let mut idle = Session::to(&cluster, 0);
    idle.log_in("alice", "alice's password").await.expect("the right password");
    for _ in 0..8 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert_eq!(code(root.get("a").await), Code::Ok);
    }
    assert_eq!(code(idle.get("a").await), Code::Unauthenticated);
}

/// Sets limits with the command line, as an operator does.
#[tokio::test]
async fn a_user_with_limits_does_not_get_more_on_a_node() {
    let cluster = Cluster::start_steady().await;
    let root = enable(&cluster).await;
    let kontiki = |args: &[&str]| {
        let endpoint = format!("--endpoints={}", cluster.endpoint(0));
        let flags = [&endpoint, "--user=root:root's password"];
        run_to_end(command().arg("user").args(args).args(flags)).succeeded()
    };
    kontiki(&["limit", "--default", "--requests=1"]);
    assert_eq!(
        kontiki(&["get", "alice"]),
        "User: alice\nRoles: a\nMaximum requests per second: 1\n"
    );
    assert_eq!(kontiki(&["get", "root"]), "User: root\nRoles: root\n");
    let mut alice = Session::to(&cluster, 1);
    alice.log_in("alice", "alice's password").await.expect("the right password");
    let refused = until("a request is refused", async || {
        root.get("a").await.expect("others are served");
        alice.get("a").await.err()
    })
    .await;
    let expected = "etcdserver: too many requests";
    assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, expected));

    // Own limits replace the default.
    kontiki(&["limit", "alice", "--watches=1"]);
    assert_eq!(kontiki(&["get", "alice"]), "User: alice\nRoles: a\nMaximum watches: 1\n");
    until("the node knows the new limits", async || alice.put("a", 0).await.ok()).await;
    let timeouts = Timeouts { command: DEADLINE, ..Timeouts::default() };
    let user = Some(User::new("alice", "alice's password"));
    let options = Options { timeouts, user, ..Options::default() };
    let client = Client::new(vec![cluster.endpoint(1).parse().expect("an endpoint")], options);
    let watch = async || {
        let create =
            WatchCreateRequest { key: "a".into(), start_revision: 1, ..Default::default() };
        let mut watcher = client.watch(create).await.expect("an answer");
        watcher.next().await.map(|_| watcher)
    };
    let only = watch().await.expect("permitted");
    let refused = watch().await.expect_err("too many").to_string();
    assert!(refused.ends_with(expected), "{refused}");
    drop(only);
    until("the place is free again", async || watch().await.ok()).await;
    kontiki(&["limit", "alice"]);
    kontiki(&["limit", "--default"]);
    assert_eq!(kontiki(&["get", "alice"]), "User: alice\nRoles: a\n");
}

#[tokio::test]
async fn the_command_line_escapes_control_characters_except_in_piped_values() {
    let cluster = Cluster::start_steady().await;
    let endpoint = format!("--endpoints={}", cluster.endpoint(0));
    let kontiki = |args: &[&str]| run_to_end(command().args(args).arg(&endpoint)).succeeded();
    let name = "a\x1b[2J\nroot";
    let shown = r"a\u001b[2J\u000aroot";
    assert_eq!(kontiki(&["user", "add", name, "--no-password"]), format!("User {shown} created\n"));
    kontiki(&["role", "add", name]);
    kontiki(&["role", "grant-permission", name, "read", name]);
    kontiki(&["user", "grant-role", name, name]);
    for kind in ["user", "role"] {
        assert_eq!(kontiki(&[kind, "list"]), format!("{shown}\n"));
    }
    assert_eq!(
        kontiki(&["user", "get", name, "--detail"]),
        format!("User: {shown}\nRoles: {shown}\n\nRole {shown}\nKV Read:\n\t{shown}\nKV Write:\n")
    );
    kontiki(&["put", "key", name]);
    assert_eq!(kontiki(&["get", "key"]), format!("key\n{name}\n"));
}

/// As with etcdctl, passwords can come from a pipe, or follow the name of a new user.
#[tokio::test]
async fn the_command_line_takes_passwords_like_etcdctl() {
    let cluster = Cluster::start_steady().await;
    let kontiki = |args: &[&str], input: &str| {
        let mut stdin = tempfile::tempfile().expect("a file");
        stdin.write_all(input.as_bytes()).and_then(|()| stdin.rewind()).expect("written");
        let endpoint = format!("--endpoints={}", cluster.endpoint(0));
        let output = run_to_end(command().args(args).arg(endpoint).stdin(stdin));
        (output.stdout, output.stderr)
    };
    let done = |out: &str| (out.to_owned(), String::new());
    assert_eq!(kontiki(&["user", "add", "dan:dan's"], ""), done("User dan created\n"));
    let without = kontiki(&["user", "add", "a:b", "--no-password"], "");
    assert_eq!(without, done("User a:b created\n"));
    let (out, error) = kontiki(&["user", "passwd", "a:b"], "useless\n");
    assert!(out.is_empty() && error.contains("created without a password"), "{out}{error}");
    let enabled = kontiki(&["auth", "enable"], "root's password\n");
    assert_eq!(enabled, done("Authentication Enabled\n"));
    let both = "root's password\neve's password\n";
    assert_eq!(kontiki(&["user", "add", "eve", "--user=root"], both), done("User eve created\n"));
    let listed = kontiki(&["user", "list", "--user=root"], "root's password");
    assert_eq!(listed, done("a:b\ndan\neve\nroot\n"));
    let mut session = Session::to(&cluster, 0);
    for (name, password) in [("dan", "dan's"), ("eve", "eve's password")] {
        session.log_in(name, password).await.expect("the right password");
    }
}
