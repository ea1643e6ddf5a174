//! Tests the limits of the admin service.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Change, ChangeSet, Index, NodeId, SnapshotSource};
use kontiki_grpc::Config;
use kontiki_grpc::internal::Checked;
use kontiki_grpc::internal::operator::{
    Access, BackupRequest, Failure, NodeState, Operated, OperatorClient, async_trait,
    change_request,
};
use tokio::time::{sleep, timeout};
use tonic::Code;
use tonic::transport::Channel;

use crate::common::store::Source;
use crate::common::{Node, TIMEOUT, id, identity, listen};

/// A node whose snapshot is larger than all buffers on the way to a caller.
struct Large(Arc<Source>);

#[async_trait]
impl Operated for Large {
    async fn inspect(&self) -> Result<NodeState, Failure> {
        Ok(NodeState::default())
    }

    async fn change_members(&self, _: ChangeSet) -> Result<Index, Failure> {
        Ok(Index(1))
    }

    async fn replace_member(&self, id: NodeId) -> Result<NodeId, Failure> {
        Ok(id)
    }

    async fn transfer_leadership(&self, _: Option<NodeId>) -> Result<NodeId, Failure> {
        Ok(id(1))
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        Ok(())
    }

    async fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, Failure> {
        Ok(self.0.clone())
    }
}

/// Starts a node, and returns it with its URL.
async fn start(snapshot_stall_timeout: Duration) -> (Node, String) {
    let (listener, address) = listen().await;
    let node =
        Node::start(identity(1), Config { snapshot_stall_timeout, ..Config::default() }, &[]);
    let source =
        Source { len_bytes: u32::MAX.into(), ends_at: u32::MAX.into(), ..Source::new(9, 1) };
    node.transport.serve_operators(Access::Anyone, Arc::new(Large(Arc::new(source))));
    node.serve(listener);
    (node, format!("http://{address}"))
}

async fn connect(url: &str) -> OperatorClient<Checked<Channel>> {
    let endpoint = Channel::from_shared(url.to_owned()).expect("a URL");
    let endpoint = endpoint.initial_stream_window_size(64 << 10);
    OperatorClient::new(Checked::new(endpoint.connect().await.expect("connects")))
}

async fn until_a_backup_begins(client: &mut OperatorClient<Checked<Channel>>) {
    let retrying = async {
        while let Err(status) = client.backup(BackupRequest {}).await {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, retrying).await.expect("a backup begins");
}

#[tokio::test]
async fn a_third_backup_is_refused_until_one_has_ended() {
    let (_node, url) = start(TIMEOUT * 10).await;
    let mut client = connect(&url).await;
    let _first = client.backup(BackupRequest {}).await.expect("begins");
    let second = client.backup(BackupRequest {}).await.expect("begins");
    let third = client.backup(BackupRequest {}).await.expect_err("too many");
    assert_eq!(third.code(), Code::ResourceExhausted);
    drop(second);
    until_a_backup_begins(&mut client).await;
}

#[tokio::test]
async fn callers_that_stop_reading_do_not_block_later_backups() {
    let (_node, url) = start(Duration::from_millis(50)).await;
    let mut client = connect(&url).await;
    let _first = client.backup(BackupRequest {}).await.expect("begins");
    let _second = client.backup(BackupRequest {}).await.expect("begins");
    until_a_backup_begins(&mut client).await;
}

#[tokio::test]
async fn a_large_request_is_refused() {
    let (_node, url) = start(TIMEOUT).await;
    let mut client = connect(&url).await;
    let request = |bytes| change_request(Change::SetMetadata(id(1), "x".repeat(bytes)).into());
    client.change_members(request(10)).await.expect("accepted");
    let refused = client.change_members(request(64 << 10)).await.expect_err("too large");
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
}
