//! The background thread that merges the sorted runs of the tables.

use std::sync::Arc;
use std::thread::JoinHandle;

use super::directory::Directory;
use crate::store::error::StoreError;

/// The running merger thread. Dropping it cancels the merge in progress.
pub(in crate::store) struct Merger {
    directory: Arc<Directory>,
    thread: Option<JoinHandle<()>>,
}

impl Merger {
    /// Starts the thread. It calls `on_merged` when a view would keep old files on disk.
    pub fn start(
        directory: &Arc<Directory>,
        on_merged: impl Fn() + Send + 'static,
    ) -> Result<Self, StoreError> {
        let shared = Arc::clone(directory);
        let run = move || {
            while let Some(table) = shared.merges.pop() {
                if table.upgrade().is_some_and(|table| table.merge_once()) {
                    on_merged();
                }
            }
        };
        let thread = std::thread::Builder::new().name("kv-merger".into()).spawn(run);
        let thread = thread.map_err(|error| StoreError::Thread(Arc::new(error)))?;
        Ok(Self { directory: Arc::clone(directory), thread: Some(thread) })
    }
}

impl Drop for Merger {
    fn drop(&mut self) {
        self.directory.merges.close();
        if let Some(thread) = self.thread.take() {
            // The thread reports its errors to the directory.
            let _ = thread.join();
        }
    }
}
