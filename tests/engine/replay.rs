//! A node whose log takes long to replay. Its state machine blocks, so the time is real.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use kontiki::{App, Context, ExecuteError, NotExecuted};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::kit::eventually;
use crate::kit::site::Site;

const COMMANDS: u64 = 1000;

static APPLIED: AtomicU64 = AtomicU64::new(0);

/// Is slow when it applies its commands for the second time.
#[derive(Default, Serialize, Deserialize)]
struct Slow;

impl App for Slow {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        if APPLIED.fetch_add(1, SeqCst) >= COMMANDS {
            std::thread::sleep(Duration::from_millis(30));
        }
    }
}

#[tokio::test]
async fn a_replay_shows_its_progress_and_ends_with_a_shutdown() {
    let site = Site::new(1);
    let node = site.node(1).start(Slow).await.expect("starts");
    let calls = vec![node.clone(); COMMANDS as usize].into_iter();
    let calls = calls.map(async |node| node.execute(()).await.expect("executed"));
    calls.collect::<JoinSet<_>>().join_all().await;
    node.shutdown().await;
    let committed = node.status().committed;

    let node =
        site.node(1).call_timeout(Duration::from_millis(300)).start(Slow).await.expect("starts");
    node.leader().await;
    eventually("some entries are applied", || node.status().applied.0 > 0).await;
    assert_eq!(node.status().replay_target, Some(committed));
    let refused = node.execute(()).await;
    assert!(
        matches!(refused, Err(ExecuteError::NotExecuted(NotExecuted::Behind { .. }))),
        "{refused:?}"
    );
    node.shutdown().await;
    assert!(APPLIED.load(SeqCst) < 2 * COMMANDS);
}
