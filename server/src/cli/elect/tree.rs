//! All descendants of this process, including those that have left its process group or session.
//!
//! This process is a subreaper: it becomes the parent of every descendant whose own parent ends. So
//! no descendant is left once this process has no children. That needs Linux.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, wait, waitid};
use tokio::signal::unix::SignalKind;
use tokio::time::{Instant, sleep};

use super::process::{Process, linux};
use super::signals::listen_for;
use crate::cli::Failure;
use crate::cli::failure::print_warning;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The programs that always pass SIGTERM on, and that would suspend themselves along with their child.
const RELAYS: [&str; 3] = ["sudo", "su", "runuser"];

/// The descendants.
pub(super) struct Tree {
    /// Children from before the start of this program, such as `tee` in `kontiki … > >(tee log)`.
    /// The tree does not include them.
    inherited: Vec<Process>,
    /// The processes that have got SIGTERM.
    terminated: BTreeSet<Process>,
    has_warned: bool,
}

#[derive(Clone)]
struct Descendant {
    process: Process,
    parent: Process,
    /// Zero for a child of this process.
    depth: usize,
}

/// The result of [`Tree::reap`].
pub(super) struct Reaped {
    /// The status of the child that the caller has named, if it has ended now.
    pub status: Option<WaitStatus>,
    /// True if no descendant is left.
    pub is_empty: bool,
}

impl Tree {
    /// Makes this process a subreaper, and checks that it can find and signal processes.
    pub(super) fn adopt() -> Result<Self, Failure> {
        let checked = linux::become_subreaper()
            .and_then(|()| Process::own().send(Signal::CONT))
            .and_then(|()| fs::read("/proc/thread-self/children"));
        checked.map_err(|error| {
            Failure::new(format!(
                "cannot supervise the children of a program: {error}; this needs Linux 5.1 or \
                 later, with /proc"
            ))
        })?;
        if !Process::can_reach_descendants() {
            return Err(Failure::new(
                "cannot supervise the children of a program, because /proc hides processes and \
                 belongs to another PID namespace; mount a new /proc in this namespace",
            ));
        }
        Ok(Self {
            inherited: Process::own().children(),
            terminated: BTreeSet::new(),
            has_warned: false,
        })
    }

    /// Removes the children that have ended, and returns the status of `child` if it is among them.
    ///
    /// Calls `last_look` between the end of a child and its removal from `/proc`.
    pub(super) fn reap(&mut self, child: Pid, mut last_look: impl FnMut()) -> Reaped {
        let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        let mut status = None;
        loop {
            match waitid(WaitId::All, peek) {
                Ok(Some(_)) => last_look(),
                Err(Errno::CHILD) => return Reaped { status, is_empty: true },
                Ok(None) | Err(_) => break,
            }
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, found))) if pid == child => status = Some(found),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => break,
            }
        }
        let is_empty = !self.inherited.is_empty() && self.descendants().is_empty();
        Reaped { status, is_empty }
    }

    /// Sends SIGTERM to the processes that have not got it yet, and resumes them if they are suspended.
    /// Takes about `time_max` at most.
    ///
    /// Many programs take a second SIGTERM as a demand to abort, and any parent may pass its own on. So
    /// a child stays suspended while its parent reacts, and the kernel merges the two signals.
    pub(super) async fn terminate(&mut self, time_max: Duration) {
        let end = Instant::now() + time_max;
        let after_pause = || end.min(Instant::now() + PAUSE_MAX.min(time_max / 4));
        let mut others = Vec::new();
        let mut held = Vec::new();
        let mut outer_groups = BTreeSet::new();
        // Ignore all errors: the process has ended, or SIGKILL will follow.
        for Descendant { process, parent, depth } in self.walk() {
            let is_new = self.terminated.insert(process.clone());
            let Some(own) = process.facts() else { continue };
            if depth == 0 {
                outer_groups.insert(own.group.clone());
            }
            if !is_new {
                continue;
            }
            // In another group, a shell would notice the suspension, or the kernel would send SIGHUP once
            // the group is orphaned.
            let may_wait = outer_groups.contains(&own.group);
            match parent.facts().filter(|_| depth > 0) {
                Some(parent) if RELAYS.contains(&parent.name.as_str()) => {
                    drop(process.send(Signal::CONT))
                }
                Some(_) if may_wait && process.send(Signal::STOP).is_ok() => {
                    held.push((depth, process, parent));
                }
                Some(_) | None => others.push(process),
            }
        }
        let children = || held.iter().map(|(_, child, _)| child);
        let stands_still =
            |child: &Process| child.facts().is_none_or(|own| own.is_suspended || own.has_ended);
        wait_until(after_pause(), || children().all(stands_still)).await;
        children().for_each(|child| drop(child.send(Signal::TERM)));
        for process in others {
            drop(process.send(Signal::TERM).and_then(|()| process.send(Signal::CONT)));
        }
        for level in held.chunk_by(|first, second| first.0 == second.0) {
            let has_ended = |parent: &Process| parent.facts().is_none_or(|facts| facts.has_ended);
            wait_until(after_pause(), || level.iter().all(|(.., parent)| has_ended(parent))).await;
            level.iter().for_each(|(_, child, _)| drop(child.send(Signal::CONT)));
        }
    }

    /// Sends SIGKILL to all processes.
    pub(super) fn send_kill(&mut self) {
        let mut failed = self.descendants();
        failed.retain(|process| process.send(Signal::KILL).is_err());
        if failed.is_empty() {
            return;
        }
        // The error does not tell a process that has ended from one that is hidden.
        let denied = self.descendants().into_iter().filter(|process| failed.contains(process));
        let denied: Vec<_> = denied.map(|process| process.to_string()).collect();
        if !denied.is_empty() && !std::mem::replace(&mut self.has_warned, true) {
            let denied = denied.join(", ");
            print_warning(format!("not permitted to kill process {denied}; waiting for its end"));
        }
    }

    /// Kills all processes, and waits until none is left.
    pub(super) async fn kill(&mut self) {
        let mut pause = PAUSE_MIN;
        while !self.reap(rustix::process::getpid(), || ()).is_empty {
            self.send_kill();
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the processes, parents first. Those that start or lose their parent meanwhile may be
    /// missing.
    pub(super) fn descendants(&self) -> Vec<Process> {
        self.walk().into_iter().map(|descendant| descendant.process).collect()
    }

    fn walk(&self) -> Vec<Descendant> {
        let children = Process::own().children().into_iter();
        let children = children.filter(|child| !self.inherited.contains(child));
        let mut found: Vec<_> = children
            .map(|process| Descendant { process, parent: Process::own(), depth: 0 })
            .collect();
        let mut visited = 0;
        while let Some(Descendant { process: parent, depth, .. }) = found.get(visited).cloned() {
            let child = |process| Descendant { process, parent: parent.clone(), depth: depth + 1 };
            found.extend(parent.children().into_iter().map(child));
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

async fn wait_until(end: Instant, holds: impl Fn() -> bool) {
    while !holds() && Instant::now() < end {
        sleep(PAUSE_MIN).await;
    }
}
