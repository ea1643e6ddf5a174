//! TLS on the client port: etcdctl, JSON, Unix sockets, certificates that are replaced under load,
//! and clients that never finish their handshake.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use kontiki_client::proto::authpb::{Permission, UserAddOptions};
use kontiki_client::proto::etcdserverpb::watch_client::WatchClient;
use kontiki_client::proto::etcdserverpb::watch_request::RequestUnion;
use kontiki_client::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, PutRequest, WatchCreateRequest, WatchRequest,
};
use kontiki_client::tls::{Authority, ClientTls, Connector, Identity, Pem, Protocol};
use kontiki_client::{Client, Options, Retry, Timeouts};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_stream::{StreamExt, once, pending};

use crate::kit::certificates::rcgen::date_time_ymd;
use crate::kit::certificates::{Issuer, set_names};
use crate::kit::{
    Cluster, DEADLINE, Node, command, eventually, run_to_end, until, web, with_deadline,
};
use crate::refusals::single_node;

/// The interval at which nodes check their certificate files.
const UNTIL_RELOADED: Duration = Duration::from_millis(1200);

/// Certificates of one authority: `ca`, `node` for 127.0.0.1, and `user`.
struct Certificates {
    dir: TempDir,
    issuer: Issuer,
}

impl Certificates {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let issuer = Issuer::new("authority");
        issuer.write_own(dir.path(), "ca");
        issuer.write(dir.path(), "node", &["localhost", "127.0.0.1"]);
        issuer.write(dir.path(), "user", &[]);
        Self { dir, issuer }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Returns the flags of a node that requires client certificates.
    fn flags(&self) -> Vec<String> {
        let flag = |name: &str, file: &str| format!("--{name}={}", self.path(file));
        vec![
            flag("cert-file", "node.crt"),
            flag("key-file", "node.key"),
            flag("trusted-ca-file", "ca.crt"),
            "--client-cert-auth".to_owned(),
        ]
    }

    /// Returns the TLS settings of the client `name`, or of one without a certificate.
    fn client(&self, name: Option<&str>) -> Connector {
        connector(self.dir.path(), name)
    }
}

/// Returns the TLS settings of the client `name` with the certificates in `dir`.
fn connector(dir: &Path, name: Option<&str>) -> Connector {
    let file = |name: String| Pem::file(dir.join(name));
    let servers = Some(Authority { certificates: file("ca.crt".into()), revocations: None });
    let identity = name.map(|name| Identity {
        certificate: file(format!("{name}.crt")),
        key: file(format!("{name}.key")),
    });
    let protocol = Protocol::default();
    Connector::new(ClientTls { servers, identity, protocol }).expect("valid certificates")
}

fn client(endpoint: &str, tls: Connector) -> Client {
    let timeouts = Timeouts { command: Duration::from_secs(15), ..Timeouts::default() };
    let options = Options { timeouts, tls: Some(tls), ..Options::default() };
    Client::new(vec![endpoint.parse().expect("an endpoint")], options)
}

/// Starts a node with these client URLs, and waits until it answers `client`.
async fn start(dir: &TempDir, urls: &str, flags: Vec<String>, client: &Client) -> Node {
    let mut serve = single_node(dir, "node");
    serve.extra_args = flags;
    serve.extra_args.push(format!("--listen-client-urls={urls}"));
    let node = serve.start();
    until("the node answers", async || client.get("key").await.ok()).await;
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shows_when_certificates_expire_and_warns_before() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let (certificates, dir) = (Certificates::new(), tempfile::tempdir().expect("a directory"));
    let now = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().expect("after 1970");
    let write = |name: &str, text: &str| std::fs::write(certificates.path(name), text).expect(name);
    let [certificate, key] = certificates.issuer.issue(|params| {
        set_names(params, "node", &["127.0.0.1"]);
        params.serial_number = Some(0xab.into());
        params.not_before = now - DAY * 97;
        params.not_after = now + DAY * 3;
    });
    write("node.crt", &certificate);
    write("node.key", &key);
    write("ca.crl", &certificates.issuer.revoke(&[]));
    let mut flags = certificates.flags();
    flags.extend(flags.clone().iter().map(|flag| flag.replacen("--", "--peer-", 1)));
    flags.push(format!("--client-crl-file={}", certificates.path("ca.crl")));
    let ports = crate::kit::ports(2);
    flags.push(format!("--listen-metrics-urls=http://127.0.0.1:{}", ports[1]));
    let https = format!("https://127.0.0.1:{}", ports[0]);
    let node = start(&dir, &https, flags, &client(&https, certificates.client(Some("user")))).await;

    let days = |name: &str, labels: &str| {
        let (_, page) = web::get(ports[1], "/metrics").expect("the metrics");
        let name = format!("kontiki_certificate_{name}_seconds");
        assert_eq!(page.matches(&format!("# TYPE {name} ")).count(), 1, "{page}");
        let line = page.lines().find(|line| line.starts_with(&format!("{name}{{{labels}")))?;
        let seconds: f64 = line.rsplit(' ').next()?.parse().ok()?;
        Some((seconds / DAY.as_secs_f64()).round())
    };
    for port in ["client", "peer"] {
        let own = format!(r#"kind="own",port="{port}",serial="ab",subject="CN=node"}}"#);
        assert_eq!((days("expiry", &own), days("lifetime", &own)), (Some(3.0), Some(100.0)));
        assert!(days("expiry", &format!(r#"kind="trusted",port="{port}""#)) > Some(100.0));
        let is_warning = |line: &str| line.contains("expires soon") && line.contains(port);
        eventually("a warning", async || node.log().lines().any(is_warning)).await;
    }
    assert_eq!(days("lifetime", r#"kind="crl",port="client""#), Some(36_524.0));
    assert_eq!(node.log().matches("expires soon").count(), 2, "{}", node.log());

    certificates.issuer.write(certificates.dir.path(), "node", &["127.0.0.1"]);
    for port in ["client", "peer"] {
        let own = format!(r#"kind="own",port="{port}""#);
        eventually("the renewal shows", async || days("expiry", &own) > Some(100.0)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn serves_every_protocol_with_mutual_tls() {
    let (certificates, dir) = (Certificates::new(), tempfile::tempdir().expect("a directory"));
    let port = crate::kit::ports(1)[0];
    let socket = dir.path().join("client.sock").display().to_string();
    let https = format!("https://127.0.0.1:{port}");
    let own = client(&https, certificates.client(Some("user")));
    let urls = format!("{https},unix://{socket}");
    let mut node = start(&dir, &urls, certificates.flags(), &own).await;

    // The command line, over TLS and over the socket.
    let [ca, certificate, key] = ["ca.crt", "user.crt", "user.key"].map(|it| certificates.path(it));
    let secured = [("--cacert", &ca), ("--cert", &certificate), ("--key", &key)];
    let run = |args: &[&str], flags: &[(&str, &String)]| {
        let flags = flags.iter().map(|(flag, value)| format!("{flag}={value}"));
        let output = run_to_end(command().args(args).args(flags));
        (output.code == Some(0), output.stdout, output.stderr)
    };
    let endpoint = format!("--endpoints=127.0.0.1:{port}");
    let (ok, out, error) = run(&["put", "key", "value", &endpoint], &secured);
    assert!(ok && out == "OK\n", "{error}");
    let unix = format!("--endpoints=unix://{socket}");
    assert_eq!(run(&["get", "key", &unix], &[]).1, "key\nvalue\n");
    for (args, flags, expected) in [
        (&endpoint, &secured[..1], "requires a client certificate"),
        (&format!("--endpoints={https}"), &[], "unknown authority"),
        (&format!("--endpoints=http://127.0.0.1:{port}"), &secured[..], "write https://"),
        (&endpoint, &[], "write https://"),
    ] {
        let (ok, _, error) = run(&["put", "key", "other", args], flags);
        assert!(!ok && error.contains(expected), "{args}: {error}");
        assert!(error.contains("no endpoint answered"), "the write was not sent: {error}");
    }

    // etcdctl 3.4 or later.
    let etcdctl = std::env::var("KONTIKI_ETCDCTL").unwrap_or_else(|_| "etcdctl".to_owned());
    let mut get = Command::new(etcdctl);
    get.env("ETCDCTL_API", "3").args([&format!("--endpoints={https}"), "get", "key"]);
    get.args(secured.map(|(flag, value)| format!("{flag}={value}")));
    match get.output() {
        Ok(output) => assert_eq!(crate::kit::text(&output.stdout), "key\nvalue\n", "{output:?}"),
        Err(error) => kontiki_harness::skip(format!("cannot run etcdctl: {error}")),
    }

    // JSON and pages, with a certificate and without TLS.
    let range = web::request("/v3/kv/range", r#"{"key":"a2V5"}"#, "close");
    let mut stream = https_stream(port, certificates.client(Some("user"))).await;
    stream.write_all(range.as_bytes()).await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("an answer");
    assert!(answer.contains(r#""value":"dmFsdWU=""#), "{answer}");
    let (status, answer) = web::get(port, "/health").expect("an answer without TLS");
    assert_eq!((status, answer.trim()), (400, "Client sent an HTTP request to an HTTPS server."));
    let mut stream = UnixStream::connect(&socket).expect("the socket accepts connections");
    stream
        .write_all(b"GET /version HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
        .expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.contains("etcdserver"), "{answer}");
    assert_eq!(node.stop(), Some(0));
    assert!(!Path::new(&socket).exists(), "the socket is removed");
}

async fn https_stream(port: u16, tls: Connector) -> Box<dyn kontiki_client::Stream> {
    let options = Options { tls: Some(tls), ..Options::default() };
    let endpoint = format!("127.0.0.1:{port}").parse().expect("an endpoint");
    options.open(&endpoint).await.expect("a connection")
}

/// The client learns the reason, and that the server has not executed its request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_with_another_name_is_refused_before_the_first_request() {
    let (certificates, dir) = (Certificates::new(), tempfile::tempdir().expect("a directory"));
    certificates.issuer.write(certificates.dir.path(), "alice", &[]);
    let https = format!("https://127.0.0.1:{}", crate::kit::ports(1)[0]);
    let user = client(&https, certificates.client(Some("user")));
    let mut flags = certificates.flags();
    flags.push("--client-cert-allowed-cn=user".to_owned());
    let _node = start(&dir, &https, flags, &user).await;
    for _ in 0..20 {
        let alice = client(&https, certificates.client(Some("alice")));
        let error = alice.put(PutRequest::new("key", "value")).await.expect_err("refused");
        assert!(error.was_not_executed(), "{error}");
        let expected = "the server does not allow the client's certificate";
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// Replaces the certificates of both sides, and then their authority, while clients connect all the
/// time. No request may fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for periodic work"]
async fn certificates_are_replaced_without_a_failed_request() {
    let mut certificates = Certificates::new();
    let dir = tempfile::tempdir().expect("a directory");
    let https = format!("https://127.0.0.1:{}", crate::kit::ports(1)[0]);
    let patient = client(&https, certificates.client(Some("user")));
    let _node = start(&dir, &https, certificates.flags(), &patient).await;

    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let tls = certificates.client(Some("user"));
    let load = tokio::spawn({
        let (stop, count, https, patient) =
            (Arc::clone(&stop), Arc::clone(&count), https.clone(), patient.clone());
        async move {
            while !stop.load(Ordering::Relaxed) {
                // One connection stays open, the other is new for each request.
                for client in [patient.clone(), client(&https, tls.clone())] {
                    let client = client.without_retries();
                    client.put(PutRequest::new("key", "value")).await.expect("written");
                    count.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    });
    let dir = certificates.dir.path().to_owned();
    let old = std::fs::read_to_string(dir.join("ca.crt")).expect("written before");
    let reissue = |issuer: &Issuer| {
        issuer.write(&dir, "node", &["localhost", "127.0.0.1"]);
        issuer.write(&dir, "user", &[]);
    };
    reissue(&certificates.issuer);
    tokio::time::sleep(UNTIL_RELOADED).await;
    // Both sides trust the new authority before a certificate of it is in use.
    certificates.issuer = Issuer::new("new authority");
    certificates.issuer.write_own(&dir, "new");
    let new = std::fs::read_to_string(dir.join("new.crt")).expect("written");
    // Rename the files, because a reload in between must not find only one authority.
    let install = |name: &str| std::fs::rename(dir.join(name), dir.join("ca.crt")).expect("moved");
    std::fs::write(dir.join("both.crt"), old + &new).expect("written");
    install("both.crt");
    tokio::time::sleep(UNTIL_RELOADED).await;
    reissue(&certificates.issuer);
    tokio::time::sleep(UNTIL_RELOADED).await;
    install("new.crt");
    tokio::time::sleep(UNTIL_RELOADED).await;
    let before = count.load(Ordering::Relaxed);
    until("requests with the new authority", async || {
        (count.load(Ordering::Relaxed) > before + 10).then_some(())
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    load.await.expect("no request has failed");
}

/// The node can open few files, so that the stalled connections reach its limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_handshakes_do_not_keep_others_out() {
    let (certificates, dir) = (Certificates::new(), tempfile::tempdir().expect("a directory"));
    let port = crate::kit::ports(1)[0];
    let https = format!("https://127.0.0.1:{port}");
    let own = client(&https, certificates.client(Some("user")));
    let mut serve = single_node(&dir, "node");
    serve.open_files = Some(256); // Allows 16 connections.
    serve.extra_args = certificates.flags();
    serve.extra_args.push(format!("--listen-client-urls={https}"));
    let _node = serve.start();
    until("the node answers", async || own.get("key").await.ok()).await;

    let mut stalled = Vec::new();
    for at in 0..50 {
        let mut connection = web::connect(port).expect("the port accepts connections");
        // Nothing, or the beginning of a ClientHello. The node may have closed the connection.
        let _ = connection.write_all(&b"\x16\x03\x01\x02\x00\x01"[..at % 7]);
        stalled.push(connection);
    }
    for _ in 0..20 {
        let new = client(&https, certificates.client(Some("user")));
        with_deadline("a new client is served", async { while new.get("key").await.is_err() {} })
            .await;
    }
    drop(stalled);
}

/// The client ports require a certificate, and the peer ports do not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_renew_leases_through_a_secured_leader() {
    let certificates = Certificates::new();
    let mut cluster = Cluster::plan("secured");
    let mut clients = Vec::new();
    for node in &mut cluster.nodes {
        let url = format!("https://127.0.0.1:{}", node.serve.client_port);
        node.serve.extra_args = certificates.flags();
        node.serve.extra_args.push(format!("--listen-client-urls={url}"));
        clients.push(client(&url, certificates.client(Some("user"))));
    }
    cluster.start_all();
    let grant = kontiki_client::proto::etcdserverpb::LeaseGrantRequest { ttl: 60, id: 7 };
    eventually("a lease is granted", async || match clients[0].lease_grant(grant).await {
        Ok(_) => true,
        // An attempt without a response may have granted it.
        Err(error) => error.to_string().contains("lease already exists"),
    })
    .await;
    for client in &clients {
        let renewal = with_deadline("a renewal", client.keep_alive_once(7)).await;
        assert_eq!(renewal.expect("renewed").ttl_s, 60);
    }
    assert!(DEADLINE > Duration::from_secs(60));
}

/// `kontiki cert` makes and revokes the certificates, as in the documentation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_names_the_user_until_it_is_revoked() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificates = dir.path().join("certs");
    let cert = |args: &[&str]| {
        let dir = format!("--dir={}", certificates.display());
        run_to_end(command().arg("cert").args(args).arg(dir)).succeeded();
    };
    cert(&["ca"]);
    cert(&["node", "node=https://127.0.0.1:2380"]);
    cert(&["client", "root", "alice"]);
    let port = crate::kit::ports(1)[0];
    let https = format!("https://127.0.0.1:{port}");
    let [root, alice] =
        ["root", "alice"].map(|name| client(&https, connector(&certificates, Some(name))));
    let file = |name: &str| certificates.join(name).display().to_string();
    let audit = dir.path().join("audit.log");
    let flags = vec![
        format!("--cert-file={}", file("node.crt")),
        format!("--key-file={}", file("node.key")),
        format!("--trusted-ca-file={}", file("ca.crt")),
        format!("--client-crl-file={}", file("ca.crl")),
        format!("--audit-log={}", audit.display()),
        "--client-cert-auth".to_owned(),
    ];
    let node = start(&dir, &https, flags, &root).await;
    for (name, role) in [("root", "root"), ("alice", "a")] {
        let (name, role) = (name.to_owned(), role.to_owned());
        let options = Some(UserAddOptions { no_password: true });
        let user = AuthUserAddRequest { name: name.clone(), options, ..Default::default() };
        root.user_add(user).await.expect("added");
        root.role_add(AuthRoleAddRequest { name: role.clone() }).await.expect("added");
        root.user_grant_role(AuthUserGrantRoleRequest { user: name, role }).await.expect("granted");
    }
    let perm = Some(Permission { perm_type: 2, key: "a".into(), range_end: "b".into() });
    let grant = AuthRoleGrantPermissionRequest { name: "a".into(), perm };
    root.role_grant_permission(grant).await.expect("granted");
    root.auth_enable().await.expect("enabled");
    alice.put(PutRequest::new("a1", "value")).await.expect("permitted");
    let refused = alice.put(PutRequest::new("b1", "value")).await.expect_err("no permission");
    assert_eq!(refused.to_string(), "etcdserver: permission denied (PermissionDenied)");
    root.put(PutRequest::new("b1", "value")).await.expect("permitted");

    // A JSON request has the rights of its token, and never those of its certificate.
    let bob =
        AuthUserAddRequest { name: "bob".into(), password: "secret".into(), ..Default::default() };
    root.user_add(bob).await.expect("added");
    let grant = AuthUserGrantRoleRequest { user: "bob".into(), role: "a".into() };
    root.user_grant_role(grant).await.expect("granted");
    let post = async |path: &str, body: &str, token: Option<&str>| {
        let header = token.map(|token| format!("authorization: {token}\r\n")).unwrap_or_default();
        let request = web::request(path, body, "close").replace("host:", &format!("{header}host:"));
        let mut stream = https_stream(port, connector(&certificates, Some("root"))).await;
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("an answer");
        answer
    };
    let login = post("/v3/auth/authenticate", r#"{"name":"bob","password":"secret"}"#, None).await;
    let token = login.split(r#""token":""#).nth(1).and_then(|rest| rest.split('"').next());
    assert!(token.is_some(), "{login}");
    for (key, token, status, text) in [
        ("YTE=", token, 200, r#""value":"dmFsdWU=""#),
        ("YjE=", token, 403, "permission denied"),
        ("YTE=", None, 400, "user name is empty"),
        ("YTE=", Some("wrong"), 401, "invalid auth token"),
    ] {
        let answer = post("/v3/kv/range", &format!(r#"{{"key":"{key}"}}"#), token).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(text),
            "{answer}"
        );
    }
    node.wait_for_log("a certificate is a user only for gRPC; log in with a password").await;

    // Nothing is read on this connection, and it is closed nevertheless.
    let create = WatchCreateRequest { key: "a1".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let call = |channel, create| async move {
        WatchClient::new(channel).watch(once(create).chain(pending())).await
    };
    let mut watch = alice.call(Retry::Never, create, call).await.expect("a stream");
    let created = watch.message().await.expect("the stream is open").expect("a response");
    assert!(!created.canceled, "{created:?}");
    cert(&["revoke", &file("alice.crt")]);
    let end = with_deadline("the watch ends", watch.message()).await;
    assert!(!matches!(end, Ok(Some(_))), "{end:?}");
    let new = client(&https, connector(&certificates, Some("alice")));
    for client in [&alice, &new] {
        client.get("a1").await.expect_err("no access");
    }
    root.get("a1").await.expect("permitted");
    // The node writes the audit log in the background.
    let log = until("the revocation is logged", async || {
        std::fs::read_to_string(&audit).ok().filter(|log| log.contains("has been revoked"))
    })
    .await;
    let by_alice = r#""certificate":"alice","user":"alice","method":"etcdserverpb.KV/Put""#;
    assert!(log.contains(by_alice), "{log}");
}
