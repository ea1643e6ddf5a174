//! Watches that survive the failure of a member. A [`Watcher`] returns every event once and in
//! order, or an error that tells which events are missing.
//!
//! A task reads the stream of each watch into a buffer, because unread events would stay in the connection
//! that all calls share. If the buffer stays full, the task cancels the watch on the server, and resumes it
//! when the caller has caught up. So a slow watch delays only itself.

mod source;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use crate::client::Client;
use crate::error::{ClientError, ErrorStatus};
use crate::proto::etcdserverpb::WatchCreateRequest;
use crate::proto::mvccpb::Event;
use source::Source;

/// The size of the unread events of one watch. One further response may wait beside them.
const BUFFER_BYTES_MAX: u32 = 2 << 20;
/// The time for which a watch with a full buffer stays open.
const PATIENCE: Duration = Duration::from_millis(100);

/// The events of one watch response, or a progress notification.
#[derive(Clone, Debug, PartialEq)]
pub struct Changes {
    /// The revision of the store when the response was sent.
    pub revision: i64,
    /// Events in the order of their revisions. A revision is never split over two responses.
    ///
    /// Empty for a progress notification. With `progress_notify`, it guarantees that all events up
    /// to `revision` were returned.
    pub events: Vec<Event>,
}

/// The reason why a watch has ended.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WatchError {
    /// Some events were compacted before they could be read. Read the keys, and watch again from
    /// the revision of that response plus one.
    #[error("events up to revision {revision} are compacted: read the keys, then watch again")]
    Compacted {
        /// The revision up to which history was compacted.
        revision: i64,
    },
    /// The server cancelled the watch.
    #[error("the watch was cancelled: {reason}")]
    Cancelled {
        /// The reason given by the server.
        reason: String,
    },
    /// The server rejected the watch.
    #[error("{0}")]
    Refused(ErrorStatus),
}

/// A watch on a key or a range. Dropping it cancels the watch on the server.
///
/// A watch that is not read keeps about 2 MiB of events, and fetches later ones from the history of the
/// store when it is read again. It delays no other call.
#[derive(Debug)]
pub struct Watcher {
    buffer: mpsc::UnboundedReceiver<Result<Buffered, WatchError>>,
    next_revision: i64,
    end: Option<WatchError>,
}

/// Changes that the caller has not read yet.
#[derive(Debug)]
struct Buffered {
    changes: Changes,
    /// The first revision that follows these changes.
    next_revision: i64,
    _room: OwnedSemaphorePermit,
}

impl Client {
    /// Watches keys from the start revision of the request. Without one, the watch reports all
    /// writes that begin after this method returns. `watch_id` is ignored: each watch has its own
    /// stream.
    ///
    /// # Errors
    /// Fails if no endpoint with a leader answers in time or the server rejects the request.
    pub async fn watch(&self, request: WatchCreateRequest) -> Result<Watcher, ClientError> {
        let source = Source::open(self.clone(), request).await?;
        let next_revision = source.next_revision();
        let (sender, buffer) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                end = fill(source, &sender) => drop(sender.send(Err(end))),
            }
        });
        Ok(Watcher { buffer, next_revision, end: None })
    }
}

impl Watcher {
    /// Returns the next events or progress notification. Waits while there are none and while no
    /// member is reachable. Cancel safe: no event is lost if the future is dropped.
    ///
    /// # Errors
    /// Fails when the watch has ended. Every further call returns the same error.
    pub async fn next(&mut self) -> Result<Changes, WatchError> {
        if let Some(end) = &self.end {
            return Err(end.clone());
        }
        let stopped =
            || Err(WatchError::Cancelled { reason: "its runtime has stopped".to_owned() });
        let buffered = self.buffer.recv().await.unwrap_or_else(stopped);
        let buffered = buffered.inspect_err(|end| self.end = Some(end.clone()))?;
        self.next_revision = buffered.next_revision;
        Ok(buffered.changes)
    }

    /// Returns the first revision whose events were not all returned yet.
    pub fn next_revision(&self) -> i64 {
        self.next_revision
    }
}

/// Moves changes into the buffer until the watch ends.
async fn fill(
    mut source: Source,
    buffer: &mpsc::UnboundedSender<Result<Buffered, WatchError>>,
) -> WatchError {
    let room = Arc::new(Semaphore::new(BUFFER_BYTES_MAX as usize));
    loop {
        let changes = match source.next().await {
            Ok(changes) => changes,
            Err(end) => return end,
        };
        let bytes = size(&changes);
        // A caller that keeps up frees the room as soon as it runs.
        let mut acquiring = pin!(Arc::clone(&room).acquire_many_owned(bytes));
        let permit = match timeout(PATIENCE, acquiring.as_mut()).await {
            Ok(permit) => permit,
            Err(_) => {
                source.pause().await;
                acquiring.await
            }
        };
        let _room = permit.expect("the semaphore is never closed");
        // Ignore the error: the watcher was dropped, which ends this task.
        let _ = buffer.send(Ok(Buffered { changes, next_revision: source.next_revision(), _room }));
    }
}

/// Returns the room that changes take in the buffer.
fn size(changes: &Changes) -> u32 {
    let events = changes.events.iter().map(|event| size_of::<Event>() + event.encoded_len());
    let bytes = size_of::<Buffered>() + events.sum::<usize>();
    bytes.min(BUFFER_BYTES_MAX as usize) as u32
}
