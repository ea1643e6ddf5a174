//! Members that are put back from an old copy of their directory, while another member is stale.

use std::time::Duration;

use crate::files::copy_dir;
use crate::kit::{Cluster, ELECTION_MS, until};
use crate::refusals::{assert_refused, single_node};

/// A stopped cluster. `informed` has `colour=blue`. `restored` has acknowledged that write too, but
/// has `colour=red` again, like `stale`.
struct Scene {
    cluster: Cluster,
    informed: usize,
    restored: usize,
    stale: usize,
    /// The last term of `informed`.
    last_term: u64,
}

/// The term of the write that the copy lacks.
#[derive(PartialEq)]
enum WrittenIn {
    TermOfTheCopy,
    LaterTerm,
}

impl Scene {
    async fn new(term: WrittenIn) -> Self {
        let mut cluster = Cluster::start().await;
        let informed = cluster.leader().await;
        let (restored, stale) = ((informed + 1) % 3, (informed + 2) % 3);
        cluster.client(informed).put_with_retry("colour", "red").await;
        cluster.converged().await;
        let (dir, copy) =
            (cluster.nodes[restored].serve.data_dir.clone(), cluster.dir().join("copy"));
        cluster.nodes[stale].kill();
        cluster.nodes[restored].kill();
        copy_dir(&dir, &copy);
        if term == WrittenIn::LaterTerm {
            cluster.nodes[informed].kill();
            cluster.nodes[informed].start();
        }
        cluster.nodes[restored].start();
        cluster.client(informed).put_with_retry("colour", "blue").await;
        cluster.nodes[restored].stop();
        let last_term = cluster.term(informed).await;
        cluster.nodes[informed].stop();
        std::fs::remove_dir_all(&dir).expect("removed");
        copy_dir(&copy, &dir);
        Self { cluster, informed, restored, stale, last_term }
    }

    /// Starts the stale member beside the restored one, and checks that they deny nothing.
    async fn leave_the_two_alone(&mut self) {
        self.cluster.nodes[self.stale].start();
        self.cluster.term(self.stale).await; // It serves.
        let mut client =
            self.cluster.client(self.stale).within(Duration::from_millis(6 * ELECTION_MS));
        if let Ok(colour) = client.get("colour").await {
            assert_eq!(colour.as_deref(), Some("blue"));
        }
    }

    async fn assert_nothing_is_lost(&mut self) {
        self.cluster.nodes[self.informed].start();
        for at in 0..3 {
            assert_eq!(
                self.cluster.client(at).get_with_retry("colour").await.as_deref(),
                Some("blue")
            );
        }
        self.cluster.converged().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_member_that_has_met_newer_data_elects_no_stale_member() {
    let mut scene = Scene::new(WrittenIn::LaterTerm).await;
    let Scene { informed, restored, .. } = scene;
    // Neither campaigns soon, so no leader tells the restored member of its loss.
    for at in [informed, restored] {
        scene.cluster.nodes[at].serve.extra_args.push("--election-timeout=4000".into());
        scene.cluster.nodes[at].start();
    }
    until("the restored member enters the later term", async || {
        (scene.cluster.term(restored).await == scene.last_term).then_some(())
    })
    .await;
    scene.cluster.nodes[informed].kill();
    scene.cluster.nodes[restored].stop();
    for at in [informed, restored] {
        scene.cluster.nodes[at].serve.extra_args.pop();
    }
    scene.cluster.nodes[restored].start();
    scene.leave_the_two_alone().await;
    scene.assert_nothing_is_lost().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_member_that_starts_as_restored_waits_for_all_voters_and_says_so() {
    let mut scene = Scene::new(WrittenIn::TermOfTheCopy).await;
    let restored = scene.restored;
    scene.cluster.nodes[restored].serve.extra_args.push("--restored".into());
    scene.cluster.nodes[restored].start();
    scene.leave_the_two_alone().await;
    let awaited = async |scene: &Scene| {
        let errors = scene.cluster.client(restored).status().await.ok()?.errors;
        let waiting = errors.iter().find_map(|error| error.split_once("waits for the voters "));
        Some(
            waiting
                .map_or(0, |(_, rest)| rest.split(';').next().unwrap_or(rest).split(',').count()),
        )
    };
    until("one voter is awaited", async || (awaited(&scene).await? == 1).then_some(())).await;
    let endpoint = format!("--endpoints={}", scene.cluster.endpoint(restored));
    let advice = crate::kit::kontiki(&["status", &endpoint]).stderr;
    scene.assert_nothing_is_lost().await;
    assert_eq!(awaited(&scene).await, Some(0));

    let node = &mut scene.cluster.nodes[restored];
    node.stop();
    let advice = advice.replace("=DIR", &format!("={}", node.serve.data_dir.display()));
    let preview = crate::kit::kontiki(&crate::kit::advised_commands(&advice)[0]);
    assert!(preview.stdout.contains("only member"), "{preview:?}");
}

/// The restored and the stale member form a majority before either meets the third.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow: restarts nodes several times"]
async fn a_member_stops_if_the_cluster_has_lost_its_writes() {
    // In the second case, both histories usually continue in the same term.
    for term in [WrittenIn::TermOfTheCopy, WrittenIn::LaterTerm] {
        let Scene { mut cluster, informed, restored, stale, last_term } = Scene::new(term).await;
        cluster.nodes[restored].start();
        cluster.nodes[stale].start();
        let mut client = cluster.client(stale);
        assert_eq!(client.get_with_retry("colour").await.as_deref(), Some("red"));
        client.put_with_retry("colour", "green").await;
        // The third member would depose a leader of an older term than its own.
        while cluster.term(stale).await < last_term {
            let leader = cluster.leader_among(&[restored, stale]).await;
            cluster.nodes[leader].kill();
            cluster.nodes[leader].start();
            client.put_with_retry("colour", "green").await;
        }
        cluster.nodes[informed].start();
        assert_eq!(cluster.nodes[informed].wait_for_exit(), Some(4));
        assert_refused(
            &cluster.nodes[informed].serve,
            4,
            &["entry ", "contradicts the log of leader"],
        );
        assert_eq!(client.get_with_retry("colour").await.as_deref(), Some("green"));
    }
}

#[test]
fn a_restored_member_needs_its_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut serve = single_node(&dir, "empty");
    serve.extra_args.push("--restored".into());
    assert_refused(&serve, 2, &["started as restored", "contains no log"]);
}
