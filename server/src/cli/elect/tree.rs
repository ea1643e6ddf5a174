//! All descendants of this process, including those that have left its process group or session.
//!
//! This process is a subreaper: it becomes the parent of every descendant whose own parent ends. So
//! no descendant is left once this process has no children. That needs Linux.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, wait};
use tokio::signal::unix::SignalKind;
use tokio::time::sleep;

use super::signals::listen_for;
use crate::cli::Failure;
use crate::cli::failure::print_warning;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The descendants. A process is known by the name of its directory in `/proc`, which differs from
/// its id if `/proc` belongs to another PID namespace.
pub(super) struct Tree {
    /// Children from before the start of this program, such as `tee` in `kontiki … > >(tee log)`.
    /// The tree does not include them.
    inherited: Vec<String>,
    /// The processes that have got SIGTERM. Many programs take a second one as a demand to abort.
    terminated: BTreeSet<String>,
    has_warned: bool,
}

/// The result of [`Tree::reap`].
pub(super) struct Reaped {
    /// The status of the child that the caller has named, if it has ended or was suspended now.
    pub status: Option<WaitStatus>,
    /// True if no descendant is left.
    pub is_empty: bool,
}

impl Tree {
    /// Makes this process a subreaper, and checks that it can find and signal processes.
    pub(super) fn adopt() -> Result<Self, Failure> {
        let checked = linux::become_subreaper()
            .and_then(|()| send("self", Signal::CONT))
            .and_then(|()| fs::read("/proc/thread-self/children"));
        checked.map_err(|error| {
            Failure::new(format!(
                "cannot supervise the children of a program: {error}; this needs Linux 5.1 or \
                 later, with /proc"
            ))
        })?;
        Ok(Self { inherited: children("self"), terminated: BTreeSet::new(), has_warned: false })
    }

    /// Removes the children that have ended, and returns the status of `child` if it is among them.
    pub(super) fn reap(&mut self, child: Pid) -> Reaped {
        let mut status = None;
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, found))) if pid == child => status = Some(found),
                Ok(Some(_)) => {}
                Err(Errno::CHILD) => return Reaped { status, is_empty: true },
                Ok(None) | Err(_) => break,
            }
        }
        let is_empty = !self.inherited.is_empty() && self.descendants().is_empty();
        Reaped { status, is_empty }
    }

    /// Sends SIGTERM to the processes that have not got it yet, and resumes them if they are
    /// stopped.
    pub(super) fn terminate(&mut self) {
        for process in self.descendants() {
            if self.terminated.insert(process.clone()) {
                // Ignore errors: the process has ended, or SIGKILL will follow.
                let _ = send(&process, Signal::TERM).and_then(|()| send(&process, Signal::CONT));
            }
        }
    }

    /// Sends a signal to all processes.
    pub(super) fn signal(&mut self, signal: Signal) {
        let denied = |process: &String| {
            send(process, signal).is_err_and(|it| it.kind() == io::ErrorKind::PermissionDenied)
        };
        let denied: Vec<_> = self.descendants().into_iter().filter(denied).collect();
        if !denied.is_empty() && !std::mem::replace(&mut self.has_warned, true) {
            let denied = denied.join(", ");
            print_warning(format!("not permitted to kill process {denied}; waiting for its end"));
        }
    }

    /// Kills all processes, and waits until none is left.
    pub(super) async fn kill(&mut self) {
        let mut pause = PAUSE_MIN;
        while !self.reap(rustix::process::getpid()).is_empty {
            self.signal(Signal::KILL);
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the processes, parents first. Those that start or lose their parent meanwhile may be
    /// missing.
    fn descendants(&self) -> Vec<String> {
        let mut found = children("self");
        found.retain(|child| !self.inherited.contains(child));
        let mut visited = 0;
        while let Some(process) = found.get(visited) {
            found.extend(children(process));
            visited += 1;
        }
        found
    }
}

/// Removes all children in the background when they end. Process 1 inherits every orphan of its
/// container, such as those of health checks.
pub(super) fn reap_in_background() -> Result<(), Failure> {
    let mut child_ended = listen_for(SignalKind::child())?;
    tokio::spawn(async move {
        loop {
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            child_ended.recv().await;
        }
    });
    Ok(())
}

/// Returns the children of all threads of a process, or none if it has ended.
fn children(process: &str) -> Vec<String> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let lists = threads.filter_map(|it| fs::read_to_string(it.path().join("children")).ok());
    lists.collect::<String>().split_whitespace().map(str::to_owned).collect()
}

fn send(process: &str, signal: Signal) -> io::Result<()> {
    linux::send(&File::open(format!("/proc/{process}"))?, signal)
}

#[cfg(target_os = "linux")]
mod linux {
    use super::{File, Signal, io};

    pub(super) fn become_subreaper() -> io::Result<()> {
        Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
    }

    pub(super) fn send(directory: &File, signal: Signal) -> io::Result<()> {
        Ok(rustix::process::pidfd_send_signal(directory, signal)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod linux {
    use super::{File, Signal, io};

    pub(super) fn become_subreaper() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn send(_: &File, _: Signal) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
