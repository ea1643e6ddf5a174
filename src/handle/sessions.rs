//! Client sessions (thesis §6.3): exactly-once execution for your own
//! [`StateMachine`](crate::machine::StateMachine).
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

mod failure;
mod route;
mod sender;
mod spans;
mod timekeeping;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kontiki_driver::sessions::linger::Linger;
pub use kontiki_driver::sessions::{Answer, DamagedSessions, Outcome, Sessions};
use tokio::time::Instant;

use crate::engine::link::Link;
use crate::error::ExecuteError;
use crate::handle::Handle;
pub(crate) use failure::Unanswered;
pub(crate) use route::{Replies, Route};
pub(crate) use sender::{Home, Sender, Ticket};

/// Executes commands exactly once on a node whose state machine embeds a
/// [`Sessions`] table.
///
/// A [`Node`](crate::Node) has one built in. With your own
/// [`StateMachine`](crate::machine::StateMachine), create one for each node when it has started: it
/// also keeps the replicated clock. Clones share it. It does not keep the node running.
#[derive(Clone)]
#[doc(alias("client session", "exactly once", "deduplication"))]
pub struct Session {
    link: Link<Answer>,
    pub(crate) sender: Arc<Sender>,
}

impl Session {
    /// Creates the session of this node. The first command opens it in the replicated state.
    ///
    /// As a leader, the node then writes its time into every entry that a session could have sent.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(node: &Handle<Answer>) -> Self {
        let session = Self::idle(Arc::new(node.link()), node.link());
        let (keeper, stopped) = (session.clone(), node.stopped());
        node.link().platform.spawn(async move {
            tokio::select! {
                biased;
                _ = async { tokio::join!(keeper.learn_time(), keeper.keep_time()) } => {}
                _ = stopped => {}
            }
        });
        session
    }

    /// Creates a session that proposes nothing by itself, on a route that ends at `link`. Its owner must
    /// [learn](Self::learn_time) and [keep](Self::keep_time) the time.
    pub(crate) fn idle(route: Arc<dyn Route>, link: Link<Answer>) -> Self {
        link.time.start(link.host.get().and_then(|host| host.root_clock()).cloned());
        link.rpcs.answer_for_clock(&link.time, link.clock, &link.platform);
        let linger = Linger::new(link.callers).within(link.host_load.clone());
        let home = Home {
            runtime: link.runtime.clone(),
            platform: link.platform.clone(),
            call_timeout: link.call_timeout,
        };
        Self { sender: Sender::new(route, home, linger), link }
    }

    #[cfg(all(feature = "wal", feature = "grpc-plaintext"))]
    pub(crate) fn link(&self) -> &Link<Answer> {
        &self.link
    }

    /// Executes a command exactly once, and returns the response of the state machine. The command
    /// is proposed again until there is a response or the call times out. Under overload, the call waits or
    /// is refused, as [`Node::execute`](crate::Node::execute) describes.
    ///
    /// Commands of concurrent calls may be executed in any order. Dropping the future leaves open
    /// whether the command is executed.
    ///
    /// # Errors
    /// See [`ExecuteError`].
    pub async fn execute(&self, command: impl Into<Bytes>) -> Result<Bytes, ExecuteError> {
        self.sender.execute_bytes(command.into(), self.link.deadline()).await
    }

    /// Proposes an entry until there is an answer. The state machine must tolerate duplicates.
    pub(crate) async fn propose(
        &self,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<Outcome, ExecuteError> {
        // Boxed, because every replica keeps a task that has many of these calls.
        Box::pin(self.sender.propose(entry, deadline)).await
    }

    /// Returns the replicated clock on the leader, and an estimate of it on other members.
    pub(crate) fn clock_ms(&self) -> u64 {
        self.link.time.now_ms(self.link.clock.now())
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}
