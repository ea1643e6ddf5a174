//! Addresses as people write them.

use std::net::TcpStream;

use kontiki_harness::proxy::Proxy;
use kontiki_server::proto::etcdserverpb::MemberAddRequest;

use crate::kit::namespace::run_in_namespaces;
use crate::kit::{Client, Cluster, Node, Serve, kontiki, ports, program, until, web};

const MOVED: &str = "the cluster knows this member at";

#[test]
fn the_wildcard_accepts_ipv4_and_ipv6_on_all_ports() {
    run_in_namespaces("addresses::the_wildcard_accepts_ipv4_and_ipv6_on_all_ports", async {
        // The default of the system must not matter.
        let only_v6 = std::fs::write("/proc/sys/net/ipv6/bindv6only", "1");
        only_v6.map_err(|error| format!("cannot configure IPv6: {error}"))?;
        let dir = tempfile::tempdir().expect("a directory");
        let mut serve = Serve::new(program(), dir.path(), "n1");
        serve.extra_args = [
            "--listen-client-urls=http://0.0.0.0:1001,http://0.0.0.0:1004,http://[::1]:1004",
            "--listen-peer-urls=http://0.0.0.0:1002",
            "--listen-metrics-urls=http://0.0.0.0:1003",
            "--advertise-client-urls=http://[::1]:1001",
            "--initial-advertise-peer-urls=http://[::1]:1002",
        ]
        .map(str::to_owned)
        .into();
        let mut node = serve.start();
        Client::to("[::1]:1001").put_with_retry("a", "1").await;
        for port in 1001..=1004 {
            for host in ["127.0.0.1", "::1"] {
                assert!(TcpStream::connect((host, port)).is_ok(), "{host} {port}");
            }
        }
        node.kill();

        let disabled = std::fs::write("/proc/sys/net/ipv6/conf/all/disable_ipv6", "1");
        disabled.expect("IPv6 is disabled");
        node.serve.extra_args[0] = "--listen-client-urls=http://0.0.0.0:1001".to_owned();
        node.start();
        assert_eq!(Client::new(1001).get_with_retry("a").await.as_deref(), Some("1"));
        Ok(())
    });
}

/// Returns the port of the first URL in a field of the log.
fn logged_port(node: &Node, field: &str) -> u16 {
    let log = node.log();
    let (_, rest) = log.split_once(&format!(" {field}=http://127.0.0.1:")).expect(field);
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next();
    digits.expect("a port").parse().expect("a number")
}

#[tokio::test]
async fn port_zero_becomes_a_free_port_that_the_node_announces() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = Serve::new(program(), dir.path(), "n1");
    (serve.client_port, serve.peer_port) = (0, 0);
    serve.members = "n1=http://localhost:0".to_owned();
    serve.extra_args =
        ["--advertise-client-urls=http://localhost:0", "--listen-metrics-urls=http://127.0.0.1:0"]
            .map(str::to_owned)
            .into();
    let node = serve.clone().start();
    node.wait_for_log("serving").await;
    let [clients, peers, metrics] =
        ["clients", "peers", "purpose=\"metrics\" url"].map(|it| logged_port(&node, it));
    let client = Client::new(clients);
    let member = until("the member is published", async || {
        client.0.members().await.ok()?.members.pop().filter(|member| member.name == "n1")
    })
    .await;
    assert_eq!(member.client_ur_ls, [format!("http://localhost:{clients}")]);
    assert_eq!(member.peer_ur_ls, [format!("http://localhost:{peers}")]);
    TcpStream::connect(("127.0.0.1", peers)).expect("the peer port is open");
    assert_eq!(web::get(metrics, "/metrics").expect("an answer").0, 200);
    let peer_ur_ls = vec!["http://127.0.0.1:0".to_owned()];
    let added = client.0.add_member(MemberAddRequest { peer_ur_ls, is_learner: true }).await;
    assert!(added.expect_err("nobody can connect").to_string().contains("URLs are invalid"));

    serve.members += ",n2=http://127.0.0.1:1";
    serve.run_to_failure().failed(2, "the other members cannot know which port");
}

#[tokio::test]
async fn only_a_node_that_has_moved_asks_for_an_update() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut nodes = Serve::cluster(&program(), dir.path(), 2);
    // The nodes listen on 127.0.0.1, and spell the members differently.
    nodes[0].members = nodes[0].members.replace("http://127.0.0.1", "http://localhost");
    let reversed: Vec<&str> = nodes[0].members.rsplit(',').collect();
    nodes[1].members = reversed.join("/,").replace("http://local", "HTTP://Local");
    let mut nodes: Vec<Node> = nodes.into_iter().map(Serve::start).collect();
    let mut client = Client::new(nodes[1].serve.client_port);
    client.put_with_retry("a", "1").await;
    let id = client.inspect().await.expect("an answer").member_id;

    let old = nodes[1].serve.peer_port;
    assert_eq!(nodes[1].stop(), Some(0));
    assert!(!nodes.iter().any(|node| node.log().contains(MOVED)), "{}", nodes[1].log());
    nodes[1].serve.peer_port = ports(1)[0];
    let url = nodes[1].serve.peer_url();
    // If the old URL no longer led to the node, the node would correct it by itself.
    nodes[1].serve.extra_args = vec![
        format!("--listen-peer-urls={url},http://127.0.0.1:{old}"),
        format!("--initial-advertise-peer-urls={url}"),
    ];
    nodes[1].start();
    nodes[1].wait_for_log(&format!("{MOVED} http://localhost:{old}, but")).await;
    nodes[1].wait_for_log(&format!("kontiki member update {id:x} --peer-urls={url}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_update_is_answered_before_the_new_address_is() {
    let cluster = Cluster::start_steady().await;
    let follower = (cluster.leader().await + 1) % 3;
    let proxy = Proxy::to(cluster.nodes[follower].serve.peer_port).await;
    proxy.hold();
    let id = format!("{:x}", cluster.id(follower).await);
    let urls = format!("--peer-urls=http://{}", proxy.address());
    kontiki(&["member", "update", &id, &urls, "--endpoints", &cluster.endpoint(follower)])
        .succeeded();
    proxy.open();
    for other in [1, 2].map(|step| &cluster.nodes[(follower + step) % 3]) {
        other.wait_for_log(&format!("address=http://{}", proxy.address())).await;
    }
    cluster.client(follower).put("key", "").await.expect("written");
}
