//! Watches inside the server, without a client.

use std::future::poll_fn;
use std::sync::Arc;

use tonic::Status;

use super::hub::Hub;
use super::index::Keys;
use super::queue::{BOUNDS, Change, Content, Next, Queue};
use super::registry::{Create, StreamSlot, WatchOptions};
use crate::proto::mvccpb::Event;
use crate::server::node::backend::stopped;
use crate::store::Caller;

/// Watches keys until it is dropped.
pub(crate) struct InternalWatch {
    hub: Arc<Hub>,
    caller: Caller,
    queue: Arc<Queue>,
    stream: StreamSlot,
}

/// An update from a watch.
#[derive(Debug)]
pub(crate) enum Update {
    /// The events of one or more revisions.
    Events(Vec<Event>),
    /// Events were lost to a compaction. Read the current state.
    Lost,
}

impl InternalWatch {
    /// Creates a watch with the permissions of `caller`.
    pub async fn new(hub: &Arc<Hub>, caller: Caller) -> Self {
        let queue = Arc::new(Queue::new(BOUNDS));
        let stream = hub.lock().await.open(Arc::clone(&queue));
        Self { hub: Arc::clone(hub), caller, queue, stream }
    }

    /// Adds keys to watch, starting at revision `start`.
    pub async fn watch(self, key: &[u8], range_end: &[u8], start: i64) -> Self {
        let options = WatchOptions { puts: true, deletions: true, ..WatchOptions::default() };
        let (keys, caller) = (Keys::new(key, range_end), self.caller.clone());
        let create = Create { keys, watch_id: 0, start, options, caller };
        self.hub.lock().await.create(self.stream, create);
        self
    }

    /// Waits for the next update.
    ///
    /// # Errors
    ///
    /// Fails when the node stops, or when the caller may not read the keys.
    pub async fn next(&mut self) -> Result<Update, Status> {
        loop {
            let reply = match poll_fn(|context| self.queue.poll_next(context)).await {
                None => return Err(stopped()),
                Some(Next::End(status)) => return Err(status),
                Some(Next::Reply(reply)) => reply,
                Some(Next::ReplyAndRoom(reply)) => {
                    self.hub.on_room(self.stream);
                    reply
                }
            };
            match reply.content {
                Content::Events(changes, _) => {
                    let event = |change: &Arc<Change>| change.event.clone();
                    return Ok(Update::Events(changes.iter().map(event).collect()));
                }
                Content::Compacted(_) => return Ok(Update::Lost),
                Content::Denied(_, error) => return Err(error.into()),
                Content::Created | Content::Canceled | Content::Refused(_) | Content::Progress => {}
            }
        }
    }
}

impl Drop for InternalWatch {
    fn drop(&mut self) {
        self.hub.close(self.stream);
    }
}
