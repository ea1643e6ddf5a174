//! Reads and changes the registry in the root of a host, whatever its `App` is.

use std::sync::Arc;
use std::time::Duration;

use kontiki_driver::App;
use kontiki_driver::protocol::{Control, Format, Phase, Registration, Registry, Replica};
use kontiki_driver::sessions::Answer;
use kontiki_platform::Boxed;
use tokio::time::sleep;

use super::Node;
use super::service::{Facts, Service};
use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted};
use crate::sync::watch;

/// The pause before a registration is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The registry of a root. It does not keep the root running.
#[derive(Clone)]
pub(crate) struct RootRegistry(Arc<dyn Root>);

trait Root: Send + Sync {
    fn visit<'a>(&'a self, visit: &'a mut (dyn FnMut(&Registry) + Send)) -> Boxed<'a, ()>;
    fn register(&self, registration: Registration) -> Boxed<'_, Result<bool, ExecuteError>>;
    fn facts(&self) -> &watch::Sender<Facts>;
    fn link(&self) -> &Link<Answer>;
}

#[cfg_attr(not(all(feature = "wal", feature = "grpc-plaintext")), allow(dead_code))]
impl RootRegistry {
    pub(crate) fn of<R: App>(root: &Node<R>) -> Self {
        Self(root.service.clone())
    }

    /// Returns the format of the root, from format 2 on. All hosts can read it.
    pub(crate) fn format(&self) -> Format {
        self.0.facts().borrow().overview.format.max(Format::Two)
    }

    /// Returns the number of starts of hosts that the root has seen.
    pub(super) fn starts(&self) -> u64 {
        self.0.facts().borrow().overview.starts
    }

    pub(super) fn link(&self) -> &Link<Answer> {
        self.0.link()
    }

    /// Looks at this host's copy, which may be behind.
    pub(crate) async fn look<T: Send>(&self, look: impl Fn(&Registry) -> T + Sync) -> T {
        let mut seen = None;
        self.0.visit(&mut |registry| seen = Some(look(registry))).await;
        seen.expect("the registry was visited")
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
            match self.0.register(registration.clone()).await {
                Ok(true) => {}
                Err(ExecuteError::NotExecuted(NotExecuted::Stopped)) => return None,
                Ok(false) | Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }

    pub(crate) fn is_founded(&self) -> bool {
        self.0.facts().borrow().overview.phase == Phase::Founded
    }

    /// Returns true while members of the root may run a release that has no registry.
    pub(crate) fn is_unconverted(&self) -> bool {
        self.0.facts().borrow().overview.phase == Phase::Unconverted
    }
}

impl<R: App> Root for Service<R> {
    fn visit<'a>(&'a self, visit: &'a mut (dyn FnMut(&Registry) + Send)) -> Boxed<'a, ()> {
        Box::pin(async move {
            // A root without its state would take every group for unknown.
            while self.look(Replica::is_lost).await && self.link.stopped.borrow().is_none() {
                sleep(RETRY_AFTER).await;
            }
            self.look(|replica| visit(replica.registry())).await;
        })
    }

    fn register(&self, registration: Registration) -> Boxed<'_, Result<bool, ExecuteError>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.until(|facts| (facts.overview.phase == Phase::Founded).then_some(())) => {}
                _ = self.link.stopped() => return Err(NotExecuted::Stopped.into()),
            }
            self.propose(&Control::Register(registration), self.link.deadline()).await
        })
    }

    fn facts(&self) -> &watch::Sender<Facts> {
        &self.facts
    }

    fn link(&self) -> &Link<Answer> {
        &self.link
    }
}
