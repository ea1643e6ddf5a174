//! Nodes and callers that share a secret.

use std::time::Duration;

use kontiki::host::ConnectError;
use kontiki::{
    Builder, Caller, CallerLimits, ExecuteError, JoinAs, Node, NotExecuted, PeerPort, Secret,
    SecretError,
};
use kontiki_grpc::{Config, Connections, discover, listen};
use tonic::transport::Server;

use crate::kit::journals::{Journal, note};
use crate::kit::site::{Running, Site};
use crate::kit::{eventually, simulate, world};

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";

fn secret(text: &str) -> Secret {
    Secret::new(text).expect("a good secret")
}

async fn start(site: &Site, number: u64, text: &str) -> Node<Journal> {
    let builder = site.founder(number).secret(&secret(text)).serve_callers(CallerLimits::default());
    builder.start(Journal::default()).await.expect("starts")
}

async fn connect(site: &Site, text: &str) -> Result<Caller, ConnectError> {
    let connecting = Caller::builder(&site.addresses).secret(&secret(text)).connect();
    site.machine(9).expect("simulated").spawn(connecting).await.expect("it runs")
}

#[test]
fn a_secret_that_could_be_guessed_is_refused_and_none_is_printed() {
    for text in ["", "\n", "hunter2", &"ab".repeat(40), &format!("{OLD}\nshort")] {
        assert_eq!(Secret::new(text), Err(SecretError::Weak), "{text}");
    }
    let commented = format!("# the secret of our cluster, which nobody may see\n{OLD}");
    assert_eq!(Secret::new(commented), Err(SecretError::Comment));
    let line = "3f9a1c0be57d42688ab0f1c2d3e4a5b6+Zq/".repeat(2)[..64].to_owned();
    assert_eq!(Secret::new(format!("{line}\n{}", &line[..24])), Err(SecretError::Wrapped));
    assert_eq!(Secret::new("${SECRET}"), Err(SecretError::Weak));
    assert_ne!(
        Secret::new(format!("'{line}'")).expect("it may be in use"),
        Secret::new(&line).expect("valid")
    );
    assert!(SecretError::Weak.to_string().ends_with("openssl rand -hex 32"));
    assert_eq!(secret(&format!("\u{feff}{OLD} \r\n\r\n")), secret(OLD));
    let token = secret(OLD).for_callers().expect("derived");
    assert_eq!(Secret::new(&token[..token.len() - 9]), Err(SecretError::Damaged));

    let key = token.split('.').nth(1).expect("a key");
    let builder = Node::builder(1).secret(&secret(OLD));
    let caller = Caller::builder(["a:1"]).secret(&secret(&token));
    let printed = format!("{:?} {builder:?} {caller:?}", secret(OLD));
    assert!(![OLD, key, "PRIVATE"].iter().any(|text| printed.contains(text)), "{printed}");
}

#[test]
fn a_callers_secret_of_this_release_is_accepted_and_grants_nothing_else() {
    simulate(async {
        let site = Site::new(1);
        let _node = start(&site, 1, OLD).await;
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/formats/callers-1.secret");
        let token = &std::fs::read_to_string(file).expect("the test data");
        let caller = connect(&site, token).await.expect("connects");
        caller.root::<Journal>().execute(note("a")).await.expect("executed");

        let member = site.node(2).secret(&secret(token)).start(Journal::default()).await;
        assert!(member.expect_err("refused").to_string().contains("the secret of callers"));
        // The same without the check of the builder.
        for tls in [secret(token).caller_tls(), secret(OLD).operator_tls()] {
            let builder = site.node(2).tls(tls.expect("derived")).address(site.new_address(2));
            let builder = builder.join(&site.addresses).auto_join(JoinAs::Voter);
            let error = builder.start(Journal::default()).await.expect_err("refused");
            assert!(error.to_string().contains("allows only"), "{error}");
        }
        let operator = secret(OLD).operator_tls().expect("derived");
        let connecting = Caller::builder(&site.addresses).tls(operator).connect();
        let refused = site.machine(9).expect("simulated").spawn(connecting).await.expect("it runs");
        refused.expect_err("an operator is no caller");
        connect(&site, NEW).await.expect_err("it has another secret");
    });
}

#[test]
#[ignore = "slow: many handshakes"]
fn a_secret_is_rotated_in_three_rolling_restarts() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = Vec::new();
        for number in 1..=3 {
            nodes.push(start(&site, number, OLD).await);
        }
        nodes[0].execute(note("a")).await.expect("executed");
        let old = connect(&site, OLD).await.expect("connects").root::<Journal>();
        for text in [format!("{OLD}\n{NEW}"), format!("{NEW}\n{OLD}"), NEW.to_owned()] {
            for (at, number) in (0..3).zip(1..) {
                nodes[at].shutdown().await;
                nodes[at] = start(&site, number, &text).await;
                for node in &nodes {
                    node.execute(note("a")).await.expect("every node serves");
                }
            }
        }
        let error = old.execute(note("b")).await.expect_err("the old secret is worthless");
        assert!(matches!(error, ExecuteError::NotExecuted(NotExecuted::Unreachable(_))), "{error}");
        connect(&site, NEW).await.expect("connects");
        let log = world().timeline().concat();
        assert!(!log.contains(OLD) && !log.contains(NEW));
    });
}

#[test]
#[ignore = "slow: many handshakes"]
fn a_member_with_another_secret_is_refused_and_the_others_say_so() {
    simulate(async {
        let site = Site::new(3);
        let (one, two) = (start(&site, 1, OLD).await, start(&site, 2, OLD).await);
        let founder = start(&site, 3, OLD).await;
        founder.execute(note("a")).await.expect("all founders run");
        founder.shutdown().await;
        let three = start(&site, 3, NEW).await;
        one.execute(note("a")).await.expect("a majority agrees");
        three.read(|_| ()).await.expect_err("it is not admitted");
        let error = three.execute(note("b")).await.expect_err("it is not admitted");
        assert!(matches!(error, ExecuteError::NotExecuted(NotExecuted::Unreachable(_))), "{error}");
        let refusals = one.status().refusals;
        assert!(matches!(&refusals[..], [text] if text.contains("secret")), "{refusals:?}");
        two.shutdown().await;
        tokio::time::sleep(crate::kit::LIMIT).await;
        let error = one.execute(note("b")).await.expect_err("there is no majority");
        assert_eq!(error, NotExecuted::Unavailable.into(), "one refusal is not the whole cause");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mounted_port_without_tls_is_not_taken_for_a_dead_majority() {
    let site = Site::new(2);
    let mut nodes = Vec::new();
    for (number, address) in (1..).zip(&site.addresses) {
        let port = PeerPort::new();
        let connections = Connections::from(listen(address).await.expect("a free address"));
        tokio::spawn(Server::builder().add_service(port.clone()).serve_with_incoming(connections));
        let builder = site.founder(number).mount(&port).secret(&secret(OLD));
        let builder = builder.call_timeout(Duration::from_millis(500));
        nodes.push(builder.start(Journal::default()).await.expect("starts"));
    }
    eventually("a refusal", || !nodes[0].status().refusals.is_empty()).await;
    let error = nodes[0].execute(note("a")).await.expect_err("there is no leader");
    assert!(
        matches!(&error, ExecuteError::NotExecuted(NotExecuted::Unreachable(text)) if text.contains("TLS")),
        "{error}"
    );
}

/// Returns the settings of a founder whose addresses all have this prefix.
fn prefixed(site: &Site, number: u64, prefix: &str) -> Builder {
    let addresses = site.addresses.iter().map(|address| format!("{prefix}{address}"));
    site.node(number).members((1..).zip(addresses)).serve_callers(CallerLimits::default())
}

/// Restarts one node after the other with the secret. All nodes must serve in between.
async fn roll(site: &Site, nodes: &mut [Node<Journal>], prefix: &str) {
    for (at, number) in (0..nodes.len()).zip(1..) {
        nodes[at].shutdown().await;
        let builder = prefixed(site, number, prefix).secret(&secret(OLD));
        nodes[at] = builder.start(Journal::default()).await.expect("starts");
        for node in &*nodes {
            node.execute(note("a")).await.expect("every node serves");
        }
    }
}

async fn found_without_secret(site: &Site, prefix: &str) -> Vec<Node<Journal>> {
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(prefixed(site, number, prefix).start(Journal::default()).await.expect("starts"));
    }
    nodes[0].execute(note("a")).await.expect("executed");
    nodes
}

#[test]
#[ignore = "slow: many handshakes"]
fn callers_are_served_while_a_secret_is_introduced() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = found_without_secret(&site, "").await;
        let connecting = Caller::connect(site.addresses.clone());
        let plain = world().machine(9).spawn(connecting).await.expect("it runs");
        let plain = plain.expect("connects").root::<Journal>();

        roll(&site, &mut nodes, "http://").await;
        plain.execute(note("a")).await.expect("the addresses are still open");
        assert_eq!(nodes[0].status().plaintext.len(), 3);
        let protected = connect(&site, OLD).await.expect("connects").root::<Journal>();
        protected.execute(note("a")).await.expect("executed");

        roll(&site, &mut nodes, "").await;
        assert_eq!(nodes[0].status().plaintext, [""; 0]);
        protected.execute(note("a")).await.expect("executed");
        plain.execute(note("b")).await.expect_err("it has no secret");
    });
}

#[test]
#[ignore = "slow: many handshakes"]
fn stored_addresses_do_not_turn_a_secret_off() {
    simulate(async {
        let site = Site::new(3);
        let mut nodes = found_without_secret(&site, "http://").await;
        roll(&site, &mut nodes, "http://").await;
        // This node takes its address from the log, where the prefix stays.
        nodes[2].shutdown().await;
        let three = site.node(3).join(&site.addresses[..1]).secret(&secret(OLD));
        let three = three.start(Journal::default()).await.expect("starts");
        three.execute(note("a")).await.expect("the others change to TLS for it");
        roll(&site, &mut nodes[..2], "").await;
        let addresses = site.addresses.join(",");
        let asking = async move { discover(&addresses, &Config::default()).await };
        world().machine(9).spawn(asking).await.expect("it runs").expect_err("all require TLS");

        three.shutdown().await;
        let three = site.founder(3).start(Journal::default()).await.expect("starts");
        three.execute(note("b")).await.expect_err("it has no secret");
        let refusals = nodes[0].status().refusals;
        assert!(refusals.concat().contains("does not use TLS"), "{refusals:?}");
    });
}

#[test]
fn a_certificate_for_one_side_only_is_refused_before_the_disk_changes() {
    use kontiki_grpc::kontiki_tls::Pem;
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    simulate(async {
        let site = Site::new(3);
        for (usage, missing) in [(ServerAuth, "lacks clientAuth"), (ClientAuth, "lacks serverAuth")]
        {
            let key = rcgen::KeyPair::generate().expect("a key");
            let mut params = rcgen::CertificateParams::default();
            params.extended_key_usages.push(usage);
            let mut tls = secret(OLD).member_tls().expect("derived");
            tls.identity.certificate = Pem::text(params.self_signed(&key).expect("signed").pem());
            tls.identity.key = Pem::text(key.serialize_pem());
            let error = site.founder(1).tls(tls.clone()).open().await.expect_err("refused");
            assert!(error.to_string().contains(missing), "{error}");
            assert!(!site.has_directory(1));
            let alone = site.node(2).members([(2, site.addresses[1].clone())]);
            drop(
                alone
                    .tls(tls)
                    .data_dir(format!("/{missing}"))
                    .open()
                    .await
                    .expect("it has no peer"),
            );
        }
    });
}

#[test]
fn a_lost_disk_is_replaced_while_the_addresses_are_open() {
    simulate(async {
        let mut site = Site::new(3);
        site.addresses.iter_mut().for_each(|address| address.insert_str(0, "http://"));
        let with = |builder: Builder| builder.secret(&secret(OLD)).rejoin();
        let nodes = site.establish("a", with).await;
        nodes[2].node.shutdown().await;
        site.lose_disk(3);
        assert_eq!(Running::start(with(site.founder(3))).await.read().await, ["a"]);
    });
}

#[test]
fn a_node_with_another_secret_is_not_told_to_correct_its_addresses() {
    simulate(async {
        let site = Site::new(1);
        let _node = start(&site, 1, OLD).await;
        let builder = site.node(2).secret(&secret(NEW)).address(site.new_address(2));
        let refused = builder.join(&site.addresses).start(Journal::default()).await;
        let error = refused.expect_err("refused").to_string();
        assert!(error.contains("check that this node has the secret"), "{error}");
        assert!(!error.contains("pass the addresses"), "{error}");
    });
}
