//! Shares the [`Chain`] of one list or stream among the tasks of its calls.

use std::sync::Arc;

use kontiki_driver::sessions::client::{Chain, CommandId, Sequence, Turn};

use super::failure::Unanswered;
use crate::error::NotExecuted;
use crate::sync::watch;

/// Adds calls to a chain.
pub(crate) struct Sender {
    chain: Arc<watch::Sender<Chain>>,
    sequence: Sequence,
    calls: u64,
}

/// The place of one call in its chain. Dropping it before its [end](Self::end) breaks the chain.
pub(super) struct Place {
    chain: Arc<watch::Sender<Chain>>,
    pub(super) sequence: Sequence,
    position: u64,
    has_ended: bool,
}

impl Sender {
    pub(crate) fn new(sequence: Sequence) -> Self {
        Self { chain: Arc::default(), sequence, calls: 0 }
    }

    pub(super) fn next_place(&mut self) -> Place {
        let position = self.calls;
        self.calls += 1;
        Place {
            chain: Arc::clone(&self.chain),
            sequence: self.sequence,
            position,
            has_ended: false,
        }
    }
}

impl Place {
    /// Waits until the call may make an attempt. Returns `None` if the chain is broken.
    pub(super) async fn turn(&self) -> Option<Turn> {
        let chain = self.until(|chain| chain.turn_of(self.position).is_some()).await;
        chain.turn_of(self.position).filter(|_| !chain.is_broken())
    }

    pub(super) fn on_left(&self, turn: Turn, last: CommandId) {
        self.chain.send_modify(|chain| chain.on_left(self.position, turn, last));
    }

    pub(super) fn on_failed(&self, turn: Turn) {
        self.chain.send_modify(|chain| chain.on_failed(turn));
    }

    /// Returns the failure of the commands after a break. Only an unknown outcome breaks a list, and its
    /// usual cause is the deadline, which all of its commands share.
    pub(super) fn interruption(&self) -> Unanswered {
        match self.sequence {
            Sequence::Stream => Unanswered::refused(NotExecuted::Interrupted),
            _ => Unanswered::Waiting,
        }
    }

    /// Waits until all earlier calls have ended, and ends this one.
    pub(super) async fn end<'a>(mut self, mut failures: impl Iterator<Item = &'a Unanswered>) {
        let is_intact = !failures.any(|failure| self.sequence.is_broken_by(failure));
        self.until(|chain| chain.is_oldest(self.position)).await;
        if is_intact {
            self.chain.send_modify(Chain::on_ended);
            self.has_ended = true;
        }
    }

    /// Waits until the chain satisfies `holds`, or is broken.
    async fn until(&self, holds: impl Fn(&Chain) -> bool) -> Chain {
        let mut chain = self.chain.subscribe();
        chain
            .wait_for(|chain| chain.is_broken() || holds(chain))
            .await
            .expect("this place has the sender")
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if !self.has_ended {
            self.chain.send_modify(Chain::on_broken);
        }
    }
}
