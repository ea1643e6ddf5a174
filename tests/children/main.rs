//! A service that starts other programs, or gets a signal. Until a child process has loaded its program, it holds
//! copies of all descriptors. These tests have their own process, so that they disturb no others.
#![cfg(target_os = "linux")]

use std::pin::pin;
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use futures_util::future::select;
use kontiki::{App, Builder, Context, Node, StartErrorKind};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

/// Starts a child that spends milliseconds on the search for its program.
fn start_slow_child() {
    let search = Command::new("missing").env("PATH", "/missing:".repeat(10_000)).status();
    search.expect_err("no such program");
}

/// Restarts a node without a pause, while child processes start.
async fn restart(with: impl Fn(Builder) -> Builder) {
    let (running, ended) = mpsc::channel::<()>();
    let starter = thread::spawn(move || {
        while ended.try_recv() == Err(TryRecvError::Empty) {
            start_slow_child();
        }
    });
    let dir = tempfile::tempdir().expect("a directory");
    for count in 1..=20 {
        let builder = with(Node::builder(1).data_dir(dir.path()));
        let node = builder.start(Counter::default()).await.expect("starts");
        assert_eq!(node.execute(()).await, Ok(count));
        node.shutdown().await;
    }
    // A child that outlived this process would abort with a message.
    drop(running);
    starter.join().expect("the children end");
}

#[tokio::test]
async fn a_restart_finds_its_directory_unlocked() {
    restart(|builder| builder).await;
}

#[tokio::test]
async fn a_restart_gets_its_address_back() {
    let [.., high, low] = std::process::id().to_be_bytes();
    restart(|builder| builder.listen(format!("127.77.{high}.{low}:7000"))).await;
}

#[tokio::test]
async fn a_successor_starts_when_sigterm_has_ended_the_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let start = |id| Node::builder(id).data_dir(dir.path()).start_when_ready(Counter::default);
    assert_eq!(start(0).await.expect_err("no retry can help").kind(), StartErrorKind::Settings);
    let node = start(1).await.expect("starts");
    assert_eq!(node.execute(()).await, Ok(1));

    let (mut running, mut successor) = (pin!(node.run_until_signal()), pin!(start(1)));
    let either = select(&mut running, &mut successor);
    assert!(tokio::time::timeout(Duration::from_millis(100), either).await.is_err());

    Command::new("sh").args(["-c", "kill -TERM $PPID"]).status().expect("sent");
    running.await.expect("a clean end");
    assert_eq!(successor.await.expect("starts").execute(()).await, Ok(2));
}
