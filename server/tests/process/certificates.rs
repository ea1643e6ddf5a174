//! Certificates that etcd accepts. The tests of `kontiki-tls` try more kinds.

use crate::kit::certificates::OpenSsl;
use crate::kit::{Serve, kontiki, program, until};

/// Returns the flags of a cluster whose clients and peers use `NAME.crt`, and trust `ca.crt`.
fn secured(OpenSsl(dir): OpenSsl<'_>, name: &str, count: usize) -> Vec<Serve> {
    let mut nodes = Serve::cluster(&program(), dir, count);
    let dir = dir.display();
    for node in &mut nodes {
        node.members = node.members.replace("http:", "https:");
        node.extra_args.extend([
            format!("--listen-client-urls=https://{}", node.endpoint()),
            format!("--listen-peer-urls=https://127.0.0.1:{}", node.peer_port),
        ]);
        for side in ["", "peer-"] {
            node.extra_args.extend([
                format!("--{side}trusted-ca-file={dir}/ca.crt"),
                format!("--{side}cert-file={dir}/{name}.crt"),
                format!("--{side}key-file={dir}/{name}.key"),
            ]);
        }
    }
    nodes
}

#[tokio::test]
async fn one_self_signed_certificate_secures_a_cluster() {
    if OpenSsl::is_missing() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let files = OpenSsl(dir.path());
    let names = "-addext subjectAltName=IP:127.0.0.1 -subj /CN=first/CN=last";
    files.authority("ca", "P-256", names);
    let start = |mut node: Serve| {
        let allowed = ["--peer-cert-allowed-cn=last", "--client-cert-allowed-cn=last"];
        node.extra_args.extend(allowed.map(str::to_owned));
        node.start()
    };
    let nodes: Vec<_> = secured(files, "ca", 2).into_iter().map(start).collect();
    let [certificate, key] = ["crt", "key"].map(|it| format!("{}/ca.{it}", dir.path().display()));
    let endpoint = format!("--endpoints=https://{}", nodes[0].serve.endpoint());
    let put = [
        "put",
        "a",
        "1",
        &endpoint,
        "--cacert",
        &certificate,
        "--cert",
        &certificate,
        "--key",
        &key,
    ];
    until("both members store a write", async || (kontiki(&put).code == Some(0)).then_some(()))
        .await;
}

#[test]
fn a_member_does_not_start_with_a_certificate_that_the_others_cannot_verify() {
    if OpenSsl::is_missing() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let files = OpenSsl(dir.path());
    files.authority("ca", "P-256", "");
    files.issue("node", "P-256", "ca", "subjectAltName=IP:127.0.0.1", "-sha1");
    let ran = secured(files, "node", 1)[0].run_to_failure();
    ran.failed(2, "CN=node is signed with ecdsa-with-SHA1, which is not supported");
}
