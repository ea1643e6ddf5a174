//! Keeps a restored member from serving as a second cluster beside its *predecessor*, the cluster to which
//! it has belonged.
//!
//! A node is in doubt if its cluster was founded with fewer members than `--initial-cluster` or its backup
//! lists, and has had the same members ever since. A cluster that has shrunk, grown or been recovered is never
//! in doubt. A node in doubt keeps asking the listed members for their cluster.
//!
//! Invariant: a node that has served stops only for a majority of its predecessor. A refusal of the first
//! start takes nothing away, so a suspicion is enough for it. A node that has met such a majority remembers
//! it in a file, and refuses to start until an operator deletes that file: the predecessor may have new
//! writes, even if it has lost its majority again.
//!
//! | the answers come from | a node that has never served | a node that has served |
//! |---|---|---|
//! | a majority of the predecessor | refuses | refuses or stops, because both clusters can write |
//! | a minority of the predecessor | refuses | warns: a forgotten machine must not stop a service |
//! | another cluster that lists this node, or is too small as well | refuses: each member may have been restored alone | warns |
//! | no such cluster | serves, because a restore is the remedy for a lost cluster | serves |

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use kontiki::kontiki_core::{Incarnation, Member, Membership, NodeId};
use kontiki::kontiki_grpc::internal::{Found, find_groups, mark};
use kontiki::kontiki_storage::{Identity, Recovered};
use tokio::time::{sleep, timeout};

use super::backend::Backend;
use super::bootstrap::transport;
use crate::backup::{Source, former_members, source};
use crate::config::{HttpUrl, ServeConfig, UrlList};
use crate::server::ServeError;
use crate::store::StoreReader;

/// The time for an answer, including the look-up of a name, in election timeouts.
const ANSWER_ELECTIONS: u32 = 5;
/// The file that exists while a node in doubt may have log entries, but has never served.
const FIRST_START: &str = "first-start";
/// The file that exists once a majority of the predecessor has answered.
const SECOND_CLUSTER: &str = "second-cluster";

/// The answer of another cluster, and the URL at which it was asked.
type Answer = (HttpUrl, Found);

/// The cluster to which a node in doubt may belong.
#[derive(Clone)]
pub(crate) struct FormerCluster {
    config: Arc<ServeConfig>,
    identity: Identity,
    /// The number of members in the backup, or zero if the directory does not list them.
    members_in_backup: usize,
    /// The cluster of the backup, if the directory names it.
    source: Option<Source>,
    founders: Membership,
    has_served: bool,
    /// The peer URLs to ask. Empty if the node is not in doubt.
    urls: BTreeSet<HttpUrl>,
}

impl FormerCluster {
    pub(super) fn new(
        config: Arc<ServeConfig>,
        log: &Recovered,
        store: &StoreReader,
    ) -> Result<Self, ServeError> {
        let founders = log.founders.clone();
        let is_founder =
            |id: &u64| NodeId::new(*id).is_some_and(|id| founders.member(id).is_some());
        // The store keeps the attributes of the members that a recovery has dropped.
        let is_as_founded = !founders.members().is_empty()
            && log.memberships.iter().all(|(_, later)| is_unchanged(&founders, later))
            && store.members().keys().all(is_founder);
        let dir = &config.data_dir;
        let mut in_backup = Vec::new();
        if is_as_founded {
            in_backup = former_members::read(dir)
                .map_err(|error| unreadable(dir.join(former_members::FILE), &error))?;
        }
        let members_in_backup = in_backup.len();
        let mut urls = listed(&config, in_backup, founders.members().len());
        urls.retain(|_| is_as_founded);
        let mut source = None;
        if !urls.is_empty() {
            source =
                Source::read(dir).map_err(|error| unreadable(dir.join(source::FILE), &error))?;
        }
        // A log begins with at most one entry, which stands for the backup.
        let has_served = log.log.last_index().0 > 1 && !dir.join(FIRST_START).exists();
        let identity = log.identity;
        Ok(Self { config, identity, members_in_backup, source, founders, has_served, urls })
    }

    /// Fails if the node must not start. Call it before the engine starts.
    pub(super) async fn check(&self) -> Result<(), ServeError> {
        if self.config.data_dir.join(SECOND_CLUSTER).exists() {
            return Err(self.reminder());
        }
        self.judge(&self.ask().await)?;
        if !self.has_served && !self.urls.is_empty() {
            self.change_file(FIRST_START, create)?;
        }
        Ok(())
    }

    /// Repeats the check of a first start. Call it when the node answers its peers, and before it serves
    /// clients: of two nodes that start at the same time, at least one then sees the other.
    pub(super) async fn admit(&mut self) -> Result<(), ServeError> {
        if !self.has_served {
            self.judge(&self.ask().await)?;
            if self.config.data_dir.join(FIRST_START).exists() {
                self.change_file(FIRST_START, fs::remove_file)?;
            }
            self.has_served = true;
        }
        Ok(())
    }

    /// Returns when a majority of the predecessor answers.
    pub(crate) async fn returned(&self, backend: &Backend) -> ServeError {
        let mut has_warned = false;
        while !self.urls.is_empty() {
            sleep(self.config.election_timeout).await;
            let answers = self.ask().await;
            if !is_unchanged(&self.founders, &backend.node.membership().current().membership) {
                break;
            }
            if let Err(error) = self.judge(&answers) {
                return error;
            }
            let Some((url, found)) = answers.first().filter(|_| !has_warned) else { continue };
            has_warned = true;
            if self.is_predecessor(found) {
                tracing::warn!(%url, "a minority of the former cluster answers; stop it, because this \
                    node stops if that cluster regains a majority");
            } else {
                tracing::warn!(%url, "another cluster answers at the URL of a former peer; make sure \
                    that no client uses the endpoints of both clusters");
            }
        }
        std::future::pending().await
    }

    /// Fails if the node must not serve beside the clusters that have answered.
    fn judge(&self, answers: &[Answer]) -> Result<(), ServeError> {
        let proven = || answers.iter().filter(|(_, found)| self.is_predecessor(found));
        let has_answered = |id| proven().any(|(_, found)| found.group.node == id);
        let majority = proven().find(|(_, found)| found.group.membership.has_quorum(has_answered));
        if majority.is_some() {
            self.change_file(SECOND_CLUSTER, create)?;
        }
        match majority {
            Some(answer) if self.has_served => Err(self.reason_to_stop(answer)),
            Some(answer) => Err(ServeError::SecondCluster(self.refusal(answer))),
            None if self.has_served => Ok(()),
            None => {
                answers.first().map_or(Ok(()), |answer| Err(ServeError::Join(self.refusal(answer))))
            }
        }
    }

    /// Returns the answers of the other clusters that may be related to this one.
    async fn ask(&self) -> Vec<Answer> {
        let answers = join_all(self.urls.iter().map(|url| self.ask_at(url))).await;
        answers.into_iter().flatten().collect()
    }

    async fn ask_at(&self, url: &HttpUrl) -> Option<Answer> {
        let address = url.to_string();
        let transport = transport(&self.config);
        let asking = find_groups(&address, &transport);
        let found = timeout(self.config.election_timeout * ANSWER_ELECTIONS, asking)
            .await
            .ok()?
            .ok()?
            .pop()?;
        let members = &found.group.membership;
        let is_related = self.is_predecessor(&found)
            || members.members().iter().any(|member| self.has_settings_of(member))
            || self.initial_id().is_some_and(|id| members.was_removed(id))
            || members.members().len() < self.members_in_backup;
        (is_related && self.is_other_cluster(&found)).then(|| (url.clone(), found))
    }

    /// Returns whether the answer proves that it comes from the predecessor. Ids and URLs prove nothing,
    /// because an empty cluster with the old settings has them too.
    fn is_predecessor(&self, found: &Found) -> bool {
        if let Some(source) = &self.source {
            return source.has_given(found);
        }
        // Earlier backups name no disks. A cluster records a disk only for a member that has run, so this
        // node has then belonged to it.
        let mut members = found.group.membership.members().iter();
        members
            .any(|member| self.has_settings_of(member) && found.group.joined.contains(&member.id))
    }

    /// Restores with the same flags give the same ids, so that only their disks tell the clusters apart.
    fn is_other_cluster(&self, found: &Found) -> bool {
        let Identity { cluster_id, node_id, incarnation } = self.identity;
        let own_disk = Incarnation::new(incarnation).map(mark);
        found.group.cluster.0 != cluster_id
            || found.marks.iter().any(|&(node, disk)| node == node_id && Some(disk) != own_disk)
    }

    /// Returns whether the settings of this node have the id or a URL of a member.
    fn has_settings_of(&self, member: &Member) -> bool {
        self.initial_id() == Some(member.id)
            || member.address.parse().is_ok_and(|UrlList(urls)| is_own(&self.config, &urls))
    }

    fn initial_id(&self) -> Option<NodeId> {
        let mut members = self.config.initial_cluster.iter();
        members.find(|member| member.name == self.config.name).map(|member| member.id)
    }

    /// Creates or removes a file in the data directory, durably.
    fn change_file(
        &self,
        name: &str,
        change: impl FnOnce(PathBuf) -> io::Result<()>,
    ) -> Result<(), ServeError> {
        let dir = &self.config.data_dir;
        let changed = change(dir.join(name)).and_then(|()| File::open(dir)?.sync_all());
        changed.map_err(|error| ServeError::DataDir { path: dir.display().to_string(), error })
    }

    fn refusal(&self, (url, found): &Answer) -> String {
        let dir = self.config.data_dir.display();
        format!(
            "{dir} holds a second cluster, {:x}, while a former peer of this node serves cluster {:x} at \
             {url}; to repair one member, move {dir} away and run kontiki member replace, or member remove \
             and add to keep its URL; to go back to a backup, stop all members and restore each of them \
             with its --name and --initial-advertise-peer-urls, and with one --initial-cluster; to \
             run two clusters, take the others out of --initial-cluster and delete any files {dir}/{} and \
             {dir}/{SECOND_CLUSTER}",
            self.identity.cluster_id,
            found.group.cluster.0,
            former_members::FILE,
        )
    }

    fn reason_to_stop(&self, (url, found): &Answer) -> ServeError {
        let dir = self.config.data_dir.display();
        ServeError::SecondCluster(format!(
            "{dir} holds a second cluster, {:x}, and its former cluster {:x} has a majority again at {url}; {}",
            self.identity.cluster_id,
            found.group.cluster.0,
            self.choices(),
        ))
    }

    fn reminder(&self) -> ServeError {
        ServeError::SecondCluster(format!(
            "{} holds a second cluster, {:x}, and an earlier start has met a majority of its former cluster; {}",
            self.config.data_dir.display(),
            self.identity.cluster_id,
            self.choices(),
        ))
    }

    fn choices(&self) -> String {
        let dir = self.config.data_dir.display();
        format!(
            "each may have writes that the other lacks, so keep both; to continue with the former cluster, \
             move {dir} away and run kontiki member replace; to continue with this one, stop the members of \
             the former one and delete {dir}/{SECOND_CLUSTER}; to run two clusters, delete that file and any \
             file {dir}/{}, and take the others out of --initial-cluster",
            former_members::FILE,
        )
    }
}

fn create(file: PathBuf) -> io::Result<()> {
    File::create(file)?.sync_all()
}

fn unreadable(file: PathBuf, error: &io::Error) -> ServeError {
    ServeError::Join(format!(
        "cannot read {}: {error}; make sure that the cluster of the backup is stopped, and delete this file",
        file.display()
    ))
}

/// Returns the URLs of the other members in the lists that have this node, and more than `founders` members.
fn listed(
    config: &ServeConfig,
    in_backup: Vec<Vec<HttpUrl>>,
    founders: usize,
) -> BTreeSet<HttpUrl> {
    let in_settings =
        config.initial_cluster.iter().map(|member| member.peer_urls.clone()).collect();
    let lists = [in_backup, in_settings].into_iter();
    let longer =
        lists.filter(|list| list.len() > founders && list.iter().any(|urls| is_own(config, urls)));
    longer.flatten().filter(|urls| !is_own(config, urls)).flatten().collect()
}

fn is_own(config: &ServeConfig, urls: &[HttpUrl]) -> bool {
    let named = config.initial_cluster.iter().filter(|member| member.name == config.name);
    let mut own =
        named.flat_map(|member| &member.peer_urls).chain(&config.initial_advertise_peer_urls);
    own.any(|url| urls.contains(url))
}

fn is_unchanged(founders: &Membership, later: &Membership) -> bool {
    let [first, second] =
        [founders, later].map(|group| group.members().iter().map(|member| member.id));
    later.removed().is_empty() && first.eq(second)
}
