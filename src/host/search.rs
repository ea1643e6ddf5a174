//! Asks the hosts where replicas are. The root knows only where each group was founded.

use std::sync::Arc;

use kontiki_core::{Founding, GroupId, NodeId};

use super::creating::{self, Presence, is_majority};
use super::question::Question;
use super::shared::Shared;

/// The result of asking all hosts for a group.
pub(super) enum Search {
    /// A host has a replica with this encoded founding.
    Found(Vec<u8>),
    /// All hosts have given these answers, and none has a replica.
    Nowhere(Vec<(NodeId, Presence)>),
    /// Some hosts have not answered, and the others have no replica.
    Undecided,
}

pub(super) async fn search(shared: &Arc<Shared>, group: GroupId) -> Search {
    match search_once(shared, group).await {
        // A replica may have moved between two answers, or to a host that has just joined.
        Search::Nowhere(_) => match shared.root().link().newest_members().await {
            Ok(_) => search_once(shared, group).await,
            Err(_) => Search::Undecided,
        },
        result => result,
    }
}

async fn search_once(shared: &Arc<Shared>, group: GroupId) -> Search {
    let all = shared.hosts();
    let hosts = all.members().iter().map(|it| it.id).filter(|id| shared.is_reachable(*id));
    let hosts: Vec<NodeId> = hosts.collect();
    let answers =
        creating::ask_all(shared, &hosts, shared.election_timeout, || Question::Find(group)).await;
    let founding = answers.iter().find_map(|(_, presence)| match presence {
        Presence::Replica(founding) => Some(founding.clone()),
        Presence::Absent { .. } => None,
    });
    match founding {
        Some(founding) => Search::Found(founding),
        None if answers.len() == all.members().len() => Search::Nowhere(answers),
        None => Search::Undecided,
    }
}

/// Returns whether another host than its founders has a replica of a group.
pub(super) async fn has_spread(shared: &Arc<Shared>, group: GroupId, founding: &Founding) -> bool {
    let mut hosts = shared.reachable_hosts();
    hosts.retain(|id| !founding.founders().contains(id));
    let answers =
        creating::ask_all(shared, &hosts, shared.election_timeout, || Question::Find(group)).await;
    answers.iter().any(|(_, presence)| matches!(presence, Presence::Replica(_)))
}

/// Returns whether the founders can no longer store a group: one has given its replica away, or
/// most have left the root.
pub(super) fn is_past_founding(
    shared: &Shared,
    founding: &Founding,
    answers: &[(NodeId, Presence)],
) -> bool {
    let has_given_away = |(host, presence): &(NodeId, Presence)| {
        founding.founders().contains(host)
            && matches!(presence, Presence::Absent { was_removed: true, .. })
    };
    answers.iter().any(has_given_away)
        || is_majority(founding, creating::departed(shared, founding))
}

/// Returns whether no host has a replica of a registered group, and none will get one. `None` if
/// that depends on a host that has not answered.
pub(super) async fn is_lost(shared: &Arc<Shared>, group: GroupId, founding: &[u8]) -> Option<bool> {
    match search(shared, group).await {
        Search::Found(_) => Some(false),
        Search::Nowhere(_) if shared.is_restored(group).await => Some(true),
        Search::Nowhere(answers) => Some(
            Founding::decode(founding).is_some_and(|it| is_past_founding(shared, &it, &answers)),
        ),
        Search::Undecided => None,
    }
}
