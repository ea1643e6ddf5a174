//! A `Node` answers the queries that a `Remote` does.

use std::time::Duration;

use kontiki::{App, Context, Node, Queries, Query, QueryError};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

#[derive(Default, Serialize, Deserialize)]
struct Sum(u64);

const TIMES: Query<Sum, u64, u64> = Query::new("times", |sum, factor| sum.0 * factor);
const SHARE: Query<Sum, u64, u64> = Query::new("share", |sum, count| sum.0 / count);
const UNLISTED: Query<Sum, (), u64> = Query::new("unlisted", |sum, ()| sum.0);
const ABOVE: Query<Sum, u64, u64> =
    Query::waiting("above", |sum, limit| (sum.0 > limit).then_some(sum.0));

impl App for Sum {
    type Command = u64;
    type Response = ();
    const QUERIES: Queries<Self> = &[&TIMES, &SHARE, &ABOVE];

    fn apply(&mut self, _: &Context, number: u64) {
        self.0 += number;
    }
}

#[tokio::test]
async fn a_node_answers_waits_and_refuses_like_a_remote() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::builder(1).data_dir(dir.path()).start(Sum::default()).await.expect("starts");
    node.execute(7).await.expect("executed");
    assert_eq!(node.query(TIMES, 3).await, Ok(21));
    assert!(matches!(node.query(SHARE, 0).await, Err(QueryError::Refused { .. })));
    assert!(matches!(node.query(UNLISTED, ()).await, Err(QueryError::Refused { .. })));

    let mut waiting = Box::pin(node.query(ABOVE, 7));
    timeout(Duration::from_millis(50), &mut waiting).await.expect_err("there is no answer yet");
    node.execute(1).await.expect("executed");
    assert_eq!(waiting.await, Ok(8));

    let (waited, _) = tokio::join!(node.query(ABOVE, 100), node.shutdown());
    assert_eq!(waited, Err(QueryError::Stopped));
    assert_eq!(node.query(TIMES, 3).await, Err(QueryError::Stopped));
}
