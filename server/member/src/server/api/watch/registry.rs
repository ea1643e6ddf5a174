//! The streams and watches of a node, and the progress of each watch.
//!
//! The registry does no I/O. The hub passes events to it, and the registry distributes them to the
//! queues of the streams.
//!
//! ```text
//!   create ─▶ synced ── the queue is full ─────────────────────────────▶ unsynced
//!               ▲   in the index, receives new events                      │ in its stream's list,
//!               └────────── has caught up to `dispatched` ◀────────────────┘ reads from history
//! ```
//! Every event up to `dispatched` is in the queues of all synced watches that match it. A synced
//! watch ignores events before `next`. An unsynced watch has received all events before
//! `next`.

mod catch_up;
mod dispatch;
mod permissions;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use slab::Slab;
use tonic::Status;

use super::index::{Index, Keys, Slot};
use super::queue::{Change, Content, Queue, Reply};
use crate::proto::mvccpb::event::EventType;
use crate::store::{Auth, Caller};

pub(super) use catch_up::HistoryPart;

/// The number of a stream on this node.
pub(super) type StreamSlot = usize;

/// The options of a watch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WatchOptions {
    pub puts: bool,
    pub deletions: bool,
    pub previous: bool,
    pub progress: bool,
    pub fragments: bool,
}

/// A request to create a watch.
#[derive(Debug)]
pub(super) struct Create {
    /// `None` if the range is empty.
    pub keys: Option<Keys>,
    /// The requested id, or 0 to assign one.
    pub watch_id: i64,
    /// The first revision to watch, or 0 for new events only.
    pub start: i64,
    pub options: WatchOptions,
    pub caller: Caller,
}

/// A watch.
#[derive(Debug)]
pub(super) struct Watch {
    pub stream: StreamSlot,
    pub id: i64,
    pub keys: Keys,
    pub options: WatchOptions,
    pub caller: Caller,
    pub next: i64,
    /// True if the watch has received events since the last progress notification was due.
    pub had_events: bool,
    state: WatchState,
}

#[derive(Clone, Copy, Debug)]
enum WatchState {
    /// The watch is in the index at this position.
    Synced(usize),
    Unsynced,
}

impl Watch {
    /// Returns true if the watch wants this event. The key must match already.
    fn wants(&self, change: &Change) -> bool {
        let is_put = change.event.r#type == i32::from(EventType::Put);
        let kind = if is_put { self.options.puts } else { self.options.deletions };
        kind && change.revision() >= self.next
    }

    fn reply(&self, revision: i64, content: Content) -> Reply {
        Reply { watch_id: self.id, revision, content }
    }
}

/// A stream of a client.
pub(super) struct Stream {
    pub queue: Arc<Queue>,
    watches: HashMap<i64, Slot>,
    next_id: i64,
    /// The unsynced watches, with the first revision that they lack.
    unsynced: BTreeSet<(i64, Slot)>,
    /// The synced watches that start at a future revision, with that revision.
    future: BTreeSet<(i64, Slot)>,
    is_ready: bool,
    progress: Option<ProgressRequests>,
}

/// The unanswered progress requests of a stream: the revision of the store at the oldest and at the
/// newest one.
#[derive(Clone, Copy, Debug)]
struct ProgressRequests {
    oldest: i64,
    newest: i64,
}

/// The numbers of streams and watches of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WatchCounts {
    pub streams: usize,
    pub watches: usize,
    /// Watches that lack events.
    pub unsynced: usize,
}

/// All streams and watches of a node.
pub(super) struct Registry {
    streams: Slab<Stream>,
    watches: Slab<Watch>,
    index: Index,
    dispatched: i64,
    /// The streams with room for events that their watches lack. Each is listed once.
    ready: VecDeque<StreamSlot>,
    /// The streams with unanswered progress requests.
    asking: BTreeSet<StreamSlot>,
    /// The number of watches that want previous values.
    previous: usize,
    /// The users and roles that all watches comply with.
    auth: Arc<Auth>,
    /// The number of watches of each user.
    per_user: HashMap<Arc<str>, usize>,
}

impl Registry {
    pub fn new() -> Self {
        Self {
            streams: Slab::new(),
            watches: Slab::new(),
            index: Index::new(),
            dispatched: 0,
            ready: VecDeque::new(),
            asking: BTreeSet::new(),
            previous: 0,
            auth: Arc::default(),
            per_user: HashMap::new(),
        }
    }

    pub fn open(&mut self, queue: Arc<Queue>) -> StreamSlot {
        self.streams.insert(Stream {
            queue,
            watches: HashMap::new(),
            next_id: 0,
            unsynced: BTreeSet::new(),
            future: BTreeSet::new(),
            is_ready: false,
            progress: None,
        })
    }

    pub fn close(&mut self, stream: StreamSlot) {
        let watches = std::mem::take(&mut self.streams[stream].watches);
        watches.into_values().for_each(|slot| drop(self.remove(slot)));
        self.asking.remove(&stream);
        self.ready.retain(|ready| *ready != stream);
        self.streams.remove(stream);
    }

    /// Ends all streams.
    pub fn end(&self, status: &Status) {
        self.streams.iter().for_each(|(_, stream)| stream.queue.end(status.clone()));
    }

    pub fn counts(&self) -> WatchCounts {
        let unsynced = self.streams.iter().map(|(_, stream)| stream.unsynced.len()).sum();
        WatchCounts { streams: self.streams.len(), watches: self.watches.len(), unsynced }
    }

    pub fn watch_count(&self, stream: StreamSlot) -> usize {
        self.streams[stream].watches.len()
    }

    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Returns the first revision to dispatch, or `None` if there are no watches.
    pub fn next(&self) -> Option<i64> {
        (!self.is_empty()).then_some(self.dispatched + 1)
    }

    /// Adds a watch to a stream, and queues the response, whose status it returns. `revision` is the
    /// current revision of the store.
    pub fn create(&mut self, stream: StreamSlot, create: Create, revision: i64) -> Status {
        if self.is_empty() {
            self.dispatched = revision;
        }
        let Stream { queue, watches, next_id, .. } = &mut self.streams[stream];
        let refuse = |reason| {
            queue.push(Reply { watch_id: -1, revision, content: Content::Refused(reason) });
            Status::invalid_argument(reason)
        };
        if create.start < 0 {
            return refuse("etcdserver: mvcc: required revision has been compacted");
        }
        let Some(keys) = create.keys else { return refuse("mvcc: watcher range is empty") };
        let id = match create.watch_id {
            0 => {
                while watches.contains_key(next_id) {
                    *next_id += 1;
                }
                *next_id += 1;
                *next_id - 1
            }
            id if watches.contains_key(&id) => {
                return refuse("mvcc: duplicate watch ID provided on the WatchStream");
            }
            id => id,
        };
        queue.push(Reply { watch_id: id, revision, content: Content::Created });
        let next = if create.start == 0 { revision + 1 } else { create.start };
        let Create { options, caller, .. } = create;
        if let Caller::User(user) = &caller {
            *self.per_user.entry(Arc::clone(&user.name)).or_default() += 1;
        }
        let (had_events, state) = (false, WatchState::Unsynced);
        let watch = Watch { stream, id, keys, options, caller, next, had_events, state };
        let slot = self.watches.insert(watch);
        self.streams[stream].watches.insert(id, slot);
        self.previous += usize::from(options.previous);
        self.register(slot);
        Status::ok("")
    }

    /// Cancels a watch. As in etcd, there is no response for an unknown id.
    pub fn cancel(&mut self, stream: StreamSlot, id: i64, revision: i64) {
        if let Some(slot) = self.streams[stream].watches.remove(&id) {
            let watch = self.remove(slot);
            let queue = &self.streams[stream].queue;
            queue.push(watch.reply(revision, Content::Canceled));
            self.answer_progress(stream);
        }
    }

    /// Answers a progress request once every event up to `revision` is in the queue of the stream.
    pub fn request_progress(&mut self, stream: StreamSlot, revision: i64) {
        let requests = &mut self.streams[stream].progress;
        // Keep the oldest request, so that later requests do not delay its answer.
        let oldest = requests.map_or(revision, |requests| requests.oldest);
        *requests = Some(ProgressRequests { oldest, newest: revision });
        self.asking.insert(stream);
        self.answer_progress(stream);
    }

    /// Sends progress notifications to the idle watches of a stream that asked for them. A watch is
    /// idle if it has received no event since the last call.
    pub fn notify_idle(&mut self, stream: StreamSlot) {
        let revision = self.dispatched;
        let Stream { watches, queue, .. } = &self.streams[stream];
        for slot in watches.values() {
            let watch = &mut self.watches[*slot];
            if !watch.options.progress {
                continue;
            }
            let is_synced = matches!(watch.state, WatchState::Synced(_));
            if !watch.had_events && is_synced && watch.next <= revision + 1 && queue.check_room() {
                queue.push(watch.reply(revision, Content::Progress));
            }
            watch.had_events = false;
        }
    }

    /// Registers a watch as synced or unsynced, depending on its progress.
    fn register(&mut self, slot: Slot) {
        let watch = &mut self.watches[slot];
        let stream = &mut self.streams[watch.stream];
        if watch.next <= self.dispatched {
            watch.state = WatchState::Unsynced;
            stream.unsynced.insert((watch.next, slot));
            let at = watch.stream;
            return self.on_room(at);
        }
        if watch.next > self.dispatched + 1 {
            stream.future.insert((watch.next, slot));
        }
        watch.state = WatchState::Synced(self.index.add(&watch.keys, slot));
    }

    fn mark_unsynced(&mut self, slot: Slot, next: i64) {
        self.unregister(slot);
        let watch = &mut self.watches[slot];
        watch.next = next;
        let at = watch.stream;
        self.streams[at].unsynced.insert((next, slot));
        if self.streams[at].queue.check_room() {
            self.on_room(at);
        }
    }

    /// Removes a watch from the index or from the list of unsynced watches.
    fn unregister(&mut self, slot: Slot) {
        let watch = &mut self.watches[slot];
        let stream = &mut self.streams[watch.stream];
        match std::mem::replace(&mut watch.state, WatchState::Unsynced) {
            WatchState::Unsynced => {
                stream.unsynced.remove(&(watch.next, slot));
            }
            WatchState::Synced(place) => {
                stream.future.remove(&(watch.next, slot));
                if let Some(moved) = self.index.remove(&watch.keys, place) {
                    self.watches[moved].state = WatchState::Synced(place);
                }
            }
        }
    }

    fn remove(&mut self, slot: Slot) -> Watch {
        self.unregister(slot);
        let watch = self.watches.remove(slot);
        self.previous -= usize::from(watch.options.previous);
        if let Caller::User(user) = &watch.caller
            && let Entry::Occupied(mut count) = self.per_user.entry(Arc::clone(&user.name))
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
        watch
    }

    /// Advances `dispatched` to `revision`. Each synced watch must have received its events up to
    /// this revision, or have become unsynced.
    fn advance(&mut self, revision: i64) {
        self.dispatched = self.dispatched.max(revision);
        for stream in self.asking.iter().copied().collect::<Vec<_>>() {
            self.answer_progress(stream);
        }
    }

    /// Answers the progress requests of a stream if its watches have made enough progress. Must be
    /// called after every change of `dispatched` and of the watches.
    fn answer_progress(&mut self, at: StreamSlot) {
        let (stream, mut revision) = (&mut self.streams[at], self.dispatched);
        let Some(ProgressRequests { oldest, newest }) = stream.progress else { return };
        if stream.watches.is_empty() {
            // There are no more events to send, and without watches `dispatched` does not advance.
            revision = revision.max(newest);
        }
        while stream.future.first().is_some_and(|(next, _)| *next <= revision + 1) {
            stream.future.pop_first();
        }
        let is_synced = stream.unsynced.is_empty() && stream.future.is_empty();
        if !is_synced || revision < oldest {
            return;
        }
        stream.queue.push(Reply { watch_id: -1, revision, content: Content::Progress });
        stream.progress =
            (revision < newest).then_some(ProgressRequests { oldest: newest, newest });
        if stream.progress.is_none() {
            self.asking.remove(&at);
        }
    }
}
