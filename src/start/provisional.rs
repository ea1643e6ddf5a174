//! Gives up a log that was begun in vain.
//!
//! A node with an empty directory founds or restores a group if no member answers, because one node has
//! to be the first. So its log is *provisional* until a leader writes to it. Such a log has acknowledged
//! nothing, and makes way if the group turns out to exist without it: a start then joins the group as
//! with an empty directory, and a running node stops for that start.

use std::time::Duration;

use kontiki_core::{Incarnation, Index, LogPosition, LogStore, NodeId};
use kontiki_grpc::internal::{Found, Standing};
use kontiki_grpc::{Discovered, PeerEvent, Refused};
use kontiki_storage::{Identity, Recovered, Wal, is_successor};
use tokio::time::sleep;

use super::Builder;
use crate::engine::link::Link;
use crate::error::StartError;
use crate::host::{has_own_entry, was_admitted};
use crate::sync::lock;

/// A log to which no leader has written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Provisional {
    identity: Identity,
    /// Zero, unless the log begins with a backup.
    last: LogPosition,
    /// True for the log of a founder that has not even voted.
    is_unused_founding: bool,
}

/// A running node whose log was provisional at its start.
#[derive(Debug)]
pub(super) struct Newcomer {
    pub(super) settings: Builder,
    pub(super) log: Provisional,
}

impl Provisional {
    /// Returns `None` if the log may have acknowledged an entry.
    pub(super) fn of(log: &Wal, recovered: &Recovered) -> Option<Self> {
        let last = recovered.log.last();
        let is_empty = last.index == Index::ZERO;
        let is_founder = !recovered.founders.members().is_empty();
        let has_lost_entries = recovered.repair_target.is_some() || log.knowledge().is_restored;
        let is_provisional = (is_empty || is_founder)
            && !has_lost_entries
            && !has_own_entry(last, recovered.hard_state.term)
            && !was_admitted(&log.saved_groups().replicas);
        is_provisional.then_some(Self {
            identity: recovered.identity,
            last,
            is_unused_founding: is_founder && is_empty && log.is_unused(),
        })
    }

    /// Returns the part of this log that a group has too: the backup from which both were restored.
    pub(super) fn shared_with(self, group: &Discovered) -> LogPosition {
        if group.cluster.0 == self.identity.cluster_id { self.last } else { LogPosition::ZERO }
    }
}

impl Builder {
    /// Returns the group for which this log must make way, if all answers agree on that.
    pub(super) async fn superseding_group(
        &self,
        log: Provisional,
    ) -> Result<Option<Discovered>, StartError> {
        let groups = self.existing_groups(log.identity.node_id).await?;
        let is_in_vain = groups.iter().all(|found| self.supersedes(found, log));
        Ok(groups.into_iter().next().filter(|_| is_in_vain).map(|found| found.group))
    }

    /// Returns the standing with which a node resumes this log. A founder has no evidence of a group.
    pub(super) fn standing_with(&self, log: Provisional) -> Standing {
        let has_restored = log.last.index > Index::ZERO && !self.is_deliberate(log);
        if log.is_unused_founding || has_restored { Standing::Founding } else { Standing::Expected }
    }

    /// Returns whether an operator has put a backup into the directory, to succeed whatever group exists.
    fn is_deliberate(&self, log: Provisional) -> bool {
        log.last.index > Index::ZERO && self.backup.is_none()
    }

    /// Returns whether a cluster is that of this log, or may have succeeded it without this node.
    fn is_own_cluster(&self, cluster_id: u64, log: Provisional) -> bool {
        cluster_id == log.identity.cluster_id
            || !self.is_deliberate(log)
                && is_successor(cluster_id, self.cluster_id.unwrap_or_default())
    }

    /// Returns whether a group exists that will never count this log.
    fn supersedes(&self, found: &Found, log: Provisional) -> bool {
        let Identity { cluster_id, node_id: id, incarnation } = log.identity;
        let group = &found.group;
        let is_same_cluster = group.cluster.0 == cluster_id;
        if !is_same_cluster && self.is_deliberate(log) {
            return false;
        }
        let has_missed_restore = !is_same_cluster && self.is_own_cluster(group.cluster.0, log);
        let is_replaced = self.id_in(&group.membership, id) != id;
        let has_lost_disk = is_same_cluster
            && Incarnation::new(incarnation).is_some_and(|own| found.knows_other_disk(id, own));
        let has_other_founders = log.is_unused_founding
            && !self.founders.is_empty()
            && !self.is_founder_of(group, id)
            && !group.joined.contains(&id);
        has_missed_restore
            || is_replaced
            || has_lost_disk
            || has_other_founders
            || is_same_cluster && group.membership.was_removed(id)
    }
}

impl Newcomer {
    /// Asks the other members after each pause, while the log is provisional. Returns the reason to
    /// stop, if the log turns out to be in vain.
    pub(super) async fn watch<R>(&self, link: &Link<R>, pause: Duration) -> Option<String> {
        // A running founder takes part in a group whose members have changed since.
        let log = Provisional { is_unused_founding: false, ..self.log };
        loop {
            sleep(pause).await;
            if !self.is_provisional(link) {
                return None;
            }
            if let Ok(Some(Discovered { node, .. })) = self.settings.superseding_group(log).await {
                return Some(advice(node));
            }
        }
    }

    /// Returns the reason to stop, if an event of the transport says that the log is in vain.
    pub(super) fn judge<R>(&self, link: &Link<R>, event: &PeerEvent) -> Option<String> {
        let witness = match event {
            PeerEvent::FoundedBefore { peer, cluster } => {
                self.settings.is_own_cluster(cluster.0, self.log).then_some(peer)
            }
            // A removal may concern an earlier disk, whose member was replaced. The next start finds out.
            PeerEvent::RefusedUs {
                peer,
                reason: Refused::Removed | Refused::Incarnation { .. },
                ..
            } => self.settings.rejoins.then_some(peer),
            _ => None,
        };
        witness.filter(|_| self.is_provisional(link)).map(|peer| advice(*peer))
    }

    fn is_provisional<R>(&self, link: &Link<R>) -> bool {
        lock(&link.status).last == self.log.last.index
    }
}

fn advice(witness: NodeId) -> String {
    format!(
        "this node has begun with an empty directory, but its group exists already, says node \
         {witness:#}; start this node again, so that it joins the group; if it stops again, add the \
         present members to its settings, or stop node {witness:#} if that group was given up"
    )
}
