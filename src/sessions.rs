//! Exactly-once execution for your own [`StateMachine`](crate::machine::StateMachine).
//!
//! The state machine embeds a [`Sessions`] table, which recognises repeated commands, and stores
//! the changes of the table together with the effects of the commands. Callers use a [`Session`]
//! instead of [`Handle::propose`](crate::machine::Handle::propose).
//!
//! ```
//! use kontiki::machine::{Entry, StateMachine};
//! use kontiki::sessions::{Answer, Sessions};
//! # use std::io::Read;
//! # use bytes::Bytes;
//! # use kontiki::{Context, Index};
//! # type Error = std::io::Error;
//! # struct Database;
//! # struct Transaction;
//! # impl Database {
//! #     fn begin(&mut self) -> Result<Transaction, Error> { Ok(Transaction) }
//! # }
//! # impl Transaction {
//! #     fn execute(&mut self, _: &Context, _: &Bytes) -> Result<Bytes, Error> { Ok(Bytes::new()) }
//! #     fn put_session(&mut self, _: Vec<u8>, _: Vec<u8>) -> Result<(), Error> { Ok(()) }
//! #     fn delete_session(&mut self, _: Vec<u8>) -> Result<(), Error> { Ok(()) }
//! #     fn put_applied(&mut self, _: Index) -> Result<(), Error> { Ok(()) }
//! #     fn commit(self) -> Result<(), Error> { Ok(()) }
//! # }
//!
//! struct Machine {
//!     database: Database,
//!     /// Loaded with `Sessions::from_records` when the database is opened.
//!     sessions: Sessions,
//!     applied: Index,
//! }
//!
//! impl StateMachine for Machine {
//!     type Response = Answer;
//!     type Error = Error;
//!
//!     fn apply(&mut self, entries: &[Entry], answers: &mut Vec<Answer>) -> Result<(), Error> {
//!         let mut transaction = self.database.begin()?;
//!         for entry in entries {
//!             let answer = self.sessions.apply(entry, |context, command| {
//!                 transaction.execute(context, command) // your commands; returns the response
//!             })?;
//!             answers.extend(answer);
//!             self.applied = entry.index;
//!         }
//!         for (key, value) in self.sessions.take_changes() {
//!             match value {
//!                 Some(value) => transaction.put_session(key, value)?,
//!                 None => transaction.delete_session(key)?,
//!             }
//!         }
//!         transaction.put_applied(self.applied)?;
//!         transaction.commit()
//!     }
//!     // ...
//! #   fn applied(&self) -> Index { self.applied }
//! #   fn snapshot(&self) -> Result<Box<dyn Read + Send>, Error> { Ok(Box::new(std::io::empty())) }
//! #   fn restore(&mut self, _: Index, _: &mut dyn Read) -> Result<(), Error> { Ok(()) }
//! }
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
pub use kontiki_driver::sessions::{Answer, DamagedSessions, Outcome, Sessions};
use kontiki_driver::sessions::{Frame, RESPONSES_MAX, Request};
use tokio::sync::Notify;
use tokio::time::{self, Instant, timeout_at};

use crate::clock::Clock;
use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};
use crate::handle::Handle;
use crate::link::Link;

/// The pause before a command is proposed again.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// A session expires when it was not used for this long. The next command opens another one.
const LIFETIME: Duration = Duration::from_secs(3600);
/// The interval at which the leader advances the replicated clock while nothing is executed.
const TICK: Duration = Duration::from_secs(10);

/// Executes commands exactly once on a node whose state machine embeds a
/// [`Sessions`] table.
///
/// A [`Node`](crate::Node) has one built in. Those who implement
/// [`StateMachine`](crate::machine::StateMachine) create one for each node when it has started: it
/// also keeps the replicated clock. Clones share it. It does not keep the node running.
#[derive(Clone)]
pub struct Session(Arc<Shared>);

struct Shared {
    link: Link<Answer>,
    clock: ReplicatedClock,
    /// Callers enter one by one. The first one opens the session, or waits for room.
    entrance: tokio::sync::Mutex<()>,
    has_room: Notify,
    calls: Mutex<Calls>,
}

/// Invariant: the numbers from the first one in flight up to `next` are at most [`RESPONSES_MAX`],
/// so the table can keep the responses to all of them.
struct Calls {
    /// The session, if one is open.
    session: Option<u64>,
    /// The number of the next command. The next session continues the numbers.
    next: u64,
    in_flight: BTreeSet<u64>,
}

impl Session {
    /// Creates the session of this node. The first command opens it in the replicated state.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(node: &Handle<Answer>) -> Self {
        let session = Self::idle(node.link());
        let (keeper, stopped) = (session.clone(), node.stopped());
        tokio::spawn(async move {
            tokio::select! {
                () = keeper.keep_time() => {}
                _ = stopped => {}
            }
        });
        session
    }

    /// Creates a session that proposes nothing by itself. Its owner must [keep the
    /// time](Self::keep_time).
    pub(crate) fn idle(link: Link<Answer>) -> Self {
        let clock = ReplicatedClock::new(link.clock);
        let calls = Calls { session: None, next: 1, in_flight: BTreeSet::new() };
        Self(Arc::new(Shared {
            link,
            clock,
            entrance: tokio::sync::Mutex::new(()),
            has_room: Notify::new(),
            calls: Mutex::new(calls),
        }))
    }

    /// Executes a command exactly once, and returns the response of the state machine. The command
    /// is proposed again until there is a response or the call times out. While 1024 commands are
    /// in flight, the call waits.
    ///
    /// Commands of concurrent calls may be executed in any order. Dropping the future leaves open
    /// whether the command is executed.
    ///
    /// # Errors
    /// See [`ExecuteError`].
    pub async fn execute(&self, command: impl Into<Bytes>) -> Result<Bytes, ExecuteError> {
        self.execute_labelled(&[], &command.into(), self.0.link.deadline()).await
    }

    /// Executes a command in an entry that begins with `label`.
    pub(crate) async fn execute_labelled(
        &self,
        label: &[u8],
        command: &Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ExecuteError> {
        loop {
            let call = self.begin(deadline).await?;
            let Call { session, number, answered, .. } = call;
            let request = Request::Execute { session, number, answered, command: command.clone() };
            let frame = Frame { clock_ms: self.clock_ms(), request };
            let reply = self.propose(frame.encode_after(label), deadline).await?;
            match reply.outcome {
                Outcome::Executed(response) => return Ok(response),
                Outcome::Expired => self.close(session),
                _ => return Err(ExecuteError::Unknown),
            }
            // This attempt was not executed, but an earlier one may have been before the session
            // expired, and another session would not recognise it.
            if reply.is_retry {
                return Err(ExecuteError::Unknown);
            }
        }
    }

    /// Waits for room, and for a session that is open.
    async fn begin(&self, deadline: Instant) -> Result<Call, ExecuteError> {
        let late = |_| ExecuteError::NotExecuted(self.delay());
        let _turn = timeout_at(deadline, self.0.entrance.lock()).await.map_err(late)?;
        loop {
            let known = self.0.calls().session;
            let session = match known {
                Some(session) => session,
                None => self.open(deadline).await?,
            };
            if let Some(call) = Call::begin(&self.0, session) {
                return Ok(call);
            }
            timeout_at(deadline, self.0.has_room.notified()).await.map_err(late)?;
        }
    }

    async fn open(&self, deadline: Instant) -> Result<u64, ExecuteError> {
        let lifetime_ms = LIFETIME.as_millis() as u64;
        // If an unknown attempt has opened a session too, that one expires.
        match self.ask(Request::Open { lifetime_ms }, deadline).await {
            Ok(Reply { outcome: Outcome::Opened(session), .. }) => {
                self.0.calls().session = Some(session);
                Ok(session)
            }
            Err(ExecuteError::NotExecuted(reason)) => Err(reason.into()),
            Ok(_) | Err(_) => Err(self.delay().into()),
        }
    }

    /// Returns the reason why a call has waited behind others until it timed out. Calls also pile
    /// up while there is no leader, and that is not overload.
    pub(crate) fn delay(&self) -> NotExecuted {
        match self.0.link.leadership().current().leader {
            Some(_) => NotExecuted::Overloaded,
            None => NotExecuted::Unavailable,
        }
    }

    fn close(&self, session: u64) {
        let mut calls = self.0.calls();
        calls.session = calls.session.filter(|open| *open != session);
    }

    /// Returns an estimate of the replicated clock, which is never ahead of it.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.0.clock.now_ms()
    }

    async fn ask(&self, request: Request, deadline: Instant) -> Result<Reply, ExecuteError> {
        self.propose(Frame { clock_ms: self.clock_ms(), request }.encode(), deadline).await
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates.
    pub(crate) async fn propose(
        &self,
        frame: Bytes,
        deadline: Instant,
    ) -> Result<Reply, ExecuteError> {
        let Shared { link, clock, .. } = &*self.0;
        let mut is_retry = false;
        loop {
            let error = match link.propose_until(frame.clone(), deadline).await {
                Ok(applied) => {
                    clock.learn(applied.response.clock_ms);
                    return Ok(Reply { outcome: applied.response.outcome, is_retry });
                }
                Err(error) => error,
            };
            let (reason, may_retry) = match error {
                ProposeError::Unknown => {
                    is_retry = true;
                    (NotExecuted::Unavailable, true)
                }
                ProposeError::Refused(Refused::TooLarge) => (NotExecuted::TooLarge, false),
                ProposeError::Stopped => (NotExecuted::Stopped, false),
                // The call has waited for a leader already, for as long as it may.
                ProposeError::NotLeader { .. } => (NotExecuted::Unavailable, is_retry),
                ProposeError::Refused(Refused::Overloaded) => (self.delay(), true),
                ProposeError::Refused(Refused::Superseded | Refused::Transferring) => {
                    (NotExecuted::Unavailable, true)
                }
            };
            if !may_retry || Instant::now() + RETRY_AFTER >= deadline {
                return Err(if is_retry { ExecuteError::Unknown } else { reason.into() });
            }
            time::sleep(RETRY_AFTER).await;
        }
    }

    /// Learns the replicated clock when the node starts, and advances it while this node leads and
    /// nothing is executed. So every node knows the time when it becomes the leader.
    pub(crate) async fn keep_time(&self) {
        loop {
            let is_due = match self.0.clock.silence() {
                None => true,
                Some(silence) => silence >= TICK && self.0.link.fencing_token().is_some(),
            };
            if is_due {
                // Ignore the error: the clock is advanced later.
                let _ = self.ask(Request::Tick, self.0.link.deadline()).await;
            }
            time::sleep(TICK / 10).await;
        }
    }
}

impl Shared {
    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Session({:?})", self.0.calls().session)
    }
}

/// The answer to a request.
pub(crate) struct Reply {
    pub(crate) outcome: Outcome,
    /// An earlier attempt had an unknown outcome, so the log may hold the request twice.
    is_retry: bool,
}

/// A command in flight, until it is dropped.
struct Call {
    shared: Arc<Shared>,
    session: u64,
    number: u64,
    /// No caller waits for a number below this one.
    answered: u64,
}

impl Call {
    /// Returns `None` if there is no room.
    fn begin(shared: &Arc<Shared>, session: u64) -> Option<Self> {
        let mut calls = shared.calls();
        let number = calls.next;
        let answered = calls.in_flight.first().copied().unwrap_or(number);
        if number - answered >= RESPONSES_MAX {
            return None;
        }
        calls.next += 1;
        calls.in_flight.insert(number);
        drop(calls);
        Some(Self { shared: Arc::clone(shared), session, number, answered })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.shared.calls().in_flight.remove(&self.number);
        self.shared.has_room.notify_one();
    }
}

/// Estimates the replicated clock between the answers, which tell it.
///
/// An answer arrives after its entry was applied, so the estimate is never ahead of the true time
/// since the group began.
struct ReplicatedClock {
    clock: Clock,
    /// The replicated clock less this node's, in milliseconds: the largest difference seen.
    offset_ms: AtomicI64,
    /// When the last answer came, by this node's clock; zero before the first one.
    heard_ms: AtomicU64,
}

impl ReplicatedClock {
    fn new(clock: Clock) -> Self {
        Self { clock, offset_ms: AtomicI64::new(i64::MIN), heard_ms: AtomicU64::new(0) }
    }

    /// Returns the estimate; zero before the first answer.
    fn now_ms(&self) -> u64 {
        let offset = self.offset_ms.load(Ordering::Relaxed);
        u64::try_from(self.local_ms().saturating_add(offset)).unwrap_or(0)
    }

    fn learn(&self, clock_ms: u64) {
        let clock_ms = i64::try_from(clock_ms).unwrap_or(i64::MAX);
        let local_ms = self.local_ms();
        self.offset_ms.fetch_max(clock_ms.saturating_sub(local_ms), Ordering::Relaxed);
        self.heard_ms.store(local_ms.unsigned_abs().max(1), Ordering::Relaxed);
    }

    /// Returns the time since the last answer, or `None` before the first one.
    fn silence(&self) -> Option<Duration> {
        let heard_ms = self.heard_ms.load(Ordering::Relaxed);
        let silence_ms = self.local_ms().unsigned_abs().saturating_sub(heard_ms);
        (heard_ms > 0).then(|| Duration::from_millis(silence_ms))
    }

    fn local_ms(&self) -> i64 {
        i64::try_from(self.clock.now().0 / 1_000_000).unwrap_or(i64::MAX)
    }
}
