//! The catalog of a multi-Raft cluster, which its *root* group (the group of all hosts) replicates:
//! the id of every group, the version of every kind of group, and the directives for placement.
//!
//! An id is registered once, before any host stores its group, so two groups never have one id.
//!
//! The first registration wins, and only a removal changes it. A removed id is never used again.
//!
//! The groups and the directives count only under the cluster id that has registered them. A record
//! under another id clears them, except that the restore of all groups carries them over to the new
//! id. It drops only the directives about hosts: zones, drains and bans.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::app::entry::registration::{Directive, Registered, Registration};
use crate::format::Format;

/// The groups of all hosts. Empty unless the replica belongs to their root.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias("catalog", "metadata group"))]
pub struct Registry {
    /// The cluster id under which the groups were registered. A root that is restored from a backup
    /// has another one, and none of these groups.
    cluster: u64,
    /// The encoded bootstrap arguments of each group.
    created: BTreeMap<u64, Bytes>,
    /// The host on which the application has first removed each group.
    removed: BTreeMap<u64, u64>,
    /// The version with which the groups of each kind start, at most.
    versions: BTreeMap<String, u32>,
    /// The groups that each host has removed for good. Recorded from format 3 on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    bans: BTreeMap<u64, BTreeSet<u64>>,
    /// The groups that came with a backup of all groups. Their founders were hosts of another cluster.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    restored: BTreeSet<u64>,
    #[serde(default, skip_serializing_if = "Directives::is_empty")]
    directives: Directives,
}

/// The placement constraints that the application and its operators have set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[doc(alias("placement rules", "cordon"))]
pub struct Directives {
    /// The zone of each host that takes part.
    pub zones: BTreeMap<u64, String>,
    /// The hosts that are to be empty.
    pub draining: BTreeSet<u64>,
    /// The groups that placement may move. All others are pinned.
    pub movable: BTreeSet<u64>,
    /// True if no move may begin.
    pub is_paused: bool,
}

impl Directives {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Registry {
    /// The maximum number of ids, including those of removed groups.
    pub const IDS_MAX: usize = if cfg!(test) { 3 } else { 4_000_000 };

    /// Returns the record of a group.
    pub fn get(&self, cluster: u64, group: u64) -> Option<Registered> {
        let created = self.created.get(&group).cloned().map(Registered::Created);
        let removed = self.removed.get(&group).copied().map(Registered::Removed);
        removed.or(created).filter(|_| cluster == self.cluster)
    }

    /// Returns the ids above `after` of the groups that were not removed, in ascending order.
    pub fn created_after(&self, cluster: u64, after: u64) -> impl Iterator<Item = u64> {
        let ids = self.created.range((Bound::Excluded(after), Bound::Unbounded)).map(|it| *it.0);
        ids.take_while(move |_| cluster == self.cluster)
    }

    /// Returns all ids, including those of removed groups.
    pub fn ids(&self, cluster: u64) -> impl Iterator<Item = u64> {
        let ids = self.created.keys().chain(self.removed.keys()).copied();
        ids.take_while(move |_| cluster == self.cluster)
    }

    /// Returns the number of groups that were removed on any host.
    pub fn removals(&self, cluster: u64) -> usize {
        if cluster == self.cluster { self.removed.len() } else { 0 }
    }

    /// Returns whether a host is known to have removed a group for good.
    pub fn has_banned(&self, cluster: u64, host: u64, group: u64) -> bool {
        cluster == self.cluster && self.bans.get(&host).is_some_and(|it| it.contains(&group))
    }

    /// Returns whether no further id is registered.
    pub fn is_full(&self, cluster: u64) -> bool {
        cluster == self.cluster && self.created.len() + self.removed.len() >= Self::IDS_MAX
    }

    /// Returns whether a group came with a backup of all groups.
    pub fn is_restored(&self, cluster: u64, group: u64) -> bool {
        cluster == self.cluster && self.restored.contains(&group)
    }

    /// Returns the directives for placement, if this cluster may have any.
    pub fn directives(&self, cluster: u64) -> Option<&Directives> {
        (cluster == self.cluster).then_some(&self.directives)
    }

    /// Returns whether a directive would change nothing.
    pub fn follows(&self, cluster: u64, directive: &Directive) -> bool {
        self.directives(cluster).is_some_and(|it| match directive {
            Directive::Zone { host, zone } => it.zones.get(host) == Some(zone),
            Directive::Drain(host) => it.draining.contains(host),
            Directive::Undrain(host) => !it.draining.contains(host),
            Directive::Pin(group) => !it.movable.contains(group),
            Directive::Unpin(group) => {
                it.movable.contains(group) || !self.created.contains_key(group)
            }
            Directive::Pause => it.is_paused,
            Directive::Resume => !it.is_paused,
        })
    }

    /// Returns the version of a kind.
    pub fn version(&self, kind: &str) -> Option<u32> {
        self.versions.get(kind).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn apply(&mut self, registration: Registration, format: Format) {
        match registration {
            Registration::Group { cluster, group, record } => {
                self.record(cluster, group, record.clone());
                // The members of a root in an earlier format may not know of bans.
                if let Registered::Removed(host) = record
                    && format.records_bans()
                    && self.removed.contains_key(&group)
                {
                    self.bans.entry(host).or_default().insert(group);
                }
            }
            Registration::Kind { kind, version } => {
                _ = self.versions.entry(kind).or_insert(version)
            }
            Registration::Activated { kind, version } => {
                let known = self.versions.entry(kind).or_default();
                *known = version.max(*known);
            }
            Registration::Movable { cluster, group, founding } => {
                if self.get(cluster, group).is_none() {
                    self.record(cluster, group, Registered::Created(founding));
                    self.direct(cluster, Directive::Unpin(group));
                }
            }
            Registration::Direct { cluster, directive } => self.direct(cluster, directive),
            Registration::Restored { from, cluster } => {
                self.enter(from);
                self.restored = self.ids(from).collect();
                self.cluster = cluster;
                self.bans.clear();
                self.directives.zones.clear();
                self.directives.draining.clear();
            }
        }
    }

    /// Switches to this cluster id, and forgets the groups and hosts of any other.
    fn enter(&mut self, cluster: u64) {
        if cluster != self.cluster {
            *self = Self { cluster, versions: mem::take(&mut self.versions), ..Self::default() };
        }
    }

    fn direct(&mut self, cluster: u64, directive: Directive) {
        self.enter(cluster);
        let it = &mut self.directives;
        match directive {
            Directive::Zone { host, zone } => _ = it.zones.insert(host, zone),
            Directive::Drain(host) => _ = it.draining.insert(host),
            Directive::Undrain(host) => _ = it.draining.remove(&host),
            Directive::Pin(group) => _ = it.movable.remove(&group),
            Directive::Unpin(group) => it.movable.extend(self.created.get(&group).map(|_| group)),
            Directive::Pause => it.is_paused = true,
            Directive::Resume => it.is_paused = false,
        }
    }

    fn record(&mut self, cluster: u64, group: u64, record: Registered) {
        self.enter(cluster);
        match (self.get(cluster, group), record) {
            (None, _) if self.is_full(cluster) => {}
            (None, Registered::Created(founding)) => _ = self.created.insert(group, founding),
            (None | Some(Registered::Created(_)), Registered::Removed(host)) => {
                self.created.remove(&group);
                self.directives.movable.remove(&group);
                self.removed.insert(group, host);
            }
            (Some(_), _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn created(founding: &'static str) -> Registered {
        Registered::Created(founding.into())
    }

    #[test]
    fn an_id_keeps_its_first_founding_and_its_first_removal() {
        let mut registry = Registry::default();
        let mut record = |cluster, group, record| {
            registry.apply(Registration::Group { cluster, group, record }, Format::NEWEST);
            registry.get(cluster, group)
        };
        assert_eq!(record(5, 7, created("a")), Some(created("a")));
        assert_eq!(record(5, 7, created("b")), Some(created("a")));
        assert_eq!(record(5, 8, Registered::Removed(1)), Some(Registered::Removed(1)));
        assert_eq!(record(5, 8, created("a")), Some(Registered::Removed(1)));
        assert_eq!(record(5, 9, created("a")), Some(created("a")));
        assert_eq!(record(5, 10, created("a")), None, "beyond the limit");
        assert_eq!(record(5, 7, Registered::Removed(2)), Some(Registered::Removed(2)));
        assert_eq!(record(5, 7, Registered::Removed(3)), Some(Registered::Removed(2)));
        assert_eq!(record(6, 7, created("b")), Some(created("b")), "a restored root");
        assert_eq!((registry.get(6, 9), registry.get(5, 7)), (None, None));
    }

    #[test]
    fn only_an_activation_raises_the_version_of_a_kind() {
        let mut registry = Registry::default();
        let mut versions = Vec::new();
        for registration in [
            Registration::Kind { kind: "map".into(), version: 2 },
            Registration::Kind { kind: "map".into(), version: 3 },
            Registration::Activated { kind: "map".into(), version: 4 },
            Registration::Activated { kind: "map".into(), version: 3 },
        ] {
            registry.apply(registration, Format::NEWEST);
            versions.extend(registry.version("map"));
        }
        assert_eq!(versions, [2, 2, 4, 4]);
    }
}
