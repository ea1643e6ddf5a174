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

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use kontiki_driver::sessions::client::{Call, Client, NoAnswer};
pub use kontiki_driver::sessions::{Answer, DamagedSessions, Outcome, Sessions};
use tokio::sync::Notify;
use tokio::time::{self, Instant, timeout_at};

use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};
use crate::handle::Handle;
use crate::link::Link;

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
    /// Callers enter one by one. The first one opens the session, or waits for room.
    entrance: tokio::sync::Mutex<()>,
    has_room: Notify,
    client: Mutex<Client>,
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
        Self(Arc::new(Shared {
            link,
            entrance: tokio::sync::Mutex::new(()),
            has_room: Notify::new(),
            client: Mutex::new(Client::new(Client::LIFETIME)),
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
        match self.run(Call::of_command(label, command.clone()), deadline).await? {
            Outcome::Executed(response) => Ok(response),
            _ => Err(ExecuteError::Unknown),
        }
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates.
    pub(crate) async fn propose(
        &self,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<Outcome, ExecuteError> {
        self.run(Call::of_entry(entry), deadline).await
    }

    /// Runs a call to its end. The [`Client`] makes all decisions.
    async fn run(&self, call: Call, deadline: Instant) -> Result<Outcome, ExecuteError> {
        let Shared { link, entrance, has_room, .. } = &*self.0;
        let late = |_| ExecuteError::NotExecuted(self.delay());
        let Running(_, call) = &mut Running(&self.0, call);
        let mut turn = None;
        let end = loop {
            if call.is_waiting() && turn.is_none() {
                turn = Some(timeout_at(deadline, entrance.lock()).await.map_err(late)?);
            }
            while !self.0.client().prepare(call, link.clock.now()) {
                timeout_at(deadline, has_room.notified()).await.map_err(late)?;
            }
            turn.take_if(|_| !call.is_waiting());
            let failure = match link.propose_until(call.entry(), deadline).await {
                Ok(it) => match self.0.client().on_answer(call, link.clock.now(), it.response) {
                    Some(end) => break end,
                    None => {
                        has_room.notify_one(); // The call may have returned its number.
                        continue;
                    }
                },
                Err(error) => no_answer(&error),
            };
            match call.on_failure(failure, deadline.saturating_duration_since(Instant::now())) {
                Ok(pause) => time::sleep(pause).await,
                Err(end) => break Err(end),
            }
        };
        end.map_err(|end| match end {
            NoAnswer::Unknown => ExecuteError::Unknown,
            NoAnswer::NoLeader | NoAnswer::LeaderChanged => NotExecuted::Unavailable.into(),
            NoAnswer::Overloaded => self.delay().into(),
            NoAnswer::TooLarge => NotExecuted::TooLarge.into(),
            NoAnswer::Stopped => NotExecuted::Stopped.into(),
        })
    }

    /// Returns the reason why a call has waited behind others until it timed out. Calls also pile
    /// up while there is no leader, and that is not overload.
    pub(crate) fn delay(&self) -> NotExecuted {
        match self.0.link.leadership().current().leader {
            Some(_) => NotExecuted::Overloaded,
            None => NotExecuted::Unavailable,
        }
    }

    /// Returns an estimate of the replicated clock, which is never ahead of it.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.0.client().clock_ms(self.0.link.clock.now())
    }

    /// Proposes the [ticks](Client::tick) of the replicated clock.
    pub(crate) async fn keep_time(&self) {
        let link = &self.0.link;
        loop {
            let tick = self.0.client().tick(link.clock.now(), link.fencing_token().is_some());
            if let Some(tick) = tick {
                // Ignore the error: the clock is advanced later.
                let _ = self.run(tick, link.deadline()).await;
            }
            time::sleep(Client::TICK / 10).await;
        }
    }
}

impl Shared {
    fn client(&self) -> MutexGuard<'_, Client> {
        self.client.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

/// A call that ends when it is dropped, also with the future of its caller.
struct Running<'a>(&'a Shared, Call);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.client().end(&self.1);
        self.0.has_room.notify_one();
    }
}

fn no_answer(error: &ProposeError) -> NoAnswer {
    match error {
        ProposeError::Unknown => NoAnswer::Unknown,
        ProposeError::NotLeader { .. } => NoAnswer::NoLeader,
        ProposeError::Refused(Refused::Superseded | Refused::Transferring) => {
            NoAnswer::LeaderChanged
        }
        ProposeError::Refused(Refused::Overloaded) => NoAnswer::Overloaded,
        ProposeError::Refused(Refused::TooLarge) => NoAnswer::TooLarge,
        ProposeError::Stopped => NoAnswer::Stopped,
    }
}
