//! Tells the service manager when the node is ready: as in etcd, once it has caught up with a leader.
//!
//! While it catches up, it asks for more time. While it has no leader it does not, so that the start
//! of a member without a quorum fails after the manager's timeout, as that of etcd does.

use std::time::Duration;

use tokio::time::sleep;

use super::backend::Backend;
use super::corruption::Checks;
use crate::server::observe::service_manager::ServiceManager;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Returns when the manager knows that the node is ready, or when the node stops.
pub(crate) async fn announce(manager: &ServiceManager, backend: &Backend, checks: &Checks) {
    if !manager.exists() {
        return;
    }
    let mut leadership = backend.node.leadership();
    loop {
        manager.status("waiting for a leader; a majority of the voters must run");
        if leadership.wait_for(|now| now.leader.is_some()).await.is_none() {
            return;
        }
        let catch_up = async {
            while checks.is_rebuilding() || backend.linearizable().await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            () = manager.busy("catching up with the leader", catch_up) => return manager.ready(),
            _ = leadership.wait_for(|now| now.leader.is_none()) => {}
        }
    }
}
