//! The space quota: a full node stops the writes of the whole cluster until an operator frees
//! space.

use std::time::Duration;

use bytes::Bytes;
use kontiki_server::proto::etcdserverpb::alarm_request::AlarmAction;
use kontiki_server::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, DeleteRangeRequest, RangeRequest,
};

use crate::kit::{Client, ClientError, Cluster, kontiki, until, with_deadline};

const QUOTA_BYTES: usize = 4 << 20;
const VALUE_BYTES: usize = 64 << 10;

/// Returns a value that cannot be compressed.
fn random_value(seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut byte = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 32) as u8
    };
    (0..VALUE_BYTES).map(|_| byte()).collect()
}

impl Client {
    async fn alarms(&mut self, action: AlarmAction, member_id: u64) -> Vec<AlarmMember> {
        let (action, alarm) = (action.into(), AlarmType::Nospace.into());
        let request = AlarmRequest { action, member_id, alarm };
        answered(async || self.0.alarm(request).await).await.expect("a valid request").alarms
    }

    async fn defragment(&mut self) {
        answered(async || self.0.defragment().await)
            .await
            .expect("defragmentation always succeeds");
    }

    /// Compacts, and retries if the outcome is unknown.
    async fn compact(&mut self, revision: i64) {
        let request = CompactionRequest { revision, physical: false };
        if let Err(status) = answered(async || self.0.compact(request).await).await {
            assert!(status.contains("has been compacted"), "{status}");
        }
    }

    /// Deletes a key, and returns the store's revision afterwards.
    async fn delete(&mut self, key: &str) -> i64 {
        let request = DeleteRangeRequest::key(key.to_owned());
        let deleted = answered(async || self.0.delete(request.clone()).await).await;
        let header = deleted.expect("a full store accepts deletions").header;
        header.expect("every response has a header").revision
    }

    /// Returns the size of the node's store in bytes.
    async fn size(&mut self) -> i64 {
        answered(async || self.0.status().await).await.expect("a local response").db_size
    }
}

/// Retries until there is an answer, because a busy machine may cause an election at any time.
async fn answered<T>(mut ask: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, String> {
    until("a response", async || match ask().await {
        Ok(answer) => Some(Ok(answer)),
        Err(ClientError::Refused(status)) => Some(Err(status.to_string())),
        Err(_) => None,
    })
    .await
}

/// Checks that a node refuses a put with etcd's code and message.
async fn assert_full(cluster: &Cluster, at: usize) {
    let put =
        until("an answer to a put", async || match cluster.client(at).put("small", "x").await {
            Ok(revision) => panic!("node {at} accepted a put at revision {revision}"),
            Err(ClientError::Refused(status)) => Some(status),
            Err(_) => None,
        });
    let status = put.await;
    assert_eq!(status.code(), tonic::Code::ResourceExhausted, "{status}");
    assert_eq!(status.message(), "etcdserver: mvcc: database space exceeded");
}

/// Waits until all nodes report the alarm in their status.
async fn assert_all_report_alarm(cluster: &Cluster) {
    for at in 0..3 {
        until("a node knows of the alarm", async || {
            let errors = cluster.client(at).status().await.ok()?.errors;
            errors.iter().any(|error| error.contains("alarm:NOSPACE")).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: fills a store"]
async fn a_full_node_stops_all_writes_until_space_is_freed() {
    let quota = format!("--quota-backend-bytes={QUOTA_BYTES}");
    let mut cluster = Cluster::start_with(&[&quota]).await;
    let mut count = 0;
    let refused = loop {
        let key = format!("key {}", count % 7);
        match cluster.client(count % 3).put(&key, random_value(count as u64)).await {
            Err(ClientError::Refused(status)) => break status,
            // A write with an unknown outcome may take space too.
            Ok(_) | Err(_) => count += 1,
        }
        assert!(count < 4 * QUOTA_BYTES / VALUE_BYTES, "the quota is never reached");
    };
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
    assert!(count > QUOTA_BYTES / VALUE_BYTES / 2, "full after {count} puts");
    assert_all_report_alarm(&cluster).await;
    for at in 0..3 {
        assert_full(&cluster, at).await;
        assert!(cluster.client(at).get_with_retry("key 1").await.is_some());
    }
    cluster.same_hash().await;

    // The alarm survives a restart. Disarmed before there is space, it is raised again.
    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
    assert_all_report_alarm(&cluster).await;
    assert_full(&cluster, 2).await;
    disarm(&cluster).await;
    until("the alarm is raised again", async || {
        let put = cluster.client(0).put("key 0", random_value(1000)).await;
        matches!(put, Err(ClientError::Refused(_))).then_some(())
    })
    .await;
    assert_all_report_alarm(&cluster).await;

    let revision = cluster.client(1).delete("key 2").await;
    make_space(&cluster, revision).await;
    assert_full(&cluster, 0).await;
    disarm(&cluster).await;
    for at in 0..3 {
        cluster.client(at).put_with_retry("key 0", random_value(at as u64)).await;
    }
    assert_eq!(cluster.client(0).get_with_retry("key 2").await, None);
    cluster.same_hash().await;
    cluster.converged().await;
}

/// Compacts once and then defragments every node, as operators do. One of the nodes has not applied
/// the compaction when it is called.
async fn make_space(cluster: &Cluster, revision: i64) {
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let mut client = cluster.client(behind);
    let before = client.size().await;
    cluster.nodes[behind].pause();
    cluster.client(leader).compact(revision).await;
    let mut asked = std::pin::pin!(async {
        client.defragment().await;
        client.size().await
    });
    let early = tokio::time::timeout(Duration::from_millis(200), &mut asked).await;
    assert!(early.is_err(), "a paused node has answered: {early:?}");
    cluster.nodes[behind].resume();
    let after = with_deadline("a node defragments", asked).await;
    assert!(after < before / 2, "it went from {before} to {after} bytes");
    for at in [leader, (leader + 2) % 3] {
        cluster.client(at).defragment().await;
        let after = cluster.client(at).size().await;
        assert!(after < before / 2, "node {at} went from {before} to {after} bytes");
    }
}

/// Disarms all alarms, as `etcdctl alarm disarm` does.
async fn disarm(cluster: &Cluster) {
    let alarms = cluster.client(0).alarms(AlarmAction::Get, 0).await;
    assert!(!alarms.is_empty(), "there is one");
    for alarm in alarms {
        cluster.client(1).alarms(AlarmAction::Deactivate, alarm.member_id).await;
    }
    assert_eq!(cluster.client(2).alarms(AlarmAction::Get, 0).await, []);
}

/// Operators need both for the last node of a lost cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: waits for elections and timeouts"]
async fn a_node_without_a_quorum_can_be_defragmented_and_backed_up() {
    let mut cluster = Cluster::start().await;
    cluster.client(0).put_with_retry("key", "value").await;
    cluster.converged().await;
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    cluster.client(0).defragment().await;
    let file = cluster.dir().join("backup").display().to_string();
    let endpoint = format!("--endpoints={}", cluster.endpoint(0));
    kontiki(&["snapshot", "save", &file, &endpoint]).succeeded();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn compacts_old_revisions_automatically() {
    let cluster = Cluster::start_with(&["--auto-compaction-retention=1s"]).await;
    let first = cluster.client(0).put_with_retry("key", "old").await;
    let newer = cluster.client(0).put_with_retry("key", "new").await;
    for at in 0..3 {
        until("an old revision is compacted", async || {
            // Compaction by age needs new revisions.
            cluster.client(at).put("clock", "ticks").await.ok()?;
            let request = RangeRequest {
                key: Bytes::from_static(b"key"),
                revision: first,
                serializable: true,
                ..RangeRequest::default()
            };
            match cluster.client(at).0.range(request).await {
                Err(ClientError::Refused(status)) => {
                    let expected = "etcdserver: mvcc: required revision has been compacted";
                    (status.message() == expected).then_some(())
                }
                _ => None,
            }
        })
        .await;
    }
    assert!(newer > first);
    assert_eq!(cluster.client(1).get_with_retry("key").await.as_deref(), Some("new"));
}
