//! Executes commands in a group from a process that may have no replica of it.
//!
//! The session stays with the caller, and any replica proposes its entries. So a retry through
//! another replica is recognised like any other.

mod caller;
mod order;
mod origin;
mod querying;
mod serving;

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use kontiki_core::{GroupId, Instant, NodeId, ReplicaId};
use kontiki_driver::protocol::{Format, Prepared};
use kontiki_driver::sessions::client::{Call, NoAnswer};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_driver::transfer::time_on_slow_link;
use kontiki_driver::{App, Rejected};
use tokio::time::{self, timeout_at};

use super::question::Reply;
use crate::app::conclude;
use crate::app::identity::AppId;
use crate::app::relay::Attempt;
use crate::error::{ExecuteError, NotExecuted, ReplicaDown};
use crate::handle::sessions::{Calls, Route};
use crate::sync::lock;
pub use caller::{Caller, CallerBuilder, ConnectError};
use order::HostOrder;
pub(super) use origin::Origin;
pub use querying::QueryError;
pub(crate) use serving::CallerService;
pub(super) use serving::{Absence, Request, answer_on_host};

/// Executes commands and queries in a group, through any node that has a replica of it; see
/// [`Host::remote`](super::Host::remote) and [`Caller::remote`]. Clones are cheap, and share one session.
pub struct Remote<A> {
    caller: Arc<RemoteCaller>,
    app: PhantomData<fn(A)>,
}

/// A [`Remote`] for a group that runs a [`HostedMachine`](super::HostedMachine).
#[derive(Clone, Debug)]
pub struct RemoteMachine(pub(super) Remote<Bytes>);

struct RemoteCaller {
    origin: Origin,
    group: GroupId,
    app: AppId,
    calls: Calls,
    order: Mutex<HostOrder>,
    /// True if no host could take the last entry. Calls then retry one at a time.
    is_unavailable: AtomicBool,
    retrying: tokio::sync::Mutex<()>,
}

/// One call on its way through the hosts.
struct RemoteRoute<'a> {
    caller: &'a RemoteCaller,
    /// The reason why a replica has refused the command.
    refusal: Mutex<Option<NotExecuted>>,
    /// The hosts whose answers are awaited.
    asked: Mutex<Vec<NodeId>>,
}

impl<A> Remote<A> {
    pub(super) fn new(
        origin: Origin,
        group: GroupId,
        app: AppId,
        hosts: impl IntoIterator<Item = u64>,
    ) -> Self {
        let hosts = hosts.into_iter().filter_map(NodeId::new).collect();
        let order = Mutex::new(HostOrder::new(hosts, origin.election_timeout()));
        let caller = RemoteCaller {
            origin,
            group,
            app,
            calls: Calls::new(),
            order,
            is_unavailable: AtomicBool::new(false),
            retrying: Default::default(),
        };
        Self { caller: Arc::new(caller), app: PhantomData }
    }
}

impl RemoteMachine {
    /// Executes a command exactly once, like [`MachineNode::execute`](super::MachineNode::execute).
    ///
    /// # Errors
    /// See [`Remote::execute`].
    pub async fn execute(&self, command: impl Into<Bytes>) -> Result<Bytes, ExecuteError> {
        let caller = &self.0.caller;
        let deadline = caller.origin.deadline();
        match caller.run(Call::of_command(&[], command.into()), deadline).await? {
            Outcome::Executed(response) => Ok(response),
            _ => Err(ExecuteError::Unknown),
        }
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
        let caller = &self.caller;
        let deadline = caller.origin.deadline();
        // This host may lag behind the format of the root. A replica refuses what its group cannot read.
        let prepared = Prepared::new::<A>(&command, caller.origin.format())
            .or_else(|_| Prepared::new::<A>(&command, Format::NEWEST))
            .map_err(NotExecuted::Encode)?;
        let mut prepared = prepared.map_err(|_| NotExecuted::Rejected(Rejected::Undecodable))?;
        let Outcome::Executed(response) = caller.run(prepared.take_call(), deadline).await? else {
            return Err(ExecuteError::Unknown);
        };
        conclude::<A, _>(&prepared, &response, |reject| async move {
            // A replica does this before it answers a caller that is no member.
            matches!(caller.origin, Origin::Outside(_))
                || caller.run(Call::of_entry(reject.encode()), deadline).await
                    == Ok(Outcome::Ticked)
        })
        .await
    }
}

impl RemoteCaller {
    async fn run(&self, call: Call, deadline: time::Instant) -> Result<Outcome, ExecuteError> {
        let route =
            RemoteRoute { caller: self, refusal: Mutex::default(), asked: Mutex::default() };
        let outcome = self.calls.run(&route, call, deadline).await;
        match (outcome, lock(&route.refusal).take()) {
            (Err(ExecuteError::NotExecuted(_)), Some(refusal)) => Err(refusal.into()),
            (outcome, _) => outcome,
        }
    }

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

    /// Spaces the retries of all calls, until one of them succeeds.
    async fn wait_for_retry(&self) {
        self.is_unavailable.store(true, Relaxed);
        let _turn = self.retrying.lock().await;
        if self.is_unavailable.load(Relaxed) {
            self.origin.pause().await;
        }
    }

    /// Proposes an entry through one host. `None` if it has no replica.
    async fn propose_at(
        &self,
        host: NodeId,
        entry: Bytes,
        deadline: time::Instant,
    ) -> Option<Attempt> {
        let origin = &self.origin;
        let Ok(_place) = origin.take_place(host, self.group, deadline).await else {
            return Some(Attempt::Failed(NoAnswer::Overloaded));
        };
        let request = Request::Propose { group: self.group, app: self.app, entry };
        match timeout_at(deadline, origin.ask(host, request)).await {
            Ok(Ok(Reply::Proposed(attempt, leader))) => {
                match attempt {
                    Attempt::Failed(_) | Attempt::Diverged(_) | Attempt::Down(_) => {
                        self.try_last(host)
                    }
                    _ => self.on_answered(host, leader),
                }
                Some(attempt)
            }
            Ok(Ok(Reply::Busy)) => Some(Attempt::Failed(NoAnswer::Overloaded)),
            Ok(Ok(Reply::Invalid(reason))) => Some(Attempt::Refused(reason)),
            Ok(Ok(_)) => None,
            Ok(Err(_)) | Err(_) => {
                self.try_last(host);
                Some(Attempt::Failed(NoAnswer::Unknown))
            }
        }
    }
}

impl Route for RemoteRoute<'_> {
    fn now(&self) -> Instant {
        self.caller.origin.now()
    }

    fn root_clock_ms(&self) -> Option<u64> {
        self.caller.origin.host().map(|host| host.root().clock_ms())
    }

    fn delay(&self) -> NotExecuted {
        NotExecuted::Unavailable
    }

    /// A host that is late may hang, or its group may just be slow. So the call keeps waiting for it,
    /// and tries the other hosts meanwhile. The first answer counts.
    async fn propose(&self, entry: Bytes, deadline: time::Instant) -> Result<Answer, NoAnswer> {
        let mut patience = lock(&self.caller.order).first_patience();
        let mut rounds = Vec::new();
        let mut is_unknown = false;
        lock(&self.asked).clear();
        loop {
            rounds.push(Box::pin(self.try_hosts(&entry, deadline)));
            // A second copy on the wire would slow the first one down.
            let next_at = time::Instant::now() + patience + time_on_slow_link(entry.len());
            while let Ok(result) = timeout_at(next_at, first_of(&mut rounds)).await {
                is_unknown |= matches!(result, Err(NoAnswer::Unknown));
                if result.is_ok() || rounds.is_empty() {
                    return result.map_err(|it| if is_unknown { NoAnswer::Unknown } else { it });
                }
            }
            if let Some(&host) = lock(&self.asked).last() {
                self.caller.on_late(host);
            }
            patience = lock(&self.caller.order).patience();
        }
    }
}

impl RemoteRoute<'_> {
    /// Returns a failure that ends the call, with this reason.
    fn refuse(&self, refusal: NotExecuted) -> NoAnswer {
        *lock(&self.refusal) = Some(refusal);
        NoAnswer::Stopped
    }

    /// Proposes an entry through one host after the other, until one takes it.
    async fn try_hosts(&self, entry: &Bytes, deadline: time::Instant) -> Result<Answer, NoAnswer> {
        let caller = self.caller;
        if caller.origin.host().is_some_and(|it| entry.len() > it.root().link().entry_bytes_max) {
            return Err(NoAnswer::TooLarge);
        }
        if caller.origin.has_stopped() {
            return Err(NoAnswer::Stopped);
        }
        *lock(&self.refusal) = None;
        let (mut has_replica, mut unfit) = (false, None);
        for host in caller.candidates().filter(|host| caller.origin.is_reachable(*host)) {
            if lock(&self.asked).contains(&host) {
                has_replica = true;
                continue;
            }
            lock(&self.asked).push(host);
            let attempt = caller.propose_at(host, entry.clone(), deadline).await;
            lock(&self.asked).retain(|other| *other != host);
            let refusal = match attempt {
                None => continue,
                Some(Attempt::Failed(NoAnswer::Stopped | NoAnswer::NoLeader)) => {
                    has_replica = true;
                    continue;
                }
                Some(Attempt::Diverged(reason)) => {
                    unfit = Some(NotExecuted::Diverged(format!("on host {host}, {reason}")));
                    continue;
                }
                Some(Attempt::Down(reason)) => {
                    let replica = ReplicaId { group: caller.group, member: host };
                    unfit = Some(NotExecuted::ReplicaDown(ReplicaDown::new(replica, reason)));
                    continue;
                }
                Some(Attempt::Refused(reason)) => NotExecuted::Refused(reason),
                Some(Attempt::OtherApp(app)) => NotExecuted::OtherApp { group: caller.group, app },
                Some(Attempt::Answered(answer)) => {
                    caller.is_unavailable.store(false, Relaxed);
                    return Ok(answer);
                }
                Some(Attempt::Failed(NoAnswer::Overloaded)) if caller.origin.host().is_none() => {
                    *lock(&self.refusal) = Some(NotExecuted::Overloaded);
                    return Err(NoAnswer::Overloaded);
                }
                Some(Attempt::Failed(failure)) => return Err(failure),
                Some(Attempt::Inactive { needed, active }) => {
                    NotExecuted::Inactive { needed, active }
                }
                Some(Attempt::Unreadable { node, reason }) => {
                    NotExecuted::Unreadable { node, reason }
                }
            };
            return Err(self.refuse(refusal));
        }
        let refusal = match unfit {
            _ if has_replica => None,
            None => {
                Box::pin(caller.origin.absence(caller.group, deadline)).await.map(|it| match it {
                    Absence::NoGroup => NotExecuted::NoGroup(caller.group),
                    Absence::Lost => NotExecuted::Lost(caller.group),
                })
            }
            Some(_) if caller.candidates().all(|host| caller.origin.is_reachable(host)) => unfit,
            Some(_) => {
                // A sound replica may come back. If none does, the call ends with this reason.
                *lock(&self.refusal) = unfit;
                return Err(NoAnswer::LeaderChanged);
            }
        };
        if let Some(refusal) = refusal {
            return Err(self.refuse(refusal));
        }
        *lock(&self.refusal) = caller.origin.refusal().map(NotExecuted::Refused);
        // Either outcome ends the wait.
        let _ = Box::pin(timeout_at(deadline, caller.wait_for_retry())).await;
        Err(NoAnswer::LeaderChanged) // A replica may be starting or moving, so retry.
    }
}

/// Waits until one of the futures completes, and removes it.
async fn first_of<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for at in 0..futures.len() {
            if let Poll::Ready(output) = futures[at].as_mut().poll(context) {
                drop(futures.remove(at));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

impl<A> Clone for Remote<A> {
    fn clone(&self) -> Self {
        Self { caller: Arc::clone(&self.caller), app: PhantomData }
    }
}

impl<A> fmt::Debug for Remote<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Remote").field(&self.caller.group).finish()
    }
}
