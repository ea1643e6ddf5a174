//! Starts a core from the state that its log has recovered.
//!
//! A node restarts as a follower. It refuses to start if its log lacks committed or applied entries,
//! unless the log is known to be damaged. No safety rule depends on a setting.

use core::fmt;

use super::{Raft, Role};
use crate::configurations::Configurations;
use crate::election_timer::Input;
use crate::follower::Follower;
use crate::node::Node;
use crate::{Config, ConfigError, Contradiction, Index, Instant, RoleChange, RoleKind, Saved};

/// The reason why a node cannot start from the recovered state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// The settings are invalid.
    Config(ConfigError),
    /// The log has lost entries that were committed or applied.
    LogTooShort {
        /// The last index of the log.
        last: Index,
        /// The last index that was committed or applied.
        needed: Index,
    },
    /// The configurations are missing or out of order.
    NoMembership,
    /// [`Saved::incarnation`] is not set.
    NoIncarnation,
    /// An earlier run has found that the log contradicts the group's.
    Contradiction(Contradiction),
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(error) => error.fmt(f),
            Self::LogTooShort { last: Index::ZERO, needed } => write!(
                f,
                "the log is empty, but index {needed} was committed or applied: the log is lost, or \
                 the state machine belongs to another node; put the log back, or delete the files \
                 of the state machine, so that this node can receive the state as a new member"
            ),
            Self::LogTooShort { last, needed } => write!(
                f,
                "the log ends at index {last}, but index {needed} was committed or applied: the \
                 log has lost entries, or belongs to another state machine; restore the missing \
                 files, or replace this node with a new member"
            ),
            Self::NoMembership => f.write_str(
                "the store returned no configuration of the group, or returned them out of order; \
                 this is a defect of the store",
            ),
            Self::NoIncarnation => f.write_str(
                "the disk has no identity, so the group could not notice its loss; draw a random \
                 number when you create the log, store it there, and set Saved::incarnation",
            ),
            Self::Contradiction(contradiction) => contradiction.fmt(f),
        }
    }
}

impl core::error::Error for RestoreError {}

impl From<ConfigError> for RestoreError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl Raft {
    /// Creates a node from the state that storage recovered. In production, `seed` must differ at
    /// each start of a node. The same seed leads to the same behaviour.
    ///
    /// A voter counts towards quorums only once the group has recorded its
    /// [disk](Saved::incarnation), so the transport must [identify](crate::Event::Identified) each peer.
    /// The first election needs the pre-vote of [every founder](Self::awaited_founders), unless the first
    /// configuration names their disks. The only founder waits for half an election timeout if it has
    /// an address.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn restore(
        config: Config,
        saved: Saved,
        seed: u64,
        now: Instant,
    ) -> Result<Self, RestoreError> {
        if saved.incarnation.is_none() {
            return Err(RestoreError::NoIncarnation);
        }
        let mut node = restore_node(config, saved, seed, now)?;
        node.resume_if_alone();
        Ok(Self::begin(node))
    }

    fn begin(mut node: Node) -> Self {
        let follower = Follower::new(&node, None);
        node.tell_timer(Input::Reset);
        if node.membership.voters().eq([node.id()]) && !node.membership.is_joint() {
            node.tell_timer(Input::OnlyVoter);
        }
        let (term, last) = (node.term, node.log.last());
        let reported_role = RoleChange { term, role: RoleKind::Follower, leader: None, last };
        Self { node, role: Role::Follower(follower), reported_role }
    }
}

/// Restores a replica of a host other than its root. Every voter counts, because a host starts such a
/// replica only after the root group has recorded its disk.
///
/// A restored sole voter waits for [`Raft::name_witnesses`], and then for [`Raft::accept_loss`].
///
/// # Errors
/// See [`RestoreError`].
pub fn restore_hosted(
    config: Config,
    saved: Saved,
    seed: u64,
    now: Instant,
) -> Result<Raft, RestoreError> {
    let mut node = restore_node(config, saved, seed, now)?;
    node.needs_records = false;
    node.refuse_loss();
    Ok(Raft::begin(node))
}

fn restore_node(
    config: Config,
    saved: Saved,
    seed: u64,
    now: Instant,
) -> Result<Node, RestoreError> {
    config.validate()?;
    let needed = saved.hard_state.commit.max(saved.applied);
    let last = saved.log.last_index();
    // A log that is known to be damaged receives the missing entries again.
    if needed > last && saved.repair_target.is_none() {
        return Err(RestoreError::LogTooShort { last, needed });
    }
    if let Some(contradiction) = saved.knowledge.contradiction {
        return Err(RestoreError::Contradiction(contradiction));
    }
    let configurations =
        Configurations::new(saved.memberships.clone()).ok_or(RestoreError::NoMembership)?;
    let mut node = Node::restore(config, saved, configurations, seed, now);
    node.recall_knowledge();
    Ok(node)
}
