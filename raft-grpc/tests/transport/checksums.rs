//! Tests connections on which a bit changes, and peers of a release without checksums.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use kontiki_core::{ChangeSet, GroupId, Index, NodeId, SnapshotSource};
use kontiki_grpc::Config;
use kontiki_grpc::internal::operator::{
    self, Access, ActivateRequest, Failure, InspectRequest, NodeState, Operated, OperatorClient,
    async_trait,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::common::{Node, identity, listen};

const VERSION: u32 = 0x0102_0304;
const UNDECIDED: &str = "the leader has not answered";

/// A node that executes each activation, but does not learn the outcome.
#[derive(Default)]
struct Undecided {
    wrong_requests: AtomicUsize,
}

#[async_trait]
impl Operated for Undecided {
    async fn activate_version(&self, group: GroupId, version: u32) -> Result<(), Failure> {
        self.wrong_requests.fetch_add(usize::from((group.0, version) != (7, VERSION)), Relaxed);
        Err(Failure::Unavailable(UNDECIDED.to_owned()))
    }

    async fn inspect(&self) -> Result<NodeState, Failure> {
        Ok(NodeState::default())
    }

    async fn change_members(&self, _: ChangeSet) -> Result<Index, Failure> {
        Err(Failure::not_an_app())
    }

    async fn replace_member(&self, _: NodeId) -> Result<NodeId, Failure> {
        Err(Failure::not_an_app())
    }

    async fn transfer_leadership(&self, _: Option<NodeId>) -> Result<NodeId, Failure> {
        Err(Failure::not_an_app())
    }

    async fn catch_up(&self) -> Result<(), Failure> {
        Err(Failure::not_an_app())
    }

    async fn snapshot(&self) -> Result<Arc<dyn SnapshotSource>, Failure> {
        Err(Failure::not_an_app())
    }
}

async fn serve(operated: Arc<Undecided>) -> (Node, SocketAddr) {
    let (listener, address) = listen().await;
    let node = Node::start(identity(1), Config::default(), &[]);
    node.transport.serve_operators(Access::Anyone, operated);
    node.serve(listener);
    (node, address)
}

fn connect(address: SocketAddr) -> Channel {
    Channel::from_shared(format!("http://{address}")).expect("a URL").connect_lazy()
}

/// Copies bytes, and changes the bit with this number.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    bit: Option<usize>,
) {
    let mut buffer = [0; 1024];
    let mut offset = 0;
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if let Some(bit) = bit.filter(|bit| (offset..offset + count).contains(&(bit / 8))) {
            buffer[bit / 8 - offset] ^= 1 << (bit % 8);
        }
        offset += count;
        if to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

/// Activates a version over a connection that changes a bit of the request, or one of the response.
/// Returns `None` if the call stalls.
async fn activate(server: SocketAddr, bits: [Option<usize>; 2]) -> Option<Result<(), Status>> {
    let (listener, address) = listen().await;
    let relaying = async {
        let (mut near, _) = listener.accept().await.expect("a connection");
        let mut far = TcpStream::connect(server).await.expect("the node listens");
        near.set_nodelay(true).and(far.set_nodelay(true)).expect("TCP");
        let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.split());
        tokio::select! {
            () = copy(from_near, to_far, bits[0]) => {}
            () = copy(from_far, to_near, bits[1]) => {}
        }
        drop((near, far));
        std::future::pending().await
    };
    let mut client = operator::client(connect(address));
    let calling = client.activate_version(ActivateRequest { group: 7, version: VERSION });
    tokio::select! {
        outcome = timeout(Duration::from_secs(2), calling) => Some(outcome.ok()?.map(drop)),
        never = relaying => never,
    }
}

/// Covers the frames of HTTP/2, the path, the metadata, the lengths, the message and the status.
#[tokio::test]
async fn no_changed_bit_alters_a_request_or_lets_an_executed_one_count_as_refused() {
    const BYTES: usize = 330;
    let operated = Arc::new(Undecided::default());
    let (_node, address) = serve(Arc::clone(&operated)).await;
    let intact = activate(address, [None, None]).await.expect("an answer");
    assert_eq!(intact.expect_err("undecided").message(), UNDECIDED);

    let mut calls = JoinSet::new();
    let mut outcomes = Vec::new();
    for bit in (0..8 * BYTES).step_by(3) {
        for bits in [[Some(bit), None], [None, Some(bit)]] {
            calls.spawn(async move { (bits, activate(address, bits).await) });
        }
        while calls.len() > 40 {
            outcomes.push(calls.join_next().await.expect("a call").expect("no panic"));
        }
    }
    outcomes.extend(calls.join_all().await);
    let mut noticed = [0, 0];
    for (bits, outcome) in outcomes {
        let Some(outcome) = outcome else { continue };
        let status = outcome.expect_err("the node never reports a success");
        let is_unknown = [Code::Unavailable, Code::Unknown, Code::Internal, Code::Cancelled];
        assert!(is_unknown.contains(&status.code()), "{bits:?}: {status:?}");
        noticed[usize::from(bits[1].is_some())] +=
            usize::from(status.message().contains("damaged"));
    }
    assert_eq!(operated.wrong_requests.load(Relaxed), 0);
    assert!(noticed.iter().all(|count| *count > 50), "{noticed:?}");
}

#[tokio::test]
async fn a_caller_without_checksums_is_told_how_to_upgrade() {
    let (_node, address) = serve(Arc::default()).await;
    let channel = connect(address);
    let refused = OperatorClient::new(channel.clone()).inspect(InspectRequest {}).await;
    let status = refused.expect_err("it has no checksum");
    assert_eq!(status.code(), Code::PermissionDenied, "earlier releases show this code");
    assert!(status.message().contains("take a backup, stop all nodes"), "{status:?}");
    operator::client(channel).inspect(InspectRequest {}).await.expect("it has checksums");
}

/// Returns the refusals of a node whose peer answers each request with this status, without checksums.
async fn refusals_beside(code: Code) -> Vec<String> {
    let (listener, address) = listen().await;
    let serving = tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut connection = h2::server::handshake(socket).await.ok()?;
                loop {
                    let (_request, mut respond) = connection.accept().await?.ok()?;
                    let response = Status::new(code, "its own text").into_http::<()>();
                    if respond.send_response(response, true).is_err() {
                        return Some(());
                    }
                }
            });
        }
    });
    let node = Node::start(identity(1), Config::default(), &[(2, address)]);
    node.until(2, "failure", |peer| peer.control.last_error.is_some()).await;
    serving.abort();
    node.transport.refusals().into_iter().map(|(_, refusal)| refusal).collect()
}

#[tokio::test]
async fn an_earlier_release_is_reported_but_a_proxy_without_its_node_is_not() {
    let refusals = refusals_beside(Code::FailedPrecondition).await;
    assert!(matches!(&refusals[..], [one] if one.contains("stop all nodes")), "{refusals:?}");
    assert_eq!(refusals_beside(Code::Unavailable).await, [""; 0]);
}
