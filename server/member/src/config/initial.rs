//! The members of a new cluster, and this node among them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kontiki::NodeId;

use super::checks::{check_name, data_dir};
use super::declare::given;
use super::urls::{Urls, are_same};
use super::{ConfigError, HttpUrl, Member, MemberList, Settings, UrlList, member_id};

/// The settings that create a member of a new cluster.
pub struct InitialCluster {
    /// The name of this member.
    pub name: String,
    /// The directory of the log and the data.
    pub data_dir: PathBuf,
    /// All members, ordered by id.
    pub members: Vec<Member>,
    pub(super) token: String,
    pub(super) peer: Urls<HttpUrl>,
}

impl InitialCluster {
    /// Validates the settings and fills in defaults.
    ///
    /// # Errors
    /// Fails with the first invalid setting.
    pub fn resolve(settings: &Settings) -> Result<Self, ConfigError> {
        let name = given!(settings.name).value();
        check_name(&name)?;
        let peer = Urls::resolve(
            given!(settings.listen_peer_urls),
            given!(settings.initial_advertise_peer_urls),
        )?;
        peer.check_advertised("initial-advertise-peer-urls")?;
        let token = given!(settings.initial_cluster_token).value();
        if token.is_empty() {
            return Err(ConfigError::Empty { setting: "initial-cluster-token" });
        }
        let list = settings.initial_cluster.clone();
        let list = list.unwrap_or_else(|| MemberList::single(&name, &peer.advertise));
        let members = members(list, &token)?;
        Ok(Self {
            data_dir: data_dir(settings.data_dir.clone(), &name)?,
            name,
            members,
            token,
            peer,
        })
    }

    /// Returns the id of this member.
    ///
    /// # Errors
    /// Fails if this node is not a member, or if its peer URLs differ.
    pub fn id(&self) -> Result<NodeId, ConfigError> {
        find_self(&self.members, &self.name, &self.peer.advertise)
    }
}

/// Returns the members of `list`, ordered by id.
fn members(list: MemberList, token: &str) -> Result<Vec<Member>, ConfigError> {
    let mut urls: BTreeMap<String, Vec<HttpUrl>> = BTreeMap::new();
    let mut names: BTreeMap<HttpUrl, String> = BTreeMap::new();
    for (name, url) in list.0 {
        check_name(&name)?;
        if let Some(other) = names.insert(url.clone(), name.clone()) {
            return Err(ConfigError::DuplicatePeerUrl { names: [other, name], url });
        }
        urls.entry(name).or_default().push(url);
    }
    let member = |(name, mut peer_urls): (String, Vec<HttpUrl>)| {
        peer_urls.sort_unstable();
        let id = member_id(token, &peer_urls);
        (id, Member { id, name, peer_urls })
    };
    let members: BTreeMap<NodeId, Member> = urls.into_iter().map(member).collect();
    Ok(members.into_values().collect())
}

/// Returns the id of the member `name` after checking that its peer URLs are those in `advertise`.
pub(super) fn find_self(
    members: &[Member],
    name: &str,
    advertise: &[HttpUrl],
) -> Result<NodeId, ConfigError> {
    let Some(member) = members.iter().find(|member| member.name == name) else {
        let names = members.iter().map(|member| member.name.clone()).collect();
        return Err(ConfigError::NotAMember { name: name.to_owned(), names });
    };
    if !are_same(advertise, &member.peer_urls) {
        return Err(ConfigError::PeerUrlMismatch {
            name: name.to_owned(),
            cluster: UrlList(member.peer_urls.clone()),
            advertise: UrlList(advertise.to_vec()),
        });
    }
    Ok(member.id)
}
