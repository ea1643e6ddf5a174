//! The error of a failed file operation. It adds the operation, the file and the byte offset to the
//! error of the operating system, so that the message alone locates the fault.
//!
//! The error can be cloned, because a failed log returns it from every later call. If the process
//! has too many open files, the message also says that the data is intact.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A failed file operation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot {verb} {}{}: {source}{}", file.display(), self.position(), self.advice())]
pub struct DiskError {
    /// The operation, as a verb.
    pub verb: &'static str,
    /// The file or directory.
    pub file: PathBuf,
    /// The byte offset of the operation, or zero if it has none.
    pub offset: u64,
    /// The error from the operating system.
    #[source]
    pub source: Arc<io::Error>,
}

impl DiskError {
    pub(crate) fn new(
        verb: &'static str,
        file: impl Into<PathBuf>,
        offset: u64,
        source: io::Error,
    ) -> Self {
        Self { verb, file: file.into(), offset, source: Arc::new(source) }
    }

    fn position(&self) -> String {
        let has_position = self.offset > 0 || ["read", "write"].contains(&self.verb);
        if has_position { format!(" at byte {}", self.offset) } else { String::new() }
    }

    fn advice(&self) -> &'static str {
        match self.source.raw_os_error() {
            // ENFILE and EMFILE, which have no `ErrorKind`.
            Some(23 | 24) if cfg!(unix) => "; the files are intact, so raise the limit (ulimit -n)",
            _ => "",
        }
    }
}
