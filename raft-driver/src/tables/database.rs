//! Checkpoints the states of all replicas of a process into one [`Store`], with a group commit.
//!
//! One transaction writes the changed rows of each replica, and its *head*: the applied index, the
//! sessions and the rest of its state. So the store always has a complete earlier state, from which
//! the log continues. The rows of a state are in a numbered key range, its *space*. A state from a
//! snapshot gets a new space, and counts once its head is written.
//!
//! An *image* is the encoded in-memory part of a state. The *weight* of a write is its size plus a
//! fixed overhead. A large image is saved less often: only once enough rounds have passed, or its
//! writes weigh as much. Unsaved weight causes backpressure: commands first wait for the checkpoint
//! in progress, and then write one themselves.
//!
//! The engine calls [`save`](Database::save) and [`collect`](Database::collect) on other threads.

mod copy;
mod flush;
mod head;
mod pin;
mod received;
mod store;

use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use kontiki_core::{GroupId, Index, NodeId, ReplicaId};
use parking_lot::Mutex;

use super::rows::{Base, Contents, Frozen, Rows};
use super::stream;
use crate::threshold::Threshold;
use flush::Flush;
use head::{HEADS, Head, is_received, key_of, replica_of};
pub(crate) use pin::{Pin, RowsView};
pub(crate) use received::Received;
use received::Records;
pub(crate) use store::{ALL_KEYS, Space, SpaceView};
pub use store::{Change, Direction, Store, StoreView, StoredRows};

/// The weight of writes at which a checkpoint begins at once. Beyond it there is backpressure: at
/// twice as much, commands wait for the checkpoint in progress, and at four times, they write one
/// themselves.
pub(crate) const URGENT_WEIGHT: Threshold = Threshold { usual: 16 << 20, shrunk: 128 << 10 };
/// The size of an image that may be written in every round of checkpoints. A larger one waits for
/// more rounds or more writes.
const IMAGE_BYTES_PER_ROUND: Threshold = Threshold { usual: 1 << 20, shrunk: 1 << 10 };
/// The size of the unused rows that are deleted in one transaction.
const COLLECT_BYTES: Threshold = Threshold { usual: 8 << 20, shrunk: 64 << 10 };

/// The saved states of the replicas of a process.
pub struct Database {
    shared: Arc<SharedStore>,
    state: Mutex<State>,
    /// Held while heads are written. Take it with [`Self::writer`], before the lock of any replica.
    writer: Mutex<Flush>,
    next_space: AtomicU64,
}

/// The parts of a database that its spaces need too.
struct SharedStore {
    store: Arc<dyn Store>,
    /// The spaces without references, whose rows can be deleted.
    garbage: Mutex<Vec<u64>>,
    /// The pins of each space.
    pins: Mutex<BTreeMap<u64, Vec<Weak<Pin>>>>,
    wake: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct State {
    /// Each replica that uses the store, with its head once it has one.
    heads: BTreeMap<(GroupId, NodeId), Option<Saved>>,
    received: Records,
    unsaved: BTreeMap<ReplicaId, Unsaved>,
    /// The weight of the writes since the last checkpoint began.
    weight: usize,
    is_closed: bool,
}

/// The index and the space of a head.
type Saved = (Index, Arc<Space>);

struct Unsaved {
    replica: Box<dyn Saveable>,
    weight: usize,
    rounds: usize,
}

/// A replica of any app.
pub(crate) trait Saveable: Send {
    /// Captures the state, unless it must not be saved now, or its image would be too large.
    /// `weight` is that of its unsaved writes.
    fn checkpoint(&self, weight: usize, image_bytes_max: usize) -> Option<Checkpoint>;

    fn on_saved(&self, result: Result<Index, String>);
}

pub(crate) struct Checkpoint {
    pub(crate) index: Index,
    pub(crate) image: Box<dyn Read + Send>,
    pub(crate) rows: Frozen,
}

/// A state as it was saved.
pub(crate) struct Loaded {
    pub(crate) index: Index,
    pub(crate) image: Vec<u8>,
    pub(crate) rows: Contents,
}

/// The purpose for which a state is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// The replica runs, and saves its changes.
    Replica,
    /// The changes stay in memory, and the replica may run at the same time.
    Copy,
}

/// The states to save.
#[derive(Clone, Copy, Debug)]
pub enum Saving {
    /// The states whose changes are worth the size of their image.
    Worthwhile,
    /// All states that have changed.
    All,
}

/// A checkpoint with its encoded head.
struct Prepared {
    id: ReplicaId,
    replica: Box<dyn Saveable>,
    index: Index,
    rows: Frozen,
    key: Vec<u8>,
    head: Vec<u8>,
    /// The keys of the received states that the head replaces.
    replaced: Vec<Vec<u8>>,
}

impl Database {
    /// Reads the heads. `wake` is called when there is new work, or when it becomes urgent.
    ///
    /// # Errors
    /// The store has failed.
    pub fn open(store: Arc<dyn Store>, wake: Box<dyn Fn() + Send + Sync>) -> Result<Self, String> {
        let view = store.view()?;
        let shared = Arc::new(SharedStore {
            store,
            garbage: Mutex::default(),
            pins: Mutex::default(),
            wake,
        });
        let space = |number| Arc::new(Space { number, shared: Arc::clone(&shared) });
        let mut spaces = BTreeMap::new();
        let mut next = HEADS + 1;
        while let Some(number) = view.space_from(next)? {
            spaces.insert(number, space(number));
            next = number + 1;
        }
        let mut state = State::default();
        for record in view.range(HEADS, ALL_KEYS, Direction::Ascending)? {
            let (key, row) = record?;
            let id = replica_of(&key)?;
            let (head, _) = Head::decode(&row)?;
            let held = spaces.remove(&head.space).unwrap_or_else(|| space(head.space));
            let own = state.heads.entry((id.group, id.member)).or_default();
            if is_received(&key) {
                state.received.found.entry(id).or_default().push((head.index, held));
            } else {
                *own = Some((head.index, held));
            }
            next = next.max(head.space + 1);
        }
        Ok(Self {
            shared,
            state: Mutex::new(state),
            writer: Mutex::default(),
            next_space: next.into(),
        })
    }

    /// Returns the applied index of a replica's saved state, or zero.
    pub fn saved_index(&self, id: ReplicaId) -> Index {
        self.head(id).map_or(Index::ZERO, |(index, _)| index)
    }

    /// Returns the replicas of a group that use the store.
    pub fn replicas_of(&self, group: GroupId) -> Vec<ReplicaId> {
        let state = self.state.lock();
        let later = state.heads.range((group, NodeId::new(1).expect("not zero"))..);
        let ids = later.map(|(&(group, member), _)| ReplicaId { group, member });
        ids.take_while(|id| id.group == group).collect()
    }

    /// Returns whether a state has changed since it was saved.
    pub fn has_unsaved(&self) -> bool {
        !self.state.lock().unsaved.is_empty()
    }

    /// Returns whether so much was written that saving must not wait.
    pub fn is_urgent(&self) -> bool {
        self.state.lock().weight >= URGENT_WEIGHT.get()
    }

    /// Deletes the state of a replica that no longer runs.
    ///
    /// # Errors
    /// The store has failed.
    pub fn remove(&self, id: ReplicaId) -> Result<(), String> {
        let _writer = self.writer();
        let _unsaved = self.state.lock().unsaved.remove(&id);
        self.write_without_received(id, Index(u64::MAX), Some((HEADS, &key_of(id)[..], None)))?;
        self.state.lock().heads.remove(&(id.group, id.member));
        Ok(())
    }

    /// Returns whether [`collect`](Self::collect) has work.
    pub fn has_garbage(&self) -> bool {
        !self.shared.garbage.lock().is_empty()
    }

    /// Deletes some rows of the states that were replaced or removed.
    #[doc(alias("garbage collection", "GC"))]
    pub fn collect(&self) {
        let Some(space) = self.shared.garbage.lock().pop() else { return };
        // After an error, the next start finds the space again.
        if self.shared.store.clear(space, COLLECT_BYTES.get()) == Ok(false) {
            self.shared.garbage.lock().push(space);
        }
    }

    /// Releases all replicas, and saves nothing more.
    pub fn close(&self) {
        self.abandon_flush();
        let mut state = self.state.lock();
        state.is_closed = true;
        state.unsaved.clear();
    }

    /// Returns the saved state of a replica as a snapshot, with its index.
    ///
    /// # Errors
    /// The store has failed.
    pub fn saved_snapshot(
        &self,
        id: ReplicaId,
    ) -> Result<Option<(Index, impl Read + use<>)>, String> {
        let Some(Loaded { index, image, rows: contents }) = self.load(id, Use::Copy)? else {
            return Ok(None);
        };
        let rows = Arc::new(Rows::default());
        rows.replace(contents);
        Ok(Some((index, stream::snapshot(Box::new(Cursor::new(image)), &rows))))
    }

    pub(crate) fn load(&self, id: ReplicaId, purpose: Use) -> Result<Option<Loaded>, String> {
        // A new replica would get its vote before its first checkpoint fails.
        if purpose == Use::Replica {
            self.shared.store.check()?;
        }
        // The replica of a copy may be saved at any time.
        let _writer = (purpose == Use::Copy).then(|| self.writer());
        let Some((_, space)) = self.head(id) else { return Ok(None) };
        let view = self.shared.store.view()?;
        let Some(row) = view.get(HEADS, &key_of(id))? else { return Ok(None) };
        let (head, image) = Head::decode(&row)?;
        let base = match purpose {
            Use::Replica => Base::Live(space),
            Use::Copy => Base::Pinned(Pin::new(space)),
        };
        Ok(Some(Loaded {
            index: head.index,
            image: image.to_vec(),
            rows: Contents::stored(base, head.size),
        }))
    }

    pub(crate) fn new_space(&self) -> Arc<Space> {
        let number = self.next_space.fetch_add(1, Ordering::Relaxed);
        Arc::new(Space { number, shared: Arc::clone(&self.shared) })
    }

    /// Notes that a state has changed. Blocks while too much is unsaved, so hold no replica's lock.
    pub(crate) fn on_changed(&self, id: ReplicaId, replica: Box<dyn Saveable>, weight: usize) {
        let mut state = self.state.lock();
        let was_idle = state.unsaved.is_empty();
        state.add(id, Unsaved { replica, weight, rounds: 0 });
        state.weight += weight;
        let urgency = state.weight / URGENT_WEIGHT.get();
        drop(state);
        if was_idle || urgency > 0 {
            (self.shared.wake)();
        }
        match urgency {
            0..2 => {}
            2..4 => drop(self.writer()),
            4.. => self.save(Saving::Worthwhile),
        }
    }

    fn head(&self, id: ReplicaId) -> Option<Saved> {
        self.state.lock().heads.get(&(id.group, id.member))?.clone()
    }

    /// Captures a state, or leaves it for a later round.
    fn prepare(&self, id: ReplicaId, mut unsaved: Unsaved, saving: Saving) -> Option<Prepared> {
        unsaved.rounds += 1;
        let image_bytes_max = match saving {
            Saving::Worthwhile => {
                unsaved.rounds.saturating_mul(IMAGE_BYTES_PER_ROUND.get()).max(unsaved.weight)
            }
            Saving::All => usize::MAX,
        };
        if let Some(Checkpoint { index, mut image, rows }) =
            unsaved.replica.checkpoint(unsaved.weight, image_bytes_max)
        {
            let mut head = Head { index, space: rows.space.number, size: rows.size }.encode();
            match image.read_to_end(&mut head) {
                Ok(_) => {
                    return Some(Prepared {
                        id,
                        replica: unsaved.replica,
                        index,
                        rows,
                        key: key_of(id),
                        head,
                        replaced: self.state.lock().received.keys_up_to(id, index),
                    });
                }
                Err(error) => tracing::warn!(group = %id.group, %error, "cannot save the state"),
            }
        }
        self.state.lock().add(id, unsaved);
        (self.shared.wake)();
        None
    }
}

impl State {
    fn add(&mut self, id: ReplicaId, more: Unsaved) {
        if let Some(unsaved) = self.unsaved.get_mut(&id) {
            unsaved.weight += more.weight;
            unsaved.rounds += more.rounds;
        } else if !self.is_closed {
            self.heads.entry((id.group, id.member)).or_default();
            self.unsaved.insert(id, more);
        }
    }
}

impl Prepared {
    fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        let Frozen { space, writes, .. } = &self.rows;
        let rows = writes.iter().map(|(key, row)| (space.number, &key[..], row.as_deref()));
        let replaced = self.replaced.iter().map(|key| (HEADS, &key[..], None));
        rows.chain([(HEADS, &self.key[..], Some(&self.head[..]))]).chain(replaced)
    }
}
