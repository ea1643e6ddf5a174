//! Tests TLS between nodes: which certificates are accepted, and the answer to each attack.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::common::certificates::{NodeIssuer, address, uri};
use crate::common::store::{Source, Store, snapshot};
use crate::common::{Node, TIMEOUT, heartbeat, host, id, identity, listen, receive};
use kontiki_core::{Index, Membership, Term};
use kontiki_grpc::kontiki_tls::{Authority, ClientTls, Connector, Pem};
use kontiki_grpc::{
    AllowedNames, CALLER_URI, Config, DiscoverError, Identity, PeerStats, PeerTls, discover,
};
use kontiki_harness::certificates::rcgen::{SanType, date_time_ymd};
use kontiki_harness::certificates::{Issuer, set_names};
use kontiki_harness::proxy::Proxy;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// Longer than the interval at which files are checked for changes.
const UNTIL_RELOADED: Duration = Duration::from_millis(1100);

/// Starts node 2, whose peers are nodes 1 and 3, both at `own`.
async fn called(config: Config, own: SocketAddr) -> (Node, SocketAddr) {
    let (listener, address) = listen().await;
    let node = Node::start(identity(2), config, &[(1, own), (3, own)]);
    node.serve(listener);
    (node, address)
}

/// Connects `caller` to node 2, which it takes for node `called_as`.
async fn call(
    [caller_config, called_config]: [Config; 2],
    caller: Identity,
    called_as: u64,
) -> (Node, Node) {
    let (own, own_address) = listen().await;
    let (called, address) = called(called_config, own_address).await;
    let caller = Node::start(caller, caller_config, &[(called_as, address)]);
    caller.serve(own);
    (caller, called)
}

/// Checks that `caller` gets an error that contains `answer`. On a busy machine, it may time out a
/// few times before.
async fn assert_refused(configs: [Config; 2], caller: Identity, called_as: u64, answer: &str) {
    let (caller, called) = call(configs, caller, called_as).await;
    let is_refused =
        |peer: &PeerStats| peer.control.last_error.as_ref().is_some_and(|it| it.contains(answer));
    caller.until(called_as, answer, is_refused).await;
    assert_eq!(caller.stats(called_as).control.connects, 0);
    assert_eq!(called.stats(1).control.received_messages, 0);
}

fn tls(config: &mut Config) -> &mut PeerTls {
    config.tls.as_mut().expect("a node with certificates")
}

#[tokio::test]
async fn certificates_name_a_node_by_id_or_by_host() {
    let issuer = Issuer::new("ours");
    let by_id = |node| issuer.issue(|params| params.subject_alt_names = vec![uri(node)]);
    let by_host = || issuer.issue(|params| params.subject_alt_names = vec![address()]);
    for certificates in [[by_id(1), by_id(2)], [by_host(), by_host()], [by_id(1), by_host()]] {
        let configs = certificates.map(|certificate| issuer.config(certificate));
        let (caller, mut called) = call(configs, identity(1), 2).await;
        caller.until(2, "connection", |peer| peer.connected).await;
        caller.send([heartbeat(1, 2, 1)]);
        assert_eq!(receive(&mut called.control, 1).await, [heartbeat(1, 2, 1)]);
    }
}

#[tokio::test]
async fn each_invalid_certificate_gets_its_answer() {
    let (ours, theirs) = (Issuer::new("ours"), Issuer::new("theirs"));
    let revoked = ours.node(1);
    let with_name = |name| ours.issue(|params| params.subject_alt_names = vec![name]);
    let other_host = || with_name(SanType::DnsName("other".try_into().expect("ASCII")));
    let expired = ours.issue(|params| {
        params.subject_alt_names = vec![uri(1)];
        params.not_after = date_time_ymd(2020, 1, 1);
    });
    // The server's certificate is right, the client's is not.
    let mut two_certificates = ours.config(with_name(address()));
    tls(&mut two_certificates).client_identity =
        ours.config(other_host()).tls.map(|it| it.identity);
    let mut called = ours.config(ours.node(2));
    let authority = tls(&mut called).authority.as_mut().expect("set");
    authority.revocations = Some(Pem::text(ours.revoke(&[1])));

    for (caller, called_as, config, answer) in [
        (1, 2, ours.config(theirs.node(1)), "received fatal alert: UnknownCA"),
        (1, 2, ours.config(expired), "received fatal alert: CertificateExpired"),
        (1, 2, ours.config(revoked), "received fatal alert: CertificateRevoked"),
        (
            3,
            2,
            ours.config(ours.node(1)),
            "the caller's certificate is for urn:kontiki:node:1, not for node 3, says node 2; start \
             each node with its own certificate",
        ),
        (
            1,
            2,
            ours.config(other_host()),
            "node 2 cannot confirm the handshake of node 1: https://",
        ),
        (
            1,
            2,
            two_certificates,
            "the caller's certificate names neither node 1 nor the host of its peer addresses",
        ),
        (
            1,
            3,
            ours.config(ours.node(1)),
            "the server's certificate is for urn:kontiki:node:2, not for urn:kontiki:node:3",
        ),
    ] {
        assert_refused([config, called.clone()], identity(caller), called_as, answer).await;
    }
}

#[tokio::test]
async fn the_certificate_of_a_caller_opens_no_stream_even_if_it_names_a_node() {
    let issuer = Issuer::new("ours");
    let of_caller = SanType::URI(CALLER_URI.try_into().expect("ASCII"));
    let both = issuer.issue(|params| params.subject_alt_names = vec![uri(1), of_caller]);
    let configs = [issuer.config(both), issuer.config(issuer.node(2))];
    assert_refused(configs, identity(1), 2, "allows only commands and queries").await;
}

/// Node 3 says that node 1, which is down, has moved to its own host, where it answers as node 1.
#[tokio::test]
#[cfg(target_os = "linux")] // Other systems have a single loopback address.
async fn a_member_with_a_host_certificate_cannot_pose_as_another() {
    use std::net::Ipv4Addr;

    use crate::common::listen_on;

    let issuer = Issuer::new("ours");
    let [one, two, three] = [1, 2, 3].map(|last| Ipv4Addr::new(127, 78, 0, last));
    let config = |host: Ipv4Addr| {
        let name = SanType::IpAddress(host.into());
        issuer.config(issuer.issue(|params| params.subject_alt_names = vec![name]))
    };
    let ((listener, address), (witness, witness_address)) =
        (listen_on(two).await, listen_on(three).await);
    let (impostor, impostor_address) = listen_on(three).await;
    let down = SocketAddr::from((one, 1));
    let called = Node::start(identity(2), config(two), &[(1, down), (3, witness_address)]);
    called.serve(listener);
    let third = Node::start(identity(3), config(three), &[(1, impostor_address)]);
    third.serve(witness);
    let caller = Node::start(identity(1), config(three), &[(2, address)]);
    caller.serve(impostor);
    let answer = "the caller's certificate names neither node 1 nor the host of its peer addresses";
    let is_refused =
        |peer: &PeerStats| peer.control.last_error.as_ref().is_some_and(|it| it.contains(answer));
    caller.until(2, answer, is_refused).await;
    assert_eq!(caller.stats(2).control.connects, 0);
}

#[tokio::test]
async fn names_can_be_restricted_further() {
    let issuer = Issuer::new("ours");
    let named = |node, name| {
        issuer.config(issuer.issue(|params| {
            params.subject_alt_names = vec![uri(node)];
            set_names(params, name, &[]);
        }))
    };
    let (one, mut two) = (named(1, "one"), named(2, "two"));
    tls(&mut two).allowed = AllowedNames::CommonNames(vec!["one".to_owned()]);
    let (caller, _called) = call([one.clone(), two.clone()], identity(1), 2).await;
    caller.until(2, "connection", |peer| peer.connected).await;

    let mut strict = one;
    tls(&mut strict).allowed = AllowedNames::Hosts(vec![host().to_string()]);
    let answer = "(common name \"two\") has none of the allowed names: 127.";
    assert_refused([strict, two], identity(1), 2, answer).await;
}

#[tokio::test]
async fn callers_without_certificate_or_tls_are_refused() {
    let issuer = Issuer::new("ours");
    let (_, nowhere) = listen().await;
    let (_called, address) = called(issuer.config(issuer.node(2)), nowhere).await;

    let authority = Authority { certificates: Pem::text(issuer.pem()), revocations: None };
    let anonymous =
        ClientTls { servers: Some(authority), identity: None, protocol: Default::default() };
    let connector = Connector::new(anonymous).expect("valid");
    let stream = TcpStream::connect(address).await.expect("the server listens");
    let stream = connector.connect(&host().to_string(), stream).await;
    let mut stream = stream.expect("the server answers after the client's side is complete");
    let error = stream.read_u8().await.expect_err("refused");
    assert_eq!(error.to_string(), "received fatal alert: CertificateRequired");

    let mut stream = TcpStream::connect(address).await.expect("the server listens");
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("sent");
    let mut answer = Vec::new();
    timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("in time").expect("closed");
    assert_eq!(answer, [21, 3, 3, 0, 2, 2, 50], "a fatal alert: decode error");

    let plain = Node::start(identity(1), Config::default(), &[(2, address)]);
    plain.until(2, "refusal", |peer| peer.control.last_error.is_some()).await;
    assert_eq!(plain.stats(2).control.connects, 0);
}

#[tokio::test]
async fn a_node_with_tls_names_the_cause_if_the_other_has_none() {
    let issuer = Issuer::new("ours");
    let configs = [issuer.config(issuer.node(1)), Config::default()];
    let answer = "the server does not use TLS; give it TLS too, or use http in its peer address";
    assert_refused(configs, identity(1), 2, answer).await;
}

#[tokio::test]
async fn stalled_handshakes_end_and_do_not_delay_others() {
    let issuer = Issuer::new("ours");
    let (own, own_address) = listen().await;
    let config = issuer.config(issuer.node(2));
    let config = Config { handshake_timeout: Duration::from_secs(2), ..config };
    let (_called, address) = called(config, own_address).await;
    let mut stalled = Vec::new();
    for _ in 0..80 {
        let mut stream = TcpStream::connect(address).await.expect("the server listens");
        stream.write_all(&[22, 3, 1, 2, 0, 1]).await.expect("the beginning of a ClientHello");
        stalled.push(stream);
    }
    let caller = Node::start(identity(1), issuer.config(issuer.node(1)), &[(2, address)]);
    caller.serve(own);
    caller.until(2, "connection", |peer| peer.connected).await;
    for mut stream in stalled {
        let closed = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "the connection stays open");
    }
}

#[tokio::test]
async fn a_replayed_handshake_opens_no_stream() {
    let issuer = Issuer::new("ours");
    let (own, own_address) = listen().await;
    let (called, address) = called(issuer.config(issuer.node(2)), own_address).await;
    let tap = Proxy::start(address).await;
    let caller = Node::start(identity(1), issuer.config(issuer.node(1)), &[(2, tap.address())]);
    caller.serve(own);
    caller.until(2, "connection", |peer| peer.connected).await;
    let recorded = tap.requests();
    caller.transport.shutdown();
    called.until(1, "end of the streams", |peer| !peer.control.reading).await;

    for bytes in recorded {
        let mut stream = TcpStream::connect(address).await.expect("the server listens");
        // The server closes the connection as soon as it cannot decrypt the recording.
        let _ = stream.write_all(&bytes).await;
        let closed = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "the connection stays open");
        assert!(!called.stats(1).control.reading && !called.stats(1).bulk.reading);
    }
}

/// Writes the files of a node, and returns settings that refer to them.
fn files(dir: &Path, node: u64, authorities: &[&Issuer], issuer: &Issuer) -> Config {
    let path = |name: &str| dir.join(format!("{node}.{name}"));
    let [certificate, key] = issuer.node(node);
    let authorities: String = authorities.iter().map(|it| it.pem()).collect();
    for (name, text) in [("ca", authorities), ("crt", certificate), ("key", key)] {
        fs::write(path(name), text).expect("written");
    }
    let tls = PeerTls::files(path("ca"), path("crt"), path("key"));
    Config { tls: Some(tls), ..issuer.config(issuer.node(node)) }
}

/// Replaces the authority in three steps, after each of which all nodes can connect.
#[tokio::test]
async fn all_certificates_are_replaced_without_a_restart() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, new) = (Issuer::new("old"), Issuer::new("new"));
    let write = |authorities: &[&Issuer], issuer| {
        [1, 2].map(|node| files(dir.path(), node, authorities, issuer))
    };
    let (caller, mut called) = call(write(&[&old], &old), identity(1), 2).await;
    caller.until(2, "connection", |peer| peer.connected).await;
    for (step, (authorities, issuer)) in
        [(vec![&old, &new], &old), (vec![&old, &new], &new), (vec![&new], &new)]
            .into_iter()
            .enumerate()
    {
        write(&authorities, issuer);
        sleep(UNTIL_RELOADED).await;
        let address = caller.stats(2).address;
        caller.transport.remove_peer(id(2));
        caller.transport.set_peer(id(2), &address).expect("a valid address");
        caller.until(2, "new connection", |peer| peer.connected).await;
        let message = heartbeat(1, 2, step as u64);
        caller.send([message.clone()]);
        assert_eq!(receive(&mut called.control, 1).await, [message]);
    }
}

/// The certificate of another node is neither loaded at the start nor later.
#[tokio::test]
async fn a_node_uses_only_its_own_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("ours");
    let [mut one, two] = [1, 2].map(|node| files(dir.path(), node, &[&issuer], &issuer));
    tls(&mut one).node = Some(id(1));
    let (caller, _called) = call([one.clone(), two], identity(1), 2).await;
    caller.until(2, "connection", |peer| peer.connected).await;

    for (name, text) in ["crt", "key"].iter().zip(issuer.node(3)) {
        fs::write(dir.path().join(format!("1.{name}")), text).expect("written");
    }
    sleep(UNTIL_RELOADED).await;
    let address = caller.stats(2).address;
    caller.transport.remove_peer(id(2));
    caller.transport.set_peer(id(2), &address).expect("a valid address");
    caller.until(2, "new connection", |peer| peer.connected).await;
    let error = tls(&mut one).check().expect_err("the certificate of node 3").to_string();
    let expected = "1.crt is invalid: it is for urn:kontiki:node:3, but the id of this node is 1;";
    assert!(error.contains(expected), "{error}");
}

#[tokio::test]
async fn connections_of_a_revoked_node_end() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("ours");
    let list = dir.path().join("ca.crl");
    fs::write(&list, issuer.revoke(&[])).expect("written");
    let [caller, mut called] = [1, 2].map(|node| issuer.config(issuer.node(node)));
    let authority = tls(&mut called).authority.as_mut().expect("set");
    authority.revocations = Some(Pem::file(&list));
    // The certificate is checked before a read, and idle connections read the answers to probes.
    called.keepalive_interval = Duration::from_millis(100);
    let (caller, called) = call([caller, called], identity(1), 2).await;
    caller.until(2, "connection", |peer| peer.connected).await;
    called.until(1, "connection back", |peer| peer.connected).await;

    fs::write(&list, issuer.revoke(&[1])).expect("written");
    let revoked = "received fatal alert: CertificateRevoked";
    let is_refused = |peer: &PeerStats| peer.control.last_error.as_deref() == Some(revoked);
    caller.until(2, "refusal", is_refused).await;
    let is_closed = |peer: &PeerStats| !peer.control.reading && !peer.control.connected;
    called.until(1, "end of both streams", is_closed).await;
    let error = called.stats(1).control.last_error.expect("cannot connect");
    assert!(error.contains("evoked"), "{error}");
}

#[tokio::test]
async fn snapshots_and_discovery_use_tls() {
    let (issuer, theirs) = (Issuer::new("ours"), Issuer::new("theirs"));
    let config = |node| issuer.config(issuer.node(node));
    let ((listener, address), (own, own_address)) = (listen().await, listen().await);
    let store = Store::default();
    let shared = Arc::new(store.clone());
    let member = Node::with_store(identity(2), config(2), &[(1, own_address)], shared);
    member.serve(listener);
    let leader = Node::start(identity(1), config(1), &[(2, address)]);
    leader.serve(own);
    let source = Arc::new(Source::new(90, 1 << 20));
    let sent = leader.transport.send_snapshot(id(2), Term(4), source);
    assert_eq!(timeout(TIMEOUT, sent).await.expect("in time"), Ok(snapshot(90).last));
    assert_eq!(store.lock().published.len(), 1);

    let group = Membership::new([id(1), id(2)]).expect("voters");
    member.transport.publish_membership(Index(1), Arc::new(group.clone()));
    let address = address.to_string();
    let found = discover(&address, &config(1)).await.expect("an answer");
    assert_eq!(found.membership, group);
    for stranger in [theirs.config(theirs.node(1)), Config::default()] {
        let refused = discover(&address, &stranger).await;
        assert!(matches!(refused, Err(DiscoverError::Unreachable { .. })), "{refused:?}");
    }
}
