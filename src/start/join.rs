//! Decides whether a node without a log founds a group or joins one, and under which id.

use std::time::Duration;

use kontiki_core::NodeId;
use kontiki_grpc::{ClusterId, DiscoverError, Discovered, discover};
use tokio::time::{Instant, sleep};

use super::Builder;
use super::rejoin::Knocking;
use crate::error::{StartError, StartErrorKind as Kind, advice};
use crate::handle::replace::{ID_STEP, current_id};

/// The time within which the group must answer a node that joins, and have a place for it.
const JOIN_PATIENCE: Duration = Duration::from_secs(10);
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
    /// Set this once the group exists. Otherwise a majority of nodes that start with empty
    /// directories, for example on the wrong volumes, founds a second, empty group.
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
    /// joins under the new id, which [`status`](crate::machine::Handle::status) shows. That needs a
    /// majority of the other voters. If no member answers, the node founds the group as usual,
    /// unless it must [never found](Self::never_found) one.
    ///
    /// With [TLS](Self::tls), the certificate must name the node by its host, not by its id.
    #[must_use]
    pub fn rejoin(mut self) -> Self {
        self.rejoins = true;
        self
    }

    /// Returns whether this node takes the id of its replacement.
    fn follows_replacements(&self) -> bool {
        self.rejoins || !self.may_found
    }

    /// Returns whether a log of the node `found` is this node's.
    pub(super) fn accepts_node(&self, found: NodeId) -> bool {
        let is_replacement = found.get().wrapping_sub(self.id).is_multiple_of(ID_STEP);
        found.get() == self.id || (is_replacement && self.follows_replacements())
    }

    /// Returns the addresses at which to find the group, separated by commas.
    pub(super) fn seeds(&self) -> String {
        let others = self.founders.iter().filter(|(id, _)| *id != self.id);
        let others = others.filter(|_| self.follows_replacements()).map(|(_, address)| address);
        self.join.iter().chain(others).cloned().collect::<Vec<_>>().join(",")
    }

    /// Returns whether a node with an empty directory founds the group.
    pub(super) async fn should_found(&self, id: NodeId) -> Result<bool, StartError> {
        if !self.join.is_empty() {
            return Ok(false);
        }
        // The other nodes of a recovery would otherwise found the lost group again.
        if !self.may_found || self.recovery.is_some() {
            if self.seeds().is_empty() {
                let dir = self.data_dir.display();
                let reason = format!("{dir} contains no log, and this node must not found a group");
                return Err(Kind::NoLog.error(format!("{reason}; {}", advice::NO_LOG)));
            }
            return Ok(false);
        }
        if !self.rejoins {
            return Ok(true);
        }
        let Ok(found) = self.ask_group().await else { return Ok(true) };
        let is_awaited = found.membership.member(id).is_some() && !found.joined.contains(&id);
        Ok(is_awaited && current_id(&found.membership, id) == id)
    }

    /// Returns whether the group says that the member `id` has been replaced.
    pub(super) async fn is_replaced(&self, id: NodeId) -> bool {
        let is_replaced = |found: Discovered| current_id(&found.membership, id) != id;
        self.follows_replacements() && self.ask_group().await.is_ok_and(is_replaced)
    }

    /// Waits until the group has a place for this node. Returns the group and the node's id in it.
    pub(super) async fn find_place(
        &self,
        id: NodeId,
        disk: Disk,
    ) -> Result<(Discovered, NodeId), StartError> {
        let deadline = Instant::now() + JOIN_PATIENCE;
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
        let found = match self.ask_group().await {
            Ok(found) => found,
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
        let (cluster, group) = (found.cluster, &found.membership);
        let id = match disk {
            Disk::Empty if self.follows_replacements() => current_id(group, id),
            Disk::Empty | Disk::Joined => id,
        };
        let wrong = |kind: Kind, reason: String| Err(kind.error(reason));
        if group.was_removed(id) {
            return wrong(
                Kind::Removed,
                format!("node {id} was removed from cluster {cluster}, {}", advice::REMOVED),
            );
        }
        if group.member(id).is_none() {
            let (node, advice) = (found.node, advice::NOT_MEMBER);
            return Ok(Err(Kind::NotMember.error(format!(
                "node {id} is not a member of cluster {cluster}, according to node {node}; {advice}"
            ))));
        }
        let ClusterId(theirs) = cluster;
        if !self.accepts_cluster(theirs) {
            let (addresses, advice) = (self.seeds(), advice::WRONG_CLUSTER);
            return wrong(
                Kind::WrongCluster,
                format!(
                    "the group at {addresses} has cluster id {theirs:x}, not the given one; {advice}"
                ),
            );
        }
        if disk != Disk::Empty || !found.joined.contains(&id) {
            return Ok(Ok((found, id)));
        }
        let reason = format!(
            "member {id} has already joined with another disk, and {} is empty. {}",
            self.data_dir.display(),
            advice::DISK_LOST
        );
        if !self.rejoins {
            return wrong(Kind::DiskLost, reason);
        }
        if knocking.is_none() {
            *knocking = Some(Knocking::begin(self, id, &found).await?);
        }
        Ok(Err(Kind::DiskLost.error(format!(
            "the leader has not replaced this node, and needs rejoin too: {reason}"
        ))))
    }

    async fn ask_group(&self) -> Result<Discovered, DiscoverError> {
        let settings = kontiki_grpc::Config { tls: self.tls.clone(), ..Default::default() };
        discover(&self.seeds(), &settings).await
    }
}
