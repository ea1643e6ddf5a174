//! Read-ahead for on-disk tables: asks the app which rows the next commands will need, and reads
//! those rows into the cache before the commands run.
//!
//! The app's answer is only a hint, so its panic is ignored. Commands that will be rejected or
//! skipped get no hint. No hints are used if a panic aborts the process, or while a replay records
//! which command crashes the process, because a hint could then be the cause of a crash.

use std::panic::{self, AssertUnwindSafe};

use kontiki_core::{Entry, Payload};

use super::Replica;
use crate::app::any::AnyApp;
use crate::app::entry::Command;
use crate::tables::Prefetch;

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Reads the rows for the first of these entries. Returns the number of entries that it has covered,
    /// which is at least one.
    pub(super) fn prefetch(&self, entries: &[Entry]) -> usize {
        let app = &self.app;
        let (Some(rows), Some(host), Some(name_rows)) =
            (&app.rows, &app.pauses.host, self.app_type().name_rows)
        else {
            return entries.len();
        };
        // A hint must neither abort the process, nor hide which command of a replay is the poison
        // command.
        if cfg!(panic = "abort") || app.poison_watch.is_some() {
            return entries.len();
        }
        let mut prefetch = Prefetch::new();
        let mut covered = 0;
        while let Some(Entry { index, payload, .. }) = entries.get(covered)
            && !prefetch.is_enough()
        {
            covered += 1;
            if *index > self.fetched
                && app.to_skip.binary_search(index).is_err()
                && let Payload::Command(entry) = payload
                && let Some(Command { label: Some(label), bytes, .. }) = Command::decode(entry)
            {
                let hint = || name_rows(&self.group.listed, label.encoding, bytes, &mut prefetch);
                drop(panic::catch_unwind(AssertUnwindSafe(hint)));
            }
        }
        prefetch.read(rows, || host.now(), |job| host.offer_reads(job));
        covered
    }
}
