//! The steps that may run on a task, and those that need a blocking thread.

use super::super::hub::{HubProgress, QUICK_WATCHES_MAX, RunOn};
use super::super::queue::BOUNDS;
use super::{Node, ROOMY, create, permissions, put};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{RequestOp, TxnRequest};
use crate::proto::kontiki::command::Action;
use crate::store::Options;

/// Without flushes, the events are in memory and the store is never locked.
fn without_flushes() -> Node {
    let flush_interval = std::time::Duration::from_secs(3600);
    Node::with(&Options { flush_interval, ..Options::default() })
}

#[test]
fn a_task_neither_waits_for_the_registry_nor_dispatches_many_matches() {
    let mut node = without_flushes();
    let client = node.client(BOUNDS);
    (0..100).for_each(|_| node.watch(&client, "a", "z", 0));
    let on_task = |node: &Node| node.hub.dispatch_new(RunOn::Task).expect("the store works");

    node.put("a", "1");
    let held = node.hub.blocking_lock();
    assert_eq!(on_task(&node), HubProgress::MustBlock);
    drop(held);
    assert_eq!(on_task(&node), HubProgress::Done);

    let put = |n| RequestOp { request: Some(Request::RequestPut(put(&format!("k{n}"), ""))) };
    let success = (0..100).map(put).collect();
    node.apply(Action::Txn(TxnRequest { success, ..TxnRequest::default() }));
    assert_eq!(on_task(&node), HubProgress::MustBlock);
}

#[test]
fn a_task_does_not_check_permissions_again() {
    let mut node = without_flushes();
    node.watch(&node.client(BOUNDS), "a", "", 0);
    permissions::enable(&mut node);
    node.put("a", "1");
    let hub = &node.hub;
    assert_eq!(hub.dispatch_new(RunOn::Task).expect("the store works"), HubProgress::MustBlock);
    assert_eq!(
        hub.check_permissions(RunOn::Task).expect("the store works"),
        HubProgress::MustBlock
    );
    assert_eq!(hub.counts().watches, 1);
    hub.check_permissions(RunOn::Thread).expect("the store works");
    assert_eq!(hub.counts().watches, 0);
}

#[test]
fn a_task_neither_notifies_nor_closes_many_watches() {
    let node = without_flushes();
    let client = node.client(ROOMY);
    for _ in 0..=QUICK_WATCHES_MAX {
        let mut create = create("a", "", 0);
        create.options.progress = true;
        node.hub.blocking_lock().create(client.stream, create);
    }
    node.replies(&client);
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
    runtime.expect("a runtime").block_on(async {
        let busy = occupy_blocking_thread();
        node.hub.lock().await.notify_idle(client.stream);
        assert!(node.read(&client).is_none());
        drop(busy);
        drop(node.hub.lock().await);
        assert!(node.read(&client).is_some());

        let busy = occupy_blocking_thread();
        let before = node.hub.counts();
        node.hub.close(client.stream);
        assert_eq!(node.hub.counts(), before);
        drop(busy);
        drop(node.hub.lock().await);
        assert_eq!(node.hub.counts().watches, 0);
    });
}

/// Occupies a blocking thread until the result is dropped.
fn occupy_blocking_thread() -> std::sync::mpsc::Sender<()> {
    let (busy, released) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || released.recv());
    busy
}
