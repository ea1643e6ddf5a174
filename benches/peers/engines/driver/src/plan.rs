//! The workloads, and the variant of the node program with which each system runs them.

use std::fmt;

use crate::systems::System;

/// A group serves about this many callers without a queue.
pub const PEAK_CALLERS: u64 = 1024;
/// The commands that a stream has in flight by itself. More callers count as overload.
const STREAM_CALLERS: u64 = 8192;

/// The sets of workloads, by their names.
const SETS: [(&str, &str); 11] = [
    ("disk", "disk/16/1 disk/16/64 disk/16/1024 disk/1024/1024 disk/read/64"),
    ("stream", "disk/16/8192 disk/1024/8192"),
    ("orders", "orders/64 orders/1024 documents/64 documents/1024"),
    ("updates", "updates/1000000/256 slow-reads/1000000/256"),
    ("slow", "slow/16/8192"),
    ("rate", "rate/16/1000 rate/16/10000 rate/16/30000 rate/16/100000"),
    ("follower", "disk/16/1024 follower/16/1024 remote/16/1024 outside/16/1024"),
    ("memory", "memory/16/1 memory/16/1024"),
    ("overload", "disk/16/1024 disk/16/102400"),
    ("groups", "groups/1/256 groups/64/256"),
    (
        "accounts",
        "accounts/100000/256 accounts/1000000/256 arrivals/100000/5000 arrivals/1000000/5000",
    ),
];

/// Returns the part of `--help` that explains the workloads.
pub fn help() -> String {
    let sets: String = SETS.map(|(name, workloads)| format!("  {name:<9} {workloads}\n")).concat();
    format!(
        "Workloads:
  disk/BYTES/CALLERS     one group in three processes, with TCP and synced logs
  slow/BYTES/CALLERS     like disk, with syncs that strace delays by 10 ms
  rate/BYTES/RATE        like disk, with so many calls per second that begin independently
  follower/BYTES/CALLERS like disk, with the callers on a follower
  remote/BYTES/CALLERS   like follower, with callers that use Host::remote
  outside/BYTES/CALLERS  like follower, with callers that use a Caller
  memory/BYTES/CALLERS   one group in one process, without disk and network
  groups/GROUPS/CALLERS  like disk, with 16-byte commands that are spread over many groups
  orders/CALLERS         like disk, with an order of five lines as command and response
  documents/CALLERS      like orders, with a text of 1,000 bytes, maps and nested enums
  rows/ROWS/CALLERS      like disk, with commands that replace random rows of 256 bytes
  updates/ROWS/CALLERS   like rows, with commands that read the row first, and no page cache
  slow-reads/ROWS/CALLERS
                         like updates, with reads that are delayed by 0.5 ms
  accounts/KEYS/CALLERS  like disk, with commands that replace random accounts in a hash map
  arrivals/KEYS/RATE     like accounts, with so many calls per second that begin independently
  single/KEYS/CALLERS    like accounts, with one node

  BYTES is the size of a command, or `read` for linearizable reads. CALLERS is the number of calls
  in flight. A system skips the workloads that it cannot run.

Sets of workloads:
{sets}
Each system runs each workload once per round, for --warmup plus --duration, after its election.
With accounts, it continues until the leader has written two snapshots."
    )
}

/// The arrangement of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setup {
    /// One group in three processes, with TCP and synced logs.
    Disk,
    /// The same, with delayed syncs.
    Slow,
    /// Like `Disk`, with calls that begin independently.
    Rate,
    /// The same, with the callers on node 2.
    Follower,
    /// The same, with callers that use `Host::remote`.
    Remote,
    /// The same, with callers that use a `Caller`.
    Outside,
    /// One group in one process, without disk and network.
    Memory,
    /// Three processes that can host many groups.
    Groups(u64),
    /// Like `Disk`, with structs as commands and responses.
    Orders,
    /// The same, with long texts, maps and nested enums.
    Documents,
    /// Like `Disk`, with a state of so many rows.
    Rows(u64),
    /// Like `Rows`, with commands that read the row first, and without the page cache.
    Updates(u64),
    /// The same, with delayed reads.
    SlowReads(u64),
    /// Like `Disk`, with so many accounts in memory.
    Accounts(u64),
    /// The same, with calls that begin independently.
    Arrivals(u64),
    /// Like `Accounts`, with one node.
    Single(u64),
}

impl Setup {
    /// Returns the number of rows or accounts, unless the state is a counter.
    pub fn state_size(self) -> Option<u64> {
        match self {
            Self::Rows(size)
            | Self::Updates(size)
            | Self::SlowReads(size)
            | Self::Accounts(size)
            | Self::Arrivals(size)
            | Self::Single(size) => Some(size),
            _ => None,
        }
    }

    /// Returns whether the commands and the responses are structs.
    pub fn has_structs(self) -> bool {
        matches!(self, Self::Orders | Self::Documents)
    }

    pub fn has_updates(self) -> bool {
        matches!(self, Self::Updates(_) | Self::SlowReads(_))
    }

    pub fn has_accounts(self) -> bool {
        matches!(self, Self::Accounts(_) | Self::Arrivals(_) | Self::Single(_))
    }

    /// Returns the number of members of each group.
    pub fn members(self) -> u64 {
        if matches!(self, Self::Single(_)) { 1 } else { 3 }
    }

    pub fn has_rate(self) -> bool {
        matches!(self, Self::Rate | Self::Arrivals(_))
    }
}

/// The work of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Workload {
    pub setup: Setup,
    pub call: Call,
    /// The calls in flight, or those per second if the setup [has a rate](Setup::has_rate).
    pub callers: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// A command of so many bytes.
    Write(u64),
    Read,
}

impl Workload {
    /// Parses one workload, or the name of a set.
    pub fn parse_set(text: &str) -> Result<Vec<Self>, String> {
        let set = SETS.iter().find(|(name, _)| *name == text);
        set.map_or(text, |(_, workloads)| workloads).split(' ').map(Self::parse).collect()
    }

    fn parse(text: &str) -> Result<Self, String> {
        let call = |bytes| match bytes {
            "read" => Ok(Call::Read),
            _ => number("BYTES", bytes, 1 << 20)
                .map(Call::Write)
                .map_err(|it| it + "; `read` measures reads"),
        };
        let (setup, call, callers) = match text.split('/').collect::<Vec<_>>()[..] {
            ["disk", bytes, callers] => (Setup::Disk, call(bytes)?, callers),
            ["slow", bytes, callers] => (Setup::Slow, call(bytes)?, callers),
            ["rate", bytes, rate] => (Setup::Rate, call(bytes)?, rate),
            ["follower", bytes, callers] => (Setup::Follower, call(bytes)?, callers),
            ["remote", bytes, callers] => (Setup::Remote, call(bytes)?, callers),
            ["outside", bytes, callers] => (Setup::Outside, call(bytes)?, callers),
            ["memory", bytes, callers] => (Setup::Memory, call(bytes)?, callers),
            ["orders", callers] => (Setup::Orders, Call::Write(26), callers),
            ["documents", callers] => (Setup::Documents, Call::Write(1000), callers),
            ["rows", rows, callers] => {
                (Setup::Rows(number("ROWS", rows, 1 << 30)?), Call::Write(256), callers)
            }
            ["updates", rows, callers] => {
                (Setup::Updates(number("ROWS", rows, 1 << 30)?), Call::Write(256), callers)
            }
            ["slow-reads", rows, callers] => {
                (Setup::SlowReads(number("ROWS", rows, 1 << 30)?), Call::Write(256), callers)
            }
            ["accounts", keys, callers] => {
                (Setup::Accounts(number("KEYS", keys, 1 << 30)?), Call::Write(100), callers)
            }
            ["arrivals", keys, rate] => {
                (Setup::Arrivals(number("KEYS", keys, 1 << 30)?), Call::Write(100), rate)
            }
            ["single", keys, callers] => {
                (Setup::Single(number("KEYS", keys, 1 << 30)?), Call::Write(100), callers)
            }
            ["groups", groups, callers] => {
                (Setup::Groups(number("GROUPS", groups, 1000)?), Call::Write(16), callers)
            }
            _ => {
                return Err(
                    "expected a set such as disk, or a workload such as disk/16/64; see --help"
                        .into(),
                );
            }
        };
        let name = if setup.has_rate() { "RATE" } else { "CALLERS" };
        let workload = Self { setup, call, callers: number(name, callers, 1_000_000)? };
        if workload.bytes() * workload.callers > 1 << 30 {
            return Err(
                "the commands of all callers exceed 1 GiB; use fewer or smaller ones".into()
            );
        }
        Ok(workload)
    }

    /// Returns the size of a command, or zero for reads.
    pub fn bytes(self) -> u64 {
        match self.call {
            Call::Write(bytes) => bytes,
            Call::Read => 0,
        }
    }

    pub fn groups(self) -> u64 {
        match self.setup {
            Setup::Groups(groups) => groups,
            _ => 1,
        }
    }

    pub fn is_overload(self) -> bool {
        self.setup == Setup::Disk && self.call == Call::Write(16) && self.callers > STREAM_CALLERS
    }

    /// Returns the variant of the node program, or `None` if `system` does not run this workload.
    pub fn variant(self, system: System) -> Option<&'static str> {
        let is_plain = self.call != Call::Read && !self.is_overload();
        let setup = if self.setup == Setup::Slow { Setup::Disk } else { self.setup };
        match (setup, system) {
            (_, System::Earlier) => self.variant(System::Execute),
            (_, System::EarlierMany) => self.variant(System::Many),
            (_, System::EarlierStream) => self.variant(System::Stream),
            (_, System::EarlierTables) => self.variant(System::Tables),
            (_, System::Standby) if setup.has_accounts() => Some("standby"),
            (_, System::Execute | System::Dragonboat | System::Hashicorp)
                if setup.has_accounts() =>
            {
                Some("accounts")
            }
            (Setup::Updates(_), System::Tables | System::Dragonboat) => Some("updates"),
            (Setup::Updates(_), System::Prefetch) => Some("prefetch"),
            (Setup::SlowReads(_), System::Tables | System::Dragonboat) => Some("slow-updates"),
            (Setup::SlowReads(_), System::Prefetch) => Some("slow-prefetch"),
            (Setup::Remote, System::Execute) if is_plain => Some("remote"),
            (Setup::Outside, System::Execute) if is_plain => Some("outside"),
            (Setup::Disk | Setup::Rate | Setup::Follower, System::Execute) => Some("execute"),
            (Setup::Disk, System::Many) if is_plain => Some("many"),
            (Setup::Disk, System::Stream) if is_plain => Some("stream"),
            (Setup::Disk, System::Propose) => Some("propose"),
            (Setup::Disk, System::Openraft) => Some("counter"),
            (Setup::Disk, System::OpenraftLinger) => Some("linger-counter"),
            (Setup::Orders, System::OpenraftLinger) => Some("linger-orders"),
            (Setup::Disk | Setup::Rate, System::Hashicorp) => Some("wal"),
            (Setup::Disk, System::Jraft | System::Aeron | System::Limit) if is_plain => {
                Some("only")
            }
            (
                Setup::Disk | Setup::Rate | Setup::Follower | Setup::Groups(1),
                System::Dragonboat,
            ) => Some("tan"),
            (Setup::Groups(_), System::Dragonboat) => Some("pebble"),
            (Setup::Orders, System::Execute | System::Dragonboat | System::Openraft) => {
                Some("orders")
            }
            (Setup::Documents, System::Execute | System::Openraft) => Some("documents"),
            (Setup::Documents, System::OpenraftLinger) => Some("linger-documents"),
            (Setup::Orders, System::Propose) => Some("orders-by-hand"),
            (Setup::Rows(_), System::Dragonboat) => Some("tan"),
            (Setup::Rows(_), System::Execute) => Some("map"),
            (Setup::Rows(_), System::Tables) => Some("tables"),
            (Setup::Rows(_), System::Cached) => Some("cached"),
            (Setup::Groups(_), System::Execute) => Some("host"),
            (Setup::Memory, System::Propose | System::Openraft) => Some("memory"),
            _ => None,
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let call = match self.call {
            Call::Write(bytes) => bytes.to_string(),
            Call::Read => "read".into(),
        };
        match self.setup {
            Setup::Disk => write!(f, "disk/{call}/{}", self.callers),
            Setup::Slow => write!(f, "slow/{call}/{}", self.callers),
            Setup::Rate => write!(f, "rate/{call}/{}", self.callers),
            Setup::Follower => write!(f, "follower/{call}/{}", self.callers),
            Setup::Remote => write!(f, "remote/{call}/{}", self.callers),
            Setup::Outside => write!(f, "outside/{call}/{}", self.callers),
            Setup::Memory => write!(f, "memory/{call}/{}", self.callers),
            Setup::Orders => write!(f, "orders/{}", self.callers),
            Setup::Documents => write!(f, "documents/{}", self.callers),
            Setup::Rows(rows) => write!(f, "rows/{rows}/{}", self.callers),
            Setup::Updates(rows) => write!(f, "updates/{rows}/{}", self.callers),
            Setup::SlowReads(rows) => write!(f, "slow-reads/{rows}/{}", self.callers),
            Setup::Accounts(keys) => write!(f, "accounts/{keys}/{}", self.callers),
            Setup::Arrivals(keys) => write!(f, "arrivals/{keys}/{}", self.callers),
            Setup::Single(keys) => write!(f, "single/{keys}/{}", self.callers),
            Setup::Groups(groups) => write!(f, "groups/{groups}/{}", self.callers),
        }
    }
}

fn number(name: &str, text: &str, max: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| format!("{name} must be a number from 1 to {max}, not {text:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_prints_as_it_is_written() {
        for (name, workloads) in SETS {
            let parsed = Workload::parse_set(name).expect("a set");
            let printed: Vec<_> = parsed.iter().map(Workload::to_string).collect();
            assert_eq!(printed.join(" "), workloads);
        }
    }

    #[test]
    fn a_wrong_workload_is_explained() {
        for (text, explanation) in [
            ("disk/16", "expected a set such as"),
            ("disk/0/1", "BYTES must be a number from 1 to 1048576, not \"0\""),
            ("memory/16/many", "CALLERS must be"),
            ("groups/read/1", "GROUPS must be"),
            ("disk/1048576/1025", "exceed 1 GiB"),
        ] {
            let error = Workload::parse_set(text).expect_err(text);
            assert!(error.contains(explanation), "{text}: {error}");
        }
    }
}
