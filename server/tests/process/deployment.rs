//! The files in `deploy/`, as far as they can be checked without containers.

mod pods;
mod rollout;

use std::collections::BTreeSet;

use kontiki_server::proto::etcdserverpb::alarm_request::AlarmAction;
use kontiki_server::proto::etcdserverpb::{AlarmRequest, AlarmType};
use saphyr::{LoadableYamlNode, Yaml};

use crate::kit::namespace::run_in_namespaces;
use crate::kit::{Client, Cluster, Load, eventually, lost_or_duplicated, until, web};
use pods::Pods;

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");

/// ```text
/// found ─ write ─ pod 0 loses its volume, and joins as a new member ─ pod 1 stops ─ write
///       ─ all stop, two volumes are lost: no second cluster
/// ```
#[test]
#[ignore = "slow"]
fn the_pods_form_one_cluster_and_survive_the_loss_of_a_volume() {
    let test = "deployment::the_pods_form_one_cluster_and_survive_the_loss_of_a_volume";
    run_in_namespaces(test, lose_volumes());
}

async fn lose_volumes() -> Result<(), String> {
    let mut pods = Pods::new().await?;
    pods.is_founding = true;
    pods.start(0).await;
    eventually("the pod has started", async || pods.passes(0, "startupProbe")).await;
    eventually("the pod lives without a majority", async || pods.passes(0, "livenessProbe")).await;
    assert!(!pods.passes(0, "readinessProbe"), "a pod without a majority would get clients");
    pods.start(1).await;
    pods.start(2).await;
    let founders = ready(&pods).await;
    pods.is_founding = false;

    let load = Load::start("load", &[0, 1, 2].map(|pod| pods.endpoint(pod)), 3);
    load.wait_for_writes(20).await;
    pods.lose_volume(0);
    pods.reschedule(0);
    // The pod may be interrupted after its init container.
    pods.init(0);
    pods.start(0).await;
    let members = ready(&pods).await;
    assert!(!founders.contains(&members[0]), "the pod must not vote under its old id");
    assert_eq!(members[1..], founders[1..]);

    // Further writes need the vote of the new member.
    pods.kill(1);
    load.wait_for_writes(20).await;
    let acknowledged = load.stop().await;
    pods.start(1).await;
    assert_eq!(ready(&pods).await, members, "a pod with its volume remains the same member");
    for pod in 0..3 {
        let mut client = Client::to(&pods.endpoint(pod));
        client.get_with_retry("catch up").await;
        let (_, stored) = client.dump_local().await.expect("the keys");
        assert_eq!(lost_or_duplicated(&acknowledged, &stored), [""; 0], "pod {pod}");
    }

    pods.kill(0);
    pods.lose_volume(1);
    pods.lose_volume(2);
    pods.init(1).failed(1, "kontiki-1 has no data, and no cluster answers");
    Ok(())
}

/// Waits until all pods are ready and no other member is left. Returns their member ids.
async fn ready(pods: &Pods) -> Vec<u64> {
    let mut ids = Vec::new();
    for pod in 0..3 {
        eventually("the pod is ready", async || pods.passes(pod, "readinessProbe")).await;
        let state = until("the pod knows three voters", async || {
            let state = Client::to(&pods.endpoint(pod)).inspect().await.ok()?;
            let states: Vec<&str> = state.members.iter().map(|it| it.state.as_str()).collect();
            (states == ["voter"; 3]).then(|| state.clone())
        });
        ids.push(state.await.member_id);
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_node_has_every_metric_and_label_of_the_rules_and_the_dashboard() {
    let cluster = Cluster::start_with(&["--metrics=extensive", "--peer-auto-tls"]).await;
    let leader = cluster.leader().await;
    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Nospace.into());
    let raise = AlarmRequest { action, alarm, member_id: cluster.id(leader).await };
    until("the alarm is raised", async || cluster.client(leader).0.alarm(raise).await.ok()).await;
    let (_, page) = web::get(cluster.client_ports()[leader], "/metrics").expect("the metrics");
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    let existing: BTreeSet<&str> = samples.flat_map(names).collect();

    let queries = queries();
    // Only functions, and the names that Prometheus and Grafana add, are not the node's.
    let is_ours = |name: &&str| {
        !["histogram_quantile", "__rate_interval"].contains(name) && !name.ends_with("_over_time")
    };
    let named: BTreeSet<&str> = queries.iter().flat_map(|it| names(it)).filter(is_ours).collect();
    assert!(named.len() > 20 && named.contains("etcd_server_has_leader"), "{named:?}");
    assert_eq!(named.difference(&existing).collect::<Vec<_>>(), [&""; 0]);
}

/// Returns the queries of the alert rules and of the dashboard.
fn queries() -> Vec<String> {
    let read = |name| std::fs::read_to_string(format!("{DEPLOY}/{name}")).expect("a file");
    let (alerts, dashboard) = (read("alerts.yaml"), read("dashboard.json"));
    let alerts = Yaml::load_from_str(&alerts).expect("YAML");
    let rules = alerts[0]["groups"][0]["rules"].as_sequence().expect("rules");
    let dashboard: serde_json::Value = serde_json::from_str(&dashboard).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().expect("targets"));
    let queries = rules.iter().map(|rule| rule["expr"].as_str());
    let queries = queries.chain(targets.map(|target| target["expr"].as_str()));
    queries.map(|query| query.expect("a query").to_owned()).collect()
}

/// Returns the words with an underscore, which all metrics and labels of a node have but `le`.
fn names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words.filter(|word| word.contains('_'))
}
