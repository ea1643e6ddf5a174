//! Access to the catalog of a multi-Raft cluster: the *registry* of groups and their versions,
//! which the root group (the group of all hosts) replicates.
//!
//! Lookups read this host's copy, which may be behind. A registration is proposed again until that
//! copy shows a result.

use std::sync::Arc;
use std::time::Duration;

use kontiki_driver::protocol::{Control, Registration, Registry, Replica};
use kontiki_driver::sessions::Answer;
use tokio::time::sleep;

use super::service::Service;
use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted};

/// The pause before a registration is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The registry of a root. It does not keep the root running.
#[derive(Clone)]
pub(crate) struct RootRegistry(Arc<Service>);

impl RootRegistry {
    pub(crate) fn of(root: Arc<Service>) -> Self {
        Self(root)
    }

    /// Returns the number of starts of hosts that the root has seen.
    pub(super) fn starts(&self) -> u64 {
        self.0.facts.borrow().overview.starts
    }

    pub(super) fn link(&self) -> &Link<Answer> {
        &self.0.link
    }

    /// Looks at this host's copy, which may be behind.
    pub(crate) async fn look<T>(&self, look: impl FnOnce(&Registry) -> T) -> T {
        let root = &self.0;
        // A root without its state would take every group for unknown.
        while root.look(Replica::is_lost).await && root.link.stopped.borrow().is_none() {
            sleep(RETRY_AFTER).await;
        }
        root.look(|replica| look(replica.registry())).await
    }

    /// Proposes a registration until `find` returns a value for this host's copy. Has no timeout.
    /// Returns `None` if the root stops.
    pub(crate) async fn register<T: Send>(
        &self,
        registration: Registration,
        find: impl Fn(&Registry) -> Option<T> + Sync,
    ) -> Option<T> {
        loop {
            if let Some(found) = self.look(&find).await {
                return Some(found);
            }
            match Box::pin(self.propose(registration.clone())).await {
                Ok(true) => {}
                Err(ExecuteError::NotExecuted(NotExecuted::Stopped)) => return None,
                Ok(false) | Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }

    async fn propose(&self, registration: Registration) -> Result<bool, ExecuteError> {
        let root = &self.0;
        tokio::select! {
            biased;
            () = root.until(|facts| facts.overview.format.is_newest().then_some(())) => {}
            _ = root.link.stopped() => return Err(NotExecuted::Stopped.into()),
        }
        root.propose(&Control::Register(registration), root.link.deadline()).await
    }
}
