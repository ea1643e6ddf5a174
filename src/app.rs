//! The typed API of a replicated state machine: a [`Node`] runs an [`App`].
//!
//! A `Node` is a thin wrapper around a [`Service`], which is the same code for every app. Commands
//! go through `executing`, reads through `reading`, and the background work is in `maintenance`.

pub(crate) mod announcing;
mod arrivals;
pub(crate) mod calls;
mod capturing;
mod decode_test;
mod deployment;
mod executing;
mod host;
pub(crate) mod identity;
mod key_limit;
mod maintenance;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) mod querying;
mod reading;
mod registry;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) mod relay;
mod route;
mod row_readers;
mod service;
pub(crate) mod typed;
mod versions;

use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::{fmt, io};

use kontiki_driver::sessions::Answer;
use kontiki_driver::{App, Runner};
use tokio::signal;

use crate::error::{Error, ExecuteError, StartError, StopReason};
use crate::handle::{Handle, OfApp};
pub(crate) use deployment::{Deployment, OldEntries};
pub use reading::Changes;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) use registry::RootRegistry;
pub(crate) use service::Service;
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) use service::Serving;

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
#[doc(alias("Raft", "RaftNode", "replica"))]
pub struct Node<A> {
    handle: Handle<Answer, OfApp>,
    service: Arc<Service>,
    app: PhantomData<fn() -> A>,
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
        let machine = Runner::new(app).map_err(StartError::state)?;
        let deployment = Deployment::Node(OldEntries::Retained);
        let unstarted = Service::prepare(typed::of::<A>(), machine.erased_view(), deployment);
        let handle = start(machine)?;
        let service = unstarted.start(handle.link());
        Ok(Self::new(handle, service))
    }

    /// `service` must run an `A`.
    pub(crate) fn new(handle: Handle<Answer>, service: Arc<Service>) -> Self {
        Self { handle: handle.taking(), service, app: PhantomData }
    }

    /// Declares the state of this node to be the state of the group. All other nodes replace theirs
    /// by it, so everything in which they differ is lost.
    ///
    /// Use this only if no node serves, because all states [differ](crate::NotExecuted::Diverged), and
    /// after you have corrected the cause.
    ///
    /// # Errors
    /// The group did not answer, and the call can be retried. Or this node has lost its state.
    #[doc(alias = "divergence")]
    pub async fn force_state(&self) -> Result<(), ExecuteError> {
        self.service.force_state().await
    }

    /// Stops the node like [`Handle::shutdown`]. First it records a digest of its state in the log,
    /// for at most a second, so that the next release is compared with this one up to the last
    /// command.
    pub async fn shutdown(&self) -> StopReason {
        self.service.check_before_shutdown().await;
        self.handle.shutdown().await
    }

    /// Waits for SIGTERM or Ctrl-C, and then [shuts the node down](Self::shutdown). Return the result from `main`.
    ///
    /// # Errors
    /// The node has stopped by itself, or the process cannot handle signals.
    #[doc(alias("SIGTERM", "graceful shutdown"))]
    pub async fn run_until_signal(&self) -> Result<(), Error> {
        let reason = tokio::select! {
            biased;
            reason = self.stopped() => reason,
            signal = stop_signal() => {
                signal?;
                self.shutdown().await
            }
        };
        if reason == StopReason::Shutdown { Ok(()) } else { Err(reason.into()) }
    }
}

async fn stop_signal() -> io::Result<()> {
    #[cfg(unix)]
    let mut termination = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(unix)]
    let terminated = termination.recv();
    #[cfg(not(unix))]
    let terminated = std::future::pending::<()>();
    tokio::select! {
        biased;
        _ = terminated => Ok(()),
        interrupted = signal::ctrl_c() => interrupted,
    }
}

impl<A> Deref for Node<A> {
    type Target = Handle<Answer, OfApp>;
    fn deref(&self) -> &Self::Target {
        &self.handle
    }
}

impl<A> Clone for Node<A> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), service: Arc::clone(&self.service), app: PhantomData }
    }
}

impl<A> fmt::Debug for Node<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}
