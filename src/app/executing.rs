//! Executes the commands of an [`App`]: checks and encodes them, and decodes their responses.

use bytes::Bytes;
use kontiki_core::Index;
use kontiki_driver::protocol::{Control, Format, Prepared, Response, is_active};
use kontiki_driver::sessions::RESPONSES_MAX;
use kontiki_driver::{App, Rejected};
use kontiki_platform::Boxed;
use tokio::time::Instant;

use super::Node;
use super::service::{Service, Serving};
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::{End, Many, response_of};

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
        let ticket = {
            let mut prepared = Prepared::default();
            service
                .encode::<A>(command, &mut prepared, &group, deadline)
                .await
                .map_err(|reason| *reason)?;
            service.session.batches.submit(prepared.encoded(), deadline)
        };
        let end = &ticket.ends().await[0];
        let panicked = match service.decode::<A>(group.format, end, service.has_diverged()) {
            Ok(outcome) => return outcome,
            Err(panicked) => panicked,
        };
        Err(service.reject(panicked, deadline).await)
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
        self.service.execute_many::<A>(Vec::from_iter(commands))
    }
}

impl Service {
    async fn execute_many<A: App>(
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
            let mut many = Many::new(&self.session.batches, deadline);
            let mut prepared = Prepared::default();
            let count = commands.len().min(RESPONSES_MAX as usize);
            let mut refusals = Vec::with_capacity(count);
            for (following, command) in (0..count).rev().zip(&mut commands) {
                let encoded = self.encode::<A>(command, &mut prepared, &group, deadline).await;
                refusals.push(encoded.map(|()| many.push(prepared.encoded(), following)).err());
            }
            let mut ends = many.ends().await;
            let has_diverged = self.has_diverged();
            for refusal in refusals {
                if let Some(reason) = refusal {
                    outcomes.push(Err((*reason).into()));
                    continue;
                }
                match self.decode::<A>(
                    group.format,
                    ends.next().expect("one for each"),
                    has_diverged,
                ) {
                    Ok(outcome) => outcomes.push(outcome),
                    Err(panicked) => outcomes.push(Err(self.reject(panicked, deadline).await)),
                }
            }
        }
        outcomes
    }

    /// Encodes a command, if the group has activated its version and the members can read it. The error
    /// is boxed, so that success is quick to pass on.
    #[inline]
    async fn encode<A: App>(
        &self,
        command: A::Command,
        prepared: &mut Prepared,
        group: &Serving,
        deadline: Instant,
    ) -> Result<(), Box<NotExecuted>> {
        let needed = A::version_of(&command);
        if !is_active(needed, group.active_version) {
            self.check_active(needed, deadline).await?;
        }
        let decoded = prepared.encode::<A>(&command, group.format).map_err(NotExecuted::Encode)?;
        drop(command); // Do not keep both while the call waits.
        if let Err(error) = decoded {
            tracing::warn!(%error, "rejected a command that cannot be decoded");
            return Err(NotExecuted::Rejected(Rejected::Undecodable).into());
        }
        self.test_decoding(prepared, group.starts, deadline).await
    }

    #[inline]
    fn decode<A: App>(&self, format: Format, end: &End, has_diverged: bool) -> Concluded<A> {
        if has_diverged && end.is_ok() {
            return Ok(Err(ExecuteError::Unknown)); // The group may have responded differently.
        }
        conclude::<A>(format, end)
    }

    fn reject(&self, panicked: Panicked, deadline: Instant) -> Boxed<'_, ExecuteError> {
        Box::pin(async move {
            if self.propose(&panicked.rejection(), deadline).await != Ok(true) {
                return ExecuteError::Unknown;
            }
            NotExecuted::Rejected(self.look(|replica| replica.cause_of_panic(panicked.0)).await)
                .into()
        })
    }
}

/// The outcome of a command, unless it has panicked.
pub(crate) type Concluded<A> = Result<Result<<A as App>::Response, ExecuteError>, Panicked>;

/// A command that has panicked at this index. Its caller may hear of that once the rejection is final.
pub(crate) struct Panicked(pub(crate) Index);

impl Panicked {
    /// Returns the entry that makes the rejection final.
    pub(crate) fn rejection(&self) -> Control {
        Control::Reject { index: self.0.0 }
    }
}

/// Decodes the response in the end of a command that was encoded in this format.
#[inline]
pub(crate) fn conclude<A: App>(format: Format, end: &End) -> Concluded<A> {
    let decode =
        |response: &Bytes| Response::decode::<A>(format, response).map_err(ExecuteError::Executed);
    Ok(match response_of(end).and_then(decode) {
        Ok(Response::Executed(response)) => Ok(response),
        Ok(Response::Rejected(reason)) => Err(NotExecuted::Rejected(reason).into()),
        Ok(Response::Panicked(index)) => return Err(Panicked(index)),
        Err(error) => Err(error),
    })
}
