//! A fake server that counts requests and answers as the test tells it.

mod lease;

pub(crate) use lease::RENEWAL_DELAY;

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kontiki_client::proto::etcdserverpb::kv_server::{Kv, KvServer};
use kontiki_client::proto::etcdserverpb::lease_server::LeaseServer;
use kontiki_client::proto::etcdserverpb::watch_server::{Watch, WatchServer};
use kontiki_client::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RangeStreamResponse, TxnRequest, TxnResponse,
    WatchRequest, WatchResponse,
};
use kontiki_client::proto::mvccpb::KeyValue;
use kontiki_harness::proxy::Proxy;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Pending, StreamExt};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

/// The server's reaction to a request.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Good,
    /// Answers a read with a value of this size.
    Large(usize),
    /// Answers after this time, as if there was no leader until then.
    Late(Duration),
    Refuse(Status),
    /// Closes all connections of a proxy instead of answering.
    Disconnect(Arc<Proxy>),
    Never,
}

/// The responses of one watch stream.
pub(crate) type Script = mpsc::Receiver<Result<WatchResponse, Status>>;

/// The state of the fake server.
pub(crate) struct Fake {
    pub(crate) reads: AtomicUsize,
    pub(crate) writes: AtomicUsize,
    answer: Mutex<Answer>,
    /// The scripts of the next watch streams.
    scripts: Mutex<Vec<Script>>,
    /// The first request of each watch stream, and whether it required a leader.
    pub(crate) watches: Mutex<Vec<(WatchRequest, bool)>>,
}

impl Fake {
    /// Starts a server that runs until the test ends. Returns it with its port.
    pub(crate) async fn start(answer: Answer) -> (Arc<Self>, u16) {
        Self::start_with(answer, Server::builder()).await
    }

    /// Starts a server with these settings.
    pub(crate) async fn start_with(answer: Answer, mut settings: Server) -> (Arc<Self>, u16) {
        let fake = Arc::new(Self {
            reads: AtomicUsize::new(0),
            writes: AtomicUsize::new(0),
            answer: Mutex::new(answer),
            scripts: Mutex::default(),
            watches: Mutex::default(),
        });
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        let port = incoming.local_addr().expect("bound").port();
        let server = settings
            .add_service(KvServer::from_arc(fake.clone()))
            .add_service(LeaseServer::from_arc(fake.clone()))
            .add_service(WatchServer::from_arc(fake.clone()));
        tokio::spawn(server.serve_with_incoming(incoming));
        (fake, port)
    }

    pub(crate) fn answer(&self, answer: Answer) {
        *self.answer.lock().expect("not poisoned") = answer;
    }

    /// Accepts one more watch stream, which sends the responses passed to the returned sender.
    pub(crate) fn expect_watch(&self) -> mpsc::Sender<Result<WatchResponse, Status>> {
        let (sender, script) = mpsc::channel(16);
        self.scripts.lock().expect("not poisoned").insert(0, script);
        sender
    }

    /// Returns the number of reads and of writes received so far.
    pub(crate) fn seen(&self) -> (usize, usize) {
        (self.reads.load(Ordering::SeqCst), self.writes.load(Ordering::SeqCst))
    }

    async fn respond<T: Default>(&self, count: &AtomicUsize) -> Result<Response<T>, Status> {
        count.fetch_add(1, Ordering::SeqCst);
        let answer = self.answer.lock().expect("not poisoned").clone();
        match answer {
            Answer::Good | Answer::Large(_) => Ok(Response::new(T::default())),
            Answer::Late(delay) => {
                tokio::time::sleep(delay).await;
                Ok(Response::new(T::default()))
            }
            Answer::Refuse(status) => Err(status),
            Answer::Disconnect(proxy) => {
                proxy.disconnect();
                std::future::pending().await
            }
            Answer::Never => std::future::pending().await,
        }
    }
}

impl Kv for Fake {
    type RangeStreamStream = Pending<Result<RangeStreamResponse, Status>>;

    async fn range(&self, _: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let mut response: Response<RangeResponse> = self.respond(&self.reads).await?;
        if let Answer::Large(bytes) = *self.answer.lock().expect("not poisoned") {
            response
                .get_mut()
                .kvs
                .push(KeyValue { value: vec![0; bytes].into(), ..KeyValue::default() });
        }
        Ok(response)
    }

    async fn range_stream(
        &self,
        _: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("range streams are not faked"))
    }

    async fn put(&self, _: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        self.respond(&self.writes).await
    }

    async fn delete_range(
        &self,
        _: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        self.respond(&self.writes).await
    }

    async fn txn(&self, _: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.respond(&self.writes).await
    }

    async fn compact(
        &self,
        _: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.respond(&self.writes).await
    }
}

impl Watch for Fake {
    type WatchStream = Pin<Box<ReceiverStream<Result<WatchResponse, Status>>>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let has_leader = request.metadata().get("hasleader").is_some_and(|value| value == "true");
        let first = request.into_inner().next().await;
        let first = first.ok_or_else(|| Status::invalid_argument("no request"))??;
        self.watches.lock().expect("not poisoned").push((first, has_leader));
        let script = self.scripts.lock().expect("not poisoned").pop();
        let script = script.ok_or_else(|| Status::unavailable("etcdserver: no leader"))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(script))))
    }
}
