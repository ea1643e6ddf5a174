//! The contract between a relay and the system that receives its events.

use std::any::type_name;

use kontiki_driver::App;

use super::{Gap, Outbox, Page, Position};
use crate::status::FencingToken;

/// The failure of a call of a [`Consumer`]. The relay logs it, and resumes after a pause.
pub type ConsumerError = Box<dyn std::error::Error + Send + Sync>;

/// The system that receives the events of an [`Outbox`] in the state `A`.
///
/// A consumer stores two values with its data: its position, and the highest token that it has seen. Each
/// async method must be one durable transaction, and **must fail if its token is below the stored
/// one**. The relay sets no timeout, so give each call your own.
///
/// **A call may be dropped at any `await`**, and may overlap with a call of another node. So a transaction must lock
/// the stored values before it reads them, and must end if its future is dropped. `examples/postgres.rs` does both.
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

    /// Returns the name of this consumer in logs, in metrics and in the group's record of deliveries. The default is
    /// the name of the type. If you rename that type, return the former name.
    fn name(&self) -> String {
        type_name::<Self>().to_owned()
    }

    /// Decides whether the relay may proceed. The relay calls this before it passes its token for the first time, and
    /// before each rebuild or rewind, so a refusal changes nothing. The default implementation always approves.
    ///
    /// To protect your data, read the stored position, and fail if [`Review::reason`] has a reason that you do not
    /// accept, or if [`Review::group`] is not the group that you have stored.
    fn approve(&self, review: &Review) -> impl Future<Output = Result<(), ConsumerError>> + Send {
        let _ = review;
        async { Ok(()) }
    }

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

/// The facts from which a consumer [decides](Consumer::approve) whether a relay may proceed.
#[derive(Debug)]
pub struct Review {
    pub(super) group: u64,
    pub(super) positions: Outbox<()>,
    pub(super) is_doubted: bool,
}

impl Review {
    /// Returns the id of the group, a random number. All of its members have the same one, and each restore or recovery
    /// gets another.
    pub fn group(&self) -> u64 {
        self.group
    }

    /// Returns the reason why the relay would rewind or rebuild a consumer at this position, or `None` if it would
    /// continue from there.
    pub fn reason(&self, position: Position) -> Option<Gap> {
        self.positions.page(position, 0).err().or(self.is_doubted.then_some(Gap::Doubted))
    }
}
