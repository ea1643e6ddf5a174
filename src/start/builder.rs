//! [`Builder`]: collects the settings of a node, and starts it. The submodules have the setters,
//! which only record their arguments.
//!
//! A start has two phases. *Opening* validates the settings, binds the address, and opens or
//! creates the log; invalid settings change nothing on disk. The second phase runs the node.
//! `start` does both, and `open` stops in between, so that a state machine can open its own files
//! under the log's lock.

mod group;
#[cfg(feature = "grpc-plaintext")]
mod host;
mod limits;
#[cfg(feature = "grpc-plaintext")]
mod network;
mod parts;

use kontiki_driver::{App, Runner, StateMachine};
use kontiki_platform::Boxed;

use super::open;
use super::opened::Opened;
use super::plan::Program;
use super::settings::Settings;
use crate::app::{Node, typed};
use crate::error::{Retry, StartError};
use crate::handle::Handle;

/// The settings of a node; [`Node::builder`] creates them. Most nodes need
/// [`members`](Self::members), [`data_dir`](Self::data_dir) and a [`secret`](Self::secret). Without a
/// secret or certificates, the node trusts everyone who can reach its peer port. The default timeouts
/// suit a group within one region.
///
/// ```no_run
/// # async fn example(app: impl kontiki::App) -> Result<(), Box<dyn std::error::Error>> {
/// let secret = kontiki::Secret::new(std::fs::read_to_string("/etc/my-service/secret")?)?;
/// let node = kontiki::Node::builder(1)
///     .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
///     .secret(&secret)
///     .data_dir("/var/lib/my-service/raft")
///     .start(app)
///     .await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias("config", "options"))]
#[derive(Clone, Debug)]
pub struct Builder {
    settings: Settings,
}

impl Node<()> {
    /// Returns the settings of the node `id`, to start it with. Zero is not an id, and no two
    /// running nodes of a group may have the same id.
    ///
    /// A node that has lost its disk, or was removed, never counts as the old member again. It can
    /// keep its id if the group adds it as the next [generation](crate::status::GivenId) of that id:
    /// see [`rejoin`](Builder::rejoin), [`auto_join`](Builder::auto_join) and
    /// [`return_after_removal`](Builder::return_after_removal). Otherwise, give it an unused id.
    pub fn builder(id: u64) -> Builder {
        Builder::new(id)
    }
}

/// The start.
impl Builder {
    pub(crate) fn new(id: u64) -> Self {
        Self { settings: Settings::new(id) }
    }

    /// Starts the node: opens or creates its log, listens, and joins the group. `app` is the
    /// initial state of a new group, and should be the same on all founders: the first leader
    /// replicates its own. An existing group ignores `app`.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is changed on disk unless the settings are in order.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn start<A: App>(self, app: A) -> Result<Node<A>, StartError> {
        let machine = Runner::new(app).map_err(StartError::state)?.erase();
        let opened = self.open_for(Program::App).await?;
        let started = opened.start_app(typed::of::<A>(), machine, None)?;
        Ok(Node::new(started.handle, started.service))
    }

    /// Works like [`start`](Self::start), but logs an error that [may pass](crate::Retry::Later), and retries each
    /// second. A node that has lost its disk thus waits until the group has [replaced](Self::rejoin) it.
    ///
    /// # Errors
    /// The first error that no retry can end.
    pub async fn start_when_ready<A: App>(
        self,
        mut app: impl FnMut() -> A,
    ) -> Result<Node<A>, StartError> {
        loop {
            match self.clone().start(app()).await {
                Err(error) if error.retry() == Retry::Later => {
                    tracing::warn!(%error, "retrying the start")
                }
                result => return result,
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }

    /// Starts the node with a state machine that you have implemented yourself.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is changed on disk unless the settings are in order.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[doc(alias = "FSM")]
    pub async fn start_machine<S: StateMachine>(
        self,
        machine: S,
    ) -> Result<Handle<S::Response>, StartError> {
        self.applied(machine.applied()).open().await?.start(machine)
    }

    /// Binds the node's address and opens or creates its log, but does not run the node yet. A node that
    /// joins or rejoins asks the group for its membership here.
    ///
    /// Use this for a state machine with files of its own: open them afterwards, when no other process
    /// can run this node. With [`rejoin`](Self::rejoin), name their [`applied`](Self::applied) index.
    ///
    /// Opening the log blocks the calling thread while the log is read and verified.
    ///
    /// # Errors
    /// See [`StartError`]. Nothing is changed on disk unless the settings are in order.
    pub async fn open(self) -> Result<Opened, StartError> {
        self.open_for(Program::Machine).await
    }

    /// The future is boxed, so that it is compiled here and not in each program.
    fn open_for(self, program: Program) -> Boxed<'static, Result<Opened, StartError>> {
        let platform = self.settings.platform.clone();
        let opening = Box::pin(open::open(self.settings, program));
        Box::pin(async move { platform.scope(opening).await })
    }
}
