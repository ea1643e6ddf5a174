//! Finds the place of a node without a log in an existing group, and its id there.

use std::time::Duration;

use kontiki_core::{Index, Membership, NodeId, RestoreError};
use kontiki_grpc::internal::{Found, find_groups};
use kontiki_grpc::{ClusterId, DiscoverError, Discovered};
use tokio::time::{Instant, sleep};

use super::Builder;
use super::rejoin::Knocking;
use crate::error::{StartError, StartErrorKind as Kind, advice};
use crate::status::ids::{ID_STEP, current_id};

/// The pause between two attempts to join.
const JOIN_PAUSE: Duration = Duration::from_millis(250);

/// The state of the directory of a node that joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Empty,
    /// The node has joined before, but stopped before it received the members with itself among them.
    Joined,
}

/// A node without a log.
impl Builder {
    /// Forbids this node to found a group. With an empty directory, it joins the group at the other
    /// addresses in [`members`](Self::members) or [`join`](Self::join), or fails to start.
    ///
    /// A founder asks the others anyway. This setting also covers a majority that starts with empty
    /// directories while no other member answers.
    #[must_use]
    pub fn never_found(mut self) -> Self {
        self.may_found = false;
        self
    }

    /// Lets a node that has lost its disk become a member again, with the same settings and the
    /// same address. Use it on all nodes.
    ///
    /// A node with an empty directory first asks the other members. If the group knows it with
    /// another disk, the leader [replaces](crate::machine::Handle::replace_member) it, and the node
    /// joins as the next [generation](crate::status::GivenId) of its id. A host then gets its replicas back.
    /// The replacement needs a majority of the other voters.
    ///
    /// If no member answers, the node founds the group as usual,
    /// unless it must [never found](Self::never_found) one. When the others return, it stops with
    /// [`WrongDisk`](crate::StopReason::WrongDisk), and its next start joins them.
    ///
    /// With [TLS](Self::tls), the certificate must name the node by its host, not by its id.
    #[must_use]
    pub fn rejoin(mut self) -> Self {
        self.rejoins = true;
        self
    }

    /// Returns whether this node takes the id of its replacement.
    fn follows_replacements(&self) -> bool {
        // Ids of the user's own choice may look like replacements of each other.
        let is_alike = |id: u64| id.wrapping_sub(self.id).is_multiple_of(ID_STEP);
        self.rejoins
            || self.joins_as.is_some()
            || !self.may_found
            || self.founders.iter().filter(|it| is_alike(it.0)).count() == 1
    }

    /// Returns the id that this node would have in `group` with an empty directory.
    pub(super) fn id_in(&self, group: &Membership, id: NodeId) -> NodeId {
        if self.follows_replacements() { current_id(group, id) } else { id }
    }

    /// Returns whether a log of the node `found` is this node's.
    pub(super) fn accepts_node(&self, found: NodeId) -> bool {
        let is_replacement = found.get().wrapping_sub(self.id).is_multiple_of(ID_STEP);
        found.get() == self.id || (is_replacement && self.follows_replacements())
    }

    /// Fails if the state machine is ahead of a new log that will have the entries up to `last`. Call this
    /// first, because the group must not replace a member for a node that cannot start.
    pub(super) fn check_applied(&self, last: Index) -> Result<(), StartError> {
        if self.applied > last {
            return Err(
                RestoreError::LogTooShort { last: Index::ZERO, needed: self.applied }.into()
            );
        }
        Ok(())
    }

    /// Waits until the group has a place for this node. Returns the group and the node's id in it.
    pub(super) async fn find_place(
        &self,
        id: NodeId,
        disk: Disk,
    ) -> Result<(Discovered, NodeId), StartError> {
        let deadline = Instant::now() + self.config.start_patience();
        let mut knocking = None;
        let outcome = loop {
            let attempt = self.try_place(id, disk, &mut knocking).await;
            match attempt {
                Ok(Ok(place)) => break Ok(place),
                Ok(Err(_)) if Instant::now() < deadline => sleep(JOIN_PAUSE).await,
                Ok(Err(error)) | Err(error) => break Err(error),
            }
        };
        if let Some(knocking) = knocking {
            knocking.end().await;
        }
        outcome
    }

    /// Asks the group once. The inner error is a reason that may pass.
    async fn try_place(
        &self,
        id: NodeId,
        disk: Disk,
        knocking: &mut Option<Knocking>,
    ) -> Result<Result<(Discovered, NodeId), StartError>, StartError> {
        let mut groups = match self.survey(id).await? {
            Ok(groups) => groups,
            Err(error) => {
                let hint = match self.backup {
                    Some(_) => "remove never_found to found a group from the backup, or ",
                    None => "",
                };
                return Ok(Err(Kind::Unreachable.error(format!(
                    "cannot join the group: {error}; {hint}{}",
                    advice::UNREACHABLE
                ))));
            }
        };
        // A stranger may answer too, so take the most hopeful answer.
        let places =
            groups.iter().map(|Found { group, .. }| (self.place_in(group, id, disk), group));
        let rank = |(place, group): &(Result<NodeId, StartError>, &Discovered)| {
            match place.as_ref().map_err(StartError::kind) {
                Ok(_) if !group.joined.is_empty() => 0,
                Err(Kind::DiskLost) if self.rejoins => 1,
                // A group that has never had a leader may have been begun in vain.
                Ok(_) => 2,
                Err(Kind::NotMember) => 3,
                Err(_) => 4,
            }
        };
        let (place, group) = places.min_by_key(rank).expect("one has answered");
        let group = group.clone();
        groups.retain(|found| found.group.cluster == group.cluster);
        match place {
            Ok(id) => Ok(Ok((group, id))),
            Err(error) if error.kind() == Kind::NotMember && self.joins_as.is_some() => {
                self.check_cluster(&group)?;
                // The group may have dropped the member for which this node still listens.
                if let Some(knocking) = knocking.take() {
                    knocking.end().await;
                }
                // A node that cannot listen must not become a member.
                drop(self.bind_as(id, &group.membership).await?);
                let obstacle = self.ask_for_place(&groups, id, false).await?.err();
                let obstacle =
                    obstacle.unwrap_or_else(|| "wait until the members have its entry".to_owned());
                Ok(Err(Kind::NotMember.error(format!(
                    "the group has not added node {id:#}; {obstacle}; {}",
                    advice::NOT_ADDED
                ))))
            }
            Err(error) if error.kind() == Kind::NotMember => Ok(Err(error)),
            Err(error) if error.kind() == Kind::DiskLost && self.rejoins => {
                let lost = self.id_in(&group.membership, id);
                if knocking.is_none() {
                    *knocking = Some(Knocking::begin(self, lost, &group).await?);
                }
                let obstacle =
                    self.ask_for_place(&groups[..1], lost, true).await?.err().unwrap_or_default();
                Ok(Err(Kind::DiskLost.error(format!(
                    "member {lost:#} has joined with another disk, {} is empty, and no leader has replaced \
                     the member; {obstacle}; {}",
                    self.data_dir.display(),
                    advice::NOT_REPLACED
                ))))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails if the settings rule out the cluster id of a group.
    fn check_cluster(&self, found: &Discovered) -> Result<(), StartError> {
        let ClusterId(theirs) = found.cluster;
        if !self.accepts_cluster(theirs) || self.is_lost_cluster(theirs) {
            return Err(Kind::WrongCluster.error(format!(
                "the group at {} has cluster id {theirs:x}, which the settings rule out; {}",
                self.seeds(),
                advice::WRONG_CLUSTER
            )));
        }
        Ok(())
    }

    /// Returns the id under which a group expects this node.
    fn place_in(&self, found: &Discovered, id: NodeId, disk: Disk) -> Result<NodeId, StartError> {
        let Discovered { cluster, membership, node, .. } = found;
        let id = if disk == Disk::Empty { self.id_in(membership, id) } else { id };
        if membership.was_removed(id) {
            return Err(Kind::Removed.error(format!(
                "node {id:#} was removed from cluster {cluster}, {}",
                advice::REMOVED
            )));
        }
        if membership.member(id).is_none() {
            return Err(Kind::NotMember.error(format!(
                "node {id:#} is not a member of cluster {cluster}, according to node {node:#}. Stop \
                 that node if its group was given up. Otherwise this node can only join: start all \
                 nodes with Builder::auto_join, or, with Handle::change_membership, {}",
                advice::NOT_MEMBER
            )));
        }
        self.check_cluster(found)?;
        if disk == Disk::Empty && found.joined.contains(&id) {
            return Err(Kind::DiskLost.error(format!(
                "member {id:#} has already joined with another disk, says node {node:#}, and {} is \
                 empty. Mount its volume, or stop that node if its group was given up. {}",
                self.data_dir.display(),
                advice::DISK_LOST
            )));
        }
        Ok(id)
    }

    /// Asks the nodes at the seeds for their groups. The outer error is one of the settings.
    pub(super) async fn survey(
        &self,
        id: NodeId,
    ) -> Result<Result<Vec<Found>, DiscoverError>, StartError> {
        let settings = self.transport(id)?;
        Ok(find_groups(&settings.seeds, &settings).await)
    }
}
