//! Rollback by checkpoint and redo: undoes a command that has panicked. A panic may leave the state
//! half changed, and differently on each node, so the state is rebuilt from a *savepoint*, an
//! earlier state, by replaying the commands since then (*steps*). The *standby*, a second copy of
//! the state in this process, can serve as the savepoint:
//!
//! ```text
//!   savepoint (the encoded state, a copy, or the standby) ──▶ steps since then ──▶ state before the panic
//! ```
//! Invariants:
//! - The steps are limited in size and in time, both in proportion to the state.
//! - An encoded state becomes the savepoint only after it was decoded and found complete. For a large
//!   state, another thread does that, and the encoding mostly comes from a snapshot.
//! - A rebuilt state must give the recorded response to each step, and the recorded digest at the
//!   last check (a log entry at which replicas compare digests). Otherwise the replica stops, and
//!   its log keeps the acknowledged commands.

mod copy;

use super::surveys;
use kontiki_values::codec::Reason;
use kontiki_values::digest::Digest;
use kontiki_values::survey::Findings;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use parking_lot::{Mutex, MutexGuard};

use super::pauses::Pauses;
use super::standby::{Batch, Standby};
use super::steps::{self, Steps};
use crate::app::any::{AnyApp, AppType, StateChange, attach};
use crate::app::snapshot::{Capture, Encoded};
use crate::sessions::Context;
use crate::tables::rows::Rows;
use crate::threshold::Threshold;
use copy::CheapCopy;
use kontiki_values::codec::shapes::Shapes;
use kontiki_values::codec::{CodecError, Encoding};

/// The least size of steps after which a new savepoint is made.
pub(crate) const BYTES_MIN: usize = 64 << 10;
/// A small state is encoded again only after steps of eight times its size, up to this limit.
const SMALL_STEPS_BYTES_MAX: usize = 8 << 20;
/// A copy is renewed after steps of this fraction of the state, which bounds the memory that it
/// keeps from being freed.
const COPY_FRACTION: usize = 64;
/// The least time of steps after which a new savepoint is made.
const TIME_MIN: Duration = Duration::from_millis(250);
/// The largest state that is checked while commands wait.
const SMALL_STATE_BYTES: Threshold = Threshold { usual: 256 << 10, shrunk: 256 };

/// An earlier state, and the steps since.
pub(crate) struct Savepoint {
    state: Saved,
    steps: Steps,
    /// The last check with a digest, and that digest.
    checked: (Index, Digest),
    /// The ways in which a decoded state may differ.
    pub(crate) findings: Arc<Findings>,
    /// The size of steps after which a new savepoint is made. It grows with the state, so that the
    /// cost of saving the state stays proportional to the bytes of commands.
    bytes_max: usize,
    /// The time that the steps have taken since the last attempt to make a savepoint, and its limit. An undo
    /// takes that time again.
    steps_time: Duration,
    time_max: Duration,
    successor: Mutex<Option<Box<Successor>>>,
    /// The rows of the state's tables, which record their own changes, and the size of those records.
    rows: Option<Arc<Rows>>,
    rows_bytes: usize,
}

enum Saved {
    Encoded(&'static AppType, Encoding, Bytes),
    Copy(CheapCopy),
    Standby(Arc<Standby>),
}

/// A candidate for the next savepoint, whose round trip is not verified yet.
struct Successor {
    state: Arc<Encoded>,
    /// The number of steps that it contains.
    steps: usize,
    /// True once the limit of the steps was raised to give the check time.
    is_overdue: bool,
}

impl Successor {
    fn new(state: Arc<Encoded>, steps: &Steps) -> Box<Self> {
        Box::new(Self { state, steps: steps.len(), is_overdue: false })
    }
}

impl Savepoint {
    /// Saves a state whose encoding has about this size, and is known to survive a round trip.
    pub(crate) fn new(
        state: &dyn AnyApp,
        state_bytes: u64,
        rows: Option<Arc<Rows>>,
        findings: &Arc<Findings>,
    ) -> Result<Self, CodecError> {
        let encode = || Ok(state.encode()?.into_boxed_slice().into());
        Self::with(state, state_bytes, rows, findings, encode)
    }

    fn with(
        state: &dyn AnyApp,
        state_bytes: u64,
        rows: Option<Arc<Rows>>,
        findings: &Arc<Findings>,
        encode: impl FnOnce() -> Result<Bytes, CodecError>,
    ) -> Result<Self, CodecError> {
        let app = state.app_type();
        let (state, bytes_max) = match state.copy_cheaply() {
            Some(copy) => (
                Saved::Copy(CheapCopy::new(copy, state_bytes)),
                state_bytes as usize / COPY_FRACTION,
            ),
            None if app.has_standby && rows.is_none() => {
                (Saved::Standby(Standby::new(app, encode()?, findings)), usize::MAX)
            }
            None => {
                let bytes = encode()?;
                let bytes_max = steps_bytes_max(bytes.len());
                (Saved::Encoded(app, app.encoding, bytes), bytes_max)
            }
        };
        Ok(Self {
            state,
            steps: Steps::default(),
            checked: Default::default(),
            findings: Arc::clone(findings),
            bytes_max: bytes_max.max(BYTES_MIN),
            steps_time: Duration::ZERO,
            time_max: steps_time_max(state_bytes),
            successor: Mutex::default(),
            rows,
            rows_bytes: 0,
        })
    }

    #[inline]
    pub(crate) fn standby(&self) -> Option<&Arc<Standby>> {
        let Saved::Standby(standby) = &self.state else { return None };
        Some(standby)
    }

    /// Continues without a standby until the next renewal, because the state changes without steps.
    pub(crate) fn dismiss_standby(&mut self, state: &dyn AnyApp) -> Result<(), CodecError> {
        if self.standby().is_some() {
            let app = state.app_type();
            self.state = Saved::Encoded(app, app.encoding, state.encode()?.into());
            self.bytes_max = BYTES_MIN;
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn add(
        &mut self,
        step: StateChange,
        context: &Context,
        command: &[u8],
        listed: &Shapes,
    ) {
        self.rows_bytes = self.rows.as_deref().map_or(0, Rows::end_command);
        self.steps.add(step, context, command, listed);
    }

    pub(crate) fn on_digest(&mut self, check: Index, digest: &Digest) {
        self.checked = (check, digest.clone());
    }

    /// Notes the time of a batch of entries, and passes its steps to the standby, if there is one.
    pub(crate) fn end_batch(&mut self, time: Duration) {
        match &self.state {
            _ if self.steps.len() == 0 => {}
            Saved::Standby(standby) => {
                standby.follow_later(Batch { steps: mem::take(&mut self.steps), time });
            }
            Saved::Encoded(..) | Saved::Copy(_) => self.steps_time += time,
        }
    }

    /// Returns whether steps of this size cause no work on the whole of a state of that size.
    pub(crate) fn has_room(&self, bytes: usize, state_bytes: u64) -> bool {
        match self.standby() {
            Some(standby) => standby.has_room(bytes, state_bytes),
            None => self.len_bytes() + bytes <= self.bytes_max && self.steps_time <= self.time_max,
        }
    }

    /// Saves the current state if the steps have reached their limit of size.
    #[inline]
    pub(crate) fn renew(&mut self, state: &dyn AnyApp, state_bytes: u64, pauses: &Pauses) {
        if self.len_bytes() > self.bytes_max {
            self.renew_if_outgrown(state, state_bytes, pauses);
        }
    }

    /// Saves the current state if the steps have taken so long that an undo would hold the group up.
    pub(crate) fn renew_if_slow(&mut self, state: &dyn AnyApp, state_bytes: u64, pauses: &Pauses) {
        if self.steps_time <= self.time_max {
            return;
        }
        self.time_max = self.time_max.max(steps_time_max(state_bytes));
        if self.steps_time > self.time_max {
            self.renew_now(state, state_bytes, pauses);
        }
    }

    /// Proposes an encoded snapshot of the current state as the next savepoint, if that avoids a
    /// pause.
    pub(crate) fn offer(&self, state: &Arc<Encoded>) {
        if self.steps.len() > 0 && self.is_checked_later(state.len_bytes()) {
            self.successor().get_or_insert_with(|| Successor::new(Arc::clone(state), &self.steps));
        }
    }

    /// Returns the capture that waits to become the savepoint.
    pub(crate) fn offered(&self) -> Option<Arc<Encoded>> {
        self.successor().as_ref().map(|successor| Arc::clone(&successor.state))
    }

    /// Makes the offered snapshot the savepoint if it passes its round-trip check. Waits for the
    /// check, or runs it.
    pub(crate) fn take_offered(&mut self) {
        let Some(successor) = self.successor().take() else { return };
        if let Err(error) = successor.state.check() {
            return warn_unsaved(&error);
        }
        let (app, encoding, bytes) = successor.state.state();
        self.bytes_max = steps_bytes_max(bytes.len()).max(BYTES_MIN);
        self.time_max = steps_time_max(bytes.len() as u64);
        self.state = Saved::Encoded(app, encoding, bytes);
        self.steps.remove_first(successor.steps, self.bytes_max);
        self.steps_time = Duration::ZERO;
    }

    /// Returns the state after the last step.
    pub(crate) fn rebuild(&self) -> Result<Box<dyn AnyApp>, CodecError> {
        match &self.state {
            Saved::Encoded(app, encoding, bytes) => self.catch_up((app.decode)(*encoding, bytes)?),
            Saved::Copy(copy) => copy.changed(|state| self.catch_up(state)),
            Saved::Standby(standby) => self.catch_up(standby.copy()?),
        }
    }

    /// Saves the current state, because it may not be the result of the steps.
    pub(crate) fn restart(&mut self, state: &dyn AnyApp, state_bytes: u64) {
        if self.standby().is_none()
            && let Err(error) = self.renew_at_once(state, state_bytes)
        {
            warn_unsaved(&error);
        }
    }

    /// Replays the steps on a copy of the saved state.
    fn catch_up(&self, mut state: Box<dyn AnyApp>) -> Result<Box<dyn AnyApp>, CodecError> {
        if let Some(rows) = &self.rows {
            rows.undo();
            attach(&mut *state, rows);
        }
        let (check, digest) = &self.checked;
        let before = self.steps.iter().take_while(|(_, context, _)| context.index < *check).count();
        let rows = self.rows.as_ref();
        steps::repeat(self.steps.iter().take(before), &mut *state, rows).map_err(difference)?;
        if before > 0 && surveys::difference(&*state, digest, &self.findings).is_some() {
            return Err(difference(format!("its digest at entry {check}")));
        }
        steps::repeat(self.steps.iter().skip(before), &mut *state, rows).map_err(difference)?;
        Ok(state)
    }

    #[inline]
    pub(crate) fn len_bytes(&self) -> usize {
        self.rows_bytes + self.steps.size_bytes()
    }

    #[cold]
    fn renew_if_outgrown(&mut self, state: &dyn AnyApp, state_bytes: u64, pauses: &Pauses) {
        // A state that has grown allows more steps, and a snapshot then probably comes first.
        if self.is_large(state_bytes, pauses) && self.len_bytes() < state_bytes as usize {
            self.bytes_max = steps_bytes_max(state_bytes as usize);
            return;
        }
        self.renew_now(state, state_bytes, pauses);
    }

    fn is_large(&self, state_bytes: u64, pauses: &Pauses) -> bool {
        pauses.host.is_some() && self.is_checked_later(state_bytes as usize)
    }

    fn renew_now(&mut self, state: &dyn AnyApp, state_bytes: u64, pauses: &Pauses) {
        self.steps_time = Duration::ZERO;
        let (renewed, _) = pauses.measure(|| {
            if self.is_large(state_bytes, pauses) {
                self.renew_later(state, pauses)
            } else {
                self.renew_at_once(state, state_bytes)
            }
        });
        if let Err(error) = renewed {
            warn_unsaved(&error);
            self.bytes_max *= 2;
            self.time_max *= 2;
        }
    }

    fn renew_at_once(&mut self, state: &dyn AnyApp, state_bytes: u64) -> Result<(), CodecError> {
        let encode = || {
            let encoded = Capture::bare(None, &self.findings).encode(state)?;
            encoded.check().map(|()| encoded.state().2)
        };
        let mut new = Self::with(state, state_bytes, self.rows.clone(), &self.findings, encode)?;
        new.rows.iter().for_each(|rows| rows.set_savepoint());
        // Use the memory of the steps again.
        self.steps.remove_first(self.steps.len(), new.bytes_max);
        new.steps = mem::take(&mut self.steps);
        *self = new;
        Ok(())
    }

    /// Encodes the state, unless a snapshot was offered, and raises the limit of the steps while
    /// another thread verifies it. When that limit is reached too, waits for the verification.
    fn renew_later(&mut self, state: &dyn AnyApp, pauses: &Pauses) -> Result<(), CodecError> {
        let capture = Capture::bare(pauses.host.clone(), &self.findings);
        let offered = self.successor().take();
        let mut successor = match offered {
            Some(successor) => successor,
            None => Successor::new(
                Arc::new(capture.encode_in(pauses.scratch.take(), state)?),
                &self.steps,
            ),
        };
        let was_overdue = mem::replace(&mut successor.is_overdue, true);
        // The state may have grown by far more than its steps.
        self.bytes_max = self.len_bytes() + steps_bytes_max(successor.state.len_bytes());
        *self.successor() = Some(successor);
        if was_overdue {
            self.take_offered();
        }
        Ok(())
    }

    /// Returns whether another thread verifies the next savepoint. Tables keep only one savepoint,
    /// so theirs is made at once.
    fn is_checked_later(&self, state_bytes: usize) -> bool {
        let Saved::Encoded(.., saved) = &self.state else { return false };
        self.rows.is_none() && state_bytes.max(saved.len()) > SMALL_STATE_BYTES.get()
    }

    fn successor(&self) -> MutexGuard<'_, Option<Box<Successor>>> {
        self.successor.lock()
    }
}

/// Returns the size of steps after which the savepoint is renewed. A large state gets a snapshot
/// after a log of its own size, which comes before this limit.
fn steps_bytes_max(state_bytes: usize) -> usize {
    (state_bytes + state_bytes / 2).max((8 * state_bytes).min(SMALL_STEPS_BYTES_MAX))
}

/// Returns the time of steps after which the savepoint is renewed. At a microsecond for each byte of the state,
/// saving takes a few percent of that time.
fn steps_time_max(state_bytes: u64) -> Duration {
    Duration::from_micros(state_bytes).max(TIME_MIN)
}

fn difference(place: String) -> CodecError {
    CodecError::new(format!(
        "a copy of the state differs in {place}, perhaps through a field that serde skips, an arena such as \
         `Slab`, or an `apply` that is not deterministic"
    ))
}

fn warn_unsaved(error: &CodecError) {
    tracing::warn!(%error, "the state cannot be saved, so no snapshot can be taken");
}
