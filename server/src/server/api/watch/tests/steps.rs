//! The steps that may run on a task, and those that need a blocking thread.

use super::super::hub::{RunOn, Step};
use super::super::queue::BOUNDS;
use super::{Node, put};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{RequestOp, TxnRequest};
use crate::proto::kontiki::command::Action;
use crate::store::Options;

#[test]
fn a_task_neither_waits_for_the_registry_nor_dispatches_many_matches() {
    // Without flushes, the events are in memory and the store is never locked.
    let flush_interval = std::time::Duration::from_secs(3600);
    let mut node = Node::with(&Options { flush_interval, ..Options::default() });
    let client = node.client(BOUNDS);
    (0..100).for_each(|_| node.watch(&client, "a", "z", 0));
    let on_task = |node: &Node| node.hub.dispatch_new(RunOn::Task).expect("the store works");

    node.put("a", "1");
    let held = node.hub.blocking_lock();
    assert_eq!(on_task(&node), Step::MustBlock);
    drop(held);
    assert_eq!(on_task(&node), Step::Done);

    let put = |n| RequestOp { request: Some(Request::RequestPut(put(&format!("k{n}"), ""))) };
    let success = (0..100).map(put).collect();
    node.apply(Action::Txn(TxnRequest { success, ..TxnRequest::default() }));
    assert_eq!(on_task(&node), Step::MustBlock);
}
