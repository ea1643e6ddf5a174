//! Determines the id of this node: from its log, from its settings, or from the cluster that it
//! joins.

use std::sync::Arc;
use std::time::Duration;

use kontiki::kontiki_core::{Membership, NodeId};
use kontiki::kontiki_grpc::{self, Discovered};
use kontiki::kontiki_storage::{self, Wal};
use kontiki::{Builder, Node, StartError, StartErrorKind};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::backend::Backend;
use super::data_dir::log_dir;
use crate::config::{ClusterState, HttpUrl, ServeConfig, UrlList, are_same};
use crate::server::ServeError;

/// The maximum time for the members of an existing cluster to answer and to learn about this node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
const JOIN_RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The source of the node id.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The node has a log.
    Log(NodeId),
    /// The node is an initial member of a new cluster.
    Initial(NodeId),
    /// The node was added to an existing cluster, whose members have these peer URLs.
    Joined(NodeId, Vec<String>),
}

impl Origin {
    /// Determines the node id. With a log, the settings for the initial cluster give only addresses.
    pub(crate) async fn find(config: &ServeConfig) -> Result<Self, ServeError> {
        let options = kontiki_storage::Options::default();
        let identity = Wal::identity_in(&log_dir(config), &options)
            .map_err(|error| StartError::new(StartErrorKind::Storage, error.to_string()))?;
        if let Some(identity) = identity {
            return Ok(Self::Log(identity.node_id));
        }
        let id = config.initial_id()?;
        match config.initial_cluster_state {
            ClusterState::New => Ok(Self::Initial(id)),
            ClusterState::Existing => {
                let addresses = others(config);
                let id = discover_id(&addresses, config).await?;
                Ok(Self::Joined(id, addresses))
            }
        }
    }

    /// Returns the engine builder for this node.
    pub(crate) fn builder(&self, config: &ServeConfig) -> Builder {
        match self {
            // The settings say where the members are now.
            Self::Log(id) => {
                let own = UrlList(config.initial_advertise_peer_urls.clone()).to_string();
                let is_usable = |url: &String| {
                    kontiki_grpc::internal::is_address(url, config.peer_tls.is_some())
                };
                let builder =
                    Node::builder(id.get()).join(others(config).into_iter().filter(is_usable));
                if is_usable(&own) { builder.address(own) } else { builder }
            }
            Self::Initial(id) => {
                let members = config
                    .initial_cluster
                    .iter()
                    .map(|member| (member.id.get(), UrlList(member.peer_urls.clone()).to_string()));
                let builder = Node::builder(id.get()).cluster_id(config.initial_cluster_id);
                builder.members(members)
            }
            Self::Joined(id, addresses) => Node::builder(id.get()).join(addresses),
        }
    }

    /// Returns the node id.
    pub(crate) fn id(&self) -> NodeId {
        match self {
            Self::Log(id) | Self::Initial(id) | Self::Joined(id, _) => *id,
        }
    }
}

/// Returns a warning if the log contains a cluster with a single member, but `--initial-cluster`
/// names several. Nodes that were first started one by one would remain separate clusters.
pub(crate) fn alone_warning(config: &ServeConfig, members: &Membership) -> Option<String> {
    let [only] = members.members() else { return None };
    if config.initial_cluster.len() == 1 {
        return None;
    }
    let given = config.to_settings().initial_cluster?;
    Some(format!(
        "{} holds a cluster with the single member {}={}, so --initial-cluster={given} has no \
         effect; to form one cluster, keep one node, add the others to it with kontiki member add, \
         and delete their data directories before they join",
        config.data_dir.display(),
        config.name,
        only.address
    ))
}

/// Logs a warning if the cluster knows this node at other peer URLs than its settings name.
pub(crate) async fn check_peer_urls(backend: &Backend) {
    let members = backend.node.membership().current().membership;
    let known = members.member(backend.id).and_then(|own| own.address.parse::<UrlList>().ok());
    let Some(known) = known.filter(|UrlList(urls)| !urls.is_empty()) else { return };
    let (config, id) = (Arc::clone(&backend.config), backend.id);
    let warning = move || {
        let given = UrlList(config.initial_advertise_peer_urls.clone());
        let is_same = are_same(&known.0, &given.0) || are_same(&known.0, &config.listen_peer_urls);
        (!is_same).then(|| {
            format!(
                "the cluster knows this member at {known}, but its peer URL is set to {given}; if \
                 it has moved, and the old URL still leads to it, run kontiki member update {id} --peer-urls={given}"
            )
        })
    };
    if let Ok(Some(warning)) = spawn_blocking(warning).await {
        tracing::warn!("{warning}");
    }
}

/// Logs an error if this node was started as a member of a new cluster by mistake: it has no
/// entries, and the other members belong to another cluster.
pub(crate) async fn check_cluster(backend: &Backend) {
    let Backend { config, cluster_id, node, .. } = backend;
    let peers = others(config);
    if peers.is_empty() || node.status().last.0 > 0 {
        return;
    }
    let found = kontiki_grpc::discover(&peers.join(","), &transport(config)).await;
    if let Ok(found) = found
        && found.cluster.0 != *cluster_id
    {
        let (dir, found) = (config.data_dir.display(), found.cluster.0);
        tracing::error!(
            "{dir} was created for a new cluster, {cluster_id:x}, but the other members belong to \
             cluster {found:x}; to join them, delete {dir} and start with \
             --initial-cluster-state=existing"
        );
    }
}

/// Returns the settings with which this node asks other members.
pub(crate) fn transport(config: &ServeConfig) -> kontiki_grpc::Config {
    let timing =
        kontiki_grpc::Config::for_timing(config.heartbeat_interval, config.election_timeout);
    kontiki_grpc::Config { tls: config.peer_tls.clone(), ..timing }
}

/// Returns the peer URLs of the other members in the initial cluster.
fn others(config: &ServeConfig) -> Vec<String> {
    let members = config.initial_cluster.iter().filter(|member| member.name != config.name);
    let urls = members.flat_map(|member| &member.peer_urls);
    let others = urls.filter(|url| !config.initial_advertise_peer_urls.contains(url));
    others.map(ToString::to_string).collect()
}

/// Asks the members for the id of the member with the peer URLs `own`, as etcd does. Retries,
/// because a member that lags behind may not know this node yet.
async fn discover_id(addresses: &[String], config: &ServeConfig) -> Result<NodeId, ServeError> {
    let own = &config.initial_advertise_peer_urls;
    let deadline = Instant::now() + JOIN_TIMEOUT.max(config.election_timeout * 10);
    loop {
        let failed =
            match kontiki_grpc::internal::survey(&addresses.join(","), &transport(config)).await {
                Ok(clusters) => {
                    for found in &clusters {
                        if let Some(id) = find(&found.membership, own).await {
                            return Ok(id);
                        }
                    }
                    not_added(&clusters[0], own, &config.name)
                }
                Err(error) => ServeError::Join(format!(
                    "cannot join the cluster: {error}; list running members in --initial-cluster"
                )),
            };
        if Instant::now() >= deadline {
            return Err(failed);
        }
        sleep(JOIN_RETRY_PAUSE).await;
    }
}

/// Returns the member with exactly these URLs, or else the only one whose URLs resolve to them.
async fn find(membership: &Membership, own: &[HttpUrl]) -> Option<NodeId> {
    let members = membership.members().iter();
    let members = members.filter_map(|member| Some((member.id, member.address.parse().ok()?)));
    let mut members: Vec<(NodeId, UrlList)> = members.collect();
    let is_own =
        |urls: &[HttpUrl]| urls.len() == own.len() && own.iter().all(|it| urls.contains(it));
    if let Some((id, _)) = members.iter().find(|(_, UrlList(urls))| is_own(urls)) {
        return Some(*id);
    }
    let own = own.to_vec();
    let resolve = move || {
        members.retain(|(_, UrlList(urls))| are_same(urls, &own));
        let [(id, _)] = members[..] else { return None };
        Some(id)
    };
    spawn_blocking(resolve).await.ok()?
}

fn not_added(found: &Discovered, own: &[HttpUrl], name: &str) -> ServeError {
    let urls = UrlList(own.to_vec());
    ServeError::Join(format!(
        "no member of cluster {:x} has the peer URLs {urls}; add it first: kontiki member add \
         {name} --peer-urls={urls}",
        found.cluster.0
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn warns_about_a_single_member_where_the_settings_name_several() {
        let config = |initial_cluster: &str| {
            let toml = format!("data-dir = 'd'\ninitial-cluster = '{initial_cluster}'");
            let settings = Settings::from_toml(&toml).expect("valid settings");
            ServeConfig::resolve(settings).expect("valid settings")
        };
        let members = |addresses: &[&'static str]| {
            let ids = (1..).map(|id| NodeId::new(id).expect("not zero"));
            Membership::founded(ids.zip(addresses.iter().copied())).expect("voters")
        };
        let [own, both] = ["default=http://a:1", "default=http://a:1,b=http://b:1"];
        let one = members(&["http://a:1"]);
        let warning = alone_warning(&config(both), &one).expect("a warning");
        for part in ["d holds", &format!("member {own},"), &format!("--initial-cluster={both} ")] {
            assert!(warning.contains(part), "not {part:?} in\n{warning}");
        }
        assert_eq!(alone_warning(&config(own), &one), None);
        assert_eq!(alone_warning(&config(both), &members(&["http://a:1", "http://b:1"])), None);
        assert_eq!(alone_warning(&config(both), &Membership::unknown()), None);
    }

    #[tokio::test]
    async fn finds_a_member_by_all_of_its_urls_in_any_order_and_spelling() {
        let id = |id| NodeId::new(id).expect("not zero");
        let group = Membership::founded([
            (id(1), "http://127.0.0.1:1"),
            (id(2), "http://[::1]:3,http://127.0.0.1:2"),
            (id(3), ""),
            (id(4), "http://127.0.0.1:4"),
            (id(5), "http://[::ffff:127.0.0.1]:4"),
        ]);
        let group = group.expect("voters");
        let urls = |text: &str| text.parse::<UrlList>().expect("URLs").0;
        for (own, expected) in [
            ("http://127.0.0.1:1", Some(id(1))),
            ("http://localhost:1", Some(id(1))),
            ("http://localhost:2,http://[0::1]:3", Some(id(2))),
            ("http://127.0.0.1:4", Some(id(4))),
            ("http://localhost:4", None),
            ("https://localhost:1", None),
            ("http://127.0.0.1:2", None),
            ("http://127.0.0.1:1,http://127.0.0.1:2", None),
            ("http://127.0.0.2:1", None),
        ] {
            assert_eq!(find(&group, &urls(own)).await, expected, "{own}");
        }
    }
}
