//! Crash detection on Windows, which has none: an abort there runs no signal handler.

use std::io;
use std::path::Path;

/// A watch for aborts, which cannot begin on this system.
#[derive(Debug)]
pub struct AbortWatch(());

impl AbortWatch {
    /// Refuses to watch.
    ///
    /// # Errors
    /// Always, with [`io::ErrorKind::Unsupported`].
    pub fn begin(_path: &Path) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
