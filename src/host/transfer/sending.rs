//! The sending side of InstallSnapshot: connects the [`Sender`] of a group's snapshot to the RPCs
//! and the rate limit of its host.
//!
//! The transfer begins with an offer, whose reply says at which offset to continue. The chunks
//! follow in a sliding window. The `Sender`
//! decides after each reply, and after each lost one, whether to continue, offer again or give up.

use std::error::Error;
use std::sync::Arc;

use kontiki_core::SnapshotOffer;
use kontiki_driver::host::transfers::BUSY_PAUSE;
use kontiki_driver::transfer::{
    Extent, Receipt, STALL_TIMEOUT, Sender, SenderTask, Window, checksum,
};
use kontiki_platform::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::host::cluster::{Cluster, NoReply};
use crate::host::messages::{Address, Offer, Reply, Rpc};
use crate::peers::transfer::{self, Asked, Chunks, Stalled};

/// The reason why a transfer does not advance.
#[derive(Debug, thiserror::Error)]
pub(in crate::host) enum NotSent {
    #[error("it was cancelled")]
    Cancelled,
    #[error("the peer has lost the beginning of the state")]
    Forgotten,
    #[error("the peer is receiving other snapshots")]
    Busy,
    #[error("{0}")]
    Refused(String),
    #[error("the peer replied {0:?}")]
    Unexpected(Box<Reply>),
    #[error(transparent)]
    NoReply(#[from] NoReply),
    #[error(transparent)]
    Stalled(#[from] Stalled),
    #[error(transparent)]
    Unreadable(Box<dyn Error + Send + Sync>),
}

type Replied = Result<Reply, NotSent>;

/// Returns once the snapshot is durable on the peer. Dropping the future cancels the transfer.
pub(in crate::host) async fn send_snapshot(
    cluster: &Arc<Cluster>,
    address: Address,
    sender: Sender,
) -> Result<(), NotSent> {
    let mut outgoing = Outgoing {
        cluster,
        address,
        sender,
        began: Instant::now(),
        is_read: false,
        cause: NotSent::Forgotten,
    };
    let mut step = SenderTask::Offer;
    loop {
        step = match step {
            SenderTask::End(last) => return last.map(drop).ok_or(outgoing.cause),
            SenderTask::Wait => {
                sleep(BUSY_PAUSE).await;
                SenderTask::Offer
            }
            SenderTask::Offer => {
                let replied = timeout(STALL_TIMEOUT, outgoing.offer()).await;
                outgoing
                    .on_reply(replied.unwrap_or(Err(Stalled::Silent.into())), Receipt::Refused)
                    .await
            }
            SenderTask::Continue(offset) => {
                outgoing.is_read = false;
                let window = Window::new(Window::CHUNKS_MAX);
                transfer::run(&mut outgoing, window, offset).await
            }
        };
    }
}

struct Outgoing<'a> {
    cluster: &'a Arc<Cluster>,
    address: Address,
    sender: Sender,
    began: Instant,
    /// True once the last chunk was read.
    is_read: bool,
    /// The last reason why the transfer has not advanced.
    cause: NotSent,
}

impl Outgoing<'_> {
    async fn offer(&mut self) -> Replied {
        let address = self.address;
        let host = address.to.host();
        let offer = Offer::of(self.sender.offer());
        if self.sender.extent() == Extent::Stream {
            return Ok(self.cluster.ask(host, Rpc::StreamOffer { address, offer }).await?);
        }
        Ok(self.cluster.ask(host, Rpc::Offer { address, offer }).await?)
    }

    /// Passes a reply to the sender. `refusal` is the meaning of [`Reply::Refused`].
    async fn on_reply(&mut self, replied: Replied, refusal: Receipt) -> SenderTask {
        let receipt = match replied {
            Ok(Reply::Received(bytes)) => Receipt::Received(bytes),
            Ok(Reply::Done) => Receipt::Delivered,
            Ok(Reply::Busy) => {
                self.cause = NotSent::Busy;
                Receipt::Busy
            }
            Ok(Reply::Refused(reason)) => {
                self.cause = NotSent::Refused(reason);
                refusal
            }
            Ok(other) => {
                self.cause = NotSent::Unexpected(Box::new(other));
                Receipt::Refused
            }
            Err(reason) => {
                self.cause = reason;
                sleep(self.cluster.election_timeout / 4).await;
                return self.sender.on_loss(self.began.elapsed());
            }
        };
        self.sender.on_receipt(self.began.elapsed(), receipt)
    }
}

impl Chunks for Outgoing<'_> {
    type Answer = Reply;
    type Error = NotSent;
    type End = SenderTask;

    async fn ask(
        &mut self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<Asked<Self>>, SenderTask> {
        let Some(transport) = self.cluster.transport.upgrade().filter(|_| !self.is_read) else {
            return Ok(None);
        };
        let bytes_max = transport.snapshot_chunk_bytes(bytes_max);
        drop(transport);
        let sender = self.sender.clone();
        let read = spawn_blocking(move || sender.read(offset, bytes_max)).await;
        let chunk = read.map_err(Box::from).and_then(|chunk| Ok(chunk?)).map_err(|error| {
            self.cause = NotSent::Unreadable(error);
            SenderTask::End(None)
        })?;
        let bytes = chunk.len();
        self.cluster.pace(bytes).await;
        let SnapshotOffer { transfer, len_bytes, .. } = **self.sender.offer();
        let rpc = match self.sender.extent() {
            Extent::File => {
                self.is_read = offset + bytes as u64 == len_bytes;
                Rpc::Chunk { transfer, offset, bytes: chunk }
            }
            Extent::Stream => {
                self.is_read = bytes == 0;
                Rpc::StreamChunk { transfer, offset, check: checksum(&chunk), bytes: chunk }
            }
        };
        let cluster = Arc::clone(self.cluster);
        let host = self.address.to.host();
        let answer = Box::pin(async move { Ok(cluster.ask(host, rpc).await?) });
        Ok(Some(Asked { bytes, answer }))
    }

    async fn on_answer(&mut self, replied: Replied) -> Option<SenderTask> {
        let is_whole_file = |bytes| self.sender.len_bytes().is_some_and(|len| bytes >= len);
        let replied = match replied {
            // Only the reply to a chunk proves that a file is published, so the last one may be empty.
            Ok(Reply::Received(bytes)) if is_whole_file(bytes) => Ok(Reply::Done),
            replied => replied,
        };
        Some(self.on_reply(replied, Receipt::Failed).await)
            .filter(|step| !matches!(step, SenderTask::Continue(_)))
    }
}
