//! The deployment of a replica: a node of its own, or one of many groups on a multi-Raft host.
//!
//! A hosted replica sleeps while it is idle, and takes its version from the *root*, the group of all hosts.
//! Its errors name the host and the group instead of a member id.

use std::fmt::Display;

use kontiki_core::{GroupId, NodeId};

use super::registry::RootRegistry;
use crate::error::NotExecuted;

/// The place where a replica of an `App` runs.
pub(crate) enum Deployment {
    /// The replica is a node, or the root of a host.
    Node(OldEntries),
    /// The replica shares a host. It sleeps while it is idle (quiescence), and follows the root's
    /// version of its kind.
    Hosted { group: GroupId, kind: Box<str>, root: RootRegistry },
}

impl Deployment {
    pub(super) fn may_lack_snapshots(&self) -> bool {
        matches!(self, Self::Node(OldEntries::Retained))
    }

    /// Returns the id by which an operator knows the process of a member.
    pub(super) fn process_of(&self, member: NodeId) -> NodeId {
        match self {
            Self::Node(_) => member,
            Self::Hosted { .. } => member.host(),
        }
    }

    /// Returns the error for a member that cannot decode a command.
    pub(super) fn unreadable(&self, member: NodeId, reason: impl Display) -> NotExecuted {
        let reason = match self {
            Self::Node(_) => reason.to_string(),
            Self::Hosted { group, .. } => format!("in group {group}: {reason}"),
        };
        NotExecuted::Unreadable { node: self.process_of(member), reason }
    }
}

/// The treatment of the entries before an activation, a repair or a skip.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldEntries {
    /// The entries stay for a replay, but another member gets a snapshot instead, because its release may
    /// execute them differently.
    Removed,
    /// The entries stay as usual, because the transport may not be able to send snapshots.
    Retained,
}
