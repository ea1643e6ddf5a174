//! Executes the commands of an [`App`], in the same way for a node, a remote and a caller: checks and encodes
//! them, and decodes their responses.

mod feed;

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use kontiki_core::Index;
use kontiki_driver::protocol::{
    Format, FormatNumber, KeyRefusal, Prepared, Response, ShapeLists, is_valid_key,
};
use kontiki_driver::sessions::queue::Commands;
use kontiki_driver::{App, Rejected};
use kontiki_platform::Boxed;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};

use super::service::Serving;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::Sender;
pub(crate) use feed::{execute_many, execute_stream};

/// The pause between two looks at the format of a group.
const UPGRADE_PAUSE: Duration = Duration::from_millis(50);

pub(crate) type Outcome<A> = Result<<A as App>::Response, ExecuteError>;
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

    /// Returns the facts that a command needs, if it may leave at once. They may lack format 4 in error.
    fn known(&self) -> Option<Serving>;

    /// Waits until those facts are certain, but for the root of a host only briefly.
    fn learn(&self, deadline: Instant) -> Boxed<'_, Result<Serving, NotExecuted>>;

    /// Returns false if the format in those facts is only a lower bound, because the root of the host has not
    /// caught up since its start.
    fn knows_format(&self) -> bool;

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
) -> Outcome<A> {
    let deadline = to.sender().home.deadline();
    let (commands, format) = match prepare::<A>(to, key, command, deadline).await {
        Ok(prepared) => prepared,
        // A check may fail at once, and a loop of retries must let other tasks run.
        Err(reason) => return consume_budget().map(|()| Err((*reason).into())).await,
    };
    let response = to.sender().execute(commands, format, deadline).await?;
    let panicked = match decode::<A>(to, format.values(), &response) {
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
) -> Result<(Commands, FormatNumber), Box<NotExecuted>> {
    let group = match (key, to.known()) {
        (Some(key), _) if !is_valid_key(key.name) => return Err(NotExecuted::InvalidKey.into()),
        (Some(_), _) => Box::pin(wait_for_keys(to, deadline)).await?,
        (None, Some(group)) => group,
        (None, None) => to.learn(deadline).await?,
    };
    let mut prepared = buffer(to);
    let needed = encode::<A>(key, command, &mut prepared, group)?;
    if let Some(checking) = to.check(needed, &prepared, group, deadline) {
        checking.await?;
    }
    if let Some(verdict) = key.and_then(|_| to.admits_key(deadline)) {
        prepared.admit_key(verdict.await);
    }
    Ok((mem::take(prepared.encoded()), group.format))
}

/// Returns the facts for a command that needs format 4 if the group has it.
async fn certain_facts(to: &dyn Destination, deadline: Instant) -> Result<Serving, NotExecuted> {
    match to.known().filter(|group| group.format.has_order_and_keys()) {
        Some(group) => Ok(group),
        None => to.learn(deadline).await,
    }
}

/// Waits for format 4, which a group begins shortly after an upgrade or a restore.
async fn wait_for_keys(to: &dyn Destination, deadline: Instant) -> Result<Serving, NotExecuted> {
    loop {
        let group = certain_facts(to, deadline).await?;
        if group.format.has_order_and_keys() {
            return Ok(group);
        }
        if deadline - Instant::now() < 2 * UPGRADE_PAUSE {
            let is_old = to.knows_format();
            return Err(if is_old { NotExecuted::NotUpgraded } else { NotExecuted::Unavailable });
        }
        sleep(UPGRADE_PAUSE).await;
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
    group: Serving,
) -> Result<u32, Box<NotExecuted>> {
    let decoded = match prepared.encode::<A>(&command, group.format.values()) {
        Err(_) if group.may_lag => prepared.encode::<A>(&command, Format::NEWEST),
        decoded => decoded,
    };
    if let Err(error) = decoded.map_err(NotExecuted::Encode)? {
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

/// Returns the outcome of a command that was encoded in this format, or the index at which it has panicked.
#[inline]
fn decode<A: App>(
    to: &dyn Destination,
    format: Format,
    response: &[u8],
) -> Result<Outcome<A>, Index> {
    let decode = || match to.shapes() {
        Some(shapes) => shapes.response::<A>(format, response),
        None => Response::decode::<A>(format, response),
    };
    Ok(match KeyRefusal::in_response(response) {
        Some(KeyRefusal::Reused) => Err(NotExecuted::KeyReused.into()),
        Some(_) => Err(NotExecuted::KeysFull.into()),
        None => match decode() {
            Ok(Response::Executed(response)) => Ok(response),
            Ok(Response::Rejected(reason)) => Err(NotExecuted::Rejected(reason).into()),
            Ok(Response::Panicked(index)) => return Err(index),
            Err(error) => Err(ExecuteError::Executed(error)),
        },
    })
}
