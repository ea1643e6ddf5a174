//! Executes commands in a group from a process that may have no replica of it.
//!
//! The session stays with the caller, and any replica proposes its entries. So a retry through
//! another replica is recognised like any other.

mod caller;
mod hosts;
mod order;
mod origin;
mod querying;
mod serving;
mod shares;

use std::fmt;
use std::future::ready;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use kontiki_core::{GroupId, Index, NodeId};
use kontiki_driver::life::current_id;
use kontiki_driver::sessions::linger::Linger;
use kontiki_driver::{App, Rejected};
use kontiki_platform::Boxed;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::messages::Absence;
use crate::app::Serving;
use crate::app::calls::{self, Destination, Key};
use crate::app::identity::AppId;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::Sender;
pub use caller::{Caller, CallerBuilder, ConnectError};
use order::HostOrder;
pub(super) use origin::Origin;
pub(crate) use serving::CallerService;
pub(super) use serving::{absence, answer_on_host};

/// Executes commands and queries in a group, through any node that has a replica of it; see
/// [`Host::remote`](crate::Host::remote) and [`Caller::remote`]. Clones are cheap, and share one session.
pub struct Remote<A> {
    caller: Arc<RemoteCaller>,
    sender: Arc<Sender>,
    app: PhantomData<fn(A)>,
}

/// A [`Remote`] for a group that runs a [`HostedMachine`](crate::host::HostedMachine).
#[derive(Clone, Debug)]
pub struct RemoteMachine(pub(super) Remote<Bytes>);

struct RemoteCaller {
    origin: Arc<Origin>,
    group: GroupId,
    app: AppId,
    order: Mutex<HostOrder>,
    /// The time of the last answer, or the reason why no host has taken the entries since.
    last_result: Mutex<Result<Instant, NotExecuted>>,
    /// The host with a replica that another host has named last.
    elsewhere: Mutex<Option<NodeId>>,
}

impl<A> Remote<A> {
    pub(super) fn new(
        origin: Arc<Origin>,
        group: GroupId,
        app: AppId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> Self {
        let members = origin.members();
        let hosts =
            hosts.into_iter().filter_map(NodeId::new).map(|id| current_id(&members, id)).collect();
        let home = origin.home.clone();
        let caller = Arc::new(RemoteCaller {
            order: Mutex::new(HostOrder::new(hosts, origin.election_timeout)),
            origin,
            group,
            app,
            last_result: Mutex::new(Err(NotExecuted::Unavailable)),
            elsewhere: Mutex::default(),
        });
        let sender = Sender::new(caller.clone(), home, Linger::default());
        Self { caller, sender, app: PhantomData }
    }

    /// Returns a remote with the same session.
    fn for_app<B>(&self) -> Remote<B> {
        let Self { caller, sender, .. } = self;
        Remote { caller: Arc::clone(caller), sender: Arc::clone(sender), app: PhantomData }
    }
}

impl RemoteMachine {
    /// Executes a command exactly once, like [`MachineNode::execute`](crate::host::MachineNode::execute).
    ///
    /// # Errors
    /// See [`Remote::execute`].
    pub async fn execute(&self, command: impl Into<Bytes>) -> Result<Bytes, ExecuteError> {
        self.0.sender.execute_bytes(command.into(), self.0.sender.home.deadline()).await
    }
}

impl<A: App> Remote<A> {
    /// Executes a command exactly once, like [`Node::execute`](crate::Node::execute).
    ///
    /// # Errors
    /// [`ExecuteError`] says whether the command was executed. It is
    /// [`Unavailable`](NotExecuted::Unavailable) also if the group exists, but no reachable host
    /// has a replica.
    pub async fn execute(&self, command: A::Command) -> Result<A::Response, ExecuteError> {
        calls::execute::<A>(self, None, command).await
    }

    /// Executes a command once for its key, like [`Node::execute_with_key`](crate::Node::execute_with_key).
    ///
    /// # Errors
    /// The same as that method.
    pub async fn execute_with_key(
        &self,
        key: impl AsRef<[u8]>,
        command: A::Command,
    ) -> Result<A::Response, ExecuteError> {
        calls::execute::<A>(self, Some(Key { name: key.as_ref(), request: None }), command).await
    }

    /// Executes one command for a key and a request, like [`Node::execute_request`](crate::Node::execute_request).
    ///
    /// # Errors
    /// The same as that method.
    pub async fn execute_request(
        &self,
        key: impl AsRef<[u8]>,
        request: impl AsRef<[u8]>,
        command: A::Command,
    ) -> Result<A::Response, ExecuteError> {
        let key = Key { name: key.as_ref(), request: Some(request.as_ref()) };
        calls::execute::<A>(self, Some(key), command).await
    }

    /// Executes many commands in their order, each exactly once, like
    /// [`Node::execute_many`](crate::Node::execute_many).
    ///
    /// # Examples
    /// ```
    /// # async fn run<A: kontiki::App<Command = u64>>(caller: kontiki::Caller) {
    /// let outcomes = caller.root::<A>().execute_many(1..=100).await;
    /// println!("{} have failed", outcomes.iter().filter(|outcome| outcome.is_err()).count());
    /// # }
    /// ```
    #[must_use = "each command may have failed"]
    pub fn execute_many<I: IntoIterator<Item = A::Command>>(
        &self,
        commands: I,
    ) -> impl Future<Output = Vec<Result<A::Response, ExecuteError>>> + use<'_, A, I> {
        // An iterator with closures would often keep the future from being `Send`.
        calls::execute_many::<A>(self, Vec::from_iter(commands))
    }

    /// Executes the commands of a stream in their order, each exactly once, like
    /// [`Node::execute_stream`](crate::Node::execute_stream).
    #[must_use = "a stream does nothing unless it is polled"]
    pub fn execute_stream<S: Stream<Item = A::Command>>(
        &self,
        commands: S,
    ) -> impl Stream<Item = Result<A::Response, ExecuteError>> + Unpin + use<'_, A, S> {
        calls::execute_stream::<A, S>(self, commands)
    }
}

impl<A> Destination for Remote<A> {
    fn entry_bytes_max(&self) -> usize {
        self.caller.origin.entry_bytes_max()
    }

    fn sender(&self) -> &Arc<Sender> {
        &self.sender
    }

    fn known(&self) -> Option<Serving> {
        // The replica that takes a command checks it.
        Some(Serving::default())
    }

    fn learn(&self, _: Instant) -> Boxed<'_, Result<Serving, NotExecuted>> {
        Box::pin(ready(Ok(Serving::default())))
    }

    fn reject(&self, index: Index, deadline: Instant) -> Boxed<'_, ExecuteError> {
        let caller = &self.caller;
        // The replica has made the rejection final.
        Box::pin(async move {
            let cause = caller.cause_of_panic(index, deadline).await;
            NotExecuted::Rejected(cause.unwrap_or(Rejected::Panicked)).into()
        })
    }
}

impl RemoteCaller {
    /// Returns all hosts in the order in which they are tried.
    fn candidates(&self) -> impl Iterator<Item = NodeId> + use<> {
        let first = self.order.lock().first();
        let all = self.origin.members();
        let rest = (0..all.members().len()).map(move |at| all.members()[at].id);
        first.clone().into_iter().chain(rest.filter(move |host| !first.contains(host)))
    }

    fn on_answered(&self, host: NodeId, leader: Option<NodeId>) {
        let host_of =
            |member: NodeId| if self.group == GroupId::ROOT { member } else { member.host() };
        self.order.lock().on_answered(host, leader.map(host_of));
    }

    fn on_late(&self, host: NodeId) {
        let all = self.candidates().collect();
        self.order.lock().on_late(host, all);
    }

    /// Lets all other hosts come before this one.
    fn try_last(&self, host: NodeId) {
        let all = self.candidates().collect();
        self.order.lock().on_failed(host, all);
    }

    /// Asks why no reachable host has the group. An RPC that the deadline cuts short keeps the last answer.
    async fn absence(&self, deadline: Instant) -> Option<Absence> {
        let absence = self.origin.absence(self.group, deadline).await;
        let mut elsewhere = self.elsewhere.lock();
        match absence {
            Some(Absence::Elsewhere(host)) => *elsewhere = Some(host),
            None if Instant::now() >= deadline => return elsewhere.map(Absence::Elsewhere),
            _ => *elsewhere = None,
        }
        absence
    }
}

impl<A> Clone for Remote<A> {
    fn clone(&self) -> Self {
        self.for_app()
    }
}

impl<A> fmt::Debug for Remote<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Remote").field(&self.caller.group).finish()
    }
}
