//! Damage to the files of stopped nodes. The other members repair it, or the cluster stops if
//! acknowledged writes may be lost.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kontiki::kontiki_storage::{Options, StateKept, Wal};

use crate::files::{change, segment};
use crate::kit::{Cluster, ELECTION_MS, Load, Node, until};

const WRITERS: usize = 3;
const SECTOR: usize = 512;

/// A node that was killed during a compaction leaves segments that its next start removes unread.
fn first_live_segment(raft: &Path) -> PathBuf {
    let dir = tempfile::tempdir().expect("a directory");
    let copy = dir.path().join("raft");
    assert!(Command::new("cp").arg("-R").args([raft, &copy]).status().expect("runs").success());
    let options = Options { state_kept: StateKept::Elsewhere, ..Options::default() };
    let identity = Wal::identity_in(&copy, &options).expect("readable").expect("a log");
    drop(Wal::open(&copy, identity.owner(), &options).expect("opens"));
    raft.join(segment(&copy).file_name().expect("a name"))
}

/// Flips a bit in the middle of the log.
pub(crate) fn damage_log(node: &Node) {
    change(&first_live_segment(&node.serve.data_dir.join("raft")), |bytes| {
        let end = bytes.iter().rposition(|byte| *byte != 0).expect("the log is not empty");
        // Spare the first sectors, which identify the file.
        let middle = (end / 2).max(2 * SECTOR) / SECTOR * SECTOR;
        let at = (middle..).find(|at| bytes[*at] != 0).expect("a byte that is not zero");
        bytes[at] ^= 1;
    });
}

/// Flips a bit in the log of a follower, and then of the leader. The node reports the damage, and
/// the other members repair it. Then removes the store of a follower whose log no longer starts at
/// the beginning: the node receives the state from the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn other_members_repair_a_damaged_node() {
    let flags = ["--snapshot-count=100", "--log-retention-bytes=5000"];
    let mut cluster = Cluster::start_with(&flags).await;
    let load = Load::of_size("load", &cluster.endpoints(), WRITERS, 32 << 10);
    for what in [Damage::FollowersLog, Damage::LeadersLog, Damage::Store] {
        load.wait_for_writes(300).await;
        let leader = cluster.leader().await;
        let victim = if what == Damage::LeadersLog { leader } else { (leader + 1) % 3 };
        if what == Damage::Store {
            cluster.until(victim, "the log has been compacted", |it| it.base > 0).await;
        }
        let node = &mut cluster.nodes[victim];
        node.kill();
        let before = node.log().len();
        if what == Damage::Store {
            std::fs::remove_dir_all(node.serve.data_dir.join("store")).expect("removed");
        } else {
            damage_log(node);
        }
        node.start();
        cluster.leader().await;
        load.wait_for_writes(20).await;
        cluster.until(victim, "the log is repaired", |it| it.repair_target.is_none()).await;
        let message = cluster.nodes[victim].log().split_off(before);
        assert!(message.contains("is damaged at byte"), "{what:?}: {message}");
        let is_rebuilt = message.contains("rebuilding the store");
        assert_eq!(is_rebuilt, what == Damage::Store, "{what:?}: {message}");
    }
    let acknowledged = load.stop().await;
    cluster.assert_stored(&acknowledged).await;
    // All nodes keep the data after a restart.
    cluster.kill_all();
    cluster.start_all();
    cluster.leader().await;
    cluster.assert_stored(&acknowledged).await;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Damage {
    FollowersLog,
    LeadersLog,
    Store,
}

/// ```text
/// leader    early late      is down
/// damaged   early la✗e      has acknowledged `late`, and rejects candidates without it
/// behind    early
/// ```
/// The last two are a majority that could lose `late`. They must wait for the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_damaged_node_does_not_elect_a_leader_without_acknowledged_entries() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (damaged, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    write_without(&mut cluster, leader, behind).await;
    cluster.kill_all();
    damage_log(&cluster.nodes[damaged]);

    cluster.nodes[damaged].start();
    cluster.nodes[behind].start();
    assert_no_leader(&cluster, &[damaged, behind]).await;
    let status = cluster.client(damaged).status().await.expect("a local response");
    assert!(status.errors.iter().any(|error| error.contains("the log is corrupt")), "{status:?}");

    cluster.nodes[leader].start();
    cluster.leader().await;
    let stored = cluster.client(damaged).get_with_retry("late/9").await;
    assert_eq!(stored.as_deref(), Some("value"));
    cluster.converged().await;
    // During an election, the status reports that there is no leader.
    let status = until("the node has a leader", async || {
        cluster.client(damaged).status().await.ok().filter(|status| status.leader != 0)
    })
    .await;
    assert_eq!(status.errors, Vec::<String>::new());
}

/// Both nodes with an acknowledged write are damaged, and the third never received it. No leader is
/// elected, the damaged nodes report the reason, and reads fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn damage_on_a_majority_stops_the_cluster() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let (follower, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    write_without(&mut cluster, leader, behind).await;
    cluster.kill_all();
    for at in [leader, follower] {
        damage_log(&cluster.nodes[at]);
    }
    cluster.start_all();
    assert_no_leader(&cluster, &[0, 1, 2]).await;
    for at in [leader, follower] {
        let repair_target =
            cluster.client(at).inspect().await.expect("a local response").repair_target;
        assert!(repair_target.is_some(), "the repair target is missing");
        let log = cluster.nodes[at].log();
        assert!(log.contains("is damaged at byte") && log.contains("does not campaign"), "{log}");
        let read = cluster.client(at).get("early").await;
        assert!(read.is_err(), "a read succeeded: {read:?}");
    }
}

/// Writes `early` to all nodes, and `late` without the node `behind`.
async fn write_without(cluster: &mut Cluster, leader: usize, behind: usize) {
    let mut client = cluster.client(leader);
    client.put_with_retry("early", "value").await;
    cluster.converged().await;
    cluster.nodes[behind].kill();
    for number in 0..10 {
        client.put_with_retry(&format!("late/{number}"), "value").await;
    }
}

/// Checks that no leader is elected for several election timeouts.
async fn assert_no_leader(cluster: &Cluster, among: &[usize]) {
    for at in among {
        until("the node responds", async || cluster.client(*at).inspect().await.ok()).await;
    }
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(ELECTION_MS)).await;
        for at in among {
            let inspected = cluster.client(*at).inspect().await.expect("a local response");
            assert_ne!(inspected.role, "leader", "elected without acknowledged entries");
        }
    }
}
