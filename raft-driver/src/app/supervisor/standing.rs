//! The result of the comparisons of a replica: whether it differs, why, and what resolves the difference.

use std::fmt;

use kontiki_core::{Index, NodeId};
use serde::{Deserialize, Serialize};

/// The result of the consistency checks so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
#[doc(alias("consistency check", "corruption check"))]
pub enum Standing {
    /// No difference is known.
    #[default]
    Sound,
    /// The replica may differ from another one, and the group has not decided which is right.
    Disputed(Divergence),
    /// The replica does not have the state of the group.
    Diverged(Divergence),
}

/// A difference between replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
#[doc(alias("corruption", "hash mismatch"))]
pub struct Divergence {
    pub(crate) finding: String,
    advice: &'static str,
    /// The action that resolves the difference.
    pub remedy: Remedy,
    /// True if it was found at a check that has no report of this replica.
    pub(super) lacks_own_report: bool,
    pub(super) cause: Cause,
}

/// The evidence for a divergence, as far as later decisions depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Cause {
    /// A majority has another state, or has rejected a command that this replica has executed.
    Outvoted,
    /// The only difference is a command that has panicked here, and that a reporter has executed. No earlier run
    /// of this member has executed it.
    Overruled {
        command: u64,
        reporter: u64,
    },
    /// The replica differs from its previous run, and no other voter has sided with that run.
    Unwitnessed,
    Other,
}

/// The action that resolves a divergence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
pub enum Remedy {
    /// Run another release. This one executes old entries differently, and would diverge again with
    /// any state.
    Release,
    /// Fetch the state of a sound replica.
    Repair,
    /// Fetch that state, although this replica is not at fault: the group has decided for another
    /// outcome.
    Adopt,
    /// Fetch that state, because this replica has lost its own. It executes nothing meanwhile.
    Rebuild,
}

impl Divergence {
    pub(super) fn of_skip(index: Index) -> Self {
        Self {
            finding: format!(
                "this node has skipped entry {index}, which another member may have executed"
            ),
            advice: "start all members, and skip the entry on each member that crashes; if you remove a \
                     member, the command is lost even if that member has executed it",
            remedy: Remedy::Adopt,
            lacks_own_report: false,
            cause: Cause::Other,
        }
    }

    pub(super) fn of_executed_skip(index: Index, reporter: &str) -> Self {
        let finding = format!(
            "this node has skipped entry {index}, which {reporter} has executed; if {reporter} skips \
             it too, delete its file skip-*-{index}, and restart it"
        );
        Self::new(finding, Remedy::Adopt)
    }

    pub(super) fn of_executed_panic(index: Index, reporter: &str) -> Self {
        let finding =
            format!("the command in entry {index} panicked on this node, but not on {reporter}");
        Self::new(finding, Remedy::Adopt)
    }

    pub(super) fn of_doubt(index: Index) -> Self {
        let finding = format!(
            "the command in entry {index} panics in this release, and an earlier run may have \
             acknowledged it"
        );
        let advice = "start the previous release, or a member that executes the command; if it has \
                      panicked in every release, call `Node::force_state` on one node, or run \
                      `kontiki debug skip` for this entry on all";
        Self { advice, ..Self::new(finding, Remedy::Adopt) }
    }

    pub(super) fn of_changed_release(index: Index, reporter: &str) -> Self {
        let finding = format!(
            "the command in entry {index} panics in this release, but {reporter} has executed it"
        );
        let advice = "use another node until this one has fetched the state of the group; if no \
                      node serves, start the previous release";
        Self { advice, ..Self::new(finding, Remedy::Adopt) }
    }

    pub(crate) fn new(finding: String, remedy: Remedy) -> Self {
        let advice = match remedy {
            Remedy::Release => {
                "`apply` is not deterministic, or snapshots miss a part of the state, such as a skipped field \
                 or the free slots of an arena; or this release has changed `apply`: then start \
                 the previous release, or keep the old behaviour for the old `Context::version`"
            }
            Remedy::Repair => {
                "use another node; check that `apply` is deterministic and the same on all nodes, \
                 and if no node serves, call `Node::force_state` on the one to keep"
            }
            Remedy::Adopt => {
                "use another node until this one has fetched the state of the group; if no node \
                 serves, start the members that are down"
            }
            Remedy::Rebuild => {
                "use another node until this one has fetched the state; if no member has it, put the \
                 file back, or restore a backup"
            }
        };
        Self { finding, advice, remedy, lacks_own_report: false, cause: Cause::Other }
    }

    pub(super) fn by(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }
}

impl fmt::Display for Divergence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.finding, self.advice)
    }
}

/// The word for other members in messages: nodes or hosts.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) enum Naming {
    #[default]
    Nodes,
    Hosts,
}

impl Naming {
    pub(super) fn of(self, member: u64) -> String {
        let Some(member) = NodeId::new(member) else { return "an unknown node".to_owned() };
        match self {
            Self::Nodes => format!("node {member:#}"),
            Self::Hosts => format!("host {:#}", member.host()),
        }
    }
}
