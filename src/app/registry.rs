//! Reads and changes the registry in the root of a host, whatever its `App` is.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kontiki_driver::App;
use kontiki_driver::protocol::{Control, Phase, Registration, Registry};
use tokio::time::sleep;

use super::Node;
use super::service::Service;
use crate::error::{ExecuteError, NotExecuted};

/// The pause before a registration is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The registry of a root. It does not keep the root running.
#[derive(Clone)]
pub(crate) struct RootRegistry(Arc<dyn Root>);

/// The kind of a group on a host, and the registry that has the version of that kind.
pub(super) struct Kind {
    pub(super) name: Box<str>,
    pub(super) registry: RootRegistry,
}

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

trait Root: Send + Sync {
    fn visit<'a>(&'a self, visit: &'a mut (dyn FnMut(&Registry) + Send)) -> Boxed<'a, ()>;
    fn register(&self, registration: Registration) -> Boxed<'_, Result<bool, ExecuteError>>;
    fn is_unconverted(&self) -> bool;
}

#[cfg_attr(not(all(feature = "wal", feature = "grpc")), allow(dead_code))]
impl RootRegistry {
    pub(crate) fn of<R: App>(root: &Node<R>) -> Self {
        Self(root.service.clone())
    }

    /// Lets a replica of this root's host take its first version from the registry.
    pub(crate) fn adopt<A: App>(&self, replica: &Node<A>, kind: &str) {
        replica.service.kind.get_or_init(|| Kind { name: kind.into(), registry: self.clone() });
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

    /// Returns true while members of the root may run a release that has no registry.
    pub(crate) fn is_unconverted(&self) -> bool {
        self.0.is_unconverted()
    }
}

impl<R: App> Root for Service<R> {
    fn visit<'a>(&'a self, visit: &'a mut (dyn FnMut(&Registry) + Send)) -> Boxed<'a, ()> {
        Box::pin(self.look(|replica| visit(replica.registry())))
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

    fn is_unconverted(&self) -> bool {
        self.facts.borrow().overview.phase == Phase::Unconverted
    }
}
