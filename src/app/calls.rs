//! Executes the commands of an [`App`], in the same way for a node, a remote and a caller: checks and encodes
//! them, and decodes their responses.

mod feed;

use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use kontiki_driver::protocol::{Format, KeyRefusal, Prepared, Response, is_valid_key};
use kontiki_driver::{App, Rejected};
use kontiki_platform::Boxed;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep};

use super::service::Serving;
use crate::error::{ExecuteError, NotExecuted};
use crate::handle::sessions::{Execution, Sender};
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

    /// Returns when a call that begins now ends at the latest.
    fn deadline(&self) -> Instant;

    /// Returns the facts that a command needs, if it may leave at once. They may lack format 4 in error.
    fn known(&self) -> Option<Serving>;

    /// Waits until those facts are certain.
    fn learn(&self, deadline: Instant) -> Boxed<'_, Result<Serving, NotExecuted>>;

    /// Returns true if the group may have a later format, and refuses what it cannot read.
    fn may_lag(&self) -> bool;

    /// Returns the check that the group has this version, and can read the command. `None` if it has passed.
    fn check<'a>(
        &'a self,
        needed: u32,
        command: &'a Prepared,
        group: Serving,
        deadline: Instant,
    ) -> Option<Checking<'a>>;

    /// Decides whether a new key has room. Returns `None` if another process proposes the command.
    fn admits_key(&self, _deadline: Instant) -> Option<Boxed<'_, bool>> {
        None
    }

    /// Makes the rejection of the command that has panicked at this index final, and returns its error.
    fn reject(&self, index: Index, deadline: Instant) -> Boxed<'_, ExecuteError>;
}

/// The state of one call. It is small, because the task of each caller is seldom in the CPU's cache.
enum Progress<'a, F> {
    /// The command must wait for its checks.
    Held(Pin<Box<F>>),
    Sent(Execution<'a>, Format),
}

/// Executes one command, with a key if there is one.
#[inline]
pub(crate) fn execute<'a, A: App>(
    to: &'a dyn Destination,
    key: Option<Key<'a>>,
    command: A::Command,
) -> impl Future<Output = Outcome<A>> + use<'a, A> {
    let deadline = to.deadline();
    let checked = if key.is_none() { prepare_at_once::<A>(to, &command, deadline) } else { None };
    let mut progress = match checked {
        Some((execution, format)) => Progress::Sent(execution, format),
        None => Progress::Held(Box::pin(prepare::<A>(to, key, command, deadline))),
    };
    async move {
        let panicked = loop {
            match &mut progress {
                Progress::Held(preparing) => {
                    // A check may fail at once, and a loop of retries must let other tasks run.
                    consume_budget().await;
                    let (execution, format) = preparing.await?;
                    progress = Progress::Sent(execution, format);
                }
                Progress::Sent(execution, format) => match decode::<A>(*format, execution.await) {
                    Ok(outcome) => return outcome,
                    Err(index) => break index,
                },
            }
        };
        Err(to.reject(panicked, deadline).await)
    }
}

/// Encodes and checks a command, unless it must wait or fails.
#[inline]
fn prepare_at_once<'a, A: App>(
    to: &'a dyn Destination,
    command: &A::Command,
    deadline: Instant,
) -> Option<(Execution<'a>, Format)> {
    let group = to.known()?;
    let mut prepared = Prepared::default();
    prepared.encode::<A>(command, group.format.values()).ok()?.ok()?;
    let is_checked = to.check(A::version_of(command), &prepared, group, deadline).is_none();
    is_checked.then(|| begin(to, &mut prepared, group, deadline))
}

async fn prepare<'a, A: App>(
    to: &'a dyn Destination,
    key: Option<Key<'_>>,
    command: A::Command,
    deadline: Instant,
) -> Result<(Execution<'a>, Format), NotExecuted> {
    let group = match (key, to.known()) {
        (Some(key), _) if !is_valid_key(key.name) => return Err(NotExecuted::InvalidKey),
        (Some(_), _) => wait_for_keys(to, deadline).await?,
        (None, Some(group)) => group,
        (None, None) => to.learn(deadline).await?,
    };
    let mut prepared = Prepared::default();
    let needed = encode::<A>(to, key, command, &mut prepared, group.format.values())
        .map_err(|reason| *reason)?;
    if let Some(checking) = to.check(needed, &prepared, group, deadline) {
        checking.await?;
    }
    if let Some(verdict) = key.and_then(|_| to.admits_key(deadline)) {
        prepared.admit_key(verdict.await);
    }
    Ok(begin(to, &mut prepared, group, deadline))
}

#[inline]
fn begin<'a>(
    to: &'a dyn Destination,
    command: &mut Prepared,
    Serving { format, .. }: Serving,
    deadline: Instant,
) -> (Execution<'a>, Format) {
    (to.sender().execute(mem::take(command.encoded()), format, deadline), format.values())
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
            return Err(NotExecuted::NotUpgraded);
        }
        sleep(UPGRADE_PAUSE).await;
    }
}

/// Encodes a command, and returns the version that it needs. The error is boxed, so that success is quick
/// to pass on.
#[inline]
fn encode<A: App>(
    to: &dyn Destination,
    key: Option<Key<'_>>,
    command: A::Command,
    prepared: &mut Prepared,
    format: Format,
) -> Result<u32, Box<NotExecuted>> {
    let decoded = match prepared.encode::<A>(&command, format) {
        Err(_) if to.may_lag() => prepared.encode::<A>(&command, Format::NEWEST),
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
    format: Format,
    response: Result<Bytes, ExecuteError>,
) -> Result<Outcome<A>, Index> {
    let decode = |response: Bytes| match KeyRefusal::in_response(&response) {
        Some(KeyRefusal::Reused) => Err(NotExecuted::KeyReused.into()),
        Some(_) => Err(NotExecuted::KeysFull.into()),
        None => Response::decode::<A>(format, &response).map_err(ExecuteError::Executed),
    };
    Ok(match response.and_then(decode) {
        Ok(Response::Executed(response)) => Ok(response),
        Ok(Response::Rejected(reason)) => Err(NotExecuted::Rejected(reason).into()),
        Ok(Response::Panicked(index)) => return Err(index),
        Err(error) => Err(error),
    })
}
