//! Tells a restored host what the root knows of the time since the copy of its disk: the groups that
//! it has founded, those that it has removed, and all that it may have had.

use std::collections::BTreeSet;
use std::sync::Arc;

use kontiki_core::{Founding, GroupId};
use kontiki_driver::protocol::{Registered, Registry};

use super::HostError;
use super::shared::Shared;

/// The past of a host, according to the root.
#[derive(Default)]
struct Past {
    registered: BTreeSet<GroupId>,
    founded: Vec<(GroupId, Founding)>,
    banned: Vec<GroupId>,
}

/// Does nothing unless the host was restored.
pub(super) async fn catch_up(shared: Arc<Shared>) -> Result<(), HostError> {
    if !shared.call(|it| it.host.lacks_groups()).await? {
        return Ok(());
    }
    shared.newest_record(GroupId::ROOT).await?;
    let Past { registered, founded, banned } = shared.registry().look(|it| past(&shared, it)).await;
    let caught_up = shared.change(|host| {
        banned.into_iter().for_each(|group| host.ban(group));
        host.set_earlier_groups(registered);
        host.add_lost_groups(founded)
    });
    caught_up.await
}

fn past(shared: &Shared, registry: &Registry) -> Past {
    let mut past = Past::default();
    for group in registry.ids(shared.cluster).map(GroupId) {
        past.registered.insert(group);
        if registry.has_banned(shared.cluster, shared.id.get(), group.0) {
            past.banned.push(group);
        } else if let Some(Registered::Created(founding)) = registry.get(shared.cluster, group.0)
            && !registry.is_restored(shared.cluster, group.0)
            && let Some(founding) = Founding::decode(&founding)
            && founding.founders().contains(&shared.id)
        {
            past.founded.push((group, founding));
        }
    }
    past
}
