//! Pluggable log storage: adapts a log of the user's, and stores the identity that detects a lost
//! disk.
//!
//! **The identity of a node is lost exactly when its votes and entries are.** So the identity is stored in
//! the user's log, as its *label*, and not in the data directory:
//!
//! ```text
//!   0        1         9      17     25
//!   | format | cluster | node | disk | founders ...        little-endian
//! ```
//!
//! The adapter does not take the log on trust. It refuses a new log that forgets the data for
//! rollback protection, or that does not read back what it was created with.

use std::fmt;
use std::sync::Arc;

use bytes::Buf;
use kontiki_core::{HardState, Index, Knowledge, LogStore, Membership, NodeId, Saved, Write};
use kontiki_storage::{Identity, Recovered};
use parking_lot::Mutex;

use super::causes::storage_error;
use crate::engine::erased::{AnyReader, Described, describe};
use crate::error::{StartError, StartErrorKind as Kind};

const FORMAT: u8 = 1;

/// A log that [`Builder::log`](crate::Builder::log) can start a node on.
///
/// Beside its entries, the log stores a *label*: bytes that name the node, its group and this copy of the
/// log. By the label, the group notices a log that was lost or exchanged. Keep the label in the same file
/// or database as the entries, so that neither survives without the other.
///
/// The log must implement [`remember`](LogStore::remember) and [`knowledge`](LogStore::knowledge), which
/// the node also calls before [`create`](Self::create).
#[doc(alias("storage", "custom log"))]
pub trait RecoverableLog: LogStore {
    /// Returns the label and the durable state. Kontiki ignores [`Saved::applied`].
    ///
    /// # Errors
    /// Fails if the log cannot be read completely. Return `None` only if it was never created, because the
    /// node then treats it as an empty disk.
    fn recover(&mut self) -> Result<Option<(Vec<u8>, Saved)>, Self::Error>;

    /// Replaces the contents of the log by this label and this state, which has no entries. The change is
    /// atomic and durable. The node replaces an existing log only if that log has no entries.
    ///
    /// Store all of `saved`: after a restore, it has a term and a snapshot, and the log begins after that snapshot.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    fn create(&mut self, label: &[u8], saved: &Saved) -> Result<(), Self::Error>;
}

/// The function that opens the user's log.
#[derive(Clone)]
pub(super) struct OpenOwnLog(Arc<dyn Fn() -> Result<OwnLog, Described> + Send + Sync>);

/// A log whose type is erased. The mutex only makes it `Sync`.
pub(super) struct OwnLog(Mutex<Box<dyn ErasedLog>>);

impl OpenOwnLog {
    pub(super) fn new<L: RecoverableLog>(
        open: impl Fn() -> Result<L, L::Error> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move || Ok(OwnLog(Mutex::new(Box::new(open().map_err(describe)?))))))
    }

    /// Opens the log, and returns its content unless it was never created.
    pub(super) fn open(&self) -> Result<(OwnLog, Option<Recovered>), StartError> {
        let mut log = (self.0)().map_err(failed("open"))?;
        let recovered = log.recover()?;
        if recovered.is_none() {
            log.check_knowledge()?;
        }
        Ok((log, recovered))
    }
}

impl OwnLog {
    pub(super) fn create(
        &mut self,
        identity: Identity,
        founders: &Membership,
        saved: &Saved,
    ) -> Result<Recovered, StartError> {
        let Identity { cluster_id, node_id, incarnation } = identity;
        let numbers = [cluster_id, node_id.get(), incarnation].map(u64::to_le_bytes);
        let label = [&[FORMAT], numbers.as_flattened(), &founders.encode()].concat();
        let mut knowledge = Knowledge::default();
        knowledge.backup_term = saved.snapshot.term;
        self.remember(&knowledge).map_err(failed("write"))?;
        self.log().create(&label, saved).map_err(failed("create"))?;
        let is_new = |found: &Recovered| {
            found.identity == identity
                && found.hard_state == saved.hard_state
                && found.log.last() == saved.log.last()
        };
        self.recover()?.filter(is_new).ok_or_else(incomplete)
    }

    fn recover(&mut self) -> Result<Option<Recovered>, StartError> {
        let Some((label, saved)) = self.log().recover().map_err(failed("read"))? else {
            return Ok(None);
        };
        let (identity, founders) = read_label(&label).ok_or_else(|| {
            Kind::VoteLost.error(
                "the log of Builder::log has a label that is damaged, or from a later release; correct \
                 that, or replace the member with a new one that has an empty directory",
            )
        })?;
        let Saved { hard_state, log, memberships, snapshot, repair_target, .. } = saved;
        // Without this check, a log that has dropped the state of a restore would bootstrap an
        // empty group.
        let backup_term = self.knowledge().backup_term;
        if backup_term.0 > 0
            && (log.base().term.min(snapshot.term) < backup_term || hard_state.term <= backup_term)
        {
            return Err(incomplete());
        }
        let remembered = self.knowledge().repair_target.filter(|target| target.last > log.last());
        Ok(Some(Recovered {
            identity,
            founders,
            hard_state,
            log,
            memberships,
            snapshot,
            repair_target: repair_target.or(remembered),
            knowledge: self.knowledge(),
            repairs: Vec::new(),
        }))
    }

    /// Refuses a log that keeps the default `remember` and `knowledge`, which store nothing,
    /// because it has no rollback protection.
    fn check_knowledge(&mut self) -> Result<(), StartError> {
        let mut probe = Knowledge::default();
        probe.is_restored = true;
        self.remember(&probe).map_err(failed("write"))?;
        if self.knowledge() != probe {
            return Err(StartError::settings(
                "the log of Builder::log does not store the knowledge that protects the group \
                 from a rolled back disk; implement LogStore::remember and LogStore::knowledge"
                    .into(),
            ));
        }
        self.remember(&Knowledge::default()).map_err(failed("write"))
    }

    fn log(&mut self) -> &mut dyn ErasedLog {
        &mut **self.0.get_mut()
    }
}

/// Returns whether a log has no term, vote or entry.
pub(super) fn is_unused(recovered: &Recovered) -> bool {
    recovered.hard_state == HardState::default() && recovered.log.last_index() == Index::ZERO
}

fn read_label(label: &[u8]) -> Option<(Identity, Membership)> {
    let mut rest = label.strip_prefix(&[FORMAT])?;
    let mut next = || rest.try_get_u64_le().ok();
    let identity =
        Identity { cluster_id: next()?, node_id: NodeId::new(next()?)?, incarnation: next()? };
    Some((identity, Membership::decode(rest).ok()?))
}

fn incomplete() -> StartError {
    storage_error(
        "the log of Builder::log does not recover what it was created with; correct \
         RecoverableLog::create and recover",
    )
}

fn failed(action: &str) -> impl FnOnce(Described) -> StartError {
    move |error| storage_error(format!("cannot {action} the log of Builder::log: {error}"))
}

impl LogStore for OwnLog {
    type Error = Described;
    type Reader = AnyReader;

    fn persist(&mut self, writes: &[Write]) -> Result<(), Described> {
        self.log().persist(writes)
    }

    fn is_quick(&self) -> bool {
        self.0.lock().is_quick()
    }

    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), Described> {
        self.log().remember(knowledge)
    }

    fn knowledge(&self) -> Knowledge {
        self.0.lock().knowledge()
    }

    fn check_presence(&mut self) -> Result<(), Described> {
        self.log().check_presence()
    }

    fn erase_dead_entries(&mut self) -> Result<bool, Described> {
        self.log().erase_dead_entries()
    }

    fn reader(&self) -> AnyReader {
        self.0.lock().reader()
    }

    fn close(self) -> Result<(), Described> {
        self.0.into_inner().close()
    }
}

trait ErasedLog: Send {
    fn recover(&mut self) -> Result<Option<(Vec<u8>, Saved)>, Described>;
    fn create(&mut self, label: &[u8], saved: &Saved) -> Result<(), Described>;
    fn persist(&mut self, writes: &[Write]) -> Result<(), Described>;
    fn is_quick(&self) -> bool;
    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), Described>;
    fn knowledge(&self) -> Knowledge;
    fn check_presence(&mut self) -> Result<(), Described>;
    fn erase_dead_entries(&mut self) -> Result<bool, Described>;
    fn reader(&self) -> AnyReader;
    fn close(self: Box<Self>) -> Result<(), Described>;
}

impl<L: RecoverableLog> ErasedLog for L {
    fn recover(&mut self) -> Result<Option<(Vec<u8>, Saved)>, Described> {
        RecoverableLog::recover(self).map_err(describe)
    }

    fn create(&mut self, label: &[u8], saved: &Saved) -> Result<(), Described> {
        RecoverableLog::create(self, label, saved).map_err(describe)
    }

    fn persist(&mut self, writes: &[Write]) -> Result<(), Described> {
        LogStore::persist(self, writes).map_err(describe)
    }

    fn is_quick(&self) -> bool {
        LogStore::is_quick(self)
    }

    fn remember(&mut self, knowledge: &Knowledge) -> Result<(), Described> {
        LogStore::remember(self, knowledge).map_err(describe)
    }

    fn knowledge(&self) -> Knowledge {
        LogStore::knowledge(self)
    }

    fn check_presence(&mut self) -> Result<(), Described> {
        LogStore::check_presence(self).map_err(describe)
    }

    fn erase_dead_entries(&mut self) -> Result<bool, Described> {
        LogStore::erase_dead_entries(self).map_err(describe)
    }

    fn reader(&self) -> AnyReader {
        AnyReader::new(LogStore::reader(self))
    }

    fn close(self: Box<Self>) -> Result<(), Described> {
        LogStore::close(*self).map_err(describe)
    }
}

impl fmt::Debug for OpenOwnLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OpenOwnLog")
    }
}

impl fmt::Debug for OwnLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnLog")
    }
}
