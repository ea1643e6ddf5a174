//! The HTTP endpoints for health checks and metrics.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use crate::kit::{Cluster, ports, until, web};

/// Waits until a page has this status code, and returns its body.
async fn page(port: u16, path: &str, expected: u16) -> String {
    until(&format!("{path} is {expected}"), async || {
        let (status, text) = web::get(port, path).ok()?;
        (status == expected).then_some(text)
    })
    .await
}

/// ```text
/// n1  ─ healthy ─┬─ live, not ready ───┬─ healthy ─
/// n2  ───────────┤ kill -9      start ─┘
/// n3  ───────────┘ kill -9
/// ```
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn a_node_without_a_leader_is_live_but_not_ready() {
    let mut cluster = Cluster::start().await;
    let port = cluster.client_ports()[0];
    let healthy = r#"{"health":"true","reason":""}"#;
    assert_eq!(page(port, "/health", 200).await, healthy);
    assert_eq!(page(port, "/readyz", 200).await, "ok\n");
    assert_eq!(
        page(port, "/readyz?verbose", 200).await,
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n"
    );
    assert_eq!(page(port, "/livez?verbose", 200).await, "[+]serializable_read ok\nok\n");

    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    // At first, the reason may be a read that was still in progress.
    until("the node reports that there is no leader", async || {
        let expected = "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n";
        (page(port, "/health", 503).await == expected).then_some(())
    })
    .await;
    assert_eq!(page(port, "/health?serializable=true", 200).await, healthy);
    assert_eq!(page(port, "/livez", 200).await, "ok\n");
    let body = page(port, "/readyz", 503).await;
    assert!(body.starts_with("[+]data_corruption ok\n[+]serializable_read ok\n"), "{body}");
    assert!(body.contains("[-]linearizable_read failed: "), "{body}");
    assert_eq!(page(port, "/readyz/serializable_read", 200).await, "ok\n");
    assert_eq!(page(port, "/readyz?exclude=linearizable_read", 200).await, "ok\n");
    let (status, body) = web::post(port, "/v3/kv/range", r#"{"key":"YQ=="}"#).expect("a response");
    assert_eq!(status, 503, "{body}");

    cluster.nodes[1].start();
    assert_eq!(page(port, "/health", 200).await, healthy);
    page(port, "/readyz/linearizable_read", 200).await;
}

/// The metrics and labels that etcd's own dashboards and alerts use.
const DASHBOARD_METRICS: &[&str] = &[
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_pending",
    "etcd_server_proposals_failed_total",
    "etcd_server_quota_backend_bytes",
    "etcd_server_health_failures",
    "etcd_server_version{server_version=",
    "etcd_cluster_version{cluster_version=",
    "etcd_debugging_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_mvcc_db_total_size_in_use_in_bytes",
    "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"}",
    "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"}",
    "etcd_disk_wal_fsync_duration_seconds_sum",
    "etcd_disk_wal_fsync_duration_seconds_count",
    "etcd_disk_backend_commit_duration_seconds_bucket{le=\"0.001\"}",
    "etcd_disk_backend_commit_duration_seconds_bucket{le=\"+Inf\"}",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
    "etcd_network_peer_received_bytes_total{From=",
    "etcd_network_peer_sent_bytes_total{To=",
    "etcd_network_peer_sent_failures_total{To=",
    "etcd_network_active_peers{Local=",
    "etcd_network_peer_round_trip_time_seconds_bucket{To=",
    "grpc_server_started_total{grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}",
    "grpc_server_started_total{grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}",
    "grpc_server_handled_total{grpc_code=\"Unavailable\",grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}",
    "grpc_server_msg_sent_total{",
    "grpc_server_msg_received_total{",
    "process_resident_memory_bytes",
    "process_cpu_seconds_total",
    "process_open_fds",
    "process_max_fds",
    "process_start_time_seconds",
];

/// Parses a metrics page into its values by name and labels. Panics if the format is invalid.
fn parse(page: &str) -> BTreeMap<String, f64> {
    let (mut values, mut body) = (BTreeMap::new(), Vec::new());
    for line in page.lines() {
        if let Some(comment) = line.strip_prefix("# ") {
            let mut words = comment.split(' ');
            let (kind, name) = (words.next().expect("a word"), words.next().expect("a name"));
            assert!(["HELP", "TYPE"].contains(&kind), "{line}");
            if kind == "TYPE" {
                assert!(!body.contains(&name), "{name} appears twice");
                body.push(name);
            }
            continue;
        }
        let (name, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("{line}"));
        let family = name.split('{').next().expect("a name");
        let is_told = ["", "_bucket", "_sum", "_count"]
            .iter()
            .any(|end| family.strip_suffix(end).is_some_and(|family| body.last() == Some(&family)));
        assert!(is_told, "{name} is of no type");
        let value = value.parse().unwrap_or_else(|_| panic!("{line}"));
        assert!(values.insert(name.to_owned(), value).is_none(), "{name} appears twice");
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for periodic work"]
async fn serves_the_metrics_that_etcd_dashboards_use() {
    const PUTS: u32 = 7;
    let cluster = Cluster::start_steady().await;
    page(cluster.client_ports()[0], "/health", 200).await;
    let lease = r#"{"TTL":100}"#;
    let (status, _) =
        web::post(cluster.client_ports()[0], "/v3/lease/grant", lease).expect("a response");
    assert_eq!(status, 200);
    let metrics = async |at: usize| parse(&page(cluster.client_ports()[at], "/metrics", 200).await);
    let before = metrics(0).await;
    let leader = cluster.leader().await;
    for number in 0..PUTS {
        cluster.client(0).put_with_retry(&format!("key{number}"), "value").await;
    }
    for at in 0..3 {
        // Wait first: a follower may lag, or may not be connected to the other one yet.
        until("both peers are active", async || {
            let values = metrics(at).await;
            let active =
                values.iter().filter(|(it, _)| it.starts_with("etcd_network_active_peers{"));
            (active.map(|(_, value)| *value).collect::<Vec<_>>() == [1.0, 1.0]).then_some(())
        })
        .await;
        until("the round trips to both peers are measured", async || {
            let name = "etcd_network_peer_round_trip_time_seconds_count";
            let values = metrics(at).await;
            let counts = values.iter().filter(|(found, _)| found.starts_with(name));
            (counts.filter(|(_, count)| **count > 0.0).count() == 2).then_some(())
        })
        .await;
        // Every node applies and counts all puts eventually.
        until("the puts are counted", async || {
            let counted = metrics(at).await["etcd_mvcc_put_total"];
            (counted == f64::from(PUTS)).then_some(())
        })
        .await;
        let values = metrics(at).await;
        for name in DASHBOARD_METRICS {
            let is_there = values.keys().any(|found| found.starts_with(name));
            let needs_linux = name.starts_with("process_") && !cfg!(target_os = "linux");
            assert!(is_there || needs_linux, "{name} is missing");
        }
        assert_eq!(values["etcd_server_has_leader"], 1.0);
        assert_eq!(values["etcd_server_is_leader"], f64::from(u8::from(at == leader)));
        assert!(values["etcd_server_leader_changes_seen_total"] >= 1.0);
        assert!(values["etcd_server_proposals_committed_total"] >= f64::from(PUTS));
        let syncs = "etcd_disk_wal_fsync_duration_seconds";
        assert!(values[&format!("{syncs}_count")] > 0.0 && values[&format!("{syncs}_sum")] > 0.0);
        let all = values[&format!("{syncs}_bucket{{le=\"+Inf\"}}")];
        assert_eq!(all, values[&format!("{syncs}_count")]);
        let peers = |name: &str| {
            let sums = values.iter().filter(|(found, _)| found.starts_with(name));
            sums.map(|(_, value)| *value).collect::<Vec<_>>()
        };
        for name in ["etcd_network_peer_sent_bytes_total", "etcd_network_peer_received_bytes_total"]
        {
            let bytes = peers(name);
            assert!(bytes.len() == 2 && bytes.iter().sum::<f64>() > 0.0, "{name}: {bytes:?}");
        }
    }
    let after = metrics(0).await;
    let put = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";
    let grew = |name: String| after[&name] - before[&name];
    assert_eq!(grew(format!("grpc_server_handled_total{{grpc_code=\"OK\",{put}")), 7.0);
    for name in ["started", "msg_received", "msg_sent"] {
        assert_eq!(grew(format!("grpc_server_{name}_total{{{put}")), 7.0, "{name}");
    }
    // Each request has at least 13 bytes.
    let bytes = grew("etcd_network_client_grpc_received_bytes_total".to_owned());
    assert!(bytes >= f64::from(PUTS * 13), "{bytes}");
    assert_eq!(after["etcd_server_proposals_pending"], 0.0);
    assert!(after["etcd_server_health_success"] >= 1.0);
    assert_eq!(after["etcd_debugging_lease_granted_total"], 1.0);
    assert_eq!(after["etcd_debugging_lease_revoked_total"], 0.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn serves_extensive_metrics_on_a_separate_port() {
    let own = ports(1)[0];
    let mut cluster = Cluster::plan("trio");
    cluster.nodes[0].serve.extra_args =
        vec![format!("--listen-metrics-urls=http://127.0.0.1:{own}"), "--metrics=extensive".into()];
    cluster.start_all();
    cluster.leader().await;
    cluster.client(0).put_with_retry("a", "b").await;
    let values = parse(&page(own, "/metrics", 200).await);
    let latency = "grpc_server_handling_seconds_count{grpc_method=\"Put\",\
                   grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"}";
    assert!(values[latency] >= 1.0);
    assert_eq!(page(own, "/health", 200).await, r#"{"health":"true","reason":""}"#);
    assert_eq!(web::post(own, "/v3/kv/range", "{}").expect("a response").0, 404);
    let others = parse(&page(cluster.client_ports()[1], "/metrics", 200).await);
    assert!(!others.contains_key(latency), "the detail is not enabled on this node");
}

/// The metric for cancelled calls shows that the watch has ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn disconnecting_from_the_gateway_ends_the_watch() {
    let cluster = Cluster::start().await;
    let port = cluster.client_ports()[0];
    let canceled = async || {
        let name = "grpc_server_handled_total{grpc_code=\"Canceled\",grpc_method=\"Watch\",\
                    grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}";
        parse(&page(port, "/metrics", 200).await)[name]
    };
    let mut connection = web::connect(port).expect("a connection");
    let watch = web::request("/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#, "keep-alive");
    connection.write_all(watch.as_bytes()).expect("the request is sent");
    let mut answer = String::new();
    while !answer.contains("\"created\":true") {
        let mut some = [0; 512];
        let read = connection.read(&mut some).expect("the response continues");
        assert!(read > 0, "the response has ended: {answer}");
        answer.push_str(&String::from_utf8_lossy(&some[..read]));
    }
    assert!(answer.contains("x-accel-buffering: no\r\n"), "a proxy would delay events: {answer}");
    assert_eq!(canceled().await, 0.0);
    drop(connection);
    until("the stream has ended", async || (canceled().await == 1.0).then_some(())).await;

    // A connection serves several requests in sequence.
    let mut connection = web::connect(port).expect("a connection");
    for _ in 0..3 {
        let range = web::request("/v3/kv/range", r#"{"key":"YQ=="}"#, "keep-alive");
        connection.write_all(range.as_bytes()).expect("the request is sent");
        let mut answer = String::new();
        while !answer.contains("\"raft_term\"") {
            let mut some = [0; 512];
            let read = connection.read(&mut some).expect("a response");
            assert!(read > 0, "the response has ended: {answer}");
            answer.push_str(&String::from_utf8_lossy(&some[..read]));
        }
        assert!(answer.starts_with("HTTP/1.1 200 OK"), "{answer}");
    }
}
