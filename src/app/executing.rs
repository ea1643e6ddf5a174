//! Executes the commands of an [`App`]: checks and encodes them, and decodes their responses.

use kontiki_driver::protocol::{Control, Prepared, Response, is_active};
use kontiki_driver::sessions::{Outcome, RESPONSES_MAX};
use kontiki_driver::{App, Rejected};
use tokio::time::Instant;

use super::Node;
use super::service::{Service, Serving};
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::{End, Route};

impl<A: App> Node<A> {
    /// Executes a command exactly once, and returns the response of [`App::apply`].
    ///
    /// The call waits for a leader, and retries automatically until the outcome is known or the
    /// call times out. Once it has returned, the effect survives the loss of any minority of the
    /// voters. While 1024 commands of this node are in flight, the call waits.
    ///
    /// Commands of concurrent calls may be executed in any order. Dropping the future leaves open
    /// whether the command is executed.
    ///
    /// # Errors
    /// [`ExecuteError`] says whether the command was executed.
    pub async fn execute(&self, command: A::Command) -> Result<A::Response, ExecuteError> {
        let service = &self.service;
        let deadline = service.link.deadline();
        let group = service.serving(deadline).await?;
        let mut prepared = service.encode(command, group, deadline).await?;
        let end = service.session.run(prepared.take_call(), deadline).await;
        service.decode(&prepared, end, deadline).await
    }

    /// Executes many commands, each exactly once, and returns their outcomes in the order of the
    /// commands. This takes less CPU time than a call of [`execute`](Self::execute) for each.
    ///
    /// The commands are like concurrent calls: each has its own index and outcome, some may fail while
    /// others are executed, and they may be executed in any order. Put changes that belong together
    /// into one command.
    ///
    /// Up to 1024 commands are in flight at a time. One call timeout applies to all of them, and those
    /// that have not begun by then are not executed. Dropping the future leaves the outcomes open.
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
    pub fn execute_many<I: IntoIterator<Item = A::Command>>(
        &self,
        commands: I,
    ) -> impl Future<Output = Vec<Result<A::Response, ExecuteError>>> + use<'_, A, I> {
        // An iterator with closures would often keep the future from being `Send`.
        self.service.execute_many(Vec::from_iter(commands))
    }
}

impl<A: App> Service<A> {
    async fn execute_many(
        &self,
        commands: Vec<A::Command>,
    ) -> Vec<Result<A::Response, ExecuteError>> {
        let deadline = self.link.deadline();
        let mut outcomes = Vec::with_capacity(commands.len());
        let mut commands = commands.into_iter();
        while commands.len() > 0 {
            let group = match self.serving(deadline).await {
                Ok(group) if Instant::now() < deadline => group,
                late => {
                    let reason = late.err().unwrap_or_else(|| self.link.delay());
                    outcomes.extend(commands.map(|_| Err(reason.clone().into())));
                    break;
                }
            };
            let mut encoded = Vec::with_capacity(commands.len().min(RESPONSES_MAX as usize));
            for command in commands.by_ref().take(RESPONSES_MAX as usize) {
                encoded.push(self.encode(command, group, deadline).await);
            }
            let calls = encoded.iter_mut().flatten().map(Prepared::take_call).collect();
            let mut ends = self.session.run_many(calls, deadline).await;
            for prepared in encoded {
                outcomes.push(match prepared {
                    Ok(it) => self.decode(&it, ends.next().expect("one for each"), deadline).await,
                    Err(reason) => Err(reason.into()),
                });
            }
        }
        outcomes
    }

    /// Encodes a command, if the group has activated its version and the members can read it.
    async fn encode(
        &self,
        command: A::Command,
        group: Serving,
        deadline: Instant,
    ) -> Result<Prepared, NotExecuted> {
        let needed = A::version_of(&command);
        if !is_active(needed, group.active_version) {
            Box::pin(self.check_active(needed, deadline)).await?;
        }
        let prepared = Prepared::new::<A>(&command, group.format).map_err(NotExecuted::Encode)?;
        drop(command); // Do not keep both while the call waits.
        let prepared = prepared.map_err(|error| {
            tracing::warn!(%error, "rejected a command that cannot be decoded");
            NotExecuted::Rejected(Rejected::Undecodable)
        })?;
        self.test_decoding(&prepared, group.starts, deadline).await?;
        Ok(prepared)
    }

    async fn decode(
        &self,
        command: &Prepared,
        end: End,
        deadline: Instant,
    ) -> Result<A::Response, ExecuteError> {
        let Outcome::Executed(response) = end? else { return Err(ExecuteError::Unknown) };
        if self.has_diverged() {
            return Err(ExecuteError::Unknown); // The group may have responded differently.
        }
        conclude::<A, _>(command, &response, |reject| async move {
            self.propose(&reject, deadline).await == Ok(true)
        })
        .await
    }
}

/// Decodes the response to a command. If it has panicked, `propose` makes the rejection final, and
/// returns whether that has taken effect.
pub(crate) async fn conclude<A: App, F: Future<Output = bool>>(
    command: &Prepared,
    response: &[u8],
    propose: impl FnOnce(Control) -> F,
) -> Result<A::Response, ExecuteError> {
    let index = match command.response::<A>(response).map_err(ExecuteError::Executed)? {
        Response::Executed(response) => return Ok(response),
        Response::Rejected(reason) => return Err(NotExecuted::Rejected(reason).into()),
        Response::Panicked(index) => index.0,
    };
    match Box::pin(propose(Control::Reject { index })).await {
        true => Err(NotExecuted::Rejected(Rejected::Panicked).into()),
        false => Err(ExecuteError::Unknown),
    }
}
