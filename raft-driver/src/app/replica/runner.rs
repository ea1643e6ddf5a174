//! The [`StateMachine`] adapter of an [`App`], and the read-write lock through which readers see
//! its state.
//!
//! The engine's own thread must not wait for a reader. So it applies a quick batch only if the lock
//! is free, and *reserves* the replica until then, which makes `try_look` fail. Each change
//! notifies the engine when it unlocks, so that those readers retry.

use std::fmt;
use std::io::Read;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use kontiki_core::{Entry, Index, NodeId};
use parking_lot::{RwLock, RwLockWriteGuard};

use crate::app::App;
use crate::app::any::AnyApp;
use crate::app::replica::Replica;
use crate::machine::StateMachine;
use crate::sessions::Answer;
use crate::tables::database::URGENT_WEIGHT;
use kontiki_values::codec::CodecError;

/// A [`StateMachine`] that executes the commands of an [`App`], each once. The response to a frame
/// of the [sessions](crate::sessions) is a `Result<A::Response, Rejected>` in bincode.
pub struct Runner<A: ?Sized> {
    view: View<A>,
    /// The same replica, through which all of the work is done.
    erased: View<dyn AnyApp>,
    has_tables: bool,
    is_quick: bool,
}

/// Gives readers access to the state. Clones share it.
#[doc(alias("read guard", "stale read"))]
pub struct View<A: ?Sized>(Arc<Locked<A>>);

/// A weak reference to a view.
pub(super) struct WeakView(Weak<Locked<dyn AnyApp>>);

struct Locked<A: ?Sized> {
    /// The number of calls of [`View::try_look`] that hold the lock. They may take long.
    reads: AtomicUsize,
    /// The number of times that [`View::look_unless_held_up`] has given up.
    deferrals: AtomicUsize,
    replica: RwLock<Replica<A>>,
}

/// Counts a read until it is dropped, also in a panic.
struct Reading<'a>(&'a AtomicUsize);

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl<A: ?Sized> View<A> {
    /// Calls `read` with the state. Commands wait until it returns.
    pub fn read<T>(&self, read: impl FnOnce(&A) -> T) -> T {
        self.look(|replica| read(replica.state()))
    }
}

/// The methods with which an engine reaches the replica around the state.
impl<A: ?Sized> View<A> {
    /// Calls `look` with the replica. Blocks while it is being changed.
    pub fn look<T>(&self, look: impl FnOnce(&Replica<A>) -> T) -> T {
        look(&self.0.replica.read())
    }

    /// Calls `look` with the replica, or returns it if the replica is being changed.
    pub fn try_look<T, F: FnOnce(&Replica<A>) -> T>(&self, look: F) -> Result<T, F> {
        let Some(replica) = self.0.replica.try_read() else { return Err(look) };
        if replica.is_reserved {
            return Err(look);
        }
        self.0.reads.fetch_add(1, Relaxed);
        let _reading = Reading(&self.0.reads);
        Ok(look(&replica))
    }

    /// Works like [`look`](Self::look), but gives up if a change waits for a read.
    pub(super) fn look_unless_held_up<T>(&self, look: impl FnOnce(&Replica<A>) -> T) -> Option<T> {
        match self.try_look(look) {
            Ok(seen) => Some(seen),
            Err(look) if self.0.reads.load(Relaxed) == 0 => Some(self.look(look)),
            Err(_) => {
                self.0.deferrals.fetch_add(1, Relaxed);
                None
            }
        }
    }

    pub(super) fn deferrals(&self) -> usize {
        self.0.deferrals.load(Relaxed)
    }

    /// Changes the replica. Blocks while it is being read or changed.
    pub fn change<T>(&self, change: impl FnOnce(&mut Replica<A>) -> T) -> T {
        with_lock(self.0.replica.write(), change)
    }
}

/// Calls `change`, unlocks the replica, and wakes the readers whose `try_look` has failed. Every
/// lock for writing must end here.
fn with_lock<A: ?Sized, T>(
    mut replica: RwLockWriteGuard<'_, Replica<A>>,
    change: impl FnOnce(&mut Replica<A>) -> T,
) -> T {
    let result = change(&mut replica);
    let (host, is_news) = replica.take_news();
    if let Some(host) = &host {
        host.note_key_bytes(replica.key_bytes());
    }
    // A thread that applies batch after batch would otherwise keep a blocked reader out for ever.
    RwLockWriteGuard::unlock_fair(replica);
    if let Some(host) = host {
        host.on_unlock(is_news);
    }
    result
}

impl WeakView {
    pub(super) fn upgrade(&self) -> Option<View<dyn AnyApp>> {
        self.0.upgrade().map(View)
    }
}

impl<A: ?Sized> Clone for View<A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<A: ?Sized> fmt::Debug for View<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("View")
    }
}

impl<A: ?Sized> fmt::Debug for Runner<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Runner(applied {})", self.view.look(Replica::applied))
    }
}

impl<A: App> Runner<A> {
    /// Creates a state machine with this initial state.
    ///
    /// # Errors
    /// The state cannot be encoded, or not be decoded again.
    pub fn new(state: A) -> Result<Self, CodecError> {
        let replica = Replica::new(state)?;
        let has_tables = replica.has_tables();
        let locked = Locked { reads: 0.into(), deferrals: 0.into(), replica: RwLock::new(replica) };
        let locked = Arc::new(locked);
        let erased: View<dyn AnyApp> = View(Arc::<Locked<A>>::clone(&locked) as _);
        erased.set_weak_view();
        Ok(Self { view: View(locked), erased, has_tables, is_quick: A::IS_QUICK })
    }
}

impl<A: ?Sized> Runner<A> {
    /// Returns a view of the state for readers.
    pub fn view(&self) -> View<A> {
        self.view.clone()
    }

    /// Returns a view that is the same type for every app.
    pub fn erased_view(&self) -> View<dyn AnyApp> {
        self.erased.clone()
    }

    /// Returns this state machine as a type that is the same for every app.
    pub fn erase(self) -> Runner<dyn AnyApp> {
        let Self { erased, has_tables, is_quick, .. } = self;
        Runner { view: erased.clone(), erased, has_tables, is_quick }
    }
}

impl<A: AnyApp + ?Sized> StateMachine for Runner<A> {
    type Response = Answer;
    type Error = CodecError;

    fn applied(&self) -> Index {
        self.erased.look(Replica::applied)
    }

    fn durable(&self) -> Option<Index> {
        // The engine's own thread asks this after quick entries, and must not wait for the lock.
        if self.has_tables { self.erased.look(Replica::durable) } else { None }
    }

    fn is_quick(&self, entries: &[Entry]) -> bool {
        self.is_quick && self.erased.reserve_if_quick(entries)
    }

    fn identify(&mut self, member: NodeId) {
        self.erased.identify(member);
    }

    fn preview(&mut self, entries: &mut dyn Iterator<Item = Entry>) {
        self.erased.preview(entries);
    }

    fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), CodecError> {
        self.erased.apply(entries, answers)
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, CodecError> {
        self.erased.snapshot()
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), CodecError> {
        self.erased.restore(applied, state)
    }
}

/// The work of a [`Runner`], which is compiled once.
impl View<dyn AnyApp> {
    /// Gives the replica a weak reference to its own lock.
    fn set_weak_view(&self) {
        let mut replica = self.0.replica.write();
        replica.view = Some(WeakView(Arc::downgrade(&self.0)));
    }

    fn reserve_if_quick(&self, entries: &[Entry]) -> bool {
        // The write lock proves that there is no reader, and the reservation keeps new ones out.
        let reserve = |replica: &mut Replica<dyn AnyApp>| {
            let is_quick = replica.is_quick(entries);
            replica.is_reserved = is_quick && !entries.is_empty();
            is_quick
        };
        self.0.replica.try_write().is_some_and(|replica| with_lock(replica, reserve))
    }

    fn identify(&self, member: NodeId) {
        self.change(|replica| replica.identify(member.get()));
    }

    fn preview(&self, entries: &mut dyn Iterator<Item = Entry>) {
        self.change(|replica| replica.preview(entries));
    }

    fn apply(&self, mut entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), CodecError> {
        while !entries.is_empty() {
            let (applied, pacing) = self.advance(|replica| {
                replica.is_reserved = false;
                Ok((replica.apply(entries, answers, URGENT_WEIGHT.get())?, replica.pacing()))
            })?;
            if let Some(pace) = pacing {
                pace(self);
            }
            entries = &entries[applied..];
        }
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, CodecError> {
        let (snapshot, host) = self.look(|replica| (replica.snapshot(), replica.host()));
        if let Some(host) = host {
            host.on_unlock(true); // The capture has taken time, and may be the next savepoint.
        }
        snapshot
    }
}
