//! Writes snapshots on a separate thread, so that neither the driver nor the state machine waits
//! for the disk.

use std::io::Read;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use kontiki_core::{Snapshot, SnapshotStore};
use kontiki_driver::{build_snapshot, describe};

use crate::clock::Hold;
use crate::completion::{Completion, Reports};

/// Writes one snapshot at a time. Dropping it cancels the snapshot and waits for the thread.
#[derive(Default)]
pub(crate) struct SnapshotBuilder {
    given_up: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SnapshotBuilder {
    /// Writes `state` as the snapshot that `snapshot` describes, and reports the result.
    pub(crate) fn start<A: Send + 'static>(
        &mut self,
        store: Arc<dyn SnapshotStore>,
        snapshot: Snapshot,
        state: Box<dyn Read + Send>,
        reports: Reports<A>,
        hold: Hold,
    ) {
        let given_up = Arc::clone(&self.given_up);
        let (about, reporter) = (snapshot.clone(), reports.clone());
        let thread = thread::Builder::new().name("kontiki-snapshot".into()).spawn(move || {
            let built = panic::catch_unwind(AssertUnwindSafe(|| {
                let is_given_up = || given_up.load(Ordering::Relaxed);
                build_snapshot(&*store, &snapshot, state, is_given_up)
                    .map_err(|error| error.to_string())
            }));
            let result = built.unwrap_or_else(|panic| Err(describe(&*panic)));
            // Ignore the error: the driver has stopped.
            let _ = reporter.send(Completion::Built { snapshot, result });
            drop(hold);
        });
        match thread {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => {
                let result = Err(format!("cannot start a thread: {error}"));
                let _ = reports.send(Completion::Built { snapshot: about, result });
            }
        }
    }
}

impl Drop for SnapshotBuilder {
    fn drop(&mut self) {
        self.given_up.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
