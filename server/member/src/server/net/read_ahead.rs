//! Takes the requests of an HTTP/2 stream from the library before its service asks for them.
//!
//! A large request needs a large [window](super::limits::STREAM_WINDOW), and the library has one
//! size for all streams. But it closes a connection on which about 10,000 small frames wait, and a
//! large window allows a client that many renewals of leases at once. So a task moves the frames
//! into a compact backlog. While that is full, they stay in the library, within the window.

use std::collections::VecDeque;
use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;

use super::budget::{Budget, Share};
use super::limits::{BACKLOG_BYTES_MAX, BACKLOGS_BYTES_MAX};

/// The size up to which frames are joined.
const PIECE_BYTES: usize = 16 << 10;

static BACKLOGS: LazyLock<Budget> = LazyLock::new(|| Budget::new(BACKLOGS_BYTES_MAX.get()));

/// Returns a body with the same data, which is read ahead until the returned body is dropped.
pub(super) fn read_ahead(body: Body) -> Body {
    within(&BACKLOGS, body)
}

fn within(budget: &'static Budget, body: Body) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(forward(body, sender, Share::of(budget)));
    Body::new(StreamBody::new(ReceiverStream::new(receiver)))
}

async fn forward(
    mut body: Body,
    service: mpsc::Sender<Result<Frame<Bytes>, Status>>,
    mut share: Share,
) {
    let mut backlog = Backlog::default();
    let mut end = None;
    while end.is_none() || backlog.bytes > 0 {
        let has_room = share.set(backlog.bytes).is_ok() && backlog.bytes < BACKLOG_BYTES_MAX;
        tokio::select! {
            biased;
            () = service.closed() => return,
            Ok(permit) = service.reserve(), if backlog.bytes > 0 => {
                permit.send(Ok(Frame::data(backlog.pop())));
            }
            frame = body.frame(), if has_room && end.is_none() => match frame {
                // Requests have no use for trailers.
                Some(Ok(frame)) => backlog.push(&frame.into_data().unwrap_or_default()),
                Some(Err(status)) => end = Some(Err(status)),
                None => end = Some(Ok(())),
            },
        }
    }
    drop(share);
    if let Some(Err(status)) = end {
        // Ignore the error: the call has ended.
        drop(service.send(Err(status)).await);
    }
}

/// The data that the service has not taken, in pieces, so that its memory is freed as it shrinks.
#[derive(Default)]
struct Backlog {
    pieces: VecDeque<BytesMut>,
    bytes: usize,
}

impl Backlog {
    fn push(&mut self, data: &[u8]) {
        self.bytes += data.len();
        match self.pieces.back_mut() {
            Some(last) if last.len() + data.len() <= PIECE_BYTES => last.extend_from_slice(data),
            _ if data.is_empty() => {}
            _ => self.pieces.push_back(data.into()),
        }
    }

    fn pop(&mut self) -> Bytes {
        let piece = self.pieces.pop_front().unwrap_or_default();
        self.bytes -= piece.len();
        piece.freeze()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const FRAME_BYTES: usize = 1 << 10;

    /// Returns the number of bytes that are taken from a long stream while its service waits.
    async fn bytes_read_ahead(budget: &'static Budget) -> usize {
        let sent: Vec<u8> = (0..BACKLOG_BYTES_MAX + (1 << 20)).map(|at| (at % 251) as u8).collect();
        let frames: Vec<Bytes> = sent.chunks(FRAME_BYTES).map(Bytes::copy_from_slice).collect();
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&taken);
        let frames = frames.into_iter().map(move |data| {
            counted.fetch_add(data.len(), Ordering::Relaxed);
            Ok::<_, Status>(Frame::data(data))
        });
        let body = within(budget, Body::new(StreamBody::new(futures_util::stream::iter(frames))));
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        let taken = taken.load(Ordering::Relaxed);
        assert!(body.collect().await.expect("no error").to_bytes() == sent);
        taken
    }

    #[tokio::test]
    async fn reads_ahead_up_to_the_limits_of_the_stream_and_of_all_streams() {
        static LARGE: Budget = Budget::new(usize::MAX / 2);
        static SMALL: Budget = Budget::new(10 * FRAME_BYTES);
        static EXHAUSTED: Budget = Budget::new(0);
        // One frame waits in the channel, and one shows that the budget is exhausted.
        assert_eq!(bytes_read_ahead(&LARGE).await, BACKLOG_BYTES_MAX + FRAME_BYTES);
        assert_eq!(bytes_read_ahead(&SMALL).await, 12 * FRAME_BYTES);
        assert_eq!(bytes_read_ahead(&EXHAUSTED).await, 2 * FRAME_BYTES);
    }
}
