//! The write path of a [`Node`]: exactly-once commands, with idempotency keys, in batches or as a
//! stream.
//!
//! [`calls`] encodes and retries the commands. This module has the public methods, and makes the
//! node's own replica their [`Destination`].

use std::sync::Arc;

use futures_util::Stream;
use kontiki_core::Index;
use kontiki_driver::App;
use kontiki_driver::protocol::{Prepared, ShapeLists, is_active};
use kontiki_platform::Boxed;
use tokio::time::{Instant, timeout_at};

use super::Node;
use super::calls::{self, Checking, Destination, Key};
use super::service::{Service, Serving};
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::Sender;

impl<A: App> Node<A> {
    /// Executes a command exactly once, and returns the response of [`App::apply`].
    ///
    /// The call waits for a leader, and retries automatically until the outcome is known or the
    /// call times out. Once it has returned, the effect survives a crash of all nodes, and the loss
    /// of the disks of a [minority](crate::Builder::never_found) of the voters.
    ///
    /// While `apply` cannot keep up, the call waits before it is proposed. It fails as
    /// [`Overloaded`](NotExecuted::Overloaded) once it could no longer end in time. If callers give up or
    /// are refused, newer calls go first.
    ///
    /// Commands of concurrent calls may be executed in any order. Dropping the future leaves open
    /// whether the command is executed.
    ///
    /// With the level `debug` for the `tracing` target `kontiki::call`, the caller's span gets the events
    /// `queued`, `retried` with the reason, and `committed` with the index.
    ///
    /// # Errors
    /// [`ExecuteError`] says whether the command was executed.
    #[doc(alias("propose", "client_write", "write", "submit", "exactly once"))]
    pub async fn execute(&self, command: A::Command) -> Result<A::Response, ExecuteError> {
        calls::execute::<A>(&*self.service, None, command).await
    }

    /// Executes a command once for its key, however often and through whichever node or process it is
    /// repeated. So every error can be retried, even [`Unknown`](ExecuteError::Unknown).
    ///
    /// The group remembers the key for [`App::KEY_RETENTION`] after the execution, and a repetition
    /// gets the first response. A key has 1 to 128 bytes. All callers of the group share the keys, so
    /// put the name of the user before a key that a user has chosen.
    ///
    /// A repetition must have the same command; otherwise use [`execute_request`](Self::execute_request). A
    /// node that has the key from a snapshot ignores empty fields that only one of the commands has.
    ///
    /// # Errors
    /// An error describes only this call, so an earlier one with the key may have been executed.
    /// [`KeyReused`](NotExecuted::KeyReused) means that the key was executed with another command, and
    /// [`KeysFull`](NotExecuted::KeysFull) that the keys have reached [`App::KEY_MEMORY_BYTES`].
    ///
    /// # Examples
    /// ```
    /// # async fn run<A: kontiki::App<Command = u64>>(node: kontiki::Node<A>) -> Result<(), kontiki::Error> {
    /// let first = node.execute_with_key("deposit 7 of alice", 100).await?;
    /// let same = node.execute_with_key("deposit 7 of alice", 100).await?; // has no effect
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("idempotency", "idempotency key", "deduplication"))]
    pub async fn execute_with_key(
        &self,
        key: impl AsRef<[u8]>,
        command: A::Command,
    ) -> Result<A::Response, ExecuteError> {
        let key = Key { name: key.as_ref(), request: None };
        calls::execute::<A>(&*self.service, Some(key), command).await
    }

    /// Works like [`execute_with_key`](Self::execute_with_key) for a command that each attempt builds anew,
    /// with a time or a random number in it. A repetition gets the first response if it has the same
    /// `request`, such as the path and the body of an HTTP request. The group keeps only a hash of it.
    ///
    /// # Errors
    /// The same as that method. [`KeyReused`](NotExecuted::KeyReused) means that the key was executed for
    /// another request, or by that method.
    ///
    /// # Examples
    /// ```
    /// # async fn run<A: kontiki::App<Command = (u64, u64)>>(node: kontiki::Node<A>) -> Result<(), kontiki::Error> {
    /// let pay = || (100, rand::random()); // an amount, and the number of its receipt
    /// let first = node.execute_request("payment 7 of alice", "amount=100", pay()).await?;
    /// let same = node.execute_request("payment 7 of alice", "amount=100", pay()).await?; // has no effect
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("idempotency", "request fingerprint"))]
    pub async fn execute_request(
        &self,
        key: impl AsRef<[u8]>,
        request: impl AsRef<[u8]>,
        command: A::Command,
    ) -> Result<A::Response, ExecuteError> {
        let key = Key { name: key.as_ref(), request: Some(request.as_ref()) };
        calls::execute::<A>(&*self.service, Some(key), command).await
    }

    /// Executes many commands in their order, each exactly once, and returns their outcomes. This takes
    /// less CPU time than a call of [`execute`](Self::execute) for each.
    ///
    /// Each command has its own index and outcome, and commands of other calls may come between them.
    /// Some may fail while later ones are executed, but a command never overtakes an earlier one, even if
    /// the outcome of that one is unknown. Put changes that belong together into one command.
    ///
    /// One call timeout applies to all commands, and those that have not begun by then are not executed.
    /// For a long list, use [`execute_stream`](Self::execute_stream). Dropping the future leaves the
    /// outcomes open.
    ///
    /// # Examples
    /// ```
    /// # async fn run<A: kontiki::App<Command = u64>>(node: kontiki::Node<A>) {
    /// for (amount, outcome) in (1..).zip(node.execute_many(1..=100).await) {
    ///     if let Err(error) = outcome {
    ///         eprintln!("the deposit of {amount}: {error}");
    ///     }
    /// }
    /// # }
    /// ```
    #[must_use = "each command may have failed"]
    #[doc(alias("batch", "bulk write"))]
    pub fn execute_many<I: IntoIterator<Item = A::Command>>(
        &self,
        commands: I,
    ) -> impl Future<Output = Vec<Result<A::Response, ExecuteError>>> + use<'_, A, I> {
        // An iterator with closures would often keep the future from being `Send`.
        calls::execute_many::<A>(&*self.service, Vec::from_iter(commands))
    }

    /// Executes the commands of a stream in their order, each exactly once, and yields their outcomes.
    ///
    /// Up to 8,192 commands are in flight, and fewer if the group is slow. Each has its own call timeout.
    /// The result takes commands only while it is polled.
    ///
    /// **A command is executed only after all earlier ones.** If one is not executed, or its outcome is
    /// unknown, the result takes no further command. It yields an outcome for each that it has taken, and
    /// ends. No command after one that was not executed is ever executed. Of the commands with unknown
    /// outcomes, the first few may be executed, now or later. Only a command that
    /// [panics](NotExecuted::Rejected) does not end the stream.
    ///
    /// Dropping the result leaves the remaining outcomes open, under the same rule.
    ///
    /// # Examples
    /// ```
    /// use futures_util::{StreamExt, stream};
    ///
    /// # async fn run<A: kontiki::App<Command = u64>>(node: kontiki::Node<A>) -> Result<(), kontiki::Error> {
    /// let mut outcomes = node.execute_stream(stream::iter(1..=1_000_000));
    /// while let Some(outcome) = outcomes.next().await {
    ///     outcome?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use = "a stream does nothing unless it is polled"]
    #[doc(alias = "pipelining")]
    pub fn execute_stream<S: Stream<Item = A::Command>>(
        &self,
        commands: S,
    ) -> impl Stream<Item = Result<A::Response, ExecuteError>> + Unpin + use<'_, A, S> {
        calls::execute_stream::<A, S>(&*self.service, commands)
    }
}

impl Destination for Service {
    fn entry_bytes_max(&self) -> usize {
        self.link.entry_bytes_max
    }

    fn sender(&self) -> &Arc<Sender> {
        &self.session.sender
    }

    fn shapes(&self) -> Option<&ShapeLists> {
        Some(&self.shapes)
    }

    fn known(&self) -> Option<Serving> {
        let own = self.facts.borrow().serving().ok()?;
        Some(self.with_root(own))
    }

    fn learn(&self, deadline: Instant) -> Boxed<'_, Result<Serving, NotExecuted>> {
        Box::pin(self.serving(deadline))
    }

    #[inline]
    fn check<'a>(
        &'a self,
        needed: u32,
        command: &'a Prepared,
        group: Serving,
        deadline: Instant,
    ) -> Option<Checking<'a>> {
        let is_active = is_active(needed, group.active_version);
        if is_active && self.decode_tests.is_accepted(command, group.starts) {
            return None;
        }
        Some(Box::pin(async move {
            if !is_active {
                self.check_active(needed, deadline).await?;
            }
            let testing = timeout_at(deadline, self.test_decoding(command, group.starts));
            testing.await.map_err(|_| self.link.lag())?
        }))
    }

    fn admits_key(&self, deadline: Instant) -> Option<Boxed<'_, bool>> {
        Some(Box::pin(self.has_room_for_key(deadline)))
    }

    fn reject(&self, index: Index, _: Instant) -> Boxed<'_, ExecuteError> {
        // The route has made the rejection final.
        Box::pin(async move {
            NotExecuted::Rejected(self.look(|replica| replica.cause_of_panic(index)).await).into()
        })
    }
}
