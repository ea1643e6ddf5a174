//! [`Handle`]: the Raft API of a running node, for any state machine. It proposes, reads, changes
//! the membership, transfers leadership and takes snapshots. The node stops with its last handle.
//!
//! Any node accepts these calls, and forwards them to the leader where needed. A request ends
//! within the call timeout, except for a stale read and a snapshot. A request that was certainly
//! not executed is retried with the next leader. A proposal with an unknown outcome is never
//! retried automatically.

pub(crate) mod backup;
pub(crate) mod launch;
pub(crate) mod leading;
pub mod metrics;
pub(crate) mod replace;
pub mod sessions;

use std::convert::Infallible;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_core::{Change, ChangeSet, Index, NodeId};
use kontiki_driver::Applied;
use tokio::sync::oneshot;
use tokio::time::timeout_at;

use crate::engine::link::Link;
use crate::engine::reads::{Consistency, ReadPermit};
use crate::engine::removal;
use crate::error::{
    ChangeMembershipError, ProposeError, ReadError, SnapshotError, StopReason,
    TransferLeadershipError,
};
use crate::peers::{AnswerFn, AskError};
use crate::status::{AppliedWatch, FencingToken, LeadershipWatch, MembersWatch, Status};

/// A running node whose state machine responds with `R`. Clones are cheap and share it; when the
/// last one is dropped, the node stops.
///
/// **Every call ends within the call timeout**, except a [`Stale`](Consistency::Stale) read and
/// [`snapshot`](Self::snapshot). A call waits for a leader, and is sent to the next one if it was
/// not executed. A call with an unknown outcome is never retried automatically; a
/// [`Session`](crate::sessions::Session) does that.
///
/// `C` says which commands it takes: bytes, or those [of an app](OfApp).
pub struct Handle<R, C = Bytes> {
    link: Link<R>,
    running: Arc<KeepsRunning>,
    commands: PhantomData<fn(C)>,
}

/// Marks the [`Handle`] of a [`Node`](crate::Node). It has no [`propose`](Handle::propose), because
/// an app could not read other bytes than its own commands.
///
/// ```compile_fail,E0599
/// async fn propose<A: kontiki::App>(node: kontiki::Node<A>) {
///     let _ = node.propose("bytes".into()).await;
/// }
/// ```
#[derive(Debug)]
pub enum OfApp {}

/// A channel without messages. The node stops when the last clone is dropped.
pub(crate) type KeepsRunning = oneshot::Sender<Infallible>;

impl<R: Send + 'static> Handle<R> {
    pub(crate) fn new(link: Link<R>, running: KeepsRunning) -> Self {
        Self { link, running: Arc::new(running), commands: PhantomData }
    }

    /// Proposes a command, waits until it is applied here, and returns the response of this node's
    /// state machine. While too many bytes are pending on this node, the call waits.
    ///
    /// This is the lower interface: it never retries if the outcome is unknown. A
    /// [`Node`](crate::Node) has [`execute`](crate::Node::execute) instead.
    ///
    /// Once it is acknowledged, the command survives a crash of all nodes, and the loss of the disks of
    /// a [minority](crate::Builder::never_found) of the voters. Dropping the future leaves the outcome open.
    ///
    /// # Errors
    /// See [`ProposeError`]; only [`Unknown`](ProposeError::Unknown) leaves open whether the
    /// command was executed.
    #[doc(alias("client_write", "Apply"))]
    pub async fn propose(&self, command: Bytes) -> Result<Applied<R>, ProposeError> {
        self.link.propose(command).await
    }
}

impl<R: Send + 'static, C> Handle<R, C> {
    /// Returns a handle of the same node that takes other commands.
    pub(crate) fn taking<D>(&self) -> Handle<R, D> {
        let running = Arc::clone(&self.running);
        Handle { link: self.link.clone(), running, commands: PhantomData }
    }

    /// Returns a link that does not keep this node running.
    pub(crate) fn link(&self) -> Link<R> {
        self.link.clone()
    }

    /// Waits until the state machine of this node may be read. A permit under a
    /// [`Lease`](Consistency::Lease) must still be valid after the read;
    /// [`read_with`](Self::read_with) checks that.
    ///
    /// # Errors
    /// See [`ReadError`]. A [`Stale`](Consistency::Stale) read must reach its index within the call
    /// timeout. With index zero, it waits without a timeout until the node has a state of its group.
    #[doc(alias("ReadIndex", "read_index", "linearizable read", "ensure_linearizable", "Barrier"))]
    pub async fn read(&self, consistency: Consistency) -> Result<ReadPermit, ReadError> {
        self.link.await_index(consistency, self.link.call_timeout).await?;
        let consistency = match consistency {
            // Before the first entry, a node that has lost its disk would show an empty state.
            Consistency::Stale { at_least } => {
                Consistency::Stale { at_least: at_least.max(Index(1)) }
            }
            confirmed => confirmed,
        };
        self.link.read(consistency).await
    }

    /// Waits until the state may be read, and reads it with `look`. If a lease has ended meanwhile,
    /// the result is discarded, and `look` is called again once a quorum has confirmed the read.
    ///
    /// # Errors
    /// See [`read`](Self::read).
    pub async fn read_with<T>(
        &self,
        consistency: Consistency,
        mut look: impl FnMut() -> T,
    ) -> Result<T, ReadError> {
        let permit = self.read(consistency).await?;
        let seen = look();
        if permit.still_valid() {
            return Ok(seen);
        }
        self.read(Consistency::Linearizable).await?;
        Ok(look())
    }

    /// Sends a *question*, which is an RPC of your own, to the leader, and returns the answer of
    /// the function that the leader has passed to [`answer_questions`](Self::answer_questions). Any
    /// node accepts the call.
    ///
    /// Questions suit state that only the leader has and that is not worth an entry in the log, such
    /// as timers. They use the connections and certificates of peers, and write nothing to disk.
    ///
    /// The call waits for a leader, and sends the question at most once. A question and its answer
    /// have at most [`QUESTION_BYTES_MAX`](crate::machine::QUESTION_BYTES_MAX) each. A node has 32
    /// questions in flight; further calls wait. Dropping the future cancels the question.
    ///
    /// # Errors
    /// See [`AskError`].
    ///
    /// # Examples
    /// ```
    /// # use kontiki::machine::{AskError, Handle};
    /// # async fn run(node: Handle<()>) -> Result<(), AskError> {
    /// // On every node, because each may become the leader:
    /// tokio::spawn(node.answer_questions(|from, _question| async move {
    ///     format!("hello, node {from}").into()
    /// }));
    /// let answer = node.ask_leader("hello".into()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "RPC")]
    pub async fn ask_leader(&self, question: Bytes) -> Result<Bytes, AskError> {
        self.link.rpcs.ask_leader(question).await
    }

    /// Answers the questions of [`ask_leader`](Self::ask_leader) while this node leads, from this
    /// call until the returned future is dropped. The future ends when the node stops. A later call
    /// replaces the function.
    ///
    /// `answer` gets the id of the member that asks, and the question. Up to 256 answers are
    /// computed concurrently. Each is dropped at the call timeout, or if its question is cancelled.
    ///
    /// A leader may have been deposed without knowing it. If the answer is a promise, confirm the
    /// leadership first, with a [linearizable](Consistency::Linearizable) [`read`](Self::read).
    #[must_use = "questions are answered only until the future is dropped"]
    #[doc(alias = "RPC handler")]
    pub fn answer_questions<F, A>(
        &self,
        answer: F,
    ) -> impl Future<Output = ()> + Send + use<R, F, A, C>
    where
        F: Fn(NodeId, Bytes) -> A + Send + Sync + 'static,
        A: Future<Output = Bytes> + Send + 'static,
    {
        let function: Arc<AnswerFn> =
            Arc::new(move |from, question| Box::pin(answer(from, question)));
        self.link.rpcs.answer_with(&function);
        let stopped = self.stopped();
        async move {
            stopped.await;
            drop(function);
        }
    }

    /// Changes the members of the group atomically. Returns the index of the new configuration once
    /// it is in force without a joint phase. A single change converts into a set with `into()`.
    ///
    /// Any node accepts the call and forwards it to the leader. The call waits for an election, and
    /// for the end of another change. A new voter starts as a learner and is promoted once it has
    /// caught up, which may be after this method has returned.
    ///
    /// A node may remove itself, and then stops. If it learns of its removal before it has received
    /// the new configuration, the call returns the index of the newest one that it has.
    ///
    /// A member may be named by the [id that its node was given](crate::status::GivenId).
    ///
    /// # Errors
    /// See [`ChangeMembershipError`]; only [`Unknown`](ChangeMembershipError::Unknown) leaves
    /// open whether the members were changed.
    #[doc(alias("ConfChange", "joint consensus", "add_learner", "AddVoter", "RemoveServer"))]
    pub async fn change_membership(&self, set: ChangeSet) -> Result<Index, ChangeMembershipError> {
        let set = with_member_ids(set, &self.status());
        self.link.change_membership(set).await
    }

    /// Removes this node from its group for good, and waits until it has stopped. A leader first
    /// transfers its leadership. The node can return only as its next
    /// [generation](crate::status::GivenId). For a host, call [`Host::leave`](crate::Host::leave).
    ///
    /// The commands of this node that are in flight get an election timeout to end. New ones wait, and
    /// fail as not executed once the node is removed. They continue if the removal fails, or takes
    /// more than three election timeouts.
    ///
    /// # Errors
    /// See [`change_membership`](Self::change_membership). The call can be repeated.
    #[doc(alias = "decommission")]
    pub async fn leave(&self) -> Result<(), ChangeMembershipError> {
        let status = self.status();
        if status.stopped != Some(StopReason::Removed) {
            removal::leave(&self.link, status.id).await?;
        }
        // The node may never hear that its removal is committed.
        if timeout_at(self.link.deadline(), self.stopped()).await.is_err() {
            self.shutdown().await;
        }
        Ok(())
    }

    /// Transfers leadership to this voter, or to the most suitable one, and returns the new leader.
    /// Proposals wait during the transfer. Any node accepts the call and forwards it to the leader;
    /// during an election, the call waits.
    ///
    /// # Errors
    /// See [`TransferLeadershipError`].
    #[doc(alias("TimeoutNow", "transfer_leader", "MoveLeader", "step down"))]
    pub async fn transfer_leadership(
        &self,
        to: Option<NodeId>,
    ) -> Result<NodeId, TransferLeadershipError> {
        let to = to.map(|id| self.status().member_named(id));
        self.link.transfer_leadership(to).await
    }

    /// Takes a snapshot of this node's state machine, and returns the index of the last entry in
    /// it. If a snapshot is in progress, the call waits for that one. The call has no timeout.
    /// When it returns, the log has recorded the snapshot, so a restart begins with it.
    ///
    /// If the state machine is durable by itself, no snapshot is written. The log is compacted up
    /// to the index that the state machine has made durable, and that index is returned.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    #[doc(alias("checkpoint", "log compaction"))]
    pub async fn snapshot(&self) -> Result<Index, SnapshotError> {
        self.link.snapshot().await
    }

    /// Watches the members, as this node knows them.
    #[doc(alias("ConfState", "configuration"))]
    pub fn membership(&self) -> MembersWatch {
        MembersWatch(self.link.members.clone())
    }

    /// Watches the leadership, as this node sees it. It also shows that there is no leader.
    #[doc(alias = "LeaderCh")]
    pub fn leadership(&self) -> LeadershipWatch {
        self.link.leadership()
    }

    /// Returns the token of this node's leadership, or `None` if it does not lead.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.link.fencing_token()
    }

    /// Runs a task on the leader only. Call this on every node, and await or spawn the future.
    ///
    /// Each time that this node becomes the leader, `task` is called with the token of that
    /// leadership. The task's future is dropped when the leadership ends or the node stops. A task
    /// that returns is not started again before the next leadership.
    ///
    /// A panic of the task is logged as an error, and the task is started again with the same token
    /// after a second. The pause doubles with each panic in one leadership, up to a minute.
    ///
    /// A leader learns late that it was deposed, so the tasks of two nodes may overlap. Send the
    /// token along with everything that the task does outside of the group.
    ///
    /// The returned future ends when the node has stopped, with the reason. It does not keep the
    /// node running, but a clone of the handle in `task` does.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # async fn send_invoices(_: kontiki::status::FencingToken) {}
    /// # async fn run(node: kontiki::machine::Handle<()>) {
    /// tokio::spawn(node.while_leader(|token| async move {
    ///     loop {
    ///         send_invoices(token).await;
    ///         tokio::time::sleep(Duration::from_secs(60)).await;
    ///     }
    /// }));
    /// # }
    /// ```
    #[must_use = "the task runs only while the future is polled"]
    #[doc(alias("leader election", "singleton"))]
    pub fn while_leader<F, T>(&self, task: F) -> impl Future<Output = StopReason> + use<R, F, T, C>
    where
        F: FnMut(FencingToken) -> T,
        T: Future<Output = ()>,
    {
        leading::while_leader(self.link(), task)
    }

    /// Watches the index of the last entry that this node's state machine has applied. The index
    /// changes after the state does, so a caller that wakes up sees the effect of the entry.
    ///
    /// # Examples
    /// ```
    /// # async fn run(node: kontiki::machine::Handle<()>, is_ready: impl Fn() -> bool) {
    /// let mut applied = node.applied();
    /// while !is_ready() && applied.changed().await.is_some() {}
    /// # }
    /// ```
    #[doc(alias("last_applied", "applied_index"))]
    pub fn applied(&self) -> AppliedWatch {
        let mut applied = self.link.applied.clone();
        applied.mark_unchanged();
        AppliedWatch(applied)
    }

    /// Waits until a leader is known, and returns it. `None` if the node stops first.
    #[doc(alias = "current_leader")]
    pub async fn leader(&self) -> Option<NodeId> {
        self.leadership().wait_for(|now| now.leader.is_some()).await?.leader
    }

    /// Returns the state of this node: its role, its log and, on the leader, the other members.
    pub fn status(&self) -> Status {
        self.link.current_status()
    }

    /// Returns the metrics of this node in the text format of Prometheus: its role, leader changes,
    /// the latency of commits and syncs, the lag of members and, for an [`App`](crate::App), its
    /// versions, rejected commands and the size of its state.
    ///
    /// Serve the text with the content type `text/plain; version=0.0.4`. All names begin with
    /// `kontiki_`, so the text can be appended to the metrics of your service. The call waits
    /// neither for the disk nor for the state machine.
    ///
    /// # Examples
    /// ```
    /// # fn run(node: kontiki::machine::Handle<()>) {
    /// let page: String = node.metrics();
    /// # }
    /// ```
    #[doc(alias = "Prometheus")]
    pub fn metrics(&self) -> String {
        metrics::page(self)
    }

    /// Stops the node, and returns the reason if it had stopped before. A leader first transfers
    /// leadership, and pending calls may end, for at most an election timeout; the remaining calls
    /// end with an unknown outcome. Then the log is closed.
    pub async fn shutdown(&self) -> StopReason {
        self.link.request_shutdown().await;
        self.stopped().await
    }

    /// Waits until the node has stopped, and has closed its log and its listeners. Returns the
    /// reason. The future does not keep the node running.
    pub fn stopped(&self) -> impl Future<Output = StopReason> + Send + use<R, C> {
        self.link.stopped()
    }
}

/// Replaces the ids that nodes were given by those of their members.
fn with_member_ids(mut set: ChangeSet, status: &Status) -> ChangeSet {
    let mut added = Vec::new();
    for change in &mut set.changes {
        match change {
            Change::AddVoter(new) | Change::AddLearner(new) => added.push(new.id),
            Change::Promote(id)
            | Change::Demote(id)
            | Change::Remove(id)
            | Change::SetAddress(id, _)
            | Change::SetPriority(id, _)
            | Change::SetMetadata(id, _)
                if !added.contains(id) =>
            {
                *id = status.member_named(*id);
            }
            _ => {}
        }
    }
    set
}

/// A handle that does not keep its node running.
#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
pub(crate) struct WeakHandle<R> {
    link: Link<R>,
    running: std::sync::Weak<KeepsRunning>,
}

#[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
impl<R> WeakHandle<R> {
    pub(crate) fn of(node: &Handle<R>) -> Self {
        Self { link: node.link.clone(), running: Arc::downgrade(&node.running) }
    }

    /// Returns `None` if the last handle was dropped.
    pub(crate) fn upgrade(&self) -> Option<Handle<R>> {
        Some(Handle {
            link: self.link.clone(),
            running: self.running.upgrade()?,
            commands: PhantomData,
        })
    }
}

impl<R, C> Clone for Handle<R, C> {
    fn clone(&self) -> Self {
        Self { link: self.link.clone(), running: Arc::clone(&self.running), commands: PhantomData }
    }
}

impl<R, C> fmt::Debug for Handle<R, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Handle").field(&self.link).finish()
    }
}
