//! Runs a custom replicated state machine in a group of a host, with client sessions and version
//! gating for rolling upgrades.
//!
//! A command is proposed only if the group has activated the version that it needs. An activation
//! asks every member for its version by RPC, and is refused if one runs an earlier version or does
//! not reply.

use std::any::{Any, TypeId, type_name};
use std::fmt;
use std::future::ready;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::{Buf, Bytes};
use futures_util::future::join_all;
use kontiki_core::NodeId;
use kontiki_driver::StateMachine;
use kontiki_driver::protocol::{Activation, rewrite_frame, without_panic};
use kontiki_driver::sessions::{Answer, Frame, Outcome, Request, Sessions};
use kontiki_platform::Boxed;
use tokio::time::{Instant, timeout};

use crate::app::identity::AppId;
use crate::app::querying::{Queried, QueryCall};
use crate::app::relay::{Admitted, Relay, Sender, stamp};
use crate::engine::reads::Consistency;
use crate::error::{ActivateError, ExecuteError, NotExecuted, ReadError};
use crate::handle::Handle;
use crate::handle::sessions::Session;
use crate::peers::AnswerFn;
use crate::peers::wire::ReplicaRpc;

/// A [`StateMachine`] for a group of a host; [`Group::start_machine`](crate::host::Group::start_machine)
/// starts it. It embeds a table of [`Sessions`], which also keeps the group's active version.
///
/// The groups of a host share a few threads, so a machine that waits delays others. They also share
/// one log, which a [durable](StateMachine::durable) machine frees only up to the index that it
/// reports after `apply`.
#[doc(alias("FSM", "IStateMachine"))]
pub trait HostedMachine: StateMachine<Response = Answer> {
    /// The version of this release, from 1 on. A new group has version 1, until it
    /// [activates](MachineNode::activate_version) another one. `apply` finds the active version in
    /// [`Context::version`](crate::Context::version), and must fail if that is above its own.
    const VERSION: u32 = 1;

    /// The handle through which callers read the state while the machine runs, such as a connection
    /// pool.
    type Reader: Send + Sync + 'static;

    /// Returns the reader. The host asks once, at the start.
    fn reader(&self) -> Self::Reader;

    /// Returns the first version that knows this command, which may come from a later release. The
    /// command is not proposed until the group has activated that version. Returns 1 by default. A panic
    /// refuses the command.
    fn version_of(command: &[u8]) -> u32 {
        let _ = command;
        1
    }
}

/// This host's replica of a group that runs a [`HostedMachine`]. Clones are cheap. It dereferences to
/// a [`Handle`], for the status, the members and backups.
pub struct MachineNode<M: HostedMachine>(Arc<MachineService>, PhantomData<fn() -> M>);

/// The type-erased description of a [`HostedMachine`].
pub(super) struct MachineType {
    id: AppId,
    rust_type: (TypeId, &'static str),
    version: u32,
    version_of: fn(&[u8]) -> u32,
}

/// A replica of any [`HostedMachine`].
pub(in crate::host) struct MachineService {
    machine: MachineType,
    handle: Handle<Answer>,
    session: Session,
    reader: Box<dyn Any + Send + Sync>,
    /// A version that is known to be active.
    active: AtomicU32,
    /// The RPC handler that tells the other replicas the version of this release.
    _answer: Arc<AnswerFn>,
}

impl MachineType {
    pub(super) fn of<M: HostedMachine>() -> Self {
        Self {
            id: AppId::of_machine::<M>(M::VERSION),
            rust_type: (TypeId::of::<M>(), type_name::<M>()),
            version: M::VERSION,
            version_of: M::version_of,
        }
    }
}

impl<M: HostedMachine> MachineNode<M> {
    /// `service` must run an `M`.
    pub(in crate::host) fn new(service: Arc<MachineService>) -> Self {
        Self(service, PhantomData)
    }

    /// Executes a command exactly once, like [`Session::execute`], if its version is active.
    ///
    /// # Errors
    /// [`ExecuteError`] says whether the command was executed.
    #[doc(alias = "propose")]
    pub async fn execute(&self, command: impl Into<Bytes>) -> Result<Bytes, ExecuteError> {
        self.0.execute(command.into()).await
    }

    /// Returns the reader once the state on this host has this consistency. Each read needs a call.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn reader(&self, consistency: Consistency) -> Result<&M::Reader, ReadError> {
        self.read(consistency).await?;
        Ok(self.0.reader.downcast_ref().expect("the reader has this type"))
    }

    /// Activates a [version](HostedMachine::VERSION) for this group. **This cannot be undone.**
    ///
    /// # Errors
    /// The call is refused while a member runs an earlier version, or does not answer.
    #[doc(alias("rolling upgrade", "finalize"))]
    pub async fn activate_version(&self, version: u32) -> Result<(), ActivateError> {
        self.0.activate_version(version).await
    }
}

impl MachineService {
    pub(super) fn new(
        machine: MachineType,
        handle: Handle<Answer>,
        reader: Box<dyn Any + Send + Sync>,
    ) -> Self {
        let version = Bytes::copy_from_slice(&machine.version.to_le_bytes());
        let _answer: Arc<AnswerFn> = Arc::new(move |_, _| Box::pin(ready(version.clone())));
        handle.link().rpcs.answer_for_replica(&_answer);
        let session = Session::idle(Arc::new(handle.link()), handle.link());
        Self { machine, handle, session, reader, active: 1.into(), _answer }
    }

    async fn execute(&self, command: Bytes) -> Result<Bytes, ExecuteError> {
        let deadline = self.session.link().deadline();
        self.admit(&command, deadline).await?;
        self.session.sender.execute_bytes(command, deadline).await
    }

    async fn activate_version(&self, version: u32) -> Result<(), ActivateError> {
        let deadline = self.session.link().deadline();
        let active = self.raise_to(1, deadline).await?;
        let members = self.handle.status().members.membership;
        let ids: Vec<_> = members.members().iter().map(|member| member.id).collect();
        let releases = join_all(
            ids.into_iter().map(|id| async move { (id.host(), self.release_of(id).await) }),
        )
        .await;
        match Activation::of(version, active, releases.into_iter()) {
            Activation::Done => Ok(()),
            Activation::Superseded => Err(ActivateError::Superseded { active }),
            Activation::Behind(members) => Err(ActivateError::Behind { version, members }),
            Activation::Due => Ok(self.raise_to(version, deadline).await.map(drop)?),
        }
    }

    async fn release_of(&self, member: NodeId) -> Option<u32> {
        let link = self.session.link();
        if member == self.handle.status().id {
            return Some(self.machine.version);
        }
        let asking = link.rpcs.ask_replica(member, &ReplicaRpc::Version);
        timeout(link.call_timeout / 4, asking).await.ok()?.ok()?.try_get_u32_le().ok()
    }

    /// Returns the active version, after raising it to `version` if it is lower.
    async fn raise_to(&self, version: u32, deadline: Instant) -> Result<u32, ExecuteError> {
        match self.session.propose(Sessions::activation(version), deadline).await? {
            Outcome::Active(active) => Ok(self.active.fetch_max(active, Relaxed).max(active)),
            _ => Err(ExecuteError::Unknown),
        }
    }

    /// Checks the entry of another process, and returns the entry to propose.
    async fn admit_entry(&self, sender: Sender, mut entry: Bytes, deadline: Instant) -> Admitted {
        if sender == Sender::Outside {
            let rewritten = rewrite_frame(&entry, stamp(&self.session));
            entry = rewritten.map_err(|error| NotExecuted::Refused(error.to_string()))?;
        }
        if let Some(Frame { request: Request::Execute { command, .. }, .. }) = Frame::decode(&entry)
        {
            self.admit(&command, deadline).await?;
        }
        Ok(entry)
    }

    async fn admit(&self, command: &[u8], deadline: Instant) -> Result<(), NotExecuted> {
        let needed = without_panic(|| Ok((self.machine.version_of)(command)))
            .map_err(|error| NotExecuted::Refused(format!("version_of cannot read it: {error}")))?;
        if needed <= self.active.load(Relaxed) {
            return Ok(());
        }
        match self.raise_to(1, deadline).await {
            Ok(active) if needed <= active => Ok(()),
            Ok(active) => Err(NotExecuted::Inactive { needed, active }),
            Err(ExecuteError::NotExecuted(reason)) => Err(reason),
            Err(_) => Err(NotExecuted::Unavailable),
        }
    }
}

impl Relay for MachineService {
    fn activate(&self, version: u32) -> Boxed<'_, Result<(), ActivateError>> {
        Box::pin(self.activate_version(version))
    }

    fn session(&self) -> &Session {
        &self.session
    }

    fn app_id(&self) -> AppId {
        self.machine.id
    }

    fn rust_type(&self) -> (TypeId, &'static str) {
        self.machine.rust_type
    }

    fn admit_all(
        &self,
        sender: Sender,
        entries: Vec<Bytes>,
        deadline: Instant,
    ) -> Boxed<'_, Vec<Admitted>> {
        let checks = entries.into_iter().map(|entry| self.admit_entry(sender, entry, deadline));
        Box::pin(join_all(checks))
    }

    fn answer(&self, _: QueryCall) -> Boxed<'_, Queried> {
        Box::pin(ready(Queried::OtherApp(self.machine.rust_type.1.to_owned())))
    }
}

impl<M: HostedMachine> Deref for MachineNode<M> {
    type Target = Handle<Answer>;

    fn deref(&self) -> &Handle<Answer> {
        &self.0.handle
    }
}

impl<M: HostedMachine> Clone for MachineNode<M> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.0))
    }
}

impl<M: HostedMachine> fmt::Debug for MachineNode<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.handle.fmt(f)
    }
}
