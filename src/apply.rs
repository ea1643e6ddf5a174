//! The apply thread. The state machine runs on it, so that a slow command does not delay the
//! driver.

use std::sync::{Arc, mpsc};
use std::thread;

use kontiki_core::LogReader;
use kontiki_driver::{Answer, Applier, StateMachine, Task};

use crate::clock::Hold;
use crate::completion::{Completion, Reports};

/// The queue of tasks.
pub(crate) type Tasks<W> = mpsc::Sender<(Task<W>, Hold)>;

/// Starts the thread. It ends when the sender is dropped, or at the first error.
pub(crate) fn start<W, S, L>(
    applier: Arc<Applier<S, L>>,
    reports: Reports<Answer<W, S>>,
) -> std::io::Result<(Tasks<W>, thread::JoinHandle<()>)>
where
    W: Send + 'static,
    S: StateMachine,
    L: LogReader,
{
    let (sender, receiver) = mpsc::channel();
    let thread = thread::Builder::new().name("kontiki-apply".into()).spawn(move || {
        while let Ok((task, _hold)) = receiver.recv() {
            let done = applier.perform(task);
            let failed = done.is_err();
            if reports.send(Completion::Task(done)).is_err() || failed {
                return;
            }
        }
    })?;
    Ok((sender, thread))
}
