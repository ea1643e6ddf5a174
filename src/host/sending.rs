//! Connects the [`Sender`] of a group's snapshot to the questions and the rate limit of its host.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::NodeId;
use kontiki_driver::host::transfers::BUSY_PAUSE;
use kontiki_driver::transfer::{Receipt, STALL_TIMEOUT, Sender, Step, Window};
use kontiki_platform::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::question::{Address, Question, Reply};
use super::receiving::Offer;
use super::shared::Shared;
use crate::peers::transfer::{self, Asked, Chunks};

/// A reply, or the error of the connection.
type Replied = Result<Reply, String>;

/// Returns once the snapshot is durable on the peer. Dropping the future cancels the transfer.
pub(super) async fn send_snapshot(
    shared: &Arc<Shared>,
    address: Address,
    mut sender: Sender,
) -> Result<(), String> {
    let mut step = Step::Offer;
    let mut chunks_max = 1;
    let mut obstacle = String::new();
    loop {
        let replied = match step {
            Step::End(last) => return last.map(drop).ok_or(obstacle),
            Step::Offer | Step::Wait => {
                if step == Step::Wait {
                    sleep(BUSY_PAUSE).await;
                }
                let offered = timeout(STALL_TIMEOUT, offer(shared, address, &sender)).await;
                let (replied, accepted) = offered.map_err(|_| "the peer does not answer")?;
                chunks_max = accepted;
                replied
            }
            Step::Continue(offset) => {
                let chunks =
                    Outgoing { shared, host: address.to.host(), sender: &sender, is_read: false };
                transfer::run(chunks, Window::new(chunks_max), offset).await?
            }
        };
        let is_chunk = matches!(step, Step::Continue(_));
        step = match replied {
            // Only the reply to a chunk proves a publication, so the last one may be empty.
            Ok(Reply::Received(_)) if is_chunk => sender.on_receipt(Receipt::Delivered),
            Ok(Reply::Received(bytes)) => sender.on_receipt(Receipt::Received(bytes)),
            Ok(Reply::Busy) => sender.on_receipt(Receipt::Busy),
            Ok(Reply::Refused(reason)) => {
                obstacle = reason;
                sender.on_receipt(if is_chunk { Receipt::Failed } else { Receipt::Refused })
            }
            Ok(other) => return Err(format!("the peer replied {other:?}")),
            Err(reason) => {
                obstacle = reason;
                sleep(shared.election_timeout / 4).await;
                sender.on_loss()
            }
        };
    }
}

/// Returns the reply to the offer, and the number of chunks that the peer takes at a time.
async fn offer(shared: &Shared, address: Address, sender: &Sender) -> (Replied, usize) {
    let host = address.to.host();
    let offer = Offer::of(sender.offer());
    match shared.ask(host, Question::PipelinedOffer { address, offer: offer.clone() }).await {
        // The peer may run an earlier release. Otherwise it repeats its refusal.
        Ok(Reply::Refused(_)) => (shared.ask(host, Question::Offer { address, offer }).await, 1),
        replied => (replied, Window::CHUNKS_MAX),
    }
}

struct Outgoing<'a> {
    shared: &'a Arc<Shared>,
    host: NodeId,
    sender: &'a Sender,
    /// True once the last chunk was read.
    is_read: bool,
}

impl Chunks for Outgoing<'_> {
    type Answer = Replied;
    /// The first reply that does not ask for more.
    type End = Replied;

    async fn ask(
        &mut self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<Asked<Replied>>, String> {
        if self.is_read {
            return Ok(None);
        }
        let offer = self.sender.offer();
        let len = pace(self.shared, (offer.len_bytes - offset).min(bytes_max as u64)).await;
        let sender = self.sender.clone();
        let read = spawn_blocking(move || sender.read(offset, len as usize)).await;
        let chunk = read.map_err(|error| error.to_string())??;
        let bytes = chunk.len();
        self.is_read = offset + bytes as u64 == offer.len_bytes;
        let question = Question::Chunk { transfer: offer.transfer, offset, bytes: chunk };
        let shared = Arc::clone(self.shared);
        let host = self.host;
        Ok(Some(Asked { bytes, answer: Box::pin(async move { shared.ask(host, question).await }) }))
    }

    async fn on_answer(&mut self, replied: Replied) -> Option<Replied> {
        match replied {
            Ok(Reply::Received(bytes)) if bytes < self.sender.offer().len_bytes => None,
            last => Some(last),
        }
    }
}

/// Waits until the rate limit allows some of these bytes, and returns their number. The transfers of
/// a host take turns, of at most a second.
async fn pace(shared: &Shared, bytes: u64) -> u64 {
    let Some(rate) = shared.snapshot_bytes_per_second.map(|it| it.max(1)) else { return bytes };
    let allowed = bytes.min(rate);
    let _turn = shared.pacing.lock().await;
    sleep(Duration::from_secs_f64(allowed as f64 / rate as f64)).await;
    allowed
}
