//! Publishes the attributes of this node to the cluster: its name, its URLs and its priority.

use std::time::Duration;

use kontiki::kontiki_core::Change;
use tokio::time::sleep;
use tonic::Status;

use super::backend::Backend;
use super::bootstrap::check_cluster;
use crate::proto::kontiki::SetMember;
use crate::proto::kontiki::command::Action;
use crate::store::Caller;

/// The pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The number of failed attempts between two checks of the cluster, about a minute.
const ATTEMPTS_PER_CHECK: usize = 8;

/// Publishes the attributes, unless they are up to date. Retries until it succeeds, which is safe
/// because the request is idempotent. Without a leader, checks whether the node is in the wrong
/// cluster.
pub(crate) async fn publish(backend: Backend) {
    let mut attempts = 0;
    while let Err(status) = try_publish(&backend).await {
        tracing::debug!(%status, "publishing member attributes failed, retrying");
        if attempts % ATTEMPTS_PER_CHECK == 0 {
            check_cluster(&backend).await;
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
