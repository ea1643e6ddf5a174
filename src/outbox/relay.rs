//! Delivers an [`Outbox`] from the leader to a [`Consumer`]. It uses only the public API of a node.
//!
//! The consumer stores its position with its data, so the relay has no state of its own. It asks
//! for the position before it reads the outbox linearizably, so a position that the outbox does
//! not know is never merely newer than the read. It acknowledges only a position that the consumer
//! has reported.

use std::convert::Infallible;
use std::time::Duration;

use kontiki_driver::App;
use tokio::time::{sleep, timeout};

use super::{Gap, Outbox, Page, Position};
use crate::app::Node;
use crate::error::StopReason;
use crate::status::FencingToken;

/// The pause after a failure. It doubles until a delivery succeeds.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The interval at which an idle relay checks that the consumer still has its data.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The failure of a call of a [`Consumer`]. The relay logs it, and resumes after a pause.
pub type ConsumerError = Box<dyn std::error::Error + Send + Sync>;

/// The system that receives the events of an [`Outbox`] in the state `A`.
///
/// A consumer stores two values with its data: its position, and the highest token that it has seen. Each
/// async method must be one durable transaction, and **must fail if its token is below the stored
/// one**. The relay sets no timeout, so give each call your own.
pub trait Consumer<A: App>: Send + Sync {
    /// The most events in one call of [`receive`](Self::receive). 1,000 by default.
    const PAGE_EVENTS: usize = 1000;

    /// An event of the outbox.
    type Event: Clone + Send;
    /// The part of the state from which the consumer is rebuilt.
    type Contents: Send;

    /// Returns the outbox in the state.
    fn outbox(state: &A) -> &Outbox<Self::Event>;

    /// Returns the command whose `apply` calls [`Outbox::acknowledge`] with this position.
    fn acknowledgement(position: Position) -> A::Command;

    /// Copies the data for [`rebuild`](Self::rebuild). Commands wait meanwhile.
    fn contents(state: &A) -> Self::Contents;

    /// Stores the token, and returns the stored position. Returns `None` if the consumer is new, or
    /// has lost its data.
    fn resume(
        &self,
        token: FencingToken,
    ) -> impl Future<Output = Result<Option<Position>, ConsumerError>> + Send;

    /// Stores the events, and the position [`Page::last`]. Fails unless the stored position is
    /// [`Page::after`], because a call that has timed out may still arrive.
    fn receive(
        &self,
        token: FencingToken,
        page: Page<Self::Event>,
    ) -> impl Future<Output = Result<(), ConsumerError>> + Send;

    /// Replaces all data by `contents`, and stores the position. Both come from one read of the state.
    fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        contents: Self::Contents,
    ) -> impl Future<Output = Result<(), ConsumerError>> + Send;

    /// Takes back the events after `to`, which a restore has undone, and stores the position of the
    /// last remaining event. A consumer that cannot do that changes nothing, and is then rebuilt.
    /// The default implementation changes nothing.
    fn rewind(
        &self,
        token: FencingToken,
        to: Position,
    ) -> impl Future<Output = Result<(), ConsumerError>> + Send {
        let _ = (token, to);
        async { Ok(()) }
    }
}

/// Delivers the outbox whenever this node leads. Spawn this on every node.
///
/// After a failure, the relay logs a warning, and resumes within five seconds. While it is idle, it
/// asks the consumer for its position every ten seconds, which wakes no group of a host.
///
/// The future keeps the node running. It ends with the reason when the node stops.
pub async fn relay<A: App, C: Consumer<A>>(node: Node<A>, consumer: C) -> StopReason {
    node.while_leader(|token| Relay { node: &node, consumer: &consumer, token }.run()).await
}

/// The relay of one term.
struct Relay<'a, A, C> {
    node: &'a Node<A>,
    consumer: &'a C,
    token: FencingToken,
}

impl<A: App, C: Consumer<A>> Relay<'_, A, C> {
    async fn run(self) {
        let mut pause = PAUSE_MIN;
        loop {
            let Err(error) = self.deliver(&mut pause).await;
            tracing::warn!(%error, token = self.token.0, ?pause, "cannot deliver the outbox");
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Delivers events until a call fails.
    async fn deliver(&self, pause: &mut Duration) -> Result<Infallible, ConsumerError> {
        let mut seen = self.consumer.resume(self.token).await?;
        loop {
            let Some(position) = seen else {
                seen = Some(self.rebuild(None).await?);
                continue;
            };
            let count_max = C::PAGE_EVENTS.max(1);
            seen = match self.node.read(|state| C::outbox(state).page(position, count_max)).await? {
                Ok(page) => {
                    let stored = self.send(page).await?;
                    let is_idle = self.acknowledge(stored).await?;
                    *pause = PAUSE_MIN;
                    if is_idle { self.wait(stored).await? } else { Some(stored) }
                }
                Err(Gap::Undone(to)) => Some(self.rewind(position, to).await?),
                Err(Gap::Missing) => Some(self.rebuild(seen).await?),
            };
        }
    }

    /// Sends a page unless it is empty. Returns the consumer's position.
    async fn send(&self, page: Page<C::Event>) -> Result<Position, ConsumerError> {
        let last = page.last();
        if page.events.is_empty() {
            return Ok(last);
        }
        self.consumer.receive(self.token, page).await?;
        self.confirm(last).await
    }

    async fn rewind(&self, seen: Position, to: Position) -> Result<Position, ConsumerError> {
        self.consumer.rewind(self.token, to).await?;
        match self.consumer.resume(self.token).await? {
            Some(position) if position < seen => {
                tracing::warn!(?seen, ?position, "rewound the consumer of the outbox");
                Ok(position)
            }
            position => self.rebuild(position).await,
        }
    }

    async fn rebuild(&self, seen: Option<Position>) -> Result<Position, ConsumerError> {
        let read = |state: &A| (C::outbox(state).last(), C::contents(state));
        let (position, contents) = self.node.read(read).await?;
        tracing::info!(?seen, ?position, "rebuilding the consumer of the outbox");
        self.consumer.rebuild(self.token, position, contents).await?;
        self.confirm(position).await
    }

    /// Fails unless the consumer has stored this position.
    async fn confirm(&self, expected: Position) -> Result<Position, ConsumerError> {
        match self.consumer.resume(self.token).await? {
            Some(position) if position == expected => Ok(position),
            other => Err(format!(
                "the consumer reports the position {other:?} after it was given {expected:?}; store \
                 the position in the same transaction as the data"
            )
            .into()),
        }
    }

    /// Removes the events up to `stored`, if there are any. Returns whether no event follows.
    async fn acknowledge(&self, stored: Position) -> Result<bool, ConsumerError> {
        let look = |state: &A| {
            let outbox = C::outbox(state);
            (outbox.count_up_to(stored).is_some_and(|count| count > 0), outbox.last() == stored)
        };
        if let (false, is_idle) = self.node.read(look).await? {
            return Ok(is_idle);
        }
        self.node.execute(C::acknowledgement(stored)).await?;
        match self.node.read(look).await? {
            (false, is_idle) => Ok(is_idle),
            (true, _) => Err("the acknowledgement has removed no event; let `apply` call \
                              Outbox::acknowledge, also while the outbox is full"
                .into()),
        }
    }

    /// Waits until the outbox or the consumer has left this position. Returns that of the consumer.
    async fn wait(&self, stored: Position) -> Result<Option<Position>, ConsumerError> {
        let mut changes = self.node.changes();
        loop {
            let event = async {
                while changes.next(|state| C::outbox(state).last() == stored).await? {}
                Ok::<_, ConsumerError>(Some(stored))
            };
            if let Ok(result) = timeout(PROBE_INTERVAL, event).await {
                return result;
            }
            let seen = self.consumer.resume(self.token).await?;
            if seen != Some(stored) {
                return Ok(seen);
            }
        }
    }
}
