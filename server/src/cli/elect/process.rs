//! A process, as `/proc` shows it.

use std::fs::{self, File};
use std::{fmt, io};

use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

/// `PF_FORKNOEXEC` among the flags of a process.
const IS_FORK: u64 = 0x40;

/// The name of a directory in `/proc`. It differs from the process's id if `/proc` belongs to another PID
/// namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Process(String);

/// Some fields of proc_pid_stat(5).
pub(super) struct Facts {
    /// The beginning of the name of its file.
    pub name: String,
    pub is_suspended: bool,
    pub has_ended: bool,
    pub parent: Process,
    pub group: Process,
    pub session: Process,
    /// True if it still runs the program of the process that has created it.
    pub is_fork: bool,
}

impl Process {
    pub(super) fn own() -> Self {
        Self("self".to_owned())
    }

    /// Returns the child of this process with an id.
    pub(super) fn child(pid: Pid) -> Option<Self> {
        Self::own().children().into_iter().find(|child| child.pid() == Some(pid))
    }

    /// Returns the children of all its threads, or none if it has ended.
    pub(super) fn children(&self) -> Vec<Self> {
        let threads = fs::read_dir(format!("/proc/{self}/task")).into_iter().flatten().flatten();
        let lists =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        lists.collect::<String>().split_whitespace().map(|name| Self(name.to_owned())).collect()
    }

    /// Returns `None` once its parent has removed it.
    pub(super) fn facts(&self) -> Option<Facts> {
        let stat = self.read("stat")?;
        // The name may contain any character.
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<_> = fields.split_whitespace().collect();
        let [state, parent, group, session, _, _, flags, ..] = fields[..] else { return None };
        let [parent, group, session] = [parent, group, session].map(|name| Self(name.to_owned()));
        Some(Facts {
            name: name.to_owned(),
            is_suspended: state == "T",
            has_ended: state == "Z",
            parent,
            group,
            session,
            is_fork: flags.parse::<u64>().ok()? & IS_FORK != 0,
        })
    }

    /// Returns its id in the PID namespace of this process.
    pub(super) fn pid(&self) -> Option<Pid> {
        let level = Self::own().status("NSpid")?.split_whitespace().count().checked_sub(1)?;
        Pid::from_raw(self.status("NSpid")?.split_whitespace().nth(level)?.parse().ok()?)
    }

    /// Returns a line of proc_pid_status(5), without its name.
    pub(super) fn status(&self, name: &str) -> Option<String> {
        let status = self.read("status")?;
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        Some(value.trim().to_owned())
    }

    pub(super) fn send(&self, signal: Signal) -> io::Result<()> {
        linux::send(&File::open(format!("/proc/{self}"))?, signal)
    }

    fn read(&self, file: &str) -> Option<String> {
        let bytes = fs::read(format!("/proc/{self}/{file}")).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(target_os = "linux")]
pub(super) mod linux {
    use super::{File, Signal, io};

    pub fn become_subreaper() -> io::Result<()> {
        Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
    }

    pub(super) fn send(directory: &File, signal: Signal) -> io::Result<()> {
        Ok(rustix::process::pidfd_send_signal(directory, signal)?)
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) mod linux {
    use super::{File, Signal, io};

    pub fn become_subreaper() -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn send(_: &File, _: Signal) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
