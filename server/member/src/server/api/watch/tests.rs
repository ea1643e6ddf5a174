//! Tests of the hub with a real store and with queues as clients, without network and time.

mod messages;
mod model;
mod permissions;
mod rules;
mod steps;

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use kontiki::machine::{Entry, Payload};
use kontiki::{Index, Term};
use tonic::Status;

use super::hub::{Hub, HubProgress, RunOn};
use super::index::Keys;
use super::message::{MessageLimits, Messages};
use super::queue::{Bounds, Next, Queue, Reply};
use super::registry::{Create, StreamSlot, WatchOptions};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, WatchResponse,
};
use crate::proto::kontiki::command::Action;
use crate::server::net::budget::Budget;
use crate::store::{Caller, Failure, Options, Store, StoreReader, encode};

/// A store with its hub.
struct Node {
    store: Store,
    reader: StoreReader,
    hub: Arc<Hub>,
    applied: u64,
    _directory: tempfile::TempDir,
}

/// A stream of a client.
struct Client {
    queue: Arc<Queue>,
    stream: StreamSlot,
}

impl Node {
    fn new() -> Self {
        Self::with(&Options {
            flush_bytes: 4 << 10,
            flush_interval: std::time::Duration::from_millis(2),
            cache_bytes: 1 << 20,
        })
    }

    fn with(options: &Options) -> Self {
        let memory = tempfile::tempdir_in("/dev/shm");
        let directory = memory.or_else(|_| tempfile::tempdir()).expect("a directory");
        let opened = Store::open(&directory.path().join("store"), options);
        let (store, reader) = opened.expect("a fresh store");
        let hub = Hub::new(reader.clone());
        Self { store, reader, hub, applied: 0, _directory: directory }
    }

    fn apply(&mut self, action: Action) {
        self.applied += 1;
        let payload = Payload::Command(encode(&Caller::Node, action));
        let entry = Entry { index: Index(self.applied), term: Term(1), payload };
        self.store.apply(&[entry], &mut Vec::new()).expect("the store works");
    }

    fn put(&mut self, key: &str, value: &str) {
        self.apply(Action::Put(put(key, value)));
    }

    fn client(&self, bounds: Bounds) -> Client {
        let queue = Arc::new(Queue::new(bounds));
        let stream = self.hub.blocking_lock().open(Arc::clone(&queue));
        Client { queue, stream }
    }

    fn watch(&self, client: &Client, key: &str, range_end: &str, start: i64) {
        self.hub.blocking_lock().create(client.stream, create(key, range_end, start));
    }

    /// Runs the hub until there is no more work.
    fn settle(&self) {
        let step = |step: fn(&Hub, RunOn) -> Result<HubProgress, Failure>| {
            step(&self.hub, RunOn::Thread).expect("the store works")
        };
        while step(Hub::dispatch_new) == HubProgress::Done
            || step(Hub::read_history) == HubProgress::Done
        {}
    }

    /// Returns the next reply, if there is one.
    fn read(&self, client: &Client) -> Option<Reply> {
        match client.queue.poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending | Poll::Ready(None | Some(Next::End(_))) => None,
            Poll::Ready(Some(Next::Reply(reply))) => Some(reply),
            Poll::Ready(Some(Next::ReplyAndRoom(reply))) => {
                self.hub.on_room(client.stream);
                Some(reply)
            }
        }
    }

    /// Converts a reply to its messages.
    fn messages(&self, reply: Reply, limits: MessageLimits) -> Result<Vec<WatchResponse>, Status> {
        let (mut all, mut rest) = (Vec::new(), Some(Messages::new(reply, None, limits)));
        while let Some(messages) = rest {
            let built = messages.next(&self.reader)?;
            all.push(built.message);
            rest = built.rest;
        }
        Ok(all)
    }

    /// Reads all replies, in the format of [`short`].
    fn replies(&self, client: &Client) -> Vec<String> {
        let mut replies = Vec::new();
        self.settle();
        while let Some(reply) = self.read(client) {
            replies.push(short(&reply));
            self.settle();
        }
        replies
    }
}

static UNLIMITED: Budget = Budget::new(usize::MAX);
const NO_LIMITS: MessageLimits = MessageLimits { bytes: usize::MAX, budget: &UNLIMITED };
const ROOMY: Bounds = Bounds { replies: 1000, bytes: 1 << 20 };

fn put(key: &str, value: &str) -> PutRequest {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    PutRequest { key, value, ..PutRequest::default() }
}

fn delete(key: &str, range_end: &str) -> DeleteRangeRequest {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    DeleteRangeRequest { key, range_end, prev_kv: false }
}

fn compact(revision: i64) -> Action {
    Action::Compact(CompactionRequest { revision, physical: false })
}

fn txn(requests: Vec<Request>) -> Action {
    let success = requests.into_iter().map(|request| RequestOp { request: Some(request) });
    Action::Txn(TxnRequest { success: success.collect(), ..TxnRequest::default() })
}

fn create(key: &str, range_end: &str, start: i64) -> Create {
    let options = WatchOptions { puts: true, deletions: true, ..WatchOptions::default() };
    let keys = Keys::new(key.as_bytes(), range_end.as_bytes());
    Create { keys, watch_id: 0, start, options, caller: Caller::Anonymous }
}

/// Formats a reply, such as `0@5 created` or `0@7 6a=1 7b`: the watch, the revision in the header,
/// and the content.
fn short(reply: &Reply) -> String {
    use super::queue::Content;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let what = match &reply.content {
        Content::Created => "created".to_owned(),
        Content::Refused(reason) => (*reason).to_owned(),
        Content::Denied(_, error) => error.to_string(),
        Content::Canceled => "canceled".to_owned(),
        Content::Compacted(revision) => format!("compacted {revision}"),
        Content::Progress => "progress".to_owned(),
        Content::Events(changes, _) => {
            let event = |it: &Arc<super::queue::Change>| {
                let kv = it.event.kv.as_ref().expect("an event has a key");
                let value =
                    if kv.version == 0 { String::new() } else { format!("={}", text(&kv.value)) };
                format!("{}{}{value}", kv.mod_revision, text(&kv.key))
            };
            changes.iter().map(event).collect::<Vec<_>>().join(" ")
        }
    };
    format!("{}@{} {what}", reply.watch_id, reply.revision)
}
