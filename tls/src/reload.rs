//! Hot reload: a value that is built from files, and rebuilt when polling shows that they have
//! changed.

#[cfg(unix)]
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use parking_lot::Mutex;

use crate::{Pem, TlsError};

/// The minimum interval between checks for changed files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a failure is logged again.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The version of each file. `None`: the file cannot be read.
type Stamps = Vec<Option<Stamp>>;

type Build<T> = dyn Fn() -> Result<T, TlsError> + Send + Sync;

/// A value with the function that rebuilds it from its files.
pub(crate) struct Reloaded<T> {
    files: Vec<PathBuf>,
    build: Box<Build<T>>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// The files from which `value` was built.
    stamps: Stamps,
    checked_at: Instant,
    /// The last logged failure, and its time.
    warned: Option<(String, Instant)>,
}

#[derive(PartialEq)]
struct Stamp {
    modified: SystemTime,
    len: u64,
    /// The inode, and the time of its last change. Tools such as `cp -p` preserve `modified`.
    #[cfg(unix)]
    inode: (u64, i64, i64),
}

impl<T> Reloaded<T> {
    /// Builds the value for the first time.
    pub(crate) fn new<'a>(
        sources: impl IntoIterator<Item = &'a Pem>,
        build: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let files = sources.into_iter().filter_map(|source| match source {
            Pem::File(path) => Some(path.clone()),
            Pem::Text(_) => None,
        });
        let files: Vec<PathBuf> = files.collect();
        // Read the stamps first, so that a change in the meantime is noticed.
        let stamps = stamps(&files);
        let value = Arc::new(build()?);
        let state = State { value, stamps, checked_at: Instant::now(), warned: None };
        Ok(Self { files, build: Box::new(build), state: Mutex::new(state) })
    }

    /// Returns the value for the current files, or else for the last valid ones. Changes are noticed
    /// within [`CHECK_INTERVAL`], and a failed build is retried at that interval.
    pub(crate) fn current(&self) -> Arc<T> {
        let mut state = self.state.lock();
        if state.checked_at.elapsed() >= CHECK_INTERVAL {
            let stamps = stamps(&self.files);
            if stamps != state.stamps {
                match (self.build)() {
                    Ok(value) => {
                        state.value = Arc::new(value);
                        state.stamps = stamps;
                        state.warned = None;
                        tracing::info!(files = ?self.files, "certificates reloaded");
                    }
                    Err(error) => state.warn(error.to_string()),
                }
            }
            state.checked_at = Instant::now();
        }
        Arc::clone(&state.value)
    }
}

impl<T> State<T> {
    fn warn(&mut self, error: String) {
        let warned = self.warned.as_ref();
        if warned.is_none_or(|(last, at)| *last != error || at.elapsed() >= WARNING_INTERVAL) {
            tracing::warn!(%error, "cannot reload certificates, keeping the last ones");
            self.warned = Some((error, Instant::now()));
        }
    }
}

fn stamps(files: &[PathBuf]) -> Stamps {
    let stamp = |path: &PathBuf| {
        let metadata = path.metadata().ok()?;
        Some(Stamp {
            modified: metadata.modified().ok()?,
            len: metadata.len(),
            #[cfg(unix)]
            inode: (metadata.ino(), metadata.ctime(), metadata.ctime_nsec()),
        })
    };
    files.iter().map(stamp).collect()
}
