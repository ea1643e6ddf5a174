//! Checkpoints a replica with tables into the [`Database`] of its process.
//!
//! A replica takes snapshots like any other until it has its first row (a key-value pair in a
//! table). So a release that only declares tables can still be rolled back. From then on,
//! checkpoints replace snapshots. The *weight* of a write is its size plus a fixed overhead.
//!
//! One transaction saves all replicas, so it must not wait for the long read of one.
//!
//! A checkpoint replaces the log, so a state is saved only while it is complete, and no comparison
//! of digests disputes it. A replay after a restart must also be verified first, unless 256 MiB of
//! weight is unsaved. At 1 GiB, the replica stops. After an error or a panic, the tables are
//! neither read nor saved again.

use kontiki_values::codec::Reason;
use std::io::Read;
use std::mem;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;

use kontiki_core::{Index, ReplicaId};
use parking_lot::{Mutex, MutexGuard};

use super::Replica;
use super::runner::View;
use crate::app::any::AnyApp;
use crate::app::contract::host::Host;
use crate::app::group::{Group, Phase};
use crate::app::supervisor::gate::{Claim, Closed};
use crate::format::Format;
use crate::outcome::Rejected;
use crate::tables::database::{Checkpoint, Database, Loaded, Saveable, Saving, Use};
use crate::tables::rows::{Contents, Rows};
use crate::tables::stream::{Destination, Incoming};
use crate::threshold::Threshold;
use kontiki_values::codec::CodecError;

/// The weight of unsaved writes at which they are saved, however large the rest of the state is.
const DEFERRED_WEIGHT_MAX: Threshold = Threshold { usual: 64 << 20, shrunk: 4 << 10 };
/// The weight of unsaved writes at which a replay is saved before its end has been verified. A
/// sound replica leaves less unsaved, even with a checkpoint in flight and a command of the largest
/// size. So a longer replay usually catches up with other members, which have the state.
const REPLAY_WEIGHT_MAX: Threshold = Threshold { usual: 256 << 20, shrunk: 2 << 20 };
/// The weight of unsaved writes at which a replica stops, because its state cannot be saved.
const UNSAVED_WEIGHT_MAX: usize = 1 << 30;
/// The largest state that is encoded at once, rather than from a cheap copy on other threads.
const SMALL_STATE_BYTES: Threshold<u64> = Threshold { usual: 256 << 10, shrunk: 512 };

/// The database of a replica, and its id there.
pub(super) struct Storage {
    database: Arc<Database>,
    id: ReplicaId,
    durable: Durable,
}

/// The index of the saved state, or `None` until the replica has had a row. Clones share it.
#[derive(Clone)]
struct Durable(Arc<Mutex<Option<Index>>>);

/// The handle through which the database checkpoints a replica. It delivers the result without the
/// replica's lock.
struct Saver<A: ?Sized> {
    view: View<A>,
    rows: Arc<Rows>,
    durable: Durable,
    host: Option<Arc<dyn Host>>,
}

impl Durable {
    fn index(&self) -> MutexGuard<'_, Option<Index>> {
        self.0.lock()
    }
}

/// Takes over the rows of an initial state, if it has tables.
pub(super) fn adopt(state: &mut dyn AnyApp) -> Result<Option<Arc<Rows>>, CodecError> {
    let Some(mut tables) = state.tables().map(mem::take) else { return Ok(None) };
    // The new tables in its place refuse to be serialized.
    if state.encode().is_ok() {
        return Err(CodecError::new(
            "serde skips the tables of the state; remove that attribute".into(),
        ));
    }
    let copied =
        || CodecError::new("the tables are a copy without rows; use a backup instead".into());
    let rows = tables.adopt().ok_or_else(copied)?;
    state.tables().into_iter().for_each(|place| mem::swap(place, &mut tables));
    Ok(Some(rows))
}

impl<A: ?Sized> Replica<A> {
    /// Returns whether the app declares tables.
    pub fn has_tables(&self) -> bool {
        self.app.rows.is_some()
    }

    /// Returns the index up to which the database has the state, once that has had a row.
    pub fn durable(&self) -> Option<Index> {
        *self.storage.as_ref()?.durable.index()
    }

    /// Returns the database, if it keeps this state.
    pub fn database(&self) -> Option<Arc<Database>> {
        self.durable().and(self.storage.as_ref()).map(|storage| Arc::clone(&storage.database))
    }

    /// Calls the application's code with the replica.
    ///
    /// # Errors
    /// The tables have failed, now or earlier.
    pub fn guarded<T>(&self, read: impl FnOnce(&Self) -> T) -> Result<T, CodecError> {
        guard(self.app.rows.as_deref(), || read(self))
    }

    /// Returns the receiver of the rows in a snapshot.
    pub fn incoming(&self) -> Incoming {
        Incoming::new(match &self.storage {
            Some(storage) => Destination::Store(storage.database.new_space()),
            None if self.has_tables() => Destination::Memory,
            None => Destination::Nowhere,
        })
    }

    /// Returns the reason why the command at this index has panicked, as far as this replica knows it.
    pub fn cause_of_panic(&self, index: Index) -> Rejected {
        self.app.exceeded.get(&index).copied().unwrap_or(Rejected::Panicked)
    }

    /// Releases the rows of a replica that was removed, although its handles may still exist.
    pub fn release_rows(&mut self) {
        if let Some(rows) = &self.app.rows {
            rows.fail("the replica was removed".into());
            rows.replace(Contents::default());
        }
    }
}

/// The methods with which an engine keeps the tables in its database.
impl<A: AnyApp + ?Sized> View<A> {
    /// Continues from the state that the database has for this replica, if any.
    ///
    /// # Errors
    /// The database has failed, or this release cannot read the state.
    pub fn load(
        &self,
        database: &Arc<Database>,
        id: ReplicaId,
        purpose: Use,
    ) -> Result<(), CodecError> {
        let loaded = database.load(id, purpose).map_err(CodecError::new)?;
        self.change(|replica| {
            if replica.has_tables() && purpose == Use::Replica {
                let durable = Durable(Arc::new(loaded.as_ref().map(|it| it.index).into()));
                replica.storage =
                    Some(Box::new(Storage { database: Arc::clone(database), id, durable }));
            }
            let Some(Loaded { index, image, rows }) = loaded else { return Ok(()) };
            if !replica.has_tables() {
                return Err(CodecError::new(
                    "the state has tables, but this app has none; start the release that wrote it"
                        .into(),
                ));
            }
            let image = replica.app_type().read_image(&mut &image[..])?;
            replica.restore(index, image.with_rows(rows)?)
        })
    }

    /// Applies entries or replaces the state, and has the result saved. Blocks while too much is
    /// unsaved. After an error or a panic, tables are neither read nor saved again.
    ///
    /// # Errors
    /// The error of `advance`, or that of the tables.
    pub fn advance<T>(
        &self,
        advance: impl FnOnce(&mut Replica<A>) -> Result<T, CodecError>,
    ) -> Result<T, CodecError> {
        let (result, changed) = self.change(|replica| {
            let Some(rows) = replica.app.rows.clone() else { return Ok((advance(replica)?, None)) };
            let run = AssertUnwindSafe(|| guard(Some(&rows), || advance(replica)).flatten());
            let result = panic::catch_unwind(run)
                .unwrap_or_else(|it| Err(CodecError::new(crate::panics::describe(&*it))));
            let result = result.inspect_err(|error| rows.fail(error.to_string()))?;
            let weight = rows.take_unreported();
            let has_rows = rows.size().bytes > 0 && replica.phase() != Phase::New;
            let storage =
                replica.storage.as_ref().filter(|_| has_rows || replica.durable().is_some());
            let changed = storage.map(|storage| {
                storage.durable.index().get_or_insert(Index::ZERO);
                let durable = storage.durable.clone();
                let saver = Saver { view: self.clone(), rows, durable, host: replica.host() };
                (Arc::clone(&storage.database), storage.id, saver, weight)
            });
            Ok::<_, CodecError>((result, changed))
        })?;
        if let Some((database, id, saver, weight)) = changed {
            database.on_changed(id, Box::new(saver), weight);
        }
        Ok(result)
    }

    /// Saves the state if the database keeps it, and returns the index up to which it is saved.
    pub fn save(&self) -> Option<Index> {
        loop {
            let deferrals = self.deferrals();
            self.look(Replica::database)?.save(Saving::All);
            if self.deferrals() == deferrals {
                return self.look(Replica::durable);
            }
        }
    }

    /// Changes a state that belongs to no group yet. Its snapshot can found one.
    ///
    /// # Errors
    /// The function has panicked, or the tables have failed.
    pub fn edit<T>(&self, edit: impl FnOnce(&mut A) -> T) -> Result<T, CodecError> {
        self.advance(|replica| {
            replica.found(Group::new(Format::NEWEST, replica.version(), 0));
            replica.app.rows.iter().for_each(|rows| rows.set_savepoint());
            replica.app.savepoint.dismiss_standby(replica.app.state.erased())?;
            Ok(edit(&mut replica.app.state))
        })
    }
}

impl View<dyn AnyApp> {
    /// Replaces the state by the snapshot at `applied`. Reads `bytes` only if the database has not
    /// received that snapshot.
    pub(in crate::app) fn restore(
        &self,
        applied: Index,
        bytes: &mut dyn Read,
    ) -> Result<(), CodecError> {
        let app = self.look(Replica::app_type);
        let received = self.look(|replica| {
            let storage = replica.storage.as_ref()?;
            Some((storage.database.received_at(storage.id, applied)?, storage.durable.clone()))
        });
        let Some((received, durable)) = received else {
            let image = app.read_with_rows(bytes, self.look(Replica::incoming))?;
            return self.advance(|replica| replica.restore(applied, image));
        };
        let image = app.read_image(&mut &received.image[..])?.with_rows(received.rows())?;
        self.advance(|replica| {
            // No file has this state, so the database must keep it even without rows.
            durable.index().get_or_insert(Index::ZERO);
            replica.restore(applied, image)
        })
    }
}

impl<A: AnyApp + ?Sized> Saveable for Saver<A> {
    fn checkpoint(&self, weight: usize, image_bytes_max: usize) -> Option<Checkpoint> {
        self.view.look_unless_held_up(|replica| {
            let rows = replica.app.rows.as_ref().filter(|rows| rows.failure().is_none())?;
            let storage = replica.storage.as_ref()?;
            if weight > UNSAVED_WEIGHT_MAX {
                rows.fail(format!(
                    "the state may have diverged or cannot be encoded, and its unsaved writes exceed \
                     {UNSAVED_WEIGHT_MAX} bytes; correct the cause that the log names"
                ));
                return None;
            }
            let image = replica.image_to_save(weight, image_bytes_max)?;
            Some(Checkpoint {
                index: replica.applied,
                image,
                rows: rows.freeze(|| storage.database.new_space()),
            })
        })?
    }

    fn on_saved(&self, result: Result<Index, String>) {
        match result {
            Ok(index) => {
                self.rows.on_saved();
                *self.durable.index() = Some(index);
            }
            Err(reason) => self.rows.fail(reason),
        }
        if let Some(host) = &self.host {
            host.on_unlock(true);
        }
    }
}

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns the in-memory part of a checkpoint, if the state may replace the log like a
    /// [snapshot](Self::snapshot).
    fn image_to_save(&self, weight: usize, bytes_max: usize) -> Option<Box<dyn Read + Send>> {
        let bytes = self.image_bytes();
        let is_due = match self.admits(Claim::Snapshot) {
            Ok(()) => bytes <= bytes_max as u64 || weight > DEFERRED_WEIGHT_MAX.get(),
            Err(Closed::Unverified) => weight > REPLAY_WEIGHT_MAX.get(),
            Err(_) => false,
        };
        if !is_due || self.founding.is_some() {
            return None;
        }
        let threads = self.app.pauses.host.as_ref().filter(|_| bytes > SMALL_STATE_BYTES.get());
        let image = self.image(self.group.format, threads);
        image.inspect_err(|error| tracing::warn!(%error, "cannot save the state")).ok()
    }
}

/// Turns the unwinding of failed tables into an error. Other panics continue.
fn guard<T>(rows: Option<&Rows>, run: impl FnOnce() -> T) -> Result<T, CodecError> {
    let Some(rows) = rows else { return Ok(run()) };
    rows.check()?;
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    rows.check()?;
    Ok(result.unwrap_or_else(|panic| panic::resume_unwind(panic)))
}
