//! Executes the commands of an [`App`], in the same way for a node, a remote and a caller: checks and encodes
//! them, and decodes their responses.

mod feed;

use std::mem;
use std::sync::Arc;

use futures_util::FutureExt;
use kontiki_core::Index;
use kontiki_driver::protocol::{KeyRefusal, Prepared, Response, ShapeLists, is_valid_key};
use kontiki_driver::sessions::queue::{Commands, Frames};
use kontiki_driver::{App, Rejected};
use kontiki_platform::Boxed;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use super::service::Serving;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::Sender;
pub(crate) use feed::{execute_many, execute_stream};

pub(crate) type CallResult<A> = Result<<A as App>::Response, ExecuteError>;
pub(crate) type Checking<'a> = Boxed<'a, Result<(), NotExecuted>>;

/// The idempotency key of a command.
#[derive(Clone, Copy)]
pub(crate) struct Key<'a> {
    pub(crate) name: &'a [u8],
    /// The bytes that a repetition must share with the first call. Without them, it must have the same command.
    pub(crate) request: Option<&'a [u8]>,
}

/// A group, as one of its callers sees it.
pub(crate) trait Destination: Sync {
    fn sender(&self) -> &Arc<Sender>;

    /// Returns the shapes of the replica in this process that proposes the commands, if there is one.
    fn shapes(&self) -> Option<&ShapeLists> {
        None
    }

    /// Returns the size above which a command is certain to be refused.
    fn entry_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Returns the facts that a command needs, if it may leave at once.
    fn known(&self) -> Option<Serving>;

    /// Waits until a command may leave.
    fn learn(&self, deadline: Instant) -> Boxed<'_, Result<Serving, NotExecuted>>;

    /// Returns the check that the group has this version, and can read the command. `None` if it has passed,
    /// or if another process makes it.
    fn check<'a>(
        &'a self,
        _: u32,
        _: &'a Prepared,
        _: Serving,
        _: Instant,
    ) -> Option<Checking<'a>> {
        None
    }

    /// Decides whether a new key has room. Returns `None` if another process proposes the command.
    fn admits_key(&self, _deadline: Instant) -> Option<Boxed<'_, bool>> {
        None
    }

    /// Makes the rejection of the command that has panicked at this index final, and returns its error.
    fn reject(&self, index: Index, deadline: Instant) -> Boxed<'_, ExecuteError>;
}

/// Executes one command, with a key if there is one.
pub(crate) async fn execute<A: App>(
    to: &dyn Destination,
    key: Option<Key<'_>>,
    command: A::Command,
) -> CallResult<A> {
    let deadline = to.sender().home.deadline();
    let commands = match prepare::<A>(to, key, command, deadline).await {
        Ok(prepared) => prepared,
        // A check may fail at once, and a loop of retries must let other tasks run.
        Err(reason) => return consume_budget().map(|()| Err((*reason).into())).await,
    };
    let response = to.sender().execute(commands, Frames::OfApp, deadline).await?;
    let panicked = match decode::<A>(to, &response) {
        Ok(outcome) => return outcome,
        Err(index) => index,
    };
    Err(to.reject(panicked, deadline).await)
}

/// Encodes and checks a command. Rare waits are boxed, so that the future of each caller is small.
async fn prepare<A: App>(
    to: &dyn Destination,
    key: Option<Key<'_>>,
    command: A::Command,
    deadline: Instant,
) -> Result<Commands, Box<NotExecuted>> {
    if key.is_some_and(|key| !is_valid_key(key.name)) {
        return Err(NotExecuted::InvalidKey.into());
    }
    let group = facts(to, deadline).await?;
    let mut prepared = buffer(to);
    let needed = encode::<A>(key, command, &mut prepared, to.entry_bytes_max())?;
    if let Some(checking) = to.check(needed, &prepared, group, deadline) {
        checking.await?;
    }
    if let Some(verdict) = key.and_then(|_| to.admits_key(deadline)) {
        prepared.admit_key(verdict.await);
    }
    Ok(mem::take(prepared.encoded()))
}

async fn facts(to: &dyn Destination, deadline: Instant) -> Result<Serving, NotExecuted> {
    match to.known() {
        Some(group) => Ok(group),
        None => to.learn(deadline).await,
    }
}

#[inline]
fn buffer(to: &dyn Destination) -> Prepared {
    to.shapes().map_or_else(Prepared::default, ShapeLists::prepare)
}

/// Encodes a command, and returns the version that it needs. The error is boxed, so that success is quick
/// to pass on.
#[inline]
fn encode<A: App>(
    key: Option<Key<'_>>,
    command: A::Command,
    prepared: &mut Prepared,
    bytes_max: usize,
) -> Result<u32, Box<NotExecuted>> {
    let written = prepared.write::<A>(&command).map_err(NotExecuted::Encode)?;
    if prepared.command().len() > bytes_max {
        return Err(NotExecuted::TooLarge.into());
    }
    if let Err(error) = prepared.check::<A>(&command, written).map_err(NotExecuted::Encode)? {
        tracing::warn!(%error, "rejected a command that cannot be decoded");
        return Err(NotExecuted::Rejected(Rejected::Undecodable).into());
    }
    match key {
        Some(Key { name, request: Some(request) }) => prepared.set_request::<A>(name, request),
        Some(Key { name, request: None }) => {
            prepared.set_key::<A>(name, &command).map_err(NotExecuted::Encode)?
        }
        None => {}
    }
    Ok(A::version_of(&command))
}

/// Returns the outcome of a command, or the index at which it has panicked.
#[inline]
fn decode<A: App>(to: &dyn Destination, response: &[u8]) -> Result<CallResult<A>, Index> {
    let decode = || match to.shapes() {
        Some(shapes) => shapes.response::<A>(response),
        None => Response::decode::<A>(response),
    };
    Ok(match KeyRefusal::in_response(response) {
        Some(KeyRefusal::Reused) => Err(NotExecuted::KeyReused.into()),
        Some(_) => Err(NotExecuted::KeysFull.into()),
        None => match decode() {
            Ok(Response::Executed(response)) => Ok(response),
            Ok(Response::Panicked(index)) => return Err(index),
            Err(error) => Err(ExecuteError::Executed(error)),
        },
    })
}
