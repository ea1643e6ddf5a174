//! Chunked transfer with a sliding window, by one RPC for each chunk.
//!
//! The snapshot of a hosted group is pushed: its chunks are in the requests. The state for a
//! diverged replica is pulled: its chunks are in the replies.
//!
//! The client calls [`run`]. Its requests may overtake each other, so the server orders them with a
//! [`Sequence`]. The rules are in [`kontiki_driver::transfer`].

use std::collections::VecDeque;

use kontiki_driver::transfer::Window;
use kontiki_platform::{Boxed, JoinSet};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::sync::watch;

/// The error of a transfer that makes no progress.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Stalled {
    #[error("the peer does not answer")]
    Silent,
    #[error("the peer expects more than all chunks")]
    Unsatisfied,
}

/// The client of one transfer: it creates the requests, and handles their replies.
pub(crate) trait Chunks: Send + Sized {
    type Answer: Send + 'static;
    /// The error of the connection.
    type Error: From<Stalled> + Send + 'static;
    type End: Send;

    /// Returns the request for the chunk at `offset`, or `None` after the last one.
    fn ask(
        &mut self,
        offset: u64,
        bytes_max: usize,
    ) -> impl Future<Output = Result<Option<Asked<Self>>, Self::End>> + Send;

    /// Handles the replies in the order of the chunks, until it returns an outcome. It must return
    /// an outcome for an error.
    fn on_answer(
        &mut self,
        answer: Result<Self::Answer, Self::Error>,
    ) -> impl Future<Output = Option<Self::End>> + Send;
}

/// The RPC for one chunk.
pub(crate) struct Asked<C: Chunks> {
    pub(crate) bytes: usize,
    /// Sends the request, and waits for the reply without a timeout.
    pub(crate) answer: Boxed<'static, Result<C::Answer, C::Error>>,
}

/// Sends one request for each chunk from `offset` on, until the transfer ends or must be resumed.
pub(crate) async fn run<C: Chunks>(chunks: &mut C, mut window: Window, mut offset: u64) -> C::End {
    // Tasks measure the latency of each reply, also while this loop waits for the disk.
    let mut tasks = JoinSet::new();
    let mut in_flight = VecDeque::new();
    loop {
        while let Some(bytes_max) = window.room() {
            let Asked { bytes, answer } = match chunks.ask(offset, bytes_max).await {
                Ok(Some(asked)) => asked,
                Ok(None) => break,
                Err(end) => return end,
            };
            window.on_sent(bytes);
            offset += bytes as u64;
            let (done, answered) = oneshot::channel();
            let sent_at = Instant::now();
            tasks.spawn(async move { drop(done.send((answer.await, sent_at.elapsed()))) });
            in_flight.push_back(answered);
        }
        let answer = match in_flight.pop_front() {
            None => Err(Stalled::Unsatisfied.into()),
            Some(oldest) => match timeout(window.patience(), oldest).await {
                Ok(Ok((answer, took))) => {
                    window.on_answered(took);
                    answer
                }
                _ => Err(Stalled::Silent.into()),
            },
        };
        while tasks.try_join_next().is_some() {}
        if let Some(end) = chunks.on_answer(answer).await {
            return end;
        }
    }
}

/// The offset of the next chunk that the server handles.
#[derive(Default)]
pub(crate) struct Sequence(watch::Sender<u64>);

impl Sequence {
    /// Waits until the chunks before `offset` are handled, the sequence is dropped, or the client
    /// has timed out. The caller must still check the offset.
    pub(crate) fn turn_of(&self, offset: u64) -> impl Future<Output = ()> + use<> {
        let mut next = self.0.subscribe();
        let max_wait = Window::patience_after(Window::CHUNK_BYTES_MAX);
        async move { _ = timeout(max_wait, next.wait_for(|next| *next >= offset)).await }
    }

    pub(crate) fn offset(&self) -> u64 {
        *self.0.borrow()
    }

    pub(crate) fn advance_to(&self, offset: u64) {
        self.0.send_replace(offset);
    }
}
