//! Certificates between the members of a running cluster. `kontiki cert` makes and replaces them, as
//! in the documentation.

use std::fs;
use std::path::Path;

use crate::kit::{Cluster, Ran, command, run_to_end, until};
use crate::rolling::caught_up;

/// The files of each node for connections to others, with their flags.
const FILES: [(&str, &str); 4] = [
    ("peer-cert-file", "node.crt"),
    ("peer-key-file", "node.key"),
    ("peer-trusted-ca-file", "ca.crt"),
    ("peer-crl-file", "ca.crl"),
];

/// Runs `kontiki cert` with the files in `dir/certs`.
fn cert(dir: &Path, args: &[&str]) {
    run_to_end(command().arg("cert").args(args).current_dir(dir)).succeeded();
}

/// Returns a new cluster whose nodes read [`FILES`] in `NAME.certs`, and its `--initial-cluster`.
fn plan() -> (Cluster, String) {
    let mut cluster = Cluster::plan("secured");
    let url = |port| format!("https://127.0.0.1:{port}");
    let members = cluster.nodes.iter().map(|node| &node.serve);
    let members = members.map(|serve| format!("{}={}", serve.name, url(serve.peer_port)));
    let members = members.collect::<Vec<_>>().join(",");
    for node in &mut cluster.nodes {
        let own = node.serve.data_dir.with_extension("certs");
        fs::create_dir(&own).expect("created");
        let flag = |(flag, file)| format!("--{flag}={}", own.join(file).display());
        node.serve.extra_args = FILES.map(flag).into();
        node.serve.extra_args.push(format!("--listen-peer-urls={}", url(node.serve.peer_port)));
        node.serve.members.clone_from(&members);
    }
    (cluster, members)
}

/// Copies `from` to the file `to` of each node. `NAME` in `from` is the name of the node.
fn install(cluster: &Cluster, from: &str, to: &str) {
    for node in &cluster.nodes {
        let from = cluster.dir().join(from.replace("NAME", &node.serve.name));
        let to = node.serve.data_dir.with_extension("certs").join(to);
        fs::copy(from, to).expect("copied");
    }
}

fn install_all(cluster: &Cluster) {
    for (from, to) in [
        ("NAME.crt", "node.crt"),
        ("NAME.key", "node.key"),
        ("ca.crt", "ca.crt"),
        ("ca.crl", "ca.crl"),
    ] {
        install(cluster, &format!("certs/{from}"), to);
    }
}

/// Restarts one node after the other. Each must connect to the others again.
async fn restart(cluster: &mut Cluster) {
    for at in 0..3 {
        assert_eq!(cluster.nodes[at].stop(), Some(0));
        cluster.client((at + 1) % 3).put_with_retry("key", "value").await;
        cluster.nodes[at].start();
        caught_up(cluster, at).await;
    }
}

/// The new authority has the name of the old one, and both have revocation lists.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn the_authority_is_replaced_while_nodes_restart() {
    let (mut cluster, members) = plan();
    let dir = cluster.dir().to_owned();
    cert(&dir, &["ca", "--name=same"]);
    cert(&dir, &["node", &members, "--initial-cluster-token=secured"]);
    install_all(&cluster);
    cluster.start_all();
    cluster.leader().await;

    fs::create_dir(dir.join("old")).expect("created");
    for file in ["ca.crt", "ca.crl", "ca.key"] {
        fs::rename(dir.join("certs").join(file), dir.join("old").join(file)).expect("moved");
    }
    cert(&dir, &["ca", "--name=same"]);
    for file in ["ca.crt", "ca.crl"] {
        let read = |from: &str| fs::read_to_string(dir.join(from).join(file)).expect("a file");
        fs::write(dir.join(file), read("old") + &read("certs")).expect("written");
        install(&cluster, file, file);
    }
    restart(&mut cluster).await;

    cert(&dir, &["node", &members, "--force"]);
    install(&cluster, "certs/NAME.key", "node.key");
    install(&cluster, "certs/NAME.crt", "node.crt");
    restart(&mut cluster).await;

    install(&cluster, "certs/ca.crt", "ca.crt");
    restart(&mut cluster).await;
    install(&cluster, "certs/ca.crl", "ca.crl");
    restart(&mut cluster).await;

    // The new authority can revoke certificates.
    cert(&dir, &["revoke", "certs/n1.crt"]);
    install(&cluster, "certs/ca.crl", "ca.crl");
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    until("the others refuse the node", async || {
        cluster.nodes[0].last_lines(10).contains("CertificateRevoked").then_some(())
    })
    .await;
}

/// The certificate was made for another `--initial-cluster-token`.
#[test]
fn a_node_does_not_start_with_a_certificate_for_another_id() {
    let (cluster, members) = plan();
    cert(cluster.dir(), &["ca"]);
    cert(cluster.dir(), &["node", &members]);
    install_all(&cluster);
    let Ran { code, stderr: error, .. } = cluster.nodes[0].serve.run_to_failure();
    assert_eq!(code, Some(2), "{error}");
    assert!(error.contains("node.crt is invalid: it is for urn:kontiki:node:"), "{error}");
    assert!(!cluster.nodes[0].serve.data_dir.join("raft").exists(), "{error}");
}
