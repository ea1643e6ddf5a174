//! The callers that the admin service of a peer port accepts.

use std::time::Duration;

use kontiki::kontiki_grpc::{Config, discover};
use kontiki::{Builder, Caller, CallerLimits, Node, PeerTls, Secret};
use kontiki_harness::free_address;

use super::group::{Group, Sum, kontiki};
use crate::kit::certificates::Issuer;
use crate::kit::until;

async fn start(builder: Builder) -> Node<Sum> {
    let node = builder.start(Sum::default()).await.expect("starts");
    until("the node serves", async || node.read(|_| ()).await.ok()).await;
    node
}

async fn assert_refused(endpoint: &str, flags: &[String], message: &str) {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("backup").display().to_string();
    // One command for each call of the service.
    let commands: [&[&str]; 7] = [
        &["status"],
        &["member", "set-priority", "1", "9"],
        &["member", "replace", "1"],
        &["member", "move-leader"],
        &["snapshot", "save", &file],
        &["snapshot", "save", "--root-only", &file],
        &["placement", "pause"],
    ];
    for command in commands {
        kontiki(&[command, &["--endpoints", endpoint], &flags].concat()).await.failed(1, message);
    }
}

/// Writes the certificates of a node, an operator and a stranger, and returns those of the node.
fn certificates(group: &Group) -> PeerTls {
    let (dir, issuer) = (group.dir.path(), Issuer::new("ca"));
    issuer.write_own(dir, "ca");
    issuer.write(dir, "node", &["127.0.0.1"]);
    issuer.write(dir, "operator", &[]);
    Issuer::new("other").write(dir, "stranger", &[]);
    PeerTls::files(dir.join("ca.crt"), dir.join("node.crt"), dir.join("node.key"))
}

/// Returns `--cacert`, `--cert` and `--key` for this holder of a certificate.
fn flags(group: &Group, name: &str) -> [String; 3] {
    let dir = group.dir.path().display();
    [
        format!("--cacert={dir}/ca.crt"),
        format!("--cert={dir}/{name}.crt"),
        format!("--key={dir}/{name}.key"),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_tls_a_node_refuses_and_says_what_to_do() {
    let group = Group::planned(1);
    let _node = start(group.builder(1).members([(1, &group.addresses[0])])).await;
    assert_refused(&group.addresses[0], &[], "Builder::admin_without_tls()").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_tls_a_caller_needs_a_certificate_of_the_authority() {
    let group = Group::planned(1);
    let (address, plain) = (&group.addresses[0], format!("http://{}", free_address()));
    let builder = group.builder(1).members([(1, address)]).tls(certificates(&group));
    let _node = start(builder.listen(address).listen(&plain)).await;

    let operator = flags(&group, "operator");
    let [cacert, cert, key] = &operator;
    group.run(&["status", cacert, cert, key]).await.succeeded();
    group.run(&["member", "set-priority", "1", "3", cacert, cert, key]).await.succeeded();
    assert_refused(&plain, &operator, "this address of the node is not encrypted").await;
    // The text depends on whether the TLS alert arrives before the connection is closed.
    for flags in [&operator[..1], &flags(&group, "stranger")] {
        let flags = [flags, &["--command-timeout=0.3".to_owned()]].concat();
        assert_refused(address, &flags, address).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_counts_for_nothing_without_an_authority() {
    let group = Group::planned(1);
    let tls = PeerTls { authority: None, ..certificates(&group) };
    let _node = start(group.builder(1).members([(1, &group.addresses[0])]).tls(tls)).await;
    let flags = flags(&group, "operator");
    assert_refused(&group.addresses[0], &flags, "it cannot check certificates").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_port_of_the_store_has_no_admin_service() {
    let group = Group::planned(1);
    certificates(&group);
    let dir = group.dir.path().display();
    let (peer, client) = (format!("https://{}", group.addresses[0]), free_address());
    let mut serve = tokio::process::Command::from(crate::kit::command());
    serve.kill_on_drop(true).stderr(std::process::Stdio::null()).args([
        "serve".to_owned(),
        format!("--data-dir={dir}/store"),
        format!("--listen-client-urls=http://{client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--peer-trusted-ca-file={dir}/ca.crt"),
        format!("--peer-cert-file={dir}/node.crt"),
        format!("--peer-key-file={dir}/node.key"),
    ]);
    let mut store = serve.spawn().expect("the binary runs");
    let status =
        async || kontiki(&["status", "--endpoints", &client]).await.code.filter(|it| *it == 0);
    until("the store serves", status).await;

    assert_refused(&peer, &flags(&group, "operator"), "for the store, pass a client address").await;
    let add = ["member", "add", "2", "--peer-urls", &free_address(), "--endpoints", &client];
    kontiki(&add).await.failed(2, "write it as http://HOST:PORT");
    kontiki(&["member", "replace", "2", "--endpoints", &client])
        .await
        .failed(2, "NAME --peer-urls");
    store.kill().await.expect("killed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificate_of_a_caller_allows_calls_and_nothing_else() {
    let group = Group::planned(1);
    let address = &group.addresses[0];
    let plain = format!("http://{}", free_address());
    let dir = group.dir.path();
    let node = format!("node=https://{address}");
    for args in
        [&["ca"][..], &["node", "--id=1", &node], &["caller", "app"], &["client", "operator"]]
    {
        kontiki(&[&["cert"], args, &["--dir", &dir.to_string_lossy()]].concat()).await.succeeded();
    }
    let tls = |name| {
        PeerTls::files(
            dir.join("ca.crt"),
            dir.join(format!("{name}.crt")),
            dir.join(format!("{name}.key")),
        )
    };
    let builder = group.builder(1).members([(1, address)]).listen(address).listen(&plain);
    let _node = start(builder.tls(tls("node")).serve_callers(CallerLimits::default())).await;

    let patience = Duration::from_secs(10);
    let connect = |address, name| {
        Caller::builder([address]).tls(tls(name)).election_timeout(patience).connect()
    };
    assert_eq!(
        connect(address, "app").await.expect("connects").root::<Sum>().execute(5).await,
        Ok(5)
    );
    let error = connect(address, "operator").await.expect_err("refused");
    assert!(error.to_string().contains("kontiki cert caller"), "{error}");
    connect(&plain, "app").await.expect("the settings leave this address open");

    let only = "allows only commands and queries";
    assert_refused(address, &flags(&group, "app"), only).await;
    let config = Config { tls: Some(tls("app")), ..Config::for_timing(patience / 10, patience) };
    let error = discover(address, &config).await.expect_err("it cannot join");
    assert!(error.to_string().contains(only), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_secret_the_command_line_needs_that_of_operators_or_members() {
    let group = Group::planned(1);
    let address = &group.addresses[0];
    let file = |name: &str, text: &str| {
        let path = group.dir.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    let text = "0123456789abcdef0123456789abcdef\n";
    let secret = Secret::new(text).expect("a good secret");
    let _node = start(group.builder(12).members([(12, address)]).secret(&secret)).await;
    let members = file("members", text);
    let derive = async |kind| file(kind, &kontiki(&["secret", kind, &members]).await.succeeded());
    let (operator, caller) = (derive("operator").await, derive("caller").await);

    for file in [&members, &operator] {
        group.run(&["member", "set-priority", "12", "3", "--secret-file", file]).await.succeeded();
        let table = group.run(&["member", "list", "--secret-file", file]).await.succeeded();
        assert!(table.replace(' ', "").contains("|12|leader|3|"), "{table}");
    }
    group.run(&["status", "--secret-file", &caller]).await.failed(2, "the secret of callers");
    kontiki(&["secret", "operator", &caller]).await.failed(2, "the secret of callers");
    kontiki(&["secret", "caller", &file("weak", "hunter2")]).await.failed(2, "openssl rand");
    let mistaken = kontiki(&["secret", "caller", text.trim()]).await;
    assert!(!mistaken.stderr.contains(text.trim()));
    mistaken.failed(2, "not the secret itself");
    let other = file("other", &text.replace('0', "x"));
    let flags = ["status", "--command-timeout=0.3", "--secret-file", &other];
    group.run(&flags).await.failed(1, "--secret-file");
    group.run(&flags[..2]).await.failed(1, "--secret-file");
}
