//! A process, as `/proc` shows it.
//!
//! With `hidepid`, `/proc` hides a process that has gained a capability or forbids core dumps, even from its
//! parent. The parent's list of children still has it, so system calls with its id take the place of its files.

use std::fs::{self, File};
use std::{fmt, io};

use nix::unistd::{self, getpgid, getsid};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

/// `PF_FORKNOEXEC` among the flags of a process.
const IS_FORK: u64 = 0x40;

/// The name of a directory in `/proc`. It differs from the process's id if `/proc` belongs to another PID
/// namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Process(String);

/// Some fields of proc_pid_stat(5).
pub(super) struct Facts {
    /// True if only the group and the session are known.
    pub is_hidden: bool,
    /// The beginning of the name of its file.
    pub name: String,
    pub is_suspended: bool,
    pub has_ended: bool,
    pub group: Process,
    pub session: Process,
    /// True if it still runs the program of the process that has created it.
    pub is_fork: bool,
}

impl Process {
    pub(super) fn own() -> Self {
        Self("self".to_owned())
    }

    /// Returns whether every descendant can be signalled. A hidden one is reached by its id, which only a
    /// `/proc` of the same PID namespace tells.
    pub(super) fn can_reach_descendants() -> bool {
        let is_foreign =
            Self::own().status("NSpid").is_some_and(|ids| ids.split_whitespace().count() > 1);
        let hides_processes = Self("1".to_owned()).read("stat").is_none();
        !(is_foreign && hides_processes)
    }

    /// Returns the child of this process with an id.
    pub(super) fn child(pid: Pid) -> Option<Self> {
        Self::own().children().into_iter().find(|child| child.pid() == Some(pid))
    }

    /// Returns the children of all its threads, or none if it has ended.
    pub(super) fn children(&self) -> Vec<Self> {
        let Ok(threads) = fs::read_dir(format!("/proc/{self}/task")) else {
            return self.children_of_hidden().unwrap_or_default();
        };
        let lists = threads
            .flatten()
            .filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        lists.collect::<String>().split_whitespace().map(|name| Self(name.to_owned())).collect()
    }

    /// Returns `None` once its parent has removed it.
    pub(super) fn facts(&self) -> Option<Facts> {
        let Some(stat) = self.read("stat") else { return self.facts_of_hidden() };
        // The name may contain any character.
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<_> = fields.split_whitespace().collect();
        let [state, _, group, session, _, _, flags, ..] = fields[..] else { return None };
        let [group, session] = [group, session].map(|name| Self(name.to_owned()));
        Some(Facts {
            is_hidden: false,
            name: name.to_owned(),
            is_suspended: state == "T",
            has_ended: state == "Z",
            group,
            session,
            is_fork: flags.parse::<u64>().ok()? & IS_FORK != 0,
        })
    }

    /// Returns its id in the PID namespace of this process.
    pub(super) fn pid(&self) -> Option<Pid> {
        let level = Self::own().status("NSpid")?.split_whitespace().count().checked_sub(1)?;
        if level == 0
            && let Ok(id) = self.0.parse()
        {
            return Pid::from_raw(id);
        }
        Pid::from_raw(self.status("NSpid")?.split_whitespace().nth(level)?.parse().ok()?)
    }

    /// Returns a line of proc_pid_status(5), without its name.
    pub(super) fn status(&self, name: &str) -> Option<String> {
        let status = self.read("status")?;
        let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        Some(value.trim().to_owned())
    }

    pub(super) fn send(&self, signal: Signal) -> io::Result<()> {
        match File::open(format!("/proc/{self}")) {
            Ok(directory) => linux::send(&directory, signal),
            Err(error) => Ok(kill_process(self.pid().ok_or(error)?, signal)?),
        }
    }

    fn facts_of_hidden(&self) -> Option<Facts> {
        // Unlike rustix, nix allows for the id 0 of a group or a session in an outer namespace.
        let pid = Some(unistd::Pid::from_raw(self.pid()?.as_raw_pid()));
        Some(Facts {
            is_hidden: true,
            name: String::new(),
            is_suspended: false,
            has_ended: false,
            group: Self(getpgid(pid).ok()?.to_string()),
            session: Self(getsid(pid).ok()?.to_string()),
            is_fork: false,
        })
    }

    /// Searches the visible processes. A hidden child is found only after its hidden parent has ended.
    fn children_of_hidden(&self) -> Option<Vec<Self>> {
        self.facts_of_hidden()?;
        let names = fs::read_dir("/proc")
            .ok()?
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let all = names.filter(|name| name.parse::<u32>().is_ok()).map(Self);
        Some(all.filter(|process| process.status("PPid").as_ref() == Some(&self.0)).collect())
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
