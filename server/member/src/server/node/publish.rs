//! Publishes the attributes of this node to the cluster: its name, its URLs and its priority.

use std::time::Duration;

use kontiki::kontiki_core::{Change, NodeId};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::backend::Backend;
use super::bootstrap::{check_cluster, check_peer_urls};
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::{AlarmMember, AlarmRequest};
use crate::proto::kontiki::SetMember;
use crate::proto::kontiki::command::Action;
use crate::store::Caller;

/// The pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The number of failed attempts between two checks of the cluster, about a minute.
const ATTEMPTS_PER_CHECK: usize = 8;
/// The number of election timeouts that a node waits for a leader before it checks its peer URLs.
const ELECTIONS_BEFORE_CHECK: u32 = 3;

/// Publishes the attributes, unless they are up to date. Retries until it succeeds, which is safe
/// because the request is idempotent. Without a leader, checks whether the node is in the wrong
/// cluster.
pub(crate) async fn publish(backend: Backend) {
    // Catch up first: the URLs may have been updated while this node was down. Ignore the outcome,
    // because the leader does not reach a node that has moved.
    let wait_max = backend.config.election_timeout * ELECTIONS_BEFORE_CHECK;
    drop(timeout(wait_max, backend.linearizable()).await);
    tokio::join!(check_peer_urls(&backend), publish_until_done(&backend));
}

async fn publish_until_done(backend: &Backend) {
    let mut attempts = 0;
    while let Err(status) = try_publish(backend).await {
        tracing::debug!(%status, "publishing member attributes failed, retrying");
        if attempts % ATTEMPTS_PER_CHECK == 0 {
            check_cluster(backend).await;
        }
        attempts += 1;
        sleep(RETRY_PAUSE).await;
    }
}

async fn try_publish(backend: &Backend) -> Result<(), Status> {
    let config = &backend.config;
    let member = SetMember {
        id: backend.id.get(),
        name: config.name.clone(),
        client_urls: config.advertise_client_urls.iter().map(ToString::to_string).collect(),
        peer_urls: config.initial_advertise_peer_urls.iter().map(ToString::to_string).collect(),
    };
    backend.linearizable().await?;
    clear_alarms_of_lost_members(backend).await?;
    if backend.reader.members().get(&member.id) != Some(&member) {
        backend.propose(&Caller::Node, Action::SetMember(member)).await?;
    }
    let Some(priority) = config.priority else { return Ok(()) };
    let members = backend.node.membership().current().membership;
    if members.member(backend.id).is_none_or(|member| member.priority == priority) {
        return Ok(());
    }
    backend.edit(|_| Ok((vec![Change::SetPriority(backend.id, priority)], ()))).await
}

/// Clears the alarms of the members that `kontiki recover` has dropped. Unlike a removal, a recovery
/// leaves their alarms and their attributes in the store.
async fn clear_alarms_of_lost_members(backend: &Backend) -> Result<(), Status> {
    let published = backend.reader.members();
    let members = backend.node.membership().current().membership;
    for AlarmMember { member_id, alarm } in backend.reader.alarms() {
        let is_member = NodeId::new(member_id).is_some_and(|id| members.member(id).is_some());
        if published.contains_key(&member_id) && !is_member {
            let request = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
            backend.propose(&Caller::Node, Action::Alarm(request)).await?;
            tracing::warn!(member = format!("{member_id:x}"), "cleared an alarm of a lost member");
        }
    }
    Ok(())
}
