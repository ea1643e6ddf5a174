//! Delivers an [`Outbox`] from the leader to a [`Consumer`].
//!
//! The consumer stores its position with its data, so the relay has no state of its own. It reads the outbox
//! linearizably before it begins, so a position that the outbox does not know is never merely newer than the read.
//! All later reads are local, because applied events are committed.
//!
//! ```text
//!   approve ──▶ resume ──▶ rewind or rebuild, if needed ──▶ send pages, and beside that acknowledge them
//!      ▲                                                                     │
//!      └────────────────────────── a failure, a gap or a doubt ──────────────┘
//! ```
//! The relay acknowledges only a position that the consumer has reported. Its calls of the consumer never overlap.

use std::any::Any;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Index, Term};
use kontiki_driver::App;
use kontiki_driver::protocol::Relays;
use tokio::sync::{Mutex, Notify};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::gauge::measure;
use super::{Consumer, ConsumerError, Gap, Position, Review};
use crate::app::Node;
use crate::app::announcing::Delivery;
use crate::engine::reads::Consistency;
use crate::engine::relays::RelayMeter;
use crate::error::{ReadError, StopReason};
use crate::status::FencingToken;

/// The pause after a failure. It doubles until a delivery succeeds.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The pause between two rebuilds. It doubles until the consumer has caught up.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_MAX: Duration = Duration::from_secs(60);
/// The interval at which an idle relay checks that the consumer still has its data.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const LOCAL: Consistency = Consistency::Stale { at_least: Index::ZERO };
const OVERTAKEN: &str = "the outbox has dropped events that the consumer needs after its rebuild; raise the \
                         capacity of the outbox, or speed up the consumer";

/// Delivers the outbox whenever this node leads. Spawn this on every node, once for each outbox: a second relay
/// with the same outbox or the same [name](Consumer::name) delivers nothing, and logs an error.
///
/// After a failure, the relay logs a warning, and resumes within five seconds. While it is idle, it
/// asks the consumer for its position every ten seconds, which wakes no group of a host.
///
/// The future keeps the node running. It ends with the reason when the node stops.
pub fn relay<A: App, C: Consumer<A>>(
    node: Node<A>,
    consumer: C,
) -> impl Future<Output = StopReason> {
    // The order of the calls decides which relay is the second, and not that in which their tasks run.
    let locate = |state: &dyn Any| Some(ptr::from_ref(C::outbox(state.downcast_ref()?)).addr());
    let meter =
        Arc::new(RelayMeter { consumer: consumer.name(), locate, figures: Default::default() });
    node.link().metrics.relays.add(&meter);
    async move {
        let lead = |token| Relay { node: &node, consumer: &consumer, meter: &meter, token }.run();
        tokio::select! {
            biased;
            reason = node.while_leader(lead) => reason,
            never = measure(&node, C::outbox, &meter) => match never {},
        }
    }
}

/// The relay of one term.
struct Relay<'a, A, C> {
    node: &'a Node<A>,
    consumer: &'a C,
    meter: &'a Arc<RelayMeter>,
    token: FencingToken,
}

/// The waits before the next attempt after a failure, and before the next rebuild.
struct Backoff {
    pause: Duration,
    rest: Duration,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the relay of `{0}` has the same outbox or the same name; give each consumer an outbox of its own"
)]
struct SecondRelay(String);

impl<A: App, C: Consumer<A>> Relay<'_, A, C> {
    async fn run(self) {
        let mut backoff = Backoff { pause: PAUSE_MIN, rest: Duration::ZERO };
        loop {
            match self.deliver(&mut backoff).await {
                Ok(()) if backoff.rest.is_zero() => {}
                Ok(()) => self.wait_after(OVERTAKEN.into(), backoff.rest).await,
                Err(error) => {
                    self.wait_after(error, backoff.pause).await;
                    backoff.pause = (2 * backoff.pause).min(PAUSE_MAX);
                }
            }
        }
    }

    async fn wait_after(&self, error: ConsumerError, pause: Duration) {
        self.meter.figures.lock().failures += 1;
        let consumer = &self.meter.consumer;
        if error.is::<SecondRelay>() {
            tracing::error!(consumer, %error, "refusing a second relay");
        } else {
            tracing::warn!(consumer, %error, token = self.token.0, ?pause, "cannot deliver the outbox");
        }
        sleep(pause).await;
    }

    /// Delivers events until the consumer must be reviewed again.
    async fn deliver(&self, backoff: &mut Backoff) -> Result<(), ConsumerError> {
        let Some(review) = self.review().await? else {
            self.node.announce_consumer(&self.meter.consumer, Index::ZERO).await?;
            backoff.rest = Duration::ZERO;
            return Ok(());
        };
        self.consumer.approve(&review).await?;
        let seen = self.consumer.resume(self.token).await?;
        let continued = match seen.filter(|_| !review.is_doubted) {
            None => None,
            Some(position) => match review.reason(position) {
                None => Some(position),
                Some(Gap::Undone(to)) => self.rewind(position, to, &review).await?,
                Some(_) => None,
            },
        };
        let position = match continued {
            Some(position) => position,
            None => {
                let position =
                    self.rebuild(seen, seen.and_then(|seen| review.reason(seen))).await?;
                backoff.rest = (2 * backoff.rest).clamp(REST_MIN, REST_MAX);
                position
            }
        };
        drop(review);
        let stored = Mutex::new(position);
        let has_sent = Notify::new();
        let acknowledging = async {
            let result = self.acknowledge_pages(position, &stored, &has_sent).await;
            drop(stored.lock().await); // Lets a call of the consumer end.
            result
        };
        tokio::select! {
            biased;
            result = acknowledging => result,
            result = self.send_pages(&stored, &has_sent, backoff) => result,
        }
    }

    /// Returns `None` until the log says that this node delivers to the consumer.
    async fn review(&self) -> Result<Option<Review>, ConsumerError> {
        let all = self.node.link().metrics.relays.running();
        let reading = self.read(Consistency::Linearizable, |state, delivery| {
            let own = (self.meter.locate)(state);
            let rivals = all.iter().filter(|relay| {
                relay.consumer == self.meter.consumer || (relay.locate)(state) == own
            });
            // The consumer that the group knows keeps its outbox, in whichever order this node has started them.
            let first = rivals
                .min_by_key(|relay| !delivery.relays.knows(Relays::consumer(&relay.consumer)));
            if let Some(first) = first.filter(|first| !Arc::ptr_eq(first, self.meter)) {
                return Err(SecondRelay(first.consumer.clone()));
            }
            Ok(delivery.is_announced.then(|| Review {
                group: delivery.relays.group(),
                positions: C::outbox(state).without_events(),
                is_doubted: delivery.is_doubted,
            }))
        });
        Ok(reading.await??)
    }

    /// Returns the new position, unless the consumer cannot go back far enough.
    async fn rewind(
        &self,
        seen: Position,
        to: Position,
        review: &Review,
    ) -> Result<Option<Position>, ConsumerError> {
        self.consumer.rewind(self.token, to).await?;
        let position = self.consumer.resume(self.token).await?;
        let rewound = position.filter(|position| review.reason(*position).is_none());
        if let Some(position) = rewound {
            tracing::warn!(?seen, ?position, "rewound the consumer of the outbox");
        }
        Ok(rewound)
    }

    async fn rebuild(
        &self,
        seen: Option<Position>,
        reason: Option<Gap>,
    ) -> Result<Position, ConsumerError> {
        let reading = self.read(Consistency::Linearizable, |state, delivery| {
            (
                C::outbox(state).last(),
                C::contents(state),
                delivery.is_doubted.then_some(delivery.index),
            )
        });
        let (position, contents, doubted_at) = reading.await?;
        let consumer = &self.meter.consumer;
        tracing::info!(
            consumer,
            ?seen,
            ?reason,
            ?position,
            "rebuilding the consumer of the outbox"
        );
        self.consumer.rebuild(self.token, position, contents).await?;
        self.meter.figures.lock().rebuilds += 1;
        self.confirm(position).await?;
        if let Some(index) = doubted_at {
            self.node.announce_consumer(consumer, index).await?;
        }
        Ok(position)
    }

    /// Sends each event as soon as it is applied, until there is a gap or a doubt.
    async fn send_pages(
        &self,
        stored: &Mutex<Position>,
        has_sent: &Notify,
        backoff: &mut Backoff,
    ) -> Result<(), ConsumerError> {
        let count_max = C::PAGE_EVENTS.max(1);
        let mut position = *stored.lock().await;
        let mut at_least = Index::ZERO;
        loop {
            let reading = self.read(Consistency::Stale { at_least }, |state, delivery| {
                let needs_review = delivery.is_doubted || !delivery.is_announced;
                (C::outbox(state).page(position, count_max), delivery.index, needs_review)
            });
            let (page, index, needs_review) = reading.await?;
            if needs_review {
                backoff.rest = Duration::ZERO;
                return Ok(());
            }
            let Ok(page) = page else { return Ok(()) };
            if page.events.len() < count_max {
                backoff.rest = Duration::ZERO;
                at_least = index.next();
            }
            if page.events.is_empty() {
                continue;
            }
            position = page.last();
            let mut stored = stored.lock().await;
            self.consumer.receive(self.token, page).await?;
            *stored = position;
            drop(stored);
            backoff.pause = PAUSE_MIN;
            has_sent.notify_one();
            yield_now().await;
        }
    }

    /// Removes the events that the consumer has stored, until an idle consumer has lost its position.
    async fn acknowledge_pages(
        &self,
        mut position: Position,
        stored: &Mutex<Position>,
        has_sent: &Notify,
    ) -> Result<(), ConsumerError> {
        loop {
            self.acknowledge(position).await?;
            while timeout(PROBE_INTERVAL, has_sent.notified()).await.is_err() {
                let stored = stored.lock().await;
                if self.consumer.resume(self.token).await? != Some(*stored) {
                    return Ok(());
                }
            }
            let stored = stored.lock().await;
            self.confirm(*stored).await?;
            position = *stored;
        }
    }

    /// Fails unless the consumer has stored this position.
    async fn confirm(&self, expected: Position) -> Result<(), ConsumerError> {
        match self.consumer.resume(self.token).await? {
            Some(position) if position == expected => Ok(()),
            other => Err(format!(
                "the consumer reports the position {other:?} after it was given {expected:?}; store \
                 the position in the same transaction as the data"
            )
            .into()),
        }
    }

    /// Removes the events up to `stored`, if there are any.
    async fn acknowledge(&self, stored: Position) -> Result<(), ConsumerError> {
        let is_kept = |state: &A, _: Delivery<'_>| {
            C::outbox(state).count_up_to(stored).is_some_and(|count| count > 0)
        };
        if self.read(LOCAL, is_kept).await? {
            self.node.execute(C::acknowledgement(stored)).await?;
            if self.read(LOCAL, is_kept).await? {
                return Err("the acknowledgement has removed no event; let `apply` call \
                            Outbox::acknowledge on the outbox of this consumer, also while it is full"
                    .into());
            }
        }
        Ok(())
    }

    async fn read<T>(
        &self,
        consistency: Consistency,
        read: impl FnMut(&A, Delivery<'_>) -> T,
    ) -> Result<T, ReadError> {
        self.node
            .read_for_consumer(consistency, &self.meter.consumer, Term(self.token.0), read)
            .await
    }
}

impl<A, C> Drop for Relay<'_, A, C> {
    /// Counts the panic of a consumer, after which `while_leader` starts the relay again.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.meter.figures.lock().failures += 1;
        }
    }
}
