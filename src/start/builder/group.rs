//! The builder's settings for bootstrap and membership: how a node founds (bootstraps) its group,
//! joins it, rejoins it after a disk loss, or recovers it after a disaster. The setters only
//! record; `kontiki_driver::life` decides.
//!
//! A node with a log takes its members from that log. A node with an empty directory first asks the
//! other nodes, and founds a group only if it finds none. Joining and rejoining without an operator
//! are off by default.

use std::path::PathBuf;
use std::time::Duration;

use kontiki_core::Index;
use kontiki_driver::life::Recovery;

use super::Builder;
use crate::start::settings::JoinAs;

/// The group, and this node's membership in it.
impl Builder {
    /// Sets the number of the group, 0 by default. Groups tell each other apart without it, but only a
    /// number catches a node that is started with the directory of another. A node that joins a group
    /// or restarts takes its number, and refuses to start with another one. A group that was
    /// [restored](Self::found_from_backup) or [recovered](Self::recover) has a number derived from this one,
    /// which is accepted too.
    #[doc(alias = "cluster_token")]
    #[must_use]
    pub fn cluster_id(mut self, cluster_id: u64) -> Self {
        self.settings.cluster_id = Some(cluster_id);
        self
    }

    /// Founds (bootstraps) a group with these voters. Each has an id and the address (`host:port`)
    /// at which the other members reach it. Use the same list on all of them; it includes this
    /// node. Without a list, the node creates a group of its own.
    ///
    /// The group begins when all of these nodes run. Until then, commands fail with
    /// [`AwaitsFounders`](crate::NotExecuted::AwaitsFounders).
    ///
    /// A node with an empty directory first asks the others. If they belong to a group already, it joins
    /// that group if it is expected there, and fails otherwise. So a longer list adds no member; use
    /// [`auto_join`](Self::auto_join) or [`Handle::change_membership`](crate::machine::Handle::change_membership).
    ///
    /// Later starts read the members from the log, and take only the addresses from this list: the node
    /// looks for the others there, and its own entry is its [`address`](Self::address).
    #[doc(alias("bootstrap", "initial_cluster", "peers"))]
    #[must_use]
    pub fn members<A: Into<String>>(mut self, members: impl IntoIterator<Item = (u64, A)>) -> Self {
        self.settings
            .founders
            .extend(members.into_iter().map(|(id, address)| (id, address.into())));
        self
    }

    /// Sets the first [metadata](kontiki_core::Member::metadata) of a member: text of the
    /// application, such as an HTTP address or a zone, of at most 1024 bytes. Use the same values
    /// on all initial members. A node that joins sets its own, unless the group has some for it. Every
    /// node reads them with [`Handle::membership`](crate::machine::Handle::membership); [`Handle::change_membership`](crate::machine::Handle::change_membership) changes them.
    #[must_use]
    pub fn metadata(mut self, id: u64, metadata: impl Into<String>) -> Self {
        self.settings.metadata.push((id, metadata.into()));
        self
    }

    /// Joins the group that has members at these addresses, instead of creating one. First add this
    /// node to the group with [`Handle::change_membership`](crate::machine::Handle::change_membership) on any member, or let it
    /// [ask](Self::auto_join).
    ///
    /// Keep the addresses for later starts. The node needs them if it stopped before it received
    /// the list of members, or if all members that it knows were replaced.
    ///
    /// Two groups cannot be merged. A node that has always run alone fails to start if another group
    /// answers at these addresses, so give it an empty directory.
    #[doc(alias("seeds", "retry_join"))]
    #[must_use]
    pub fn join<A: Into<String>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.settings.join.extend(addresses.into_iter().map(Into::into));
        self
    }

    /// Sets the directory of the log and the snapshots, which belongs to this node alone. It is
    /// created if it does not exist. `raft` by default. A relative path is resolved at the start. The
    /// node stops if the directory is removed or replaced.
    #[must_use]
    pub fn data_dir(mut self, data_dir: impl Into<PathBuf>) -> Self {
        self.settings.data_dir = data_dir.into();
        self
    }

    /// Tells the node that its directory was put back from a copy, such as a disk image, so that it
    /// has forgotten its latest votes and entries. Use this for the first start afterwards only.
    ///
    /// The node neither votes nor acknowledges entries until all other voters have reported their
    /// state, also if it restarts meanwhile. [`Status::awaited_voters`](crate::status::Status) names
    /// them. Remove a voter that is gone for good. On a host, the only voter of a group waits for all
    /// other hosts, because the group may have spread to them since the copy.
    ///
    /// If a majority of several voters is restored, the group [does not resume](crate::StopReason::MajorityRestored).
    #[doc(alias = "rollback protection")]
    #[must_use]
    pub fn rolled_back(mut self) -> Self {
        self.settings.is_restored = true;
        self
    }

    /// Tells [`open`](Self::open) the [applied](kontiki_driver::StateMachine::applied) index in the state machine's own
    /// files. A node whose log is missing then fails before it joins its group, and so
    /// [`rejoin`](Self::rejoin) replaces no member that could not start.
    /// [`start_machine`](Self::start_machine) does this by itself.
    #[must_use]
    pub fn applied(mut self, index: Index) -> Self {
        self.settings.applied = index;
        self
    }
}

/// Machines that come and go.
impl Builder {
    /// Forbids this node to found a group. With an empty directory, it joins the group at the other
    /// addresses in [`members`](Self::members) or [`join`](Self::join), or fails to start.
    ///
    /// One founder that has its data prevents a second group anyway. This setting covers the remaining
    /// case: all nodes in `members` have lost their disks, and no other member reaches them in time.
    #[doc(alias("no_bootstrap", "initial_cluster_state"))]
    #[must_use]
    pub fn never_found(mut self) -> Self {
        self.settings.may_found = false;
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
    /// If no member answers, the node waits for the other founders,
    /// unless it must [never found](Self::never_found) a group. When they return, it stops with
    /// [`WrongDisk`](crate::StopReason::WrongDisk), and its next start joins them.
    ///
    /// With [TLS](Self::tls), the certificate must name the node by its host, not by its id.
    #[doc(alias("disk loss", "replace node"))]
    #[must_use]
    pub fn rejoin(mut self) -> Self {
        self.settings.rejoins = true;
        self
    }

    /// Lets new nodes add themselves to the group. Use it on all nodes: a member accepts such requests,
    /// and a node that the group does not know asks for this `role`.
    ///
    /// All nodes can then have the same settings. Those that [`members`](Self::members) lists found the
    /// group as voters. Any other node needs its own [`address`](Self::address), and asks the listed ones,
    /// or those in [`join`](Self::join). A node that was removed returns as the next
    /// [generation](crate::status::GivenId) of its id if its directory is empty.
    ///
    /// A node that joins gets the whole state. So a start beyond loopback fails, unless the node has a
    /// [`secret`](Self::secret), [certificates](Self::tls) or a [trusted network](Self::trusted_network).
    #[doc(alias("autoscaling", "discovery"))]
    #[must_use]
    pub fn auto_join(mut self, role: JoinAs) -> Self {
        self.settings.joins_as = Some(role);
        self
    }

    /// Lets a node that was removed or replaced return although it still has its directory, as a pod of a
    /// StatefulSet does. That undoes an operator's removal too. Without this setting, such a node stops.
    /// This setting needs [`auto_join`](Self::auto_join).
    ///
    /// Each start first asks the other members. Once they have added the next
    /// [generation](crate::status::GivenId) of its id, the node moves its log and its tables to
    /// `kontiki-removed-*` in its directory. They stay there until its next return, or for ever if
    /// they include replicas of other groups. With [`rejoin`](Self::rejoin), a node also returns in this way
    /// if the group has recorded another disk for its id.
    ///
    /// If the group has replaced all disks that the node knows, the node returns only with a
    /// [`secret`](Self::secret) or [certificates](Self::tls). Otherwise it logs a warning, and keeps its log.
    #[must_use]
    pub fn return_after_removal(mut self) -> Self {
        self.settings.returns = true;
        self
    }

    /// Lets a new voter replace one that has been silent for this long, as an autoscaling group
    /// needs. The number of voters never falls. Use it on all nodes, with
    /// [`auto_join`](Self::auto_join). Off by default; at least two election timeouts.
    #[doc(alias("autopilot", "dead server cleanup"))]
    #[must_use]
    pub fn replace_silent_voters(mut self, after: Duration) -> Self {
        self.settings.replaces_after = Some(after);
        self
    }
}

/// Disasters.
impl Builder {
    /// Founds the group from a [backup](crate::machine::Handle::backup) instead of an empty state.
    /// Give all founders the same file and the same [`members`](Self::members). The setting is
    /// ignored if the directory contains a log, or if the node [joins](Self::join). It may stay: a node
    /// that loses its disk later is [replaced](Self::rejoin) like any other. If the group does not descend
    /// from the backup, the node warns, and sets [`Status::ignored_backup`](crate::status::Status::ignored_backup).
    ///
    /// The new group gets a cluster id of its own, which depends on the backup, the ids of the
    /// founders and the [given id](Self::cluster_id). It refuses the nodes of the old group. It
    /// begins when all founders run with this backup. A founder with another backup or none must start
    /// again with an empty directory. The fencing tokens are above those of the old group.
    ///
    /// Hosts also take a [backup of all groups](crate::Host::backup). Each voter of a group returns to its
    /// host if that is a founder, and otherwise goes to the founder with the fewest replicas.
    ///
    /// The file is verified before anything is changed. An interrupted start can be repeated.
    #[doc(alias("bootstrap", "disaster recovery"))]
    #[must_use]
    pub fn found_from_backup(mut self, backup: impl Into<PathBuf>) -> Self {
        self.settings.backup = Some(backup.into());
        self
    }

    /// Makes the node `survivor` the only member of a new group, after the majority of the group
    /// `lost_cluster_id` is lost for good. **Commands that the survivor lacks are lost**, even
    /// acknowledged ones. The other members must never run again with their directories.
    ///
    /// The lost group's id is 0 unless you have [set one](Self::cluster_id), or the group was
    /// restored or recovered before; every node logs it at its start. The new group has another id,
    /// so the recovery happens once, even if the setting stays. Other nodes with this setting
    /// refuse to start with a directory of the lost group. With an empty directory, any node only
    /// joins the new group, so it needs [`auto_join`](Self::auto_join), or a change of the membership.
    #[doc(alias("force_new_cluster", "unsafe recovery", "quorum loss"))]
    #[must_use]
    pub fn recover(mut self, survivor: u64, lost_cluster_id: u64) -> Self {
        self.settings.recovery = Some(Recovery { survivor, lost_cluster_id });
        self
    }
}
