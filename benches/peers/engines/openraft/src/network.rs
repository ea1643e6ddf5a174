//! The transport: TCP with [frames](crate::wire).
//!
//! Each client keeps one connection for its appends, and sends them without waiting for replies. The
//! replies return in the same order. Votes and snapshots are rare, so each gets a new connection.
//! Calls have no timeouts, because a loopback connection breaks when its peer ends.

use std::io;
use std::pin::pin;

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::machine::Snapshot;
use crate::wire::{FrameReader, FrameWriter, split};
use crate::{Raft, Types};

/// The most frames in one write.
const FRAMES_MAX: usize = 64;

pub type Reply<T> = Result<T, RPCError<Types>>;

pub fn unreachable(error: impl std::error::Error + 'static) -> RPCError<Types> {
    Unreachable::new(&error).into()
}

/// The first frame of a connection.
#[derive(Serialize, Deserialize)]
enum Opening {
    Appends,
    Vote(VoteRequest<Types>),
    Snapshot { vote: VoteOf<Types>, meta: SnapshotMetaOf<Types>, state: Bytes },
}

/// Answers the other nodes.
pub async fn serve(listener: TcpListener, raft: Raft) {
    loop {
        let (stream, _) = listener.accept().await.expect("the process has free descriptors");
        // Ignore the result: the client sees its connection close, and retries.
        tokio::spawn(answer(stream, raft.clone()));
    }
}

async fn answer(stream: TcpStream, raft: Raft) -> io::Result<()> {
    let (mut reader, mut writer) = split(stream)?;
    match reader.read().await? {
        Opening::Vote(request) => {
            writer.write([raft.vote(request).await.map_err(io::Error::other)?]).await
        }
        Opening::Snapshot { vote, meta, state } => {
            let response = raft.install_full_snapshot(vote, Snapshot { meta, snapshot: state });
            writer.write([response.await.map_err(io::Error::other)?]).await
        }
        Opening::Appends => {
            let requests = stream::unfold(reader, |mut reader| async {
                Some((reader.read().await.ok()?, reader))
            });
            let mut results = pin!(raft.stream_append(requests).ready_chunks(FRAMES_MAX));
            while let Some(ready) = results.next().await {
                let mut replies = Vec::<StreamAppendResult<Types>>::new();
                for result in ready {
                    replies.push(result.map_err(io::Error::other)?.map_err(Into::into));
                }
                writer.write(replies).await?;
            }
            Ok(())
        }
    }
}

pub struct Network {
    pub addresses: Vec<String>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, (): &()) -> Client {
        Client { address: self.addresses[target as usize - 1].clone(), calls: None }
    }
}

pub struct Client {
    address: String,
    /// The queue of the task that owns the connection for appends.
    calls: Option<UnboundedSender<Call>>,
}

/// One call of `stream_append`.
struct Call {
    requests: BoxStream<'static, AppendEntriesRequest<Types>>,
    replies: ReplySender,
}

type ReplySender = UnboundedSender<Reply<AppendResult<Types>>>;

impl Client {
    async fn open(&self, opening: Opening) -> io::Result<(FrameReader, FrameWriter)> {
        let (reader, mut writer) = split(TcpStream::connect(&self.address).await?)?;
        writer.write([opening]).await?;
        Ok((reader, writer))
    }

    async fn ask<T: DeserializeOwned>(&self, request: Opening) -> Reply<T> {
        let (mut reader, _writer) = self.open(request).await.map_err(unreachable)?;
        reader.read().await.map_err(unreachable)
    }

    /// Queues a call on the connection for appends. Connects first if there is none.
    async fn submit(&mut self, call: Call) -> io::Result<()> {
        if self.calls.as_ref().is_none_or(UnboundedSender::is_closed) {
            let (reader, writer) = self.open(Opening::Appends).await?;
            let (calls, queue) = unbounded_channel();
            let (sent, pending) = unbounded_channel();
            tokio::spawn(try_join(send(writer, queue, sent), receive(reader, pending)));
            self.calls = Some(calls);
        }
        let queued = self.calls.as_ref().and_then(|calls| calls.send(call).ok());
        queued.ok_or(io::ErrorKind::BrokenPipe.into())
    }
}

/// Writes the requests of each call. For each request, passes the destination of its reply to `sent`.
async fn send(
    mut writer: FrameWriter,
    mut calls: UnboundedReceiver<Call>,
    sent: UnboundedSender<ReplySender>,
) -> io::Result<()> {
    while let Some(Call { requests, replies }) = calls.recv().await {
        // A call that is dropped ends between two frames, so the next call can use the connection.
        let mut requests = pin!(requests.take_until(replies.closed()));
        while let Some(request) = requests.next().await {
            sent.send(replies.clone()).map_err(|_| io::ErrorKind::BrokenPipe)?;
            writer.write([request]).await?;
        }
    }
    Ok(())
}

/// Reads the reply to each request. Fails at a rejection, after which the follower reads no more.
async fn receive(
    mut reader: FrameReader,
    mut pending: UnboundedReceiver<ReplySender>,
) -> io::Result<()> {
    while let Some(replies) = pending.recv().await {
        let reply = reader.read::<StreamAppendResult<Types>>().await;
        let is_accepted = matches!(reply, Ok(Ok(_)));
        // Ignore the error: openraft has dropped the call.
        let _ = replies.send(reply.map(|result| result.map_err(Into::into)).map_err(unreachable));
        if !is_accepted {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
    }
    Ok(())
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Reply<AppendResult<Types>> {
        let reply = self.stream_append(stream::iter([request]), option).await?.next().await;
        reply.unwrap_or_else(|| Err(unreachable(io::Error::from(io::ErrorKind::BrokenPipe))))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Reply<BoxStream<'s, Reply<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let (replies, mut received) = unbounded_channel();
        let call = Call { requests: requests.boxed(), replies };
        Box::pin(async move {
            self.submit(call).await.map_err(unreachable)?;
            let replies = stream::poll_fn(move |context| received.poll_recv(context));
            let replies = replies.inspect(move |reply| {
                // The connection is closing, so the next call must not be queued on it.
                if !matches!(reply, Ok(Ok(_))) {
                    self.calls = None;
                }
            });
            Ok(replies.boxed())
        })
    }

    async fn vote(&mut self, vote: VoteRequest<Types>, _: RPCOption) -> Reply<VoteResponse<Types>> {
        self.ask(Opening::Vote(vote)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        Snapshot { meta, snapshot }: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.ask(Opening::Snapshot { vote, meta, state: snapshot }).await?)
    }
}
