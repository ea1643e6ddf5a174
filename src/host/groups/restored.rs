//! Tells a restored host what the root knows of the time since the copy of its disk: the groups that
//! it has founded, those that it has removed, and all that it may have had.

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::{Founding, GroupId};
use kontiki_driver::protocol::{Registered, Registry};

use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::replicas::LocalHost;

/// The past of a host, according to the root.
#[derive(Default)]
struct Past {
    registered: BTreeSet<GroupId>,
    founded: Vec<(GroupId, Founding)>,
    banned: Vec<GroupId>,
}

/// Does nothing unless the host was restored.
pub(in crate::host) async fn catch_up(local: Arc<LocalHost>) -> Result<(), HostError> {
    if !local.call(|it| it.host.lacks_groups()).await? {
        return Ok(());
    }
    local.cluster.newest_record(GroupId::ROOT).await?;
    let Past { registered, founded, banned } =
        local.cluster.registry().look(|it| past(&local.cluster, it)).await;
    let caught_up = local.change(|host| {
        banned.into_iter().for_each(|group| host.ban(group));
        host.set_earlier_groups(registered);
        host.add_lost_groups(founded)
    });
    caught_up.await
}

fn past(cluster: &Cluster, registry: &Registry) -> Past {
    let mut past = Past::default();
    for group in registry.ids(cluster.id).map(GroupId) {
        past.registered.insert(group);
        if registry.has_banned(cluster.id, cluster.this_host.get(), group.0) {
            past.banned.push(group);
        } else if let Some(Registered::Created(founding)) = registry.get(cluster.id, group.0)
            && !registry.is_restored(cluster.id, group.0)
            && let Some(founding) = Founding::decode(&founding)
            && founding.founders().contains(&cluster.this_host)
        {
            past.founded.push((group, founding));
        }
    }
    past
}
