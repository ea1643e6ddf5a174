//! Keeps a restored member from serving as a second cluster beside the one that it has belonged to.
//!
//! A node is in doubt if its cluster was founded with fewer members than `--initial-cluster` or its backup
//! lists, and has had the same members ever since. A cluster that has shrunk, grown or been recovered is never
//! in doubt. The node asks the listed members for another cluster that knows it, or that is too small as
//! well, because each member was restored alone:
//!
//! | that cluster answers | at the start | later |
//! |---|---|---|
//! | with a majority | the node refuses | it stops, because both clusters can write |
//! | with a minority | the node refuses | it warns: a forgotten machine must not stop a service |
//! | not at all | the node serves, because a restore is the remedy for a lost cluster | it asks again |

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;
use kontiki::kontiki_core::{Incarnation, Membership, NodeId};
use kontiki::kontiki_grpc::Discovered;
use kontiki::kontiki_grpc::internal::{Found, find_groups, mark};
use kontiki::kontiki_storage::{Identity, Recovered};
use tokio::time::{sleep, timeout};

use super::backend::Backend;
use super::bootstrap::transport;
use crate::backup::former_members;
use crate::config::{HttpUrl, ServeConfig, UrlList};
use crate::server::ServeError;
use crate::store::StoreReader;

/// The time for an answer, including the look-up of a name, in election timeouts.
const ANSWER_ELECTIONS: u32 = 5;

/// The cluster to which a node in doubt may belong.
#[derive(Clone)]
pub(crate) struct FormerCluster {
    config: Arc<ServeConfig>,
    identity: Identity,
    /// The number of members in the backup, or zero if the directory does not list them.
    members_in_backup: usize,
    founders: Membership,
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
        let in_backup = if is_as_founded { members_in_backup(&config)? } else { Vec::new() };
        let members_in_backup = in_backup.len();
        let mut urls = listed(&config, in_backup, founders.members().len());
        urls.retain(|_| is_as_founded);
        Ok(Self { config, identity: log.identity, members_in_backup, founders, urls })
    }

    /// Fails if any member of the former cluster answers.
    pub(super) async fn check(&self) -> Result<(), ServeError> {
        self.ask().await.first().map_or(Ok(()), |(url, found)| Err(self.refusal(url, found)))
    }

    /// Returns when a majority of the former cluster answers.
    pub(crate) async fn returned(&self, backend: &Backend) -> ServeError {
        let mut has_warned = false;
        while !self.urls.is_empty() {
            sleep(self.config.election_timeout).await;
            let answers = self.ask().await;
            if !is_unchanged(&self.founders, &backend.node.membership().current().membership) {
                break;
            }
            for (url, found) in &answers {
                let has_answered = |id| {
                    answers
                        .iter()
                        .any(|(_, other)| other.cluster == found.cluster && other.node == id)
                };
                if found.membership.has_quorum(has_answered) {
                    return self.refusal(url, found);
                }
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(%url, "a minority of the former cluster answers; stop it, or this \
                        node will refuse its next start");
                }
            }
        }
        std::future::pending().await
    }

    /// Returns the answers of the clusters beside which this node must not serve.
    async fn ask(&self) -> Vec<(HttpUrl, Discovered)> {
        let answers = join_all(self.urls.iter().map(|url| self.ask_at(url))).await;
        answers.into_iter().flatten().collect()
    }

    async fn ask_at(&self, url: &HttpUrl) -> Option<(HttpUrl, Discovered)> {
        let address = url.to_string();
        let transport = transport(&self.config);
        let asking = find_groups(&address, &transport);
        let found = timeout(self.config.election_timeout * ANSWER_ELECTIONS, asking)
            .await
            .ok()?
            .ok()?
            .pop()?;
        let members = &found.group.membership;
        let is_related =
            self.is_known_to(members) || members.members().len() < self.members_in_backup;
        (is_related && self.is_other_cluster(&found)).then(|| (url.clone(), found.group))
    }

    /// Restores with the same flags give the same ids, so that only their disks tell the clusters apart.
    fn is_other_cluster(&self, found: &Found) -> bool {
        let Identity { cluster_id, node_id, incarnation } = self.identity;
        let own_disk = Incarnation::new(incarnation).map(mark);
        found.group.cluster.0 != cluster_id
            || found.marks.iter().any(|&(node, disk)| node == node_id && Some(disk) != own_disk)
    }

    /// Returns whether the settings of this node are those of a present or removed member.
    fn is_known_to(&self, cluster: &Membership) -> bool {
        let config = &self.config;
        let own = config.initial_cluster.iter().find(|member| member.name == config.name);
        let mut addresses =
            cluster.members().iter().filter_map(|member| member.address.parse().ok());
        own.is_some_and(|own| cluster.member(own.id).is_some() || cluster.was_removed(own.id))
            || addresses.any(|UrlList(urls)| is_own(config, &urls))
    }

    fn refusal(&self, url: &HttpUrl, found: &Discovered) -> ServeError {
        let dir = self.config.data_dir.display();
        ServeError::Join(format!(
            "{dir} holds a second cluster, {:x}, while a former peer of this node serves cluster {:x} at \
             {url}; to repair one member, move {dir} away and run kontiki member replace, or member remove \
             and add to keep its URL; to go back to a backup, stop all members and restore each of them \
             with its --name and --initial-advertise-peer-urls, and with one --initial-cluster; to \
             run two clusters, take the others out of --initial-cluster and delete any file {dir}/{}",
            self.identity.cluster_id,
            found.cluster.0,
            former_members::FILE,
        ))
    }
}

/// Returns the URLs of each member of the backup from which the directory was restored.
fn members_in_backup(config: &ServeConfig) -> Result<Vec<Vec<HttpUrl>>, ServeError> {
    former_members::read(&config.data_dir).map_err(|error| {
        let file = config.data_dir.join(former_members::FILE);
        ServeError::Join(format!(
            "cannot read {}: {error}; make sure that the cluster of the backup is stopped, and delete this file",
            file.display()
        ))
    })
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
