//! A node that runs an [`App`].

use std::fmt;
use std::ops::Deref;

use kontiki_driver::codec::{decode, encode};
use kontiki_driver::sessions::Answer;
use kontiki_driver::{App, Rejected, Runner, View};

#[cfg(all(feature = "wal", feature = "grpc"))]
use crate::builder::Builder;
use crate::error::{ExecuteError, NotExecuted, ReadError, StartError};
use crate::handle::Handle;
use crate::reads::Consistency;
use crate::sessions::Session;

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
    session: Session,
    state: View<A>,
}

#[cfg(all(feature = "wal", feature = "grpc"))]
impl Node<()> {
    /// Returns the settings of the node `id`, to start it with. Zero is not an id. Never give an id
    /// to a second node of the group, not even that of a removed one.
    pub fn builder(id: u64) -> Builder {
        Builder::new(id)
    }
}

impl<A: App> Node<A> {
    /// Starts a node that runs `app` in another way than [`Builder::start`] does, for example on a
    /// log or a transport of your own: `start` starts the state machine that it is given.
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
        let machine = Runner::new(app).map_err(StartError::State)?;
        let state = machine.view();
        let handle = start(machine)?;
        Ok(Self { session: Session::new(&handle), handle, state })
    }

    /// Executes a command exactly once, and returns the response of [`App::apply`].
    ///
    /// The call waits for a leader, and retries automatically until the outcome is known or the
    /// call times out. Once it has returned, the effect survives the loss of any minority of the
    /// voters. While 1024 commands of this node are in flight, the call waits.
    ///
    /// Commands of concurrent calls may be executed in any order. Dropping the future leaves open
    /// whether the command is executed.
    ///
    /// # Errors
    /// [`ExecuteError`] says whether the command was executed.
    pub async fn execute(&self, command: A::Command) -> Result<A::Response, ExecuteError> {
        let bytes = encode(&command).map_err(NotExecuted::Encode)?;
        drop(command); // Do not keep both while the call waits.
        let response = self.session.execute(bytes).await?;
        let response: Result<A::Response, Rejected> =
            decode(&response).map_err(ExecuteError::Executed)?;
        response.map_err(|reason| NotExecuted::Rejected(reason).into())
    }

    /// Reads the state with `read`. It sees the effect of every command that was executed anywhere
    /// before this call. Commands of this node wait while `read` runs, so keep it short.
    ///
    /// # Errors
    /// See [`ReadError`]. Reads change nothing, so they can always be tried again.
    pub async fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Result<T, ReadError> {
        self.handle.read(Consistency::Linearizable).await?;
        Ok(self.state.read(read))
    }

    /// Reads the state under another [`Consistency`]. `read` may be called twice, and the last
    /// result counts. A [`Stale`](Consistency::Stale) read waits for its index without a timeout.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_with<T>(
        &self,
        consistency: Consistency,
        mut read: impl FnMut(&A) -> T,
    ) -> Result<T, ReadError> {
        self.handle.read_with(consistency, || self.state.read(&mut read)).await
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
        let (handle, session) = (self.handle.clone(), self.session.clone());
        Self { handle, session, state: self.state.clone() }
    }
}

impl<A> fmt::Debug for Node<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.handle.fmt(f)
    }
}
