//! Connects the [`Sender`] of a group's snapshot to the questions and the rate limit of its host.

use std::sync::Arc;

use kontiki_core::SnapshotOffer;
use kontiki_driver::host::transfers::BUSY_PAUSE;
use kontiki_driver::transfer::{Extent, Receipt, STALL_TIMEOUT, Sender, Step, Window, checksum};
use kontiki_platform::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::question::{Address, Question, Reply};
use super::receiving::Offer;
use super::shared::Shared;
use crate::peers::transfer::{self, Asked, Chunks, STALLED};

/// A reply, or the error of the connection.
type Replied = Result<Reply, String>;

/// Returns once the snapshot is durable on the peer. Dropping the future cancels the transfer.
pub(super) async fn send_snapshot(
    shared: &Arc<Shared>,
    address: Address,
    sender: Sender,
) -> Result<(), String> {
    let mut outgoing = Outgoing {
        shared,
        address,
        sender,
        began: Instant::now(),
        chunks_max: 1,
        is_read: false,
        obstacle: "the peer has lost the beginning of the state".to_owned(),
    };
    let mut step = Step::Offer;
    loop {
        step = match step {
            Step::End(last) => return last.map(drop).ok_or(outgoing.obstacle),
            Step::Wait => {
                sleep(BUSY_PAUSE).await;
                Step::Offer
            }
            Step::Offer => {
                let replied = timeout(STALL_TIMEOUT, outgoing.offer()).await;
                outgoing.on_reply(replied.unwrap_or(Err(STALLED.into())), Receipt::Refused).await
            }
            Step::Continue(offset) => {
                outgoing.is_read = false;
                let window = Window::new(outgoing.chunks_max);
                transfer::run(&mut outgoing, window, offset).await
            }
        };
    }
}

struct Outgoing<'a> {
    shared: &'a Arc<Shared>,
    address: Address,
    sender: Sender,
    began: Instant,
    /// The number of chunks that the peer takes at a time.
    chunks_max: usize,
    /// True once the last chunk was read.
    is_read: bool,
    /// The last reason why the transfer has not advanced.
    obstacle: String,
}

impl Outgoing<'_> {
    async fn offer(&mut self) -> Replied {
        let address = self.address;
        let host = address.to.host();
        let offer = Offer::of(self.sender.offer());
        self.chunks_max = Window::CHUNKS_MAX;
        if self.sender.extent() == Extent::Stream {
            return self.shared.ask(host, Question::StreamOffer { address, offer }).await;
        }
        let pipelined = Question::PipelinedOffer { address, offer: offer.clone() };
        match self.shared.ask(host, pipelined).await {
            // The peer may run an earlier release. Otherwise it repeats its refusal.
            Ok(Reply::Refused(_)) => {
                self.chunks_max = 1;
                self.shared.ask(host, Question::Offer { address, offer }).await
            }
            replied => replied,
        }
    }

    /// Passes a reply to the sender. `refusal` is the meaning of [`Reply::Refused`].
    async fn on_reply(&mut self, replied: Replied, refusal: Receipt) -> Step {
        let receipt = match replied {
            Ok(Reply::Received(bytes)) => Receipt::Received(bytes),
            Ok(Reply::Done) => Receipt::Delivered,
            Ok(Reply::Busy) => {
                self.obstacle = "the peer is receiving other snapshots".to_owned();
                Receipt::Busy
            }
            Ok(Reply::Refused(reason)) => {
                self.obstacle = reason;
                refusal
            }
            Ok(other) => {
                self.obstacle = format!("the peer replied {other:?}");
                Receipt::Refused
            }
            Err(reason) => {
                self.obstacle = reason;
                sleep(self.shared.election_timeout / 4).await;
                return self.sender.on_loss(self.began.elapsed());
            }
        };
        self.sender.on_receipt(self.began.elapsed(), receipt)
    }
}

impl Chunks for Outgoing<'_> {
    type Answer = Reply;
    type End = Step;

    async fn ask(&mut self, offset: u64, bytes_max: usize) -> Result<Option<Asked<Reply>>, Step> {
        let Some(transport) = self.shared.transport().upgrade().filter(|_| !self.is_read) else {
            return Ok(None);
        };
        let bytes_max = transport.snapshot_chunk_bytes(bytes_max);
        drop(transport);
        let sender = self.sender.clone();
        let read = spawn_blocking(move || sender.read(offset, bytes_max)).await;
        let chunk = read.map_err(|error| error.to_string()).flatten().map_err(|reason| {
            self.obstacle = reason;
            Step::End(None)
        })?;
        let bytes = chunk.len();
        self.shared.pace(bytes).await;
        let SnapshotOffer { transfer, len_bytes, .. } = **self.sender.offer();
        let question = match self.sender.extent() {
            Extent::File => {
                self.is_read = offset + bytes as u64 == len_bytes;
                Question::Chunk { transfer, offset, bytes: chunk }
            }
            Extent::Stream => {
                self.is_read = bytes == 0;
                Question::StreamChunk { transfer, offset, check: checksum(&chunk), bytes: chunk }
            }
        };
        let shared = Arc::clone(self.shared);
        let host = self.address.to.host();
        Ok(Some(Asked { bytes, answer: Box::pin(async move { shared.ask(host, question).await }) }))
    }

    async fn on_answer(&mut self, replied: Replied) -> Option<Step> {
        let is_whole_file = |bytes| self.sender.len_bytes().is_some_and(|len| bytes >= len);
        let replied = match replied {
            // Only the reply to a chunk proves that a file is published, so the last one may be empty.
            Ok(Reply::Received(bytes)) if is_whole_file(bytes) => Ok(Reply::Done),
            replied => replied,
        };
        Some(self.on_reply(replied, Receipt::Failed).await)
            .filter(|step| !matches!(step, Step::Continue(_)))
    }
}
