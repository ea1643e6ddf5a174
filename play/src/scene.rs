//! A scene is the text in a link: settings, then steps with their times in milliseconds. The same
//! text always gives the same run.
//!
//! ```text
//!   nodes=5 seed=2 prevote=off; 1500 write N1 x=1; 1600 power N1; 4000 end
//! ```

use std::str::FromStr;

use kontiki_core::NodeId;
use kontiki_testkit::sim::Action;

const BYTES_MAX: usize = 8000;
const TIME_MAX_MS: u64 = 60_000;
/// The most nodes, with those that were added or removed.
const NODES_MAX: u64 = 9;
const TEXT_CHARS_MAX: usize = 40;
/// The time after the last step of a scene without an `end`.
const TAIL_MS: u64 = 5000;
const DEFAULTS: &str = "nodes=3 seed=1 timeout=1000 latency=5 prevote=on checkquorum=on";
/// The simulator's actions that a scene may use.
const FAULTS: &str = "crash, power, restart, pause, resume, cut, split, heal, slow, work, campaign";

#[derive(Debug, Default)]
pub struct Scene {
    pub text: String,
    pub founders: u64,
    /// The number of nodes, with those that the steps add.
    pub nodes: u64,
    pub seed: u64,
    /// The election timeout. The heartbeat interval is a tenth of it.
    pub timeout_ms: u64,
    pub latency_ms: u64,
    pub pre_vote: bool,
    pub check_quorum: bool,
    /// The database outside of the group checks fencing tokens.
    pub fencing: bool,
    /// The steps in the order of their times. The last is the end.
    pub steps: Vec<(u64, Step)>,
}

#[derive(Clone, Debug)]
pub enum Step {
    Fault(Action),
    /// Proposes `key=value` on a node.
    Write(NodeId, String),
    /// Reads a key linearizably on a node.
    Read(NodeId, String),
    /// Sends a text to the database outside of the group, if the node believes that it leads.
    Store(NodeId, String),
    Add(NodeId),
    Remove(NodeId),
    Transfer(NodeId),
    /// Loses one message: the sender, the receiver, and its number on that link, from one.
    Drop(NodeId, NodeId, u64),
    End,
}

impl FromStr for Scene {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("the scene is longer than {BYTES_MAX} bytes; use fewer steps"));
        }
        let mut scene = Self { text: text.into(), ..Self::default() };
        let (settings, steps) = text.split_once(';').unwrap_or((text, ""));
        for setting in DEFAULTS.split(' ').chain(settings.split_whitespace()) {
            scene.set(setting).map_err(|why| format!("invalid setting `{setting:.60}`: {why}"))?;
        }
        scene.nodes = scene.founders;
        for step in steps.split(';').map(str::trim).filter(|step| !step.is_empty()) {
            scene.push(step).map_err(|why| format!("invalid step `{step:.60}`: {why}"))?;
        }
        if !matches!(scene.steps.last(), Some((_, Step::End))) {
            scene.steps.push(((scene.last_ms() + TAIL_MS).min(TIME_MAX_MS), Step::End));
        }
        Ok(scene)
    }
}

impl Scene {
    /// Returns the time of the last step.
    pub fn last_ms(&self) -> u64 {
        self.steps.last().map_or(0, |(at, _)| *at)
    }

    fn set(&mut self, setting: &str) -> Result<(), String> {
        let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
        let switch = || match value {
            "on" | "off" => Ok(value == "on"),
            _ => Err(format!("{name} must be on or off")),
        };
        match name {
            "nodes" => number(name, value, 3, 7).map(|it| self.founders = it),
            "seed" => number(name, value, 0, u64::MAX).map(|it| self.seed = it),
            "timeout" => number(name, value, 150, 1000).map(|it| self.timeout_ms = it),
            "latency" => number(name, value, 1, 50).map(|it| self.latency_ms = it),
            "prevote" => switch().map(|it| self.pre_vote = it),
            "checkquorum" => switch().map(|it| self.check_quorum = it),
            "fencing" => switch().map(|it| self.fencing = it),
            _ => Err("use nodes, seed, timeout, latency, prevote, checkquorum or fencing".into()),
        }
    }

    fn push(&mut self, text: &str) -> Result<(), String> {
        let (time, step) = text.split_once(' ').unwrap_or((text, ""));
        let at = number("its time in milliseconds", time, self.last_ms(), TIME_MAX_MS)?;
        self.steps.push((at, Step::parse(step.trim(), &mut self.nodes)?));
        Ok(())
    }
}

impl Step {
    /// Parses a step. `nodes` is the highest id so far.
    fn parse(text: &str, nodes: &mut u64) -> Result<Self, String> {
        let (verb, arguments) = text.split_once(' ').unwrap_or((text, ""));
        let (first, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
        let words = || match rest.chars().count() {
            1..=TEXT_CHARS_MAX => Ok(rest.to_owned()),
            _ => Err(format!("the text must have 1 to {TEXT_CHARS_MAX} characters")),
        };
        Ok(match verb {
            "write" if !rest.contains('=') => return Err("write a key and a value: x=1".into()),
            "write" => Self::Write(node(first, *nodes)?, words()?),
            "read" => Self::Read(node(first, *nodes)?, words()?),
            "store" => Self::Store(node(first, *nodes)?, words()?),
            "remove" => Self::Remove(node(arguments, *nodes)?),
            "transfer" => Self::Transfer(node(arguments, *nodes)?),
            "add" if *nodes == NODES_MAX => {
                return Err(format!("a scene has at most {NODES_MAX} nodes; start a new one"));
            }
            "add" if arguments == format!("N{}", *nodes + 1) => {
                *nodes += 1;
                Self::Add(node(arguments, *nodes)?)
            }
            "add" => return Err(format!("the next node is N{}", *nodes + 1)),
            "drop" => {
                let (from, to) =
                    first.split_once('>').ok_or("name a link and a message: N1>N2 7")?;
                let number = number("the number of the message", rest, 1, u64::from(u32::MAX))?;
                Self::Drop(node(from, *nodes)?, node(to, *nodes)?, number)
            }
            "end" => Self::End,
            _ if FAULTS.split(", ").any(|fault| fault == verb) => {
                let names = if verb == "slow" { first } else { arguments };
                let names = names.split([' ', '>', '|']).filter(|name| !name.is_empty());
                let ids = names.map(|name| node(name, *nodes)).collect::<Result<Vec<_>, _>>()?;
                if (1..ids.len()).any(|at| ids[..at].contains(&ids[at])) {
                    return Err("name each node once".into());
                }
                if verb == "slow" {
                    number("the delay in ms", rest.trim_end_matches("ms"), 1, 5000)?;
                }
                Self::Fault(text.parse()?)
            }
            _ => {
                return Err(format!(
                    "use write, read, store, add, remove, transfer, drop, end, {FAULTS}"
                ));
            }
        })
    }
}

fn node(name: &str, nodes: u64) -> Result<NodeId, String> {
    let id = name.strip_prefix('N').and_then(|digits| digits.parse().ok());
    id.filter(|id| *id <= nodes).and_then(NodeId::new).ok_or(format!("use a node N1 to N{nodes}"))
}

fn number(name: &str, text: &str, least: u64, most: u64) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| (least..=most).contains(number));
    number.ok_or(format!("{name} must be a number from {least} to {most}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_malformed_and_oversized_scenes() {
        let long = format!("nodes=3{}", "; 1 heal".repeat(1000));
        for (text, reason) in [
            ("nodes=8", "invalid setting `nodes=8`: nodes must be a number from 3 to 7"),
            ("prevote=1", "prevote must be on or off"),
            ("colour=red", "use nodes, seed"),
            ("; 5 crash N4", "invalid step `5 crash N4`: use a node N1 to N3"),
            ("; 5 cut N1>N0", "use a node N1 to N3"),
            ("; 5 cut N1>N1", "name each node once"),
            ("; 5 wipe N1", "use write, read"),
            ("; 5 heal; 4 heal", "from 5 to 60000"),
            ("; 60001 end", "from 0 to 60000"),
            ("; 5 slow N1 5001ms", "from 1 to 5000"),
            ("; 5 write N1 x", "a key and a value"),
            ("; 5 read N1 ööööööööööööööööööööööööööööööööööööööööö", "1 to 40 characters"),
            ("; 5 drop N1 3", "name a link and a message"),
            ("; 5 drop N1>N2", "the number of the message must be"),
            ("; 5 add N5", "the next node is N4"),
            ("nodes=7; 1 add N8; 2 add N9; 3 add N10", "at most 9 nodes"),
            (&long, "longer than 8000 bytes"),
        ] {
            let error = text.parse::<Scene>().expect_err(text);
            assert!(error.contains(reason), "{error}");
        }
    }
}
