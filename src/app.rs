//! A node that runs an [`App`].

mod decode_test;
mod executing;
mod home;
mod host;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) mod identity;
mod maintenance;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) mod querying;
mod reading;
mod registry;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) mod relay;
mod service;
mod versions;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kontiki_driver::protocol::Control;
use kontiki_driver::sessions::Answer;
use kontiki_driver::{App, Runner};
use tokio::time::timeout;
use tracing::Instrument;

use crate::error::{ExecuteError, NotExecuted, StartError, StopReason};
use crate::handle::Handle;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) use executing::conclude;
pub(crate) use home::{Home, OldEntries};
pub use reading::Changes;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) use registry::RootRegistry;
use service::Service;

/// The longest time that a shutdown waits for the last comparison.
const LAST_CHECK_MAX: Duration = Duration::from_secs(1);

/// A running node of a replicated service. Clones are cheap and share it; when the last one is
/// dropped, the node stops.
///
/// [`execute`](Self::execute) changes the state and [`read`](Self::read) looks at it, both on any
/// node of the group. **Both end within the call timeout**, and wait out an election.
///
/// Everything else is on the [`Handle`] to which a node dereferences: the
/// [leader](Handle::leader) and the [leadership](Handle::leadership), the
/// [members](Handle::membership) and [changes of them](Handle::change_membership), the
/// [status](Handle::status), the [fencing token](Handle::fencing_token), the
/// [shutdown](Handle::shutdown), and the [reason](Handle::stopped) of a node that stops by itself.
pub struct Node<A> {
    handle: Handle<Answer>,
    service: Arc<Service<A>>,
}

impl<A: App> Node<A> {
    /// Starts a node that runs `app` in another way than [`Builder::start`](crate::Builder::start)
    /// does, for example on a log or a transport of your own: `start` starts the state machine that
    /// it is given.
    ///
    /// # Errors
    /// The state cannot be encoded, or the error of `start`.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start_with(
        app: A,
        start: impl FnOnce(Runner<A>) -> Result<Handle<Answer>, StartError>,
    ) -> Result<Self, StartError> {
        Self::launch(app, Home::Own(OldEntries::Retained), start)
    }

    pub(crate) fn launch(
        app: A,
        home: Home,
        start: impl FnOnce(Runner<A>) -> Result<Handle<Answer>, StartError>,
    ) -> Result<Self, StartError> {
        let machine = Runner::new(app).map_err(StartError::State)?;
        let has_tables = machine.view().look(|replica| replica.has_tables());
        let connect = Service::prepare(&machine, home);
        let handle = start(machine)?;
        let service = Arc::new(connect(handle.link()));
        if has_tables {
            service.follow_tables();
        }
        service.link.platform.spawn(maintenance::run(Arc::clone(&service)).in_current_span());
        Ok(Self { handle, service })
    }

    /// Declares the state of this node to be the state of the group. All other nodes replace theirs
    /// by it, so everything in which they differ is lost.
    ///
    /// Use this only if no node serves, because all states [differ](NotExecuted::Diverged), and
    /// after you have corrected the cause.
    ///
    /// # Errors
    /// The group did not answer, and the call can be retried. Or this node has lost its state.
    pub async fn force_state(&self) -> Result<(), ExecuteError> {
        if self.service.look(|replica| replica.is_lost()).await {
            return Err(NotExecuted::Diverged(
                "this node has lost its state; choose another one".into(),
            )
            .into());
        }
        let force = Control::Force { node: self.service.id.get() };
        match self.service.propose(&force, self.service.link.deadline()).await? {
            true => self.service.publish().await,
            false => return Err(NotExecuted::Unavailable.into()), // The group is not founded yet.
        }
        Ok(())
    }

    /// Stops the node like [`Handle::shutdown`]. First it records a digest of its state in the log,
    /// for at most a second, so that the next release is compared with this one up to the last
    /// command.
    pub async fn shutdown(&self) -> StopReason {
        // Ignore the error: the group may have lost its majority already.
        let _ = timeout(LAST_CHECK_MAX, self.service.last_check()).await;
        self.handle.shutdown().await
    }
}

impl<A> Deref for Node<A> {
    type Target = Handle<Answer>;
    fn deref(&self) -> &Handle<Answer> {
        &self.handle
    }
}

impl<A> Clone for Node<A> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), service: Arc::clone(&self.service) }
    }
}

impl<A> fmt::Debug for Node<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}
