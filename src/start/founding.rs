//! Decides whether a node with an empty directory founds a group.
//!
//! The node asks the members in its settings first. If none answers, it founds the group, because one
//! node has to be the first. Its handshakes then say so, and its log is only
//! [provisional](super::provisional).

use std::collections::BTreeMap;

use kontiki_core::{Change, Membership, NodeId};
use kontiki_grpc::Discovered;
use kontiki_grpc::internal::{Found, Standing};
use kontiki_storage::is_successor;

use super::Builder;
use super::open::node_id;
use crate::error::{StartError, StartErrorKind as Kind, advice};

pub(super) enum Beginning {
    Found(Standing),
    Join,
}

impl Builder {
    /// Decides how a node with an empty directory begins.
    pub(super) async fn beginning(&self, id: NodeId) -> Result<Beginning, StartError> {
        // The survivor of a recovery may have lost its disk since, and then joins like the others.
        if self.is_survivor() && self.existing_groups(id).await?.is_empty() {
            return Err(Kind::NoLog.error(format!(
                "this node is to recover its group, but {} contains no log, and no recovered group \
                 answers; {}",
                self.data_dir.display(),
                advice::NO_LOG
            )));
        }
        // The other nodes of a recovery would otherwise found the lost group again.
        if !self.join.is_empty() || !self.may_found || self.recovery.is_some() {
            if self.seeds().is_empty() {
                let dir = self.data_dir.display();
                let reason = format!("{dir} contains no log, and this node must not found a group");
                return Err(Kind::NoLog.error(format!("{reason}; {}", advice::NO_LOG)));
            }
            return Ok(Beginning::Join);
        }
        let groups = self.existing_groups(id).await?;
        let expects_founder = |Found { group, .. }: &Found| {
            self.is_founder_of(group, id) && !group.joined.contains(&id)
        };
        Ok(if groups.is_empty() {
            Beginning::Found(Standing::Founding)
        } else if groups.iter().any(expects_founder) {
            Beginning::Found(Standing::Expected)
        } else {
            Beginning::Join
        })
    }

    /// Returns the groups that exist at the addresses in the settings. Their ids need not be those in
    /// the settings, because the store derives its ids from addresses, which change.
    pub(super) async fn existing_groups(&self, id: NodeId) -> Result<Vec<Found>, StartError> {
        let mut groups = self.survey(id).await?.unwrap_or_default();
        groups.retain(|found| {
            let Discovered { membership, joined, cluster, .. } = &found.group;
            let is_known = membership.member(id).is_some() || membership.was_removed(id);
            // Another cluster id or a backup says that a new group succeeds one with the same members.
            let is_succeeded = !self.accepts_cluster(cluster.0)
                || self.backup.is_some() && !self.would_found(cluster.0);
            let is_predecessor = is_known && is_succeeded || self.is_lost_cluster(cluster.0);
            !joined.is_empty() && !is_predecessor
        });
        Ok(groups)
    }

    /// Returns whether `group` has the voters and the cluster id with which this node would found it.
    pub(super) fn is_founder_of(&self, group: &Discovered, id: NodeId) -> bool {
        let members = &group.membership;
        let is_voter = |id: u64| NodeId::new(id).is_some_and(|id| members.is_voter(id));
        self.would_found(group.cluster.0)
            && self.id_in(members, id) == id
            && members.members().len() == self.founders.len()
            && self.founders.iter().all(|(id, _)| is_voter(*id))
    }

    fn would_found(&self, cluster_id: u64) -> bool {
        let given = self.cluster_id.unwrap_or_default();
        if self.backup.is_some() { is_successor(cluster_id, given) } else { cluster_id == given }
    }

    /// Returns the configuration of a new group, or `None` if no members were given.
    pub(super) fn founders(&self, id: NodeId) -> Result<Option<Membership>, StartError> {
        let wrong = |reason: String| Err(StartError::Settings(reason));
        let mut addresses = BTreeMap::new();
        for (member, address) in &self.founders {
            let member = node_id(*member)?;
            if let Some((other, _)) = addresses.iter().find(|(_, known)| *known == address)
                && self.founders.len() > 1
            {
                return wrong(format!(
                    "members {other:#} and {member:#} have the same address, {address:?}; give each \
                     its own"
                ));
            }
            if address.is_empty()
                && member == id
                && self.founders.len() > 1
                && self.listens_as_member()
            {
                return wrong(format!(
                    "this node, {id:#}, has no address among the members; give it one"
                ));
            }
            if addresses.insert(member, address.as_str()).is_some() {
                return wrong(format!("two members have the id {member:#}; give each its own"));
            }
        }
        if !addresses.is_empty() && !addresses.contains_key(&id) {
            return wrong(format!("this node, {id:#}, is not among the members; add it to them"));
        }
        if !addresses.is_empty() && !self.join.is_empty() {
            return wrong("both members and join were given; a node does only one of them".into());
        }
        let Some(founders) = Membership::founded(addresses) else { return Ok(None) };
        let mut changes = Vec::new();
        for (member, metadata) in &self.metadata {
            changes.push(Change::SetMetadata(node_id(*member)?, metadata.clone()));
        }
        if changes.is_empty() {
            return Ok(Some(founders));
        }
        let founders = founders.changed(&changes, |_| false);
        founders
            .map(Some)
            .map_err(|error| StartError::Settings(format!("invalid metadata of a member: {error}")))
    }
}
