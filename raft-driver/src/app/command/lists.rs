//! The [shapes](kontiki_values::codec::shapes) that a replica shares with the callers in its process.
//!
//! A process without a replica holds no shapes, so no restore can outdate them. It sends and receives names, and
//! the replica that it calls converts both ways.
//!
//! Every call reads the lists, and they rarely change. A lock or a shared reference count would move a cache line between
//! the cores at each call, so each thread keeps a copy of the last lists that it has read.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::Prepared;
use super::response::{Response, Unchecked};
use crate::app::App;
use kontiki_values::codec::CodecError;
use kontiki_values::codec::shapes::{Shape, Shapes};

/// The last stamp that any lists have got. Zero stands for empty ones.
static LAST_STAMP: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static LAST_READ: RefCell<Option<(u64, Arc<Lists>)>> = const { RefCell::new(None) };
}

/// The shapes of the commands and the responses of one replica. Its copies share them.
#[derive(Clone, Debug, Default)]
pub struct ShapeLists(Arc<StampedLists>);

#[derive(Debug, Default)]
struct StampedLists {
    lists: Mutex<Lists>,
    /// A number that only these contents have in this process.
    stamp: AtomicU64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    /// The list of the group at the last applied entry. `None` until the group has shapes.
    pub(super) commands: Option<Shapes>,
    responses: Arc<[Shape]>,
}

impl ShapeLists {
    /// Returns an empty buffer for a command that this replica proposes.
    #[inline]
    pub fn prepare(&self) -> Prepared {
        Prepared::with_lists(Some(self.read()))
    }

    /// Works like [`Response::decode`] for a response of this replica.
    ///
    /// # Errors
    /// The bytes are not a response of this type, or the response has lost data.
    #[inline]
    pub fn response<A: App>(&self, bytes: &[u8]) -> Result<Response<A::Response>, CodecError> {
        match Unchecked::in_response(bytes) {
            Some(response) => response.decode::<A>(&self.read().responses).map(Response::Executed),
            None => Response::decode::<A>(bytes),
        }
    }

    /// Returns a response of this replica in the form that any process can read. Returns `None` if it has that form.
    pub fn export<A: App>(&self, bytes: &[u8]) -> Option<Bytes> {
        let response = Unchecked::in_response(bytes)?;
        let table = &self.read().responses;
        Some(response.to_checked(table, response.decode::<A>(table).map(drop)))
    }

    pub(in crate::app) fn set_commands(&self, list: Option<&Shapes>) {
        let is_known = match (&self.lock().commands, list) {
            (Some(known), Some(list)) => known.is_copy_of(list),
            (known, list) => known.is_none() && list.is_none(),
        };
        if !is_known {
            self.change(|lists| lists.commands = list.cloned());
        }
    }

    pub(super) fn set_responses(&self, table: Arc<[Shape]>) {
        self.change(|lists| lists.responses = table);
    }

    #[inline]
    fn read(&self) -> Arc<Lists> {
        let stamp = self.0.stamp.load(Ordering::Acquire);
        let read = |last: &RefCell<Option<(u64, Arc<Lists>)>>| {
            let last = &mut *last.borrow_mut();
            last.take_if(|(known, _)| *known != stamp);
            Arc::clone(&last.get_or_insert_with(|| self.copy()).1)
        };
        LAST_READ.try_with(read).unwrap_or_else(|_| self.copy().1)
    }

    fn copy(&self) -> (u64, Arc<Lists>) {
        let lists = self.lock();
        (self.0.stamp.load(Ordering::Acquire), Arc::new(lists.clone()))
    }

    fn change(&self, change: impl FnOnce(&mut Lists)) {
        let mut lists = self.lock();
        change(&mut lists);
        self.0.stamp.store(LAST_STAMP.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Release);
    }

    fn lock(&self) -> MutexGuard<'_, Lists> {
        self.0.lists.lock()
    }
}
