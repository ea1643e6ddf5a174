//! The gathering of callers in a group of a host, in virtual time.

use std::sync::RwLock;
use std::time::Duration;

use kontiki::{App, Context, GroupId};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{advance, sleep};

use super::{Root, stop};
use crate::kit::site::Site;

/// Commands wait while this is locked.
static GATE: RwLock<()> = RwLock::new(());

#[derive(Serialize, Deserialize)]
struct Gated;

impl App for Gated {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        drop(GATE.read());
    }
}

/// Lets the engine take its turns, without advancing the time.
async fn settle() {
    for _ in 0..100 {
        yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
#[allow(clippy::await_holding_lock)]
async fn a_command_waits_behind_a_crowd_but_only_briefly() {
    let site = Site::new(1);
    let host = site.founder(1).start_host(Root, |group| group.start(Gated)).await.expect("starts");
    host.create(GroupId(7), [1], "").await.expect("created");
    let node = host.open::<Gated>(GroupId(7)).await.expect("opens");
    node.execute(()).await.expect("the session is open");
    sleep(Duration::from_secs(5)).await; // The last check ends.

    let (closed, last) = (GATE.write(), node.status().last.0);
    let mut calls = JoinSet::new();
    let mut call = || {
        let node = node.clone();
        calls.spawn(async move { node.execute(()).await });
    };
    (0..8).for_each(|_| call());
    while node.status().committed.0 < last + 8 {
        yield_now().await;
    }
    call();
    let mut appended = Vec::new();
    for millis in [0, 1, 2] {
        advance(Duration::from_millis(millis)).await;
        settle().await;
        appended.push(node.status().last.0 - last);
    }
    drop(closed);
    assert_eq!(appended, [8, 8, 9], "at once, after 1 ms and after 3 ms");
    assert_eq!(calls.join_all().await, vec![Ok(()); 9]);
    stop([host]).await;
}
