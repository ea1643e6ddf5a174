//! Members whose state is behind: the term in their headers, and their answers after a start.

use std::time::Duration;

use kontiki_server::proto::etcdserverpb::{RangeRequest, RangeResponse};
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::kit::{Client, ClientError, Cluster, kontiki, until, web, with_deadline};

async fn read_local(client: &Client, key: &'static str) -> Result<RangeResponse, ClientError> {
    let request = RangeRequest { key: key.into(), serializable: true, ..RangeRequest::default() };
    client.0.range(request).await
}

fn term_of(response: &RangeResponse) -> u64 {
    response.header.expect("every response has a header").raft_term
}

/// Patroni reads without a quorum, and trusts an answer that has the newest term that it knows.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_answer_has_all_writes_of_the_terms_before_that_in_its_header() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let (mut writer, mut reader) = (cluster.client(leader), cluster.client(away));
    reader.put_with_retry("primary", "old").await;
    let successor = cluster.id(other).await;

    cluster.nodes[away].pause();
    for _ in 0..20 {
        writer.put_with_retry("ballast", vec![7; 500_000]).await;
    }
    writer.put_with_retry("primary", "new").await;
    let written_in = cluster.term(leader).await;
    until("another member leads", async || writer.transfer(Some(successor)).await.ok()).await;
    writer.put_with_retry("later", "yes").await;
    cluster.nodes[away].resume();

    with_deadline("the member applies an entry of the new term", async {
        loop {
            let Ok(answer) = read_local(&reader, "primary").await else { continue };
            if term_of(&answer) > written_in {
                return assert_eq!(answer.kvs[0].value, "new");
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_member_knows_the_term_of_a_snapshot_also_after_a_restart() {
    let mut cluster =
        Cluster::start_with(&["--snapshot-count=10", "--log-retention-bytes=1"]).await;
    cluster.settled().await;
    cluster.make_leader(0).await;
    cluster.nodes[0].kill();
    let leader = cluster.leader_among(&[1, 2]).await;
    let left_at = cluster.inspect(leader).await.last;
    while cluster.inspect(1).await.base.min(cluster.inspect(2).await.base) <= left_at {
        cluster.client(leader).put_with_retry("ballast", vec![7; 1 << 20]).await;
    }
    let term = term_of(&read_local(&cluster.client(leader), "key").await.expect("an answer"));

    // No entry follows the snapshot, unless there is another election.
    cluster.nodes[0].start();
    let answer =
        until("it serves", async || read_local(&cluster.client(0), "key").await.ok()).await;
    assert!(term_of(&answer) >= term, "{answer:?} has a term before {term}");

    cluster.kill_all();
    cluster.nodes[0].start();
    let status = until("it answers", async || cluster.client(0).status().await.ok()).await;
    assert!((term..=status.raft_term).contains(&status.header.expect("a header").raft_term));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_restarted_member_serves_only_operators_until_it_has_caught_up() {
    let mut cluster = Cluster::start().await;
    cluster.client(0).put_with_retry("key", "old").await;
    cluster.nodes[0].stop();
    cluster.leader_among(&[1, 2]).await;
    cluster.client(1).put_with_retry("key", "new").await;
    cluster.kill_all();
    cluster.nodes[0].start();

    let mut client = cluster.client(0);
    assert_eq!(until("it answers", async || client.status().await.ok()).await.leader, 0);
    let port = cluster.nodes[0].serve.client_port;
    assert_eq!(web::post(port, "/v3/cluster/member/list", "{}").expect("an answer").0, 200);
    client.0.hash_kv(0).await.expect("a hash");
    assert_eq!(web::get(port, "/livez").expect("a page").0, 200);
    let backup = cluster.dir().join("backup").display().to_string();
    let endpoint = format!("--endpoints={}", cluster.endpoint(0));
    let saved = kontiki(&["snapshot", "save", &backup, &endpoint]);
    assert_eq!(saved.code, Some(0), "{}", saved.stderr);

    let impatient = cluster.client(0).within(Duration::from_millis(500));
    read_local(&impatient, "key").await.expect_err("the member has not caught up");
    // A waiting client leaves a node that does not answer this.
    let channel = Endpoint::from_shared(format!("http://127.0.0.1:{port}")).expect("a URL");
    let mut health = HealthClient::new(channel.connect_lazy());
    health.check(HealthCheckRequest::default()).await.expect("the node is alive");

    cluster.nodes[1].start();
    let first = until("it serves", async || read_local(&client, "key").await.ok()).await;
    assert_eq!(first.kvs[0].value, "new");
}
