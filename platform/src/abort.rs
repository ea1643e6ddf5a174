//! Crash detection: a SIGABRT handler records in a file that the process has aborted. A process
//! that is stopped or killed leaves no such record.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use signal_hook::consts::SIGABRT;
use signal_hook::low_level::{pipe, unregister};
use signal_hook::{SigId, flag};

static ACTIONS: Mutex<Actions> = Mutex::new(Actions { record: None, default: None });
static WATCH_ENDED: Condvar = Condvar::new();

/// The actions for SIGABRT, which run in the order of their registration.
struct Actions {
    record: Option<SigId>,
    /// The default action, which ends the process. It stays registered, because a signal whose last
    /// action was removed is ignored.
    default: Option<SigId>,
}

/// Appends `X` to a file if the process aborts before this is dropped. A process has one at a time.
#[derive(Debug)]
pub struct AbortWatch(());

impl AbortWatch {
    /// Starts watching. Blocks until any other watch of this process is dropped.
    ///
    /// # Errors
    /// The machine is simulated, the file cannot be opened, or the signal cannot be handled.
    pub fn begin(path: &Path) -> io::Result<Self> {
        if crate::Platform::current().simulated().is_some() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let file = File::options().append(true).open(path)?;
        let mut actions = ACTIONS.lock();
        WATCH_ENDED.wait_while(&mut actions, |actions| actions.record.is_some());
        actions.record = Some(pipe::register(SIGABRT, file)?);
        actions.default.map(unregister);
        actions.default = flag::register_conditional_default(SIGABRT, Arc::new(true.into())).ok();
        Ok(Self(()))
    }
}

impl Drop for AbortWatch {
    fn drop(&mut self) {
        ACTIONS.lock().record.take().map(unregister);
        WATCH_ENDED.notify_all();
    }
}
