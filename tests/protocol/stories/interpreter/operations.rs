//! Commands for membership changes, leadership transfers, snapshots and corrupt data.

use kontiki_core::{Change, ChangeSet, Incarnation, Index, NewMember, NodeId, PeerView};

use super::{Interpreter, format, id};

impl Interpreter {
    pub(super) fn operation(&mut self, verb: &str, words: &[&str]) -> Vec<String> {
        if verb == "deliver-snapshot" {
            let number: usize = words[0].parse().expect("a number");
            self.cluster().arrive_late(number - 1);
            return Vec::new();
        }
        let at = id(words[0]);
        let mut output = Vec::new();
        match verb {
            "change" => {
                self.name_next(at, words[1].into());
                self.cluster().change(at, change_set(&words[2..])).expect("the node is up");
            }
            "transfer-leadership" => {
                self.name_next(at, words[1].into());
                let to = words.get(2).map(|word| id(word));
                self.cluster().transfer(at, to).expect("the node is up");
            }
            "lease-read" => {
                self.name_next(at, format!("read {}", words[1]));
                self.cluster().lease_read(at).expect("the node is up");
            }
            "snapshot" => {
                for id in self.nodes(words) {
                    self.cluster().settle_disks();
                    if !self.cluster().take_snapshot(id) {
                        output.push(format!("{id:?} cannot take a snapshot"));
                    }
                }
            }
            "reset-applied" => {
                let kept = words[1].parse().expect("a number of entries");
                self.cluster().forget_applied(at, kept);
            }
            "corrupt" => {
                let last = Index(words[1].parse().expect("an index"));
                self.cluster().damage(at, last);
            }
            _ => {
                let (peer, number) = words[1].split_once('=').expect("a node and its incarnation");
                let number = number.parse().ok().and_then(Incarnation::new);
                self.cluster().identify(at, id(peer), number.expect("an incarnation is not zero"));
            }
        }
        output
    }

    pub(super) fn start_nodes(&mut self, words: &[&str]) {
        for word in words {
            self.cluster().add_node(id(word));
        }
    }

    /// Describes the configuration that this node uses.
    pub(super) fn members(&mut self, id: NodeId) -> String {
        let Some(raft) = self.cluster().member(id).raft() else { return format!("{id:?} down") };
        let (index, members) = (raft.membership_index(), format::members(raft.membership()));
        let removed = raft.membership().removed().iter();
        let removed: Vec<_> = removed.map(|id| format!("{id:?}")).collect();
        let removed = match removed.as_slice() {
            [] => String::new(),
            ids => format!(", removed {}", ids.join("+")),
        };
        format!("{id:?} at {index}: {members}{removed}")
    }

    /// Describes the leader's progress for each peer.
    pub(super) fn progress(&mut self, id: NodeId) -> Vec<String> {
        let raft = self.cluster().member(id).raft().expect("it is up");
        let peer = |peer: PeerView| {
            let active = if peer.is_live { "active" } else { "inactive" };
            let lagging = if peer.keeps_up { "" } else { ", lagging" };
            let snapshot = if peer.needs_snapshot { ", needs a snapshot" } else { "" };
            format!("{:?} {active}, match {}{lagging}{snapshot}", peer.id, peer.matched)
        };
        raft.peers().map(peer).collect()
    }

    /// Describes the entries that the state machine has applied.
    pub(super) fn applied(&mut self, id: NodeId) -> String {
        let index = self.cluster().member(id).applied();
        let commands = self.cores().applied(id.get());
        let commands: Vec<_> = commands.iter().map(|it| String::from_utf8_lossy(it)).collect();
        format!("{id:?} has applied {index}: {}", commands.join(" ")).trim_end().into()
    }
}

/// Parses the arguments of `change`.
fn change_set(words: &[&str]) -> ChangeSet {
    let mut set = ChangeSet::default();
    for word in words {
        match *word {
            "force" => set.force = true,
            "cancel" => set.changes.push(Change::Cancel),
            _ => match word.strip_prefix("expect=") {
                Some(index) => set.expected = Some(Index(index.parse().expect("an index"))),
                None => set.changes.push(change(word)),
            },
        }
    }
    set
}

fn change(word: &str) -> Change {
    let new = |word| NewMember { id: id(word), address: String::new() };
    if let Some(word) = word.strip_prefix('+') {
        return match word.strip_suffix("-learner") {
            Some(word) => Change::AddLearner(new(word)),
            None => Change::AddVoter(new(word)),
        };
    }
    if let Some(word) = word.strip_prefix('-') {
        return Change::Remove(id(word));
    }
    let (name, value) = word.split_once('=').unwrap_or_else(|| panic!("unknown change `{word}`"));
    let name = id(name);
    match value {
        "voter" => Change::Promote(name),
        "learner" => Change::Demote(name),
        _ => match value.split_once(':') {
            Some(("priority", number)) => {
                Change::SetPriority(name, number.parse().expect("a priority"))
            }
            Some(("at", address)) => Change::SetAddress(name, address.into()),
            _ => panic!("unknown change `{value}`"),
        },
    }
}
