//! Opens a log: locks its directory, checks its owner, and lets the repair layer replay it.
//!
//! A damaged log is repaired only if its newest term and vote are known. Afterwards, this repair and
//! earlier ones are undone if the entries that they removed are usable after all (`take_back.rs`).
//! A second start therefore recovers more only if a read error has passed.

use std::path::Path;
use std::sync::Arc;

use kontiki_core::GroupId;

use crate::error::OpenError;
use crate::files::meta::Copies;
use crate::files::outage::OutageAwareDisk;
use crate::files::store::lock_dir;
use crate::options::{Identity, Options, Owner, StateKept};
use crate::repair::{Opened, shared, single};
use crate::wal::recovered::Recovered;
use crate::wal::{Wal, Writer};

impl Wal {
    /// Opens the log of `owner` and verifies every byte of it and of its snapshot. The recovered state is
    /// durable.
    ///
    /// A damaged log is repaired if its last term and vote are known. The damaged part is renamed
    /// to `*.damaged`, and the log continues from the intact part. [`Recovered::repair_target`]
    /// states how far the log reached. It is kept until the log reaches that entry again. A damaged
    /// or missing snapshot counts as damage of the log that starts after it. Until the repair is
    /// complete, each call reads the damaged part again, and undoes the repair if the read errors
    /// were transient. An intact log that was never compacted is kept without its snapshot.
    ///
    /// In a log [with groups](Self::has_groups), only the groups that have lost entries or their
    /// snapshot are repaired; see [`saved_groups`](Self::saved_groups).
    ///
    /// # Errors
    /// See [`OpenError`].
    #[doc(alias("crash recovery", "replay"))]
    pub fn open(
        dir: &Path,
        owner: Owner,
        options: &Options,
    ) -> Result<(Self, Recovered), OpenError> {
        Self::open_for(dir, owner, options, |_| true)
    }

    /// Works like [`open`](Self::open), but [`Options::state_kept`] applies only to the `chosen` groups of
    /// a host. The others need no snapshot.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_for(
        dir: &Path,
        owner: Owner,
        options: &Options,
        chosen: fn(GroupId) -> bool,
    ) -> Result<(Self, Recovered), OpenError> {
        Self::open_checked(dir, options, chosen, |found| match found.owner() {
            found if found == owner => Ok(()),
            found => Err(OpenError::WrongOwner { dir: dir.to_owned(), found, expected: owner }),
        })
    }

    /// Opens the log if `check` accepts its identity.
    pub(crate) fn open_checked(
        dir: &Path,
        options: &Options,
        chosen: fn(GroupId) -> bool,
        check: impl FnOnce(Identity) -> Result<(), OpenError>,
    ) -> Result<(Self, Recovered), OpenError> {
        options.validate()?;
        if !Self::exists(dir, options)? {
            return Err(OpenError::Absent { dir: dir.to_owned() });
        }
        let disk = &OutageAwareDisk::new(Arc::clone(&options.disk), dir);
        let options = &Options { disk: Arc::new(disk.clone()), ..options.clone() };
        let lock = lock_dir(disk, dir)?.ok_or_else(|| OpenError::Locked { dir: dir.to_owned() })?;
        let copies = Copies::read(disk, dir)?;
        let meta = copies.usable(dir)?.clone();
        check(meta.identity)?;

        let mut repairs = copies.faults();
        let (mut wal, segments) = if meta.has_groups() {
            let Opened { log, store, segments } =
                shared::open(disk, dir, options, chosen, meta, lock, &mut repairs)?;
            (Self::new(store, Writer::Shared(Box::new(log))), segments)
        } else {
            let Opened { log, store, segments } =
                single::open(disk, dir, options, meta, lock, &mut repairs)?;
            (Self::new(store, Writer::Single(Box::new(log))), segments)
        };
        let is_elsewhere = |group| options.state_kept == StateKept::Elsewhere || !chosen(group);
        repairs.extend(
            wal.undo_repairs(&|log, _| !log.needs_snapshot && is_elsewhere(log.replica.group))?,
        );
        let recovered = wal.report_opened(repairs, segments);
        Ok((wal, recovered))
    }

    /// Logs and returns the content of a log that was just opened.
    fn report_opened(&self, repairs: Vec<String>, segments: usize) -> Recovered {
        let dir = self.dir();
        for repair in &repairs {
            tracing::warn!(dir = %dir.display(), repair, "repaired the log");
        }
        let recovered = Recovered::of(self, repairs);
        tracing::info!(
            dir = %dir.display(),
            identity = %recovered.identity,
            last = ?recovered.log.last(),
            snapshot = ?recovered.snapshot,
            term = %recovered.hard_state.term,
            vote = recovered.hard_state.vote.map(|node| tracing::field::display(node.display())),
            commit = %recovered.hard_state.commit,
            repair_target = ?recovered.repair_target,
            segments,
            "opened the log"
        );
        recovered
    }
}
