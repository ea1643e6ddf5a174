//! The access of an outbox's relay to the group's [record of deliveries](kontiki_driver::protocol::Relays).

use kontiki_core::{Index, Term};
use kontiki_driver::App;
use kontiki_driver::protocol::{Announcement, Control, Relays};

use super::Node;
use crate::engine::reads::Consistency;
use crate::error::{ExecuteError, ReadError};

/// The record of one consumer at a read.
#[derive(Clone, Copy)]
pub(crate) struct Delivery<'a> {
    /// The record of all consumers.
    pub(crate) relays: &'a Relays,
    /// The index of the state that was read.
    pub(crate) index: Index,
    /// True if the log says that this node delivers to the consumer in this term.
    pub(crate) is_announced: bool,
    /// True if the consumer may have got a wrong event.
    pub(crate) is_doubted: bool,
}

impl<A: App> Node<A> {
    pub(crate) async fn read_for_consumer<T>(
        &self,
        consistency: Consistency,
        consumer: &str,
        term: Term,
        mut read: impl FnMut(&A, Delivery<'_>) -> T,
    ) -> Result<T, ReadError> {
        let consumer = Relays::consumer(consumer);
        let node = self.service.id.get();
        let reading = self.service.read_with(consistency, |replica| {
            let delivery = Delivery {
                relays: replica.relays(),
                index: replica.applied(),
                is_announced: replica.relays().has_announced(node, consumer, term),
                is_doubted: replica.relays().is_doubted(consumer),
            };
            read(replica.state().typed(), delivery)
        });
        reading.await
    }

    /// Records that this node delivers to a consumer, which has no event from before the state at this index.
    pub(crate) async fn announce_consumer(
        &self,
        consumer: &str,
        rebuilt_at: Index,
    ) -> Result<(), ExecuteError> {
        let service = &self.service;
        let consumer = Relays::consumer(consumer);
        let entry = Control::Relay(Announcement {
            node: service.id.get(),
            consumer,
            rebuilt_at: rebuilt_at.0,
            origin: service.link.origin.get().copied().unwrap_or(0),
            random: kontiki_platform::random(),
        });
        service.propose(&entry, service.link.deadline()).await.map(drop)
    }
}
