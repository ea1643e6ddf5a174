//! The actions of a plan, and their text.

use std::fmt;
use std::str::FromStr;

use kontiki_core::{Change, NewMember, NodeId};

use crate::cluster::Link;
use crate::disk::Operation;

/// An action of a plan. Each is written as one line of text, with node ids in hexadecimal:
///
/// ```text
///   cut N1            isolates N1                     heal              repairs all links
///   cut N1>N2         drops messages on one link      heal N1>N2        repairs one link
///   hold N1>N2        delays messages on one link     split N1 N2 | N3  partitions the network
///   crash N1          kills the process               restart N1        starts it again
///   power N1          cuts the power                  pause N1          stops scheduling N1
///   skip N1 300ms     moves the clock of N1 ahead     resume N1         continues N1
///   campaign N1       skips to the election timeout   stall N1          blocks all syncs
///   slow N1 50ms      delays disk operations          work N1           repairs the disk
///   fail N1 sync 2    fails the second sync           fill N1 4096      limits free disk space
///   rot N1 7          flips a bit in the log          misdirect N1 7    overwrites a log sector
///   wipe N1           restarts N1 with an empty disk, as if it were new
///   copy N1           copies the disk of N1           restore N1        restarts N1 on the copy
///   restore-secretly N1   restarts N1 on the copy without telling it; it meets a node that knows
///   network lost=100 repeated=30 latency=20ms         sets loss and duplication per mille
///   repeat 5          delivers five old messages      calm              repairs everything for now
///   new N4            starts a node without a group   transfer N2       transfers leadership
///   change +N4 +N5-learner -N2 N3=learner N6=voter    changes the membership
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Cuts all links to and from this node.
    Isolate(NodeId),
    /// Drops all messages on the link.
    Cut(Link),
    /// Delays all messages on the link until it is repaired.
    Hold(Link),
    /// Cuts all links between the two sets, in both directions.
    Split(Vec<NodeId>, Vec<NodeId>),
    /// Repairs all links.
    Heal,
    /// Repairs the link.
    HealLink(Link),
    /// Kills the process. Everything it has written survives.
    Crash(NodeId),
    /// Cuts the power. Writes that were not synced may be lost in part.
    PowerCut(NodeId),
    /// Restarts the node on a working disk with free space.
    Restart(NodeId),
    /// Pauses the process.
    Pause(NodeId),
    /// Resumes the process.
    Resume(NodeId),
    /// Blocks the disk: no operation completes.
    Stall(NodeId),
    /// Restores the disk to normal speed.
    Work(NodeId),
    /// Adds this many milliseconds to each disk operation.
    Slow(NodeId, u64),
    /// Fails the n-th operation of this kind from now on.
    Fail(NodeId, Operation, u64),
    /// Limits the free space of the disk to this many bytes.
    Fill(NodeId, u64),
    /// Flips a bit of the log. The number selects which.
    Rot(NodeId, u64),
    /// Overwrites a sector of the log with the contents of another. The number selects which.
    Misdirect(NodeId, u64),
    /// Copies the disks of the node at one instant, whether it runs or not.
    Copy(NodeId),
    /// Puts the copy back, and starts the node as restored.
    Restore(NodeId),
    /// Puts the copy back, and starts the node without telling it. It first meets a node that knows
    /// all its lost entries to be committed. If there is none, nothing is guaranteed, so the node
    /// is told.
    RestoreSecretly(NodeId),
    /// Replaces the disk by an empty one and restarts the node as if it were new.
    Wipe(NodeId),
    /// Moves the node's clock ahead by this many milliseconds.
    Skip(NodeId, u64),
    /// Moves the node's clock ahead to its election timeout.
    Campaign(NodeId),
    /// Changes the quality of the network.
    Network(NetworkFaults),
    /// Delivers this many old messages again.
    Repeat(u64),
    /// Repairs all links and disks and restarts all nodes.
    Calm,
    /// Starts an empty node that waits to be added to the group.
    New(NodeId),
    /// Asks the leader to change the membership.
    Change(Vec<Change>),
    /// Asks the leader to transfer leadership.
    Transfer(Option<NodeId>),
}

/// The quality of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkFaults {
    /// The number of messages lost, per thousand.
    pub lost: u64,
    /// The number of messages delivered twice, per thousand.
    pub repeated: u64,
    /// The longest delivery time, in milliseconds.
    pub latency_ms: u64,
}

impl Action {
    /// Returns the node whose disk this action copies or overwrites.
    pub(crate) fn overwritten_disk(&self) -> Option<NodeId> {
        match *self {
            Self::Misdirect(id, _)
            | Self::Copy(id)
            | Self::Restore(id)
            | Self::RestoreSecretly(id) => Some(id),
            _ => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Isolate(id) => write!(f, "cut {id:?}"),
            Self::Cut((from, to)) => write!(f, "cut {from:?}>{to:?}"),
            Self::Hold((from, to)) => write!(f, "hold {from:?}>{to:?}"),
            Self::Split(left, right) => write!(f, "split {} | {}", list(left), list(right)),
            Self::Heal => f.write_str("heal"),
            Self::HealLink((from, to)) => write!(f, "heal {from:?}>{to:?}"),
            Self::Crash(id) => write!(f, "crash {id:?}"),
            Self::PowerCut(id) => write!(f, "power {id:?}"),
            Self::Restart(id) => write!(f, "restart {id:?}"),
            Self::Pause(id) => write!(f, "pause {id:?}"),
            Self::Resume(id) => write!(f, "resume {id:?}"),
            Self::Stall(id) => write!(f, "stall {id:?}"),
            Self::Work(id) => write!(f, "work {id:?}"),
            Self::Slow(id, ms) => write!(f, "slow {id:?} {ms}ms"),
            Self::Fail(id, what, nth) => write!(f, "fail {id:?} {} {nth}", operation(*what)),
            Self::Fill(id, bytes) => write!(f, "fill {id:?} {bytes}"),
            Self::Rot(id, seed) => write!(f, "rot {id:?} {seed}"),
            Self::Misdirect(id, seed) => write!(f, "misdirect {id:?} {seed}"),
            Self::Copy(id) => write!(f, "copy {id:?}"),
            Self::Restore(id) => write!(f, "restore {id:?}"),
            Self::RestoreSecretly(id) => write!(f, "restore-secretly {id:?}"),
            Self::Wipe(id) => write!(f, "wipe {id:?}"),
            Self::Skip(id, ms) => write!(f, "skip {id:?} {ms}ms"),
            Self::Campaign(id) => write!(f, "campaign {id:?}"),
            Self::Network(NetworkFaults { lost, repeated, latency_ms }) => {
                write!(f, "network lost={lost} repeated={repeated} latency={latency_ms}ms")
            }
            Self::Repeat(count) => write!(f, "repeat {count}"),
            Self::Calm => f.write_str("calm"),
            Self::New(id) => write!(f, "new {id:?}"),
            Self::Change(changes) => {
                f.write_str("change")?;
                changes.iter().try_for_each(|change| write!(f, " {}", change_word(change)))
            }
            Self::Transfer(None) => f.write_str("transfer"),
            Self::Transfer(Some(id)) => write!(f, "transfer {id:?}"),
        }
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (verb, words) = words.split_first().ok_or("the line is empty")?;
        let word =
            |at: usize| words.get(at).copied().ok_or(format!("missing argument in `{line}`"));
        let who = || word(0).and_then(id);
        let count = |at: usize| word(at).and_then(number);
        Ok(match *verb {
            "cut" if word(0)?.contains('>') => Self::Cut(link(word(0)?)?),
            "cut" => Self::Isolate(who()?),
            "hold" => Self::Hold(link(word(0)?)?),
            "split" => {
                let bar =
                    words.iter().position(|word| *word == "|").ok_or("missing `|` in a split")?;
                let ids = |words: &[&str]| -> Result<Vec<NodeId>, String> {
                    words.iter().map(|word| id(word)).collect()
                };
                Self::Split(ids(&words[..bar])?, ids(&words[bar + 1..])?)
            }
            "heal" if words.is_empty() => Self::Heal,
            "heal" => Self::HealLink(link(word(0)?)?),
            "crash" => Self::Crash(who()?),
            "power" => Self::PowerCut(who()?),
            "restart" => Self::Restart(who()?),
            "pause" => Self::Pause(who()?),
            "resume" => Self::Resume(who()?),
            "stall" => Self::Stall(who()?),
            "work" => Self::Work(who()?),
            "slow" => Self::Slow(who()?, millis(word(1)?)?),
            "fail" => {
                let name = word(1)?;
                let known = FAILING.iter().find(|(_, known)| *known == name);
                let (what, _) = known.ok_or(format!("unknown disk operation `{name}`"))?;
                Self::Fail(who()?, *what, count(2)?)
            }
            "fill" => Self::Fill(who()?, count(1)?),
            "rot" => Self::Rot(who()?, count(1)?),
            "misdirect" => Self::Misdirect(who()?, count(1)?),
            "copy" => Self::Copy(who()?),
            "restore" => Self::Restore(who()?),
            "restore-secretly" => Self::RestoreSecretly(who()?),
            "wipe" => Self::Wipe(who()?),
            "skip" => Self::Skip(who()?, millis(word(1)?)?),
            "campaign" => Self::Campaign(who()?),
            "network" => Self::Network(network_faults(words)?),
            "repeat" => Self::Repeat(count(0)?),
            "calm" => Self::Calm,
            "new" => Self::New(who()?),
            "change" => {
                Self::Change(words.iter().map(|word| change(word)).collect::<Result<_, _>>()?)
            }
            "transfer" if words.is_empty() => Self::Transfer(None),
            "transfer" => Self::Transfer(Some(who()?)),
            _ => return Err(format!("unknown action `{verb}`")),
        })
    }
}

/// The disk operations that a plan can fail, with their names.
const FAILING: [(Operation, &str); 6] = [
    (Operation::Read, "read"),
    (Operation::Write, "write"),
    (Operation::Sync, "sync"),
    (Operation::Create, "create"),
    (Operation::Rename, "rename"),
    (Operation::SyncDir, "sync-dir"),
];

fn operation(what: Operation) -> &'static str {
    FAILING.iter().find(|(known, _)| *known == what).map_or("write", |(_, name)| name)
}

fn list(ids: &[NodeId]) -> String {
    ids.iter().map(|id| format!("{id:?}")).collect::<Vec<_>>().join(" ")
}

fn change_word(change: &Change) -> String {
    match change {
        Change::AddVoter(new) => format!("+{:?}", new.id),
        Change::AddLearner(new) => format!("+{:?}-learner", new.id),
        Change::Remove(id) => format!("-{id:?}"),
        Change::Promote(id) => format!("{id:?}=voter"),
        Change::Demote(id) => format!("{id:?}=learner"),
        Change::SetPriority(id, priority) => format!("{id:?}=priority:{priority}"),
        // Nothing in a plan sets the others.
        Change::Cancel
        | Change::SetAddress(..)
        | Change::SetMetadata(..)
        | Change::SetIncarnation(..) => "cancel".into(),
    }
}

fn change(word: &str) -> Result<Change, String> {
    let new = |word| Ok::<_, String>(NewMember { id: id(word)?, address: String::new() });
    if word == "cancel" {
        return Ok(Change::Cancel);
    }
    if let Some(word) = word.strip_prefix('+') {
        return Ok(match word.strip_suffix("-learner") {
            Some(word) => Change::AddLearner(new(word)?),
            None => Change::AddVoter(new(word)?),
        });
    }
    if let Some(word) = word.strip_prefix('-') {
        return Ok(Change::Remove(id(word)?));
    }
    let (name, value) = word.split_once('=').ok_or(format!("unknown change `{word}`"))?;
    match (id(name)?, value.split_once(':')) {
        (id, Some(("priority", priority))) => {
            let priority =
                priority.parse().map_err(|_| format!("invalid priority `{priority}`"))?;
            Ok(Change::SetPriority(id, priority))
        }
        (id, None) if value == "voter" => Ok(Change::Promote(id)),
        (id, None) if value == "learner" => Ok(Change::Demote(id)),
        _ => Err(format!("unknown change `{word}`")),
    }
}

fn network_faults(words: &[&str]) -> Result<NetworkFaults, String> {
    let value = |name: &str| {
        let found = words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        found.ok_or(format!("missing `{name}=` in network conditions"))
    };
    Ok(NetworkFaults {
        lost: value("lost").and_then(number)?,
        repeated: value("repeated").and_then(number)?,
        latency_ms: value("latency").and_then(millis)?,
    })
}

fn link(word: &str) -> Result<Link, String> {
    let (from, to) =
        word.split_once('>').ok_or(format!("invalid link `{word}`, expected N1>N2"))?;
    Ok((id(from)?, id(to)?))
}

pub(super) fn id(word: &str) -> Result<NodeId, String> {
    let number = word.strip_prefix('N').and_then(|digits| u64::from_str_radix(digits, 16).ok());
    number.and_then(NodeId::new).ok_or(format!("invalid node `{word}`, expected N1"))
}

fn number(word: &str) -> Result<u64, String> {
    word.parse().map_err(|_| format!("invalid number `{word}`"))
}

pub(super) fn millis(word: &str) -> Result<u64, String> {
    number(
        word.strip_suffix("ms")
            .ok_or(format!("invalid duration `{word}`, expected milliseconds such as 50ms"))?,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_round_trip_through_text() {
        for line in [
            "cut N1",
            "cut N1>N2",
            "hold N1>N2",
            "split N1 N2 | N3",
            "heal",
            "heal N1>N2",
            "crash N1",
            "power N1",
            "restart Nb",
            "calm",
            "pause N1",
            "resume N1",
            "stall N1",
            "work N1",
            "slow N1 50ms",
            "fail N1 sync 2",
            "fail N1 sync-dir 1",
            "fill N1 4096",
            "rot N1 7",
            "misdirect N1 7",
            "wipe N1",
            "copy N1",
            "restore N1",
            "restore-secretly N1",
            "skip N1 300ms",
            "campaign N1",
            "network lost=100 repeated=30 latency=20ms",
            "repeat 5",
            "new N4",
            "change +N4 +N5-learner -N2 N3=learner N6=voter N1=priority:2 cancel",
            "transfer",
            "transfer N2",
        ] {
            let action: Action = line.parse().expect("a valid action");
            assert_eq!(action.to_string(), line);
        }
    }

    #[test]
    fn rejects_invalid_actions() {
        for line in ["", "dance N1", "crash", "crash 1", "crash N0", "slow N1 50", "change N1"] {
            assert!(line.parse::<Action>().is_err(), "{line}");
        }
    }
}
