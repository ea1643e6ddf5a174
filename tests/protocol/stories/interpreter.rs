//! Runs the commands of a story on [`Cores`], whose documentation explains the patterns that select
//! messages and links.
//!
//! Messages stay in flight until they are delivered or time passes. Disk writes complete
//! immediately unless the disk is stalled.
//!
//! # Notation
//!
//! | Notation        | Meaning |
//! |-----------------|---------|
//! | `N1`, `*`       | a node, all nodes |
//! | `t2`, `3:t2`    | a term, a log position (index and term) |
//! | `t2=x`, `t2*5`  | an entry with command `x`, five entries |
//! | `N1`, `N1-N2`, `N1>N2` | as links: all links of a node, both directions, one direction |
//! | `c`, `r`, ...   | a name for a request, repeated when the request ends |
//!
//! # Setup
//!
//! ```text
//! nodes 3 [pre_vote=off ..]          starts a cluster; the settings are those of `Config`
//! config N1 pre_vote=off             changes settings of a node and restarts it
//! restore N1 term 3 vote N2 commit 2 log t1 t1=x t2*5
//!                                    restarts a node with this persistent state
//! start N4                           starts an empty node that is not a member yet
//! clock N1 -500ppm                   sets the drift of a node's clock
//! load-latency 500ms [late]          sets the time to load entries from disk; `late` reads the log
//!                                    at the end of that time instead of its beginning
//! apply-latency N1 5s                sets the time that a node takes to apply entries
//! snapshot-latency 500ms             sets the time to take a snapshot
//! transfer-latency 500ms             sets the time to send a snapshot
//! ```
//!
//! # Time, elections and requests
//!
//! ```text
//! run 1s                             lets time pass; messages are delivered meanwhile
//! advance-clock N1 1s                advances one node's clock only
//! campaign N1                        lets the election timeout of a node expire
//! elect N1                           campaigns and delivers all messages until N1 is the leader;
//!                                    the output omits the role changes of N1
//! propose N1 x y                     proposes commands
//! read N1 r                          starts a linearizable read
//! lease-read N1 r                    starts a read that may use the leader's lease
//! transfer-leadership N1 t [N2]      transfers leadership to N2, or to the default target
//! change N1 c +N4 +N5-learner -N2 N3=learner N6=voter N1=priority:2 N1=at:host cancel expect=7
//!           force
//!                                    changes the membership; `expect` requires the current
//!                                    configuration to be at index 7; `force` skips the check that
//!                                    the new voters work
//! identify N1 N2=7                   tells N1 that N2 has incarnation 7
//! ```
//!
//! # Network
//!
//! ```text
//! deliver                            delivers all messages until none is in flight
//! deliver 2 append t3 N1>N2          delivers the first 2 that match; each part is optional
//! drop .. / duplicate ..             drops or duplicates messages; arguments as for `deliver`
//! send N1>N2 t3 append after 1:t1 commit 2 entries t3=x
//!                                    delivers a message that N1 has not sent
//! partition N1-N2                    disconnects links
//! partition N1 N2 | N3               disconnects groups of nodes from each other
//! hold N1-N2                         keeps messages in flight until `deliver` names them or `heal`
//! narrow N1                          loses the appends of N1 that carry commands, until `heal`
//! heal [N1-N2]                       restores links and releases held messages
//! ```
//!
//! # Failures and snapshots
//!
//! ```text
//! crash N1 [2]                       crashes a node; only the first 2 pending writes survive
//! restart N1                         restarts a crashed node
//! gone N1 N2 N3                      tells N2 and N3 that the process of N1 has ended
//! pause N1 / resume N1               suspends and resumes a process
//! stall-disk N1 / resume-disk N1     stops and resumes the completion of disk writes
//! sync-disk N1                       completes the oldest pending write of a stalled disk
//! fail-disk N1                       reports a disk error
//! corrupt N1 5                       corrupts the log of a crashed node after entry 5
//! reset-applied N1 3                 resets the state machine of a crashed node to 3 entries
//! snapshot N1                        takes a snapshot and compacts the log
//! deliver-snapshot 1                 delivers the first snapshot that was sent, possibly again
//! ```
//!
//! # Output
//!
//! ```text
//! status [N1 ..]                     role, term, leader, commit index and last log position
//! log [N1 ..]                        the entries of the log
//! applied [N1 ..]                    the commands that the state machine has applied
//! members [N1 ..]                    the configuration and its index
//! progress N1                        the leader's view of its peers
//! messages [append] [t3] [N1>N2]     the messages in flight
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{
    Config, Effect, Entry, HardState, Index, Lease, NodeId, Outcome, Payload, Refusal, RequestId,
    Requests, RoleKind, Term,
};
use kontiki_testkit::cores::{Cores, describe};
use kontiki_testkit::internal::cluster::{Conditions, CoreCluster, Image, Wake, node};

use self::envelope::envelope;
use self::format::{duration, role, term_of, transfer_error};

mod envelope;
mod format;
mod operations;

#[derive(Default)]
pub struct Interpreter {
    cores: Option<Cores>,
    /// The names of the pending requests, by node, run of the node, and request.
    names: BTreeMap<(NodeId, u64, RequestId), String>,
    roles: BTreeMap<NodeId, RoleKind>,
    conditions: Conditions,
}

impl Interpreter {
    /// Runs a command. Returns its output.
    pub fn run(&mut self, line: &str) -> Vec<String> {
        let mut words = line.split_whitespace();
        let verb = words.next().expect("a command has a verb");
        let words: Vec<&str> = words.collect();
        let mut output = self.command(verb, &words);
        self.cluster().settle_disks();
        let elected = (verb == "elect").then(|| id(words[0]));
        let mut lines = self.take_events(elected);
        lines.append(&mut output);
        lines
    }

    fn cores(&mut self) -> &mut Cores {
        self.cores.as_mut().expect("a story must begin with `nodes`")
    }

    fn cluster(&mut self) -> &mut CoreCluster {
        self.cores().cluster()
    }

    fn command(&mut self, verb: &str, words: &[&str]) -> Vec<String> {
        let pattern = if words.is_empty() { "*".into() } else { words.join(" ") };
        match verb {
            "nodes" => self.start_cluster(words),
            "restore" => self.restore(words),
            "config" => self.config(words),
            "propose" => self.propose(words),
            "read" => self.read(words),
            "run" => self.cores().run_for(duration(words[0])),
            "load-latency" | "snapshot-latency" | "transfer-latency" => {
                self.set_latency(verb, words)
            }
            "apply-latency" => self.cluster().delay_applying(id(words[0]), duration(words[1])),
            "start" => self.start_nodes(words),
            "change"
            | "transfer-leadership"
            | "lease-read"
            | "snapshot"
            | "deliver-snapshot"
            | "corrupt"
            | "reset-applied"
            | "identify" => {
                return self.operation(verb, words);
            }
            "progress" => {
                let id = id(words[0]);
                return self.progress(id);
            }
            "members" => return self.nodes(words).map(|it| self.members(it)).collect(),
            "applied" => return self.nodes(words).map(|it| self.applied(it)).collect(),
            "clock" => {
                let ppm = words[1].strip_suffix("ppm").and_then(|ppm| ppm.parse().ok());
                self.cluster().set_clock_rate(id(words[0]), ppm.expect("a rate in ppm"));
            }
            "advance-clock" => {
                for id in self.nodes(&words[..1]) {
                    self.cluster().skip_clock(id, duration(words[1]));
                }
            }
            "elect" => {
                let candidate = id(words[0]);
                self.cluster().campaign(candidate);
                self.cluster().settle();
                assert_eq!(
                    self.cluster().leader(),
                    Some(candidate),
                    "{candidate:?} was not elected"
                );
            }
            "deliver" if words.is_empty() => self.cores().settle(),
            "deliver" => self.cores().deliver(&pattern),
            "drop" => drop(self.cores().drop(&pattern)),
            "duplicate" => self.cores().duplicate(&pattern),
            "partition" => self.cores().cut(&pattern),
            "hold" => self.cores().hold(&pattern),
            "narrow" => {
                let from = self.nodes(words).next().expect("a node");
                let cluster = self.cores().cluster();
                cluster.ids().into_iter().for_each(|to| cluster.network().narrow((from, to)));
            }
            "heal" => self.cores().heal(&pattern),
            "send" => self.cores().receive(envelope(words)),
            "status" => return self.nodes(words).map(|it| self.cores().status(it.get())).collect(),
            "log" => return self.nodes(words).map(|it| self.log(it)).collect(),
            "messages" => return self.cores().messages(&pattern).iter().map(describe).collect(),
            "crash" if words.len() == 2 => {
                let kept = words[1].parse().expect("a number of writes");
                self.cluster().crash(id(words[0]), kept);
            }
            "gone" => {
                let peer = id(words[0]);
                words[1..].iter().for_each(|word| self.cluster().report_gone(id(word), peer));
            }
            _ => self.each(verb, words),
        }
        Vec::new()
    }

    /// Runs a command for each of the nodes.
    fn each(&mut self, verb: &str, words: &[&str]) {
        for id in self.nodes(words) {
            let cores = self.cores();
            match verb {
                "crash" => cores.crash(id.get()),
                "restart" => cores.restart(id.get()),
                "stall-disk" => cores.hold_writes(id.get()),
                "resume-disk" => cores.release_writes(id.get()),
                "sync-disk" => cores.sync(id.get()),
                "campaign" => cores.cluster().campaign(id),
                "pause" => cores.cluster().pause(id),
                "resume" => cores.cluster().resume(id, Wake::MessagesFirst),
                "fail-disk" => cores.cluster().fail_storage(id),
                _ => panic!("unknown command `{verb}`"),
            }
        }
    }

    fn start_cluster(&mut self, words: &[&str]) {
        let nodes = words[0].parse().expect("a number of nodes");
        let configure = |config: &mut Config| words[1..].iter().for_each(|it| set(config, it));
        self.cores = Some(Cores::with_config(nodes, configure));
    }

    fn config(&mut self, words: &[&str]) {
        let id = id(words[0]);
        for setting in &words[1..] {
            self.cluster().configure(id, |config| set(config, setting));
        }
        self.cluster().crash(id, 0);
        self.cluster().restart(id);
    }

    fn restore(&mut self, words: &[&str]) {
        for id in self.nodes(&words[..1]) {
            let (mut hard_state, mut log) = (HardState::default(), Vec::new());
            let mut words = words[1..].iter();
            while let Some(&word) = words.next() {
                let mut value = || *words.next().expect("a value");
                match word {
                    "term" => hard_state.term = Term(value().parse().expect("a term")),
                    "vote" => hard_state.vote = Some(self::id(value())),
                    "commit" => hard_state.commit = Index(value().parse().expect("an index")),
                    "log" => words.by_ref().for_each(|word| extend(&mut log, word)),
                    _ => panic!("unknown field `{word}`"),
                }
            }
            let cluster = self.cluster();
            cluster.crash(id, 0);
            let founders = cluster.founders().clone();
            cluster.replace_disk(id, Image::new(founders, hard_state, log));
            cluster.restart(id);
        }
    }

    fn propose(&mut self, words: &[&str]) {
        let id = id(words[0]);
        let run = self.cluster().member(id).run();
        let first = self.cluster().member(id).next_request();
        for (name, number) in words[1..].iter().zip(first.0..) {
            self.names.insert((id, run, RequestId(number)), (*name).into());
        }
        let payloads = words[1..].iter().map(|word| word.to_string());
        self.cluster().propose(id, payloads).expect("the node is up");
    }

    fn read(&mut self, words: &[&str]) {
        let id = id(words[0]);
        self.name_next(id, format!("read {}", words[1]));
        self.cores().read(id.get());
    }

    /// Names the next request of this node.
    fn name_next(&mut self, id: NodeId, name: String) {
        let member = self.cluster().member(id);
        let key = (id, member.run(), member.next_request());
        self.names.insert(key, name);
    }

    fn set_latency(&mut self, verb: &str, words: &[&str]) {
        let latency = (duration(words[0]), duration(words[0]));
        match verb {
            "load-latency" => {
                self.conditions.load = latency;
                self.conditions.late = if words.contains(&"late") { 1000 } else { 0 };
            }
            "snapshot-latency" => self.conditions.build = latency,
            _ => self.conditions.transfer = latency,
        }
        let conditions = self.conditions.clone();
        self.cluster().set_conditions(conditions);
    }

    /// Returns the named nodes; without words or with `*`, all of them.
    fn nodes(&mut self, words: &[&str]) -> impl Iterator<Item = NodeId> + use<> {
        let all = words.is_empty() || words == ["*"];
        let ids = if all { self.cluster().ids() } else { words.iter().map(|it| id(it)).collect() };
        ids.into_iter()
    }
}

/// Output.
impl Interpreter {
    /// Describes the effects since the last command, except for the role changes of `elected`.
    fn take_events(&mut self, elected: Option<NodeId>) -> Vec<String> {
        let mut lines = Vec::new();
        for (id, effect) in self.cluster().take_news() {
            let is_implied = elected == Some(id) && matches!(effect, Effect::RoleChanged(_));
            let description = self.describe(id, effect);
            if !is_implied {
                lines.extend(description);
            }
        }
        lines
    }

    fn describe(&mut self, id: NodeId, effect: Effect) -> Vec<String> {
        match effect {
            Effect::RoleChanged(change) => {
                let before = self.roles.insert(id, change.role).unwrap_or(RoleKind::Follower);
                // `status` shows changes of a follower's leader.
                let is_still_follower = [before, change.role] == [RoleKind::Follower; 2];
                if is_still_follower {
                    Vec::new()
                } else {
                    vec![format!("{id:?} is {}", role(&change))]
                }
            }
            Effect::ReadReady { requests, index, until } => {
                let lease = if until.is_some() { " under the lease" } else { "" };
                self.named(id, requests, |_| format!("served at {index}{lease}"))
            }
            Effect::Refuse { requests, reason } => self.named(id, requests, |_| match reason {
                Refusal::NotLeader { leader: None } => "refused: no leader".into(),
                Refusal::NotLeader { leader: Some(leader) } => {
                    format!("refused: the leader is {leader:?}")
                }
                Refusal::Overloaded => "refused: overloaded".into(),
                Refusal::TooLarge => "refused: too large".into(),
                Refusal::StorageFailed => "refused: storage failed".into(),
                Refusal::Transferring => "refused: leadership transfer in progress".into(),
                Refusal::Change(error) => format!("refused: {error}"),
                Refusal::Transfer(error) => format!("refused: {}", transfer_error(error)),
            }),
            Effect::Resolve { requests, outcome } => self.named(id, requests, |at| match outcome {
                Outcome::Committed { first } => format!("committed at {}", first.0 + at),
                Outcome::Superseded => "superseded".into(),
                Outcome::Unknown => "unknown".into(),
            }),
            Effect::Transferred { request, leader } => {
                self.named(id, Requests::one(request), |_| format!("the new leader is {leader:?}"))
            }
            Effect::Install { last } => vec![format!("{id:?} installs the snapshot of {last:?}")],
            Effect::SendSnapshot { peer, .. } => vec![format!("{id:?} sends {peer:?} a snapshot")],
            Effect::CancelSnapshots => vec![format!("{id:?} cancels its snapshot transfers")],
            Effect::PeerRegressed { peer, acknowledged, holds } => {
                let entries = format!("acknowledged {acknowledged}, has {holds}");
                vec![format!("{id:?} reports lost entries of {peer:?}: {entries}")]
            }
            _ => Vec::new(),
        }
    }

    fn named(
        &mut self,
        id: NodeId,
        requests: Requests,
        outcome: impl Fn(u64) -> String,
    ) -> Vec<String> {
        let run = self.cluster().member(id).run();
        let name = |at| {
            let name = self.names.remove(&(id, run, RequestId(requests.first.0 + at)));
            format!("{id:?}: {} {}", name.expect("the request has a name"), outcome(at))
        };
        (0..requests.count).map(name).collect()
    }

    fn log(&mut self, id: NodeId) -> String {
        let image = self.cluster().member(id).store().live();
        let log = image.log();
        let base = match image.base().index {
            Index::ZERO => String::new(),
            _ => format!("[{:?}] ", image.base()),
        };
        let word = |entry: &Entry| match &entry.payload {
            Payload::Empty => format!("{:?}", entry.term),
            Payload::Command(bytes) => {
                format!("{:?}={}", entry.term, String::from_utf8_lossy(bytes))
            }
            Payload::Membership(membership) => {
                format!("{:?}:{}", entry.term, format::members(membership))
            }
        };
        let words: Vec<String> = log.iter().map(word).collect();
        format!("{id:?} {base}{}", if words.is_empty() { "empty".into() } else { words.join(" ") })
    }
}

fn id(word: &str) -> NodeId {
    let number = word.strip_prefix('N').and_then(|number| number.parse().ok());
    node(number.unwrap_or_else(|| panic!("`{word}` is not a node")))
}

/// Appends the entries `t2`, `t2=x` or `t2*5` to a log.
fn extend(log: &mut Vec<Entry>, word: &str) {
    let (word, count) = word.split_once('*').unwrap_or((word, "1"));
    let (term, name) = word.split_once('=').map_or((word, None), |(t, name)| (t, Some(name)));
    for _ in 0..count.parse().expect("a number of entries") {
        let (index, term) = (Index(log.len() as u64 + 1), term_of(term));
        let payload = name.map_or_else(|| format!("{index}:{term:?}"), str::to_string);
        log.push(Entry { index, term, payload: Payload::Command(payload.into()) });
    }
}

fn set(config: &mut Config, setting: &str) {
    let (name, value) = setting.split_once('=').expect("a setting is name=value");
    let number = || value.parse::<usize>().expect("a number");
    match name {
        "pre_vote" => config.pre_vote = value == "on",
        "check_quorum" => config.check_quorum = value == "on",
        "forward" => config.forward_proposals = value == "on",
        "append_bytes" => config.append_bytes_max = number(),
        "inflight_appends" => config.inflight_appends_max = number(),
        "commit_notice" => config.commit_notice_delay = duration(value),
        "inflight_bytes" => config.inflight_bytes_max = number(),
        "uncommitted_bytes" => config.uncommitted_bytes_max = number(),
        "entry_bytes" => config.entry_bytes_max = number(),
        "recent_bytes" => config.recent_bytes_max = number(),
        // As many entries with a command of one letter.
        "tail" => config.log_retention_bytes = (number() * (Entry::OVERHEAD_BYTES + 1)) as u64,
        "retention" => config.log_retention = duration(value),
        "stall-disk" => config.disk_stall_timeout = duration(value),
        "lease" if value == "off" => config.lease = None,
        "lease" => {
            let (margin, error) = value.split_once('+').unwrap_or((value, "0ppm"));
            let error = error.strip_suffix("ppm").and_then(|error| error.parse().ok());
            let clock_error_ppm = error.expect("a clock error in ppm");
            config.lease = Some(Lease { clock_error_ppm, margin: duration(margin) });
        }
        "election" => config.election_timeout = duration(value),
        "heartbeat" => config.heartbeat_interval = Duration::from_millis(number() as u64),
        _ => panic!("unknown setting `{name}`"),
    }
}
