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
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kontiki_core::{GroupId, NodeId};
use kontiki_driver::protocol::{Format, Prepared};
use kontiki_driver::sessions::{Outcome, RESPONSES_MAX};
use kontiki_driver::{App, Rejected};
use tokio::time::Instant;

use super::messages::Absence;
use crate::app::conclude;
use crate::app::identity::AppId;
use crate::engine::batching::Batching;
use crate::engine::config::Callers;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::{Batches, End, Many};
use crate::status::ids::current_id;
use crate::sync::lock;
pub use caller::{Caller, CallerBuilder, ConnectError};
use order::HostOrder;
pub(super) use origin::{OnHost, Origin};
pub use querying::QueryError;
pub(crate) use serving::CallerService;
pub(super) use serving::{absence, answer_on_host};

/// Executes commands and queries in a group, through any node that has a replica of it; see
/// [`Host::remote`](crate::Host::remote) and [`Caller::remote`]. Clones are cheap, and share one session.
pub struct Remote<A> {
    caller: Arc<RemoteCaller>,
    batches: Arc<Batches>,
    app: PhantomData<fn(A)>,
}

/// A [`Remote`] for a group that runs a [`HostedMachine`](crate::host::HostedMachine).
#[derive(Clone, Debug)]
pub struct RemoteMachine(pub(super) Remote<Bytes>);

struct RemoteCaller {
    origin: Origin,
    group: GroupId,
    app: AppId,
    order: Mutex<HostOrder>,
    /// True if no host could take the last entry. Calls then retry one at a time.
    is_unavailable: AtomicBool,
    retrying: tokio::sync::Mutex<()>,
    /// The time at which the group has last answered an entry.
    answered_at: Mutex<Option<Instant>>,
    /// The host with a replica that another host has named last.
    elsewhere: Mutex<Option<NodeId>>,
}

impl<A> Remote<A> {
    pub(super) fn new(
        origin: Origin,
        group: GroupId,
        app: AppId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> Self {
        let members = origin.members();
        let hosts =
            hosts.into_iter().filter_map(NodeId::new).map(|id| current_id(&members, id)).collect();
        let order = Mutex::new(HostOrder::new(hosts, origin.election_timeout()));
        let caller = RemoteCaller {
            origin,
            group,
            app,
            order,
            is_unavailable: AtomicBool::new(false),
            retrying: Default::default(),
            answered_at: Mutex::default(),
            elsewhere: Mutex::default(),
        };
        let caller = Arc::new(caller);
        Self {
            batches: Batches::new(caller.clone(), Batching::new(Callers::Local)),
            caller,
            app: PhantomData,
        }
    }

    /// Returns a remote with the same session.
    fn for_app<B>(&self) -> Remote<B> {
        let Self { caller, batches, .. } = self;
        Remote { caller: Arc::clone(caller), batches: Arc::clone(batches), app: PhantomData }
    }
}

impl RemoteMachine {
    /// Executes a command exactly once, like [`MachineNode::execute`](crate::host::MachineNode::execute).
    ///
    /// # Errors
    /// See [`Remote::execute`].
    pub async fn execute(&self, command: impl Into<Bytes>) -> Result<Bytes, ExecuteError> {
        self.0.batches.execute(command.into(), self.0.caller.origin.deadline()).await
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
        let deadline = self.caller.origin.deadline();
        let mut prepared = Prepared::default();
        let format = self.encode(command, &mut prepared)?;
        let ticket = self.batches.submit(prepared.encoded(), deadline);
        drop(prepared);
        self.decode(format, &ticket.ends().await[0], deadline).await
    }

    /// Executes many commands, each exactly once, like [`Node::execute_many`](crate::Node::execute_many).
    /// Returns their outcomes in the order of the commands.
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
        self.execute_all(Vec::from_iter(commands))
    }

    async fn execute_all(
        &self,
        commands: Vec<A::Command>,
    ) -> Vec<Result<A::Response, ExecuteError>> {
        let deadline = self.caller.origin.deadline();
        let mut outcomes = Vec::with_capacity(commands.len());
        let mut commands = commands.into_iter();
        while commands.len() > 0 {
            let mut many = Many::new(&self.batches, deadline);
            let mut prepared = Prepared::default();
            let mut formats = Vec::new();
            let count = commands.len().min(RESPONSES_MAX as usize);
            for (following, command) in (0..count).rev().zip(&mut commands) {
                formats.push(
                    self.encode(command, &mut prepared)
                        .inspect(|_| many.push(prepared.encoded(), following)),
                );
            }
            let mut ends = many.ends().await;
            for format in formats {
                outcomes.push(match format {
                    Ok(format) => {
                        self.decode(format, ends.next().expect("one for each"), deadline).await
                    }
                    Err(reason) => Err(reason.into()),
                });
            }
        }
        outcomes
    }

    fn encode(&self, command: A::Command, prepared: &mut Prepared) -> Result<Format, NotExecuted> {
        // This host may lag behind the format of the root. A replica refuses what its group cannot read.
        let decoded = prepared
            .encode::<A>(&command, self.caller.origin.format())
            .or_else(|_| prepared.encode::<A>(&command, Format::NEWEST))
            .map_err(NotExecuted::Encode)?;
        decoded
            .map(|()| prepared.format())
            .map_err(|_| NotExecuted::Rejected(Rejected::Undecodable))
    }

    async fn decode(
        &self,
        format: Format,
        end: &End,
        deadline: Instant,
    ) -> Result<A::Response, ExecuteError> {
        let panicked = match conclude::<A>(format, end) {
            Ok(outcome) => return outcome,
            Err(panicked) => panicked,
        };
        // A replica makes the rejection final before it answers a caller that is no member.
        let is_final = matches!(self.caller.origin, Origin::Outside(_))
            || self.batches.propose(panicked.rejection().encode(), deadline).await
                == Ok(Outcome::Ticked);
        if !is_final {
            return Err(ExecuteError::Unknown);
        }
        let cause = Box::pin(self.caller.cause_of_panic(panicked.0, deadline)).await;
        Err(NotExecuted::Rejected(cause.unwrap_or(Rejected::Panicked)).into())
    }
}

impl RemoteCaller {
    /// Returns all hosts in the order in which they are tried.
    fn candidates(&self) -> impl Iterator<Item = NodeId> + use<> {
        let first = lock(&self.order).first();
        let all = self.origin.members();
        let rest = (0..all.members().len()).map(move |at| all.members()[at].id);
        first.clone().into_iter().chain(rest.filter(move |host| !first.contains(host)))
    }

    fn process_of(&self, member: NodeId) -> NodeId {
        if self.group == GroupId::ROOT { member } else { member.host() }
    }

    fn on_answered(&self, host: NodeId, leader: Option<NodeId>) {
        lock(&self.order).on_answered(host, leader.map(|member| self.process_of(member)));
    }

    fn on_late(&self, host: NodeId) {
        let all = self.candidates().collect();
        lock(&self.order).on_late(host, all);
    }

    /// Lets all other hosts come before this one.
    fn try_last(&self, host: NodeId) {
        let all = self.candidates().collect();
        lock(&self.order).on_failed(host, all);
    }

    /// Asks why no reachable host has the group. A question that the deadline cuts short keeps the last answer.
    async fn absence(&self, deadline: Instant) -> Option<Absence> {
        let absence = self.origin.absence(self.group, deadline).await;
        let mut elsewhere = lock(&self.elsewhere);
        match absence {
            Some(Absence::Elsewhere(host)) => *elsewhere = Some(host),
            None if Instant::now() >= deadline => return elsewhere.map(Absence::Elsewhere),
            _ => *elsewhere = None,
        }
        absence
    }

    /// Returns the reason why a call has waited behind others until it timed out.
    fn delay(&self) -> NotExecuted {
        let is_recent = |at: Instant| at.elapsed() < 2 * self.origin.election_timeout();
        if lock(&self.answered_at).is_some_and(is_recent) {
            return NotExecuted::Overloaded;
        }
        let obstacle = lock(&self.elsewhere).and_then(|host| self.origin.obstacle(host));
        obstacle
            .or_else(|| self.origin.mismatch())
            .map_or(NotExecuted::Unavailable, NotExecuted::Unreachable)
    }

    /// Spaces the retries of all calls, until one of them succeeds.
    async fn wait_for_retry(&self) {
        self.is_unavailable.store(true, Relaxed);
        let _turn = self.retrying.lock().await;
        if self.is_unavailable.load(Relaxed) {
            self.origin.pause().await;
        }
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
