//! A plan describes one run as data: a seed, settings, and timed actions. Removing actions leaves a
//! valid plan, which makes shrinking possible.

use std::fmt;
use std::str::FromStr;

use super::action::{Action, millis};
use super::state_disk::StateMedium;

/// A complete description of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The seed of all random choices.
    pub seed: u64,
    /// The number of founding nodes.
    pub nodes: u64,
    /// The settings of nodes, network and clients.
    pub settings: Settings,
    /// The actions in ascending order, each with its time in milliseconds.
    pub actions: Vec<(u64, Action)>,
}

macro_rules! settings {
    ($($(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:expr;)+) => {
        /// The settings of nodes, network and clients.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct Settings {
            $($(#[doc = $doc])+ pub $name: $type,)+
        }

        impl Default for Settings {
            fn default() -> Self {
                Self { $($name: $default,)+ }
            }
        }

        /// Writes the settings that differ from their defaults.
        impl fmt::Display for Settings {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let default = Self::default();
                $(if self.$name != default.$name {
                    write!(f, " {}={}", stringify!($name), self.$name)?;
                })+
                Ok(())
            }
        }

        impl Settings {
            fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
                match name {
                    $(stringify!($name) => {
                        let error = || format!("invalid value `{value}` for setting `{name}`");
                        self.$name = value.parse().map_err(|_| error())?;
                    })+
                    _ => return Err(format!("unknown setting `{name}`")),
                }
                Ok(())
            }
        }
    };
}

settings! {
    /// Enables pre-vote.
    pre_vote: bool = true;
    /// A leader steps down if it cannot reach a quorum.
    check_quorum: bool = true;
    /// Followers forward proposals to the leader.
    forward: bool = true;
    /// Enables lease reads.
    lease: bool = false;
    /// The largest rate error of a clock, in parts per million.
    clock_error_ppm: u32 = 0;
    /// Uses very small limits in the core, so that runs reach them.
    tight: bool = false;
    /// Where state machines keep their state: `memory` or `disk`.
    state: StateMedium = StateMedium::Memory;
    /// The number of entries between snapshots.
    snapshot_entries: u64 = 50;
    /// How long entries stay in the log after a snapshot, in milliseconds.
    retention_ms: u64 = 60_000;
    /// The most bytes of entries that stay for that long.
    retention_bytes: u64 = 1000;
    /// The size of the padding in each snapshot, in bytes.
    ballast: usize = 0;
    /// The size of a log segment, in bytes.
    segment_bytes: u64 = 32 << 10;
    /// The duration after which a write counts as stalled, in milliseconds.
    stall_ms: u64 = 3000;
    /// The longest delivery time of a message, in microseconds.
    latency_us: u64 = 2000;
    /// The longest duration of a sync, in microseconds.
    sync_us: u64 = 2000;
    /// The longest duration of a state machine task, in microseconds.
    apply_us: u64 = 500;
    /// The number of clients.
    clients: u64 = 4;
    /// The longest pause between two calls of a client, in milliseconds.
    think_ms: u64 = 400;
    /// The number of keys.
    keys: u64 = 3;
    /// Clients use sessions.
    sessions: bool = true;
    /// The lifetime of an idle session, in milliseconds.
    session_ms: u64 = 20_000;
    /// The duration of the fault phase, in milliseconds.
    fault_phase_ms: u64 = 20_000;
    /// The disk reports syncs that it did not perform. For tests of the simulator.
    lying_disk: bool = false;
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {} nodes {}{}", self.seed, self.nodes, self.settings)?;
        self.actions.iter().try_for_each(|(at, action)| writeln!(f, "{at}ms {action}"))
    }
}

impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let mut lines = lines.filter(|line| !line.starts_with('#'));
        let mut words = lines.next().ok_or("the plan is empty")?.split_whitespace();
        let mut named = |name: &str| -> Result<u64, String> {
            let (found, value) = (words.next(), words.next());
            let value = value.filter(|_| found == Some(name));
            value
                .and_then(|value| value.parse().ok())
                .ok_or(format!("missing `{name}` in the first line of the plan"))
        };
        let (seed, nodes) = (named("seed")?, named("nodes")?);
        let mut settings = Settings::default();
        for word in words {
            let (name, value) = word
                .split_once('=')
                .ok_or(format!("invalid setting `{word}`, expected name=value"))?;
            settings.set(name, value)?;
        }
        let mut actions = Vec::new();
        for line in lines {
            let (at, action) = line
                .split_once(' ')
                .ok_or(format!("invalid action `{line}`, expected a time and an action"))?;
            actions.push((millis(at)?, action.parse()?));
        }
        actions.sort_by_key(|(at, _)| *at);
        Ok(Self { seed, nodes, settings, actions })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_round_trips_through_text() {
        let text = "seed 7 nodes 3 lease=true keys=1\n5ms crash N1\n9ms heal\n";
        let plan: Plan = text.parse().expect("a plan");
        assert_eq!((plan.settings.lease, plan.actions.len()), (true, 2));
        assert_eq!(plan.to_string(), text);
        assert!("seed 7 nodes 3 dance=1".parse::<Plan>().is_err());
        assert!("nodes 3".parse::<Plan>().is_err());
    }
}
