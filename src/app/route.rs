//! Output commit: proposes the entries of a replica, and holds their responses until the gate of its supervisor
//! releases them. The replica's own callers and those of other processes share this route.

use std::sync::Weak;

use kontiki_driver::protocol::{Closed, Held, REPLY_TIME, Response, Supervisor};
use kontiki_driver::sessions::queue::{Proposal, Terms};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_platform::Boxed;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::service::Service;
use crate::engine::link::Link;
use crate::error::NotExecuted;
use crate::handle::sessions::{Replies, Route, Unanswered};

pub(super) struct ReplicaRoute {
    pub(super) link: Link<Answer>,
    pub(super) service: Weak<Service>,
}

impl Route for ReplicaRoute {
    fn propose(&self, proposal: Proposal, deadline: Instant) -> Boxed<'_, Replies> {
        Box::pin(async move {
            let Some(service) = self.service.upgrade() else {
                return Replies::refusing(&proposal, NotExecuted::Stopped);
            };
            let is_relayed = proposal.is_relayed;
            let last = service.arrivals.wait_for_turn(&proposal).await;
            let epoch = service.supervision.look(Supervisor::epoch);
            let noting = async { last.map(|last| service.arrivals.on_proposed(last)) };
            let proposing = Route::propose(&self.link, proposal, deadline);
            let (replies, _) = tokio::join!(biased; self.note_pauses(proposing), noting);
            let late = *self.link.applied_late.lock();
            let open =
                |supervisor: &Supervisor| supervisor.hold(replies, epoch, late).open(supervisor);
            let released = match service.supervision.look(open) {
                Ok(replies) => return replies,
                Err(closed) => Box::pin(service.wait_for_gate(closed.0, deadline)).await,
            };
            released.unwrap_or_else(|closed| {
                let (held, reason) = *closed;
                held.withdraw(|replies| withdraw(replies, &reason, is_relayed))
            })
        })
    }

    fn terms(&self) -> Terms {
        Terms { can_close: true, ..self.link.terms() }
    }

    fn explain(&self, reason: Option<NotExecuted>) -> NotExecuted {
        Route::explain(&self.link, reason)
    }
}

impl ReplicaRoute {
    /// Waits for the replies. If the process pauses meanwhile, its entries count as applied late: the news of their
    /// commit may have waited in a socket, beside a poll.
    async fn note_pauses(&self, mut proposing: Boxed<'_, Replies>) -> Replies {
        let step = REPLY_TIME / 2;
        let mut has_paused = false;
        loop {
            let due = Instant::now() + step;
            let replies = timeout_at(due, &mut proposing).await;
            has_paused |= Instant::now() > due + step;
            if let Ok(replies) = replies {
                if has_paused {
                    let last = replies.indexes.iter().copied().max().unwrap_or_default();
                    let mut late = self.link.applied_late.lock();
                    *late = last.max(*late);
                }
                return replies;
            }
        }
    }
}

impl Service {
    /// Waits until the gate releases the responses, or never will, or the time is up.
    async fn wait_for_gate(
        &self,
        mut held: Held<Replies>,
        deadline: Instant,
    ) -> Result<Replies, Box<(Held<Replies>, Closed)>> {
        let has_responses = held.inspect(|replies| responses_in(replies).next().is_some());
        let panicked =
            |replies: &Replies| responses_in(replies).filter_map(Response::panicked_at).max();
        if has_responses {
            let panicked = held.inspect(panicked).unwrap_or_default();
            self.supervision.change(|supervisor| {
                supervisor.on_caller_waits(panicked);
                supervisor.on_held(&held);
            });
            self.facts.send_modify(|_| {}); // Wakes the task that performs the effects.
        }
        let mut facts = self.facts.subscribe();
        loop {
            facts.mark_unchanged();
            let closed = match self.supervision.look(|supervisor| held.open(supervisor)) {
                Ok(replies) => return Ok(replies),
                Err(closed) => closed,
            };
            if !has_responses || matches!(closed.1, Closed::Diverged(_) | Closed::Discarded) {
                return Err(closed);
            }
            tokio::select! {
                biased;
                _ = self.link.stopped() => return Err(closed),
                () = sleep_until(deadline) => return Err(closed),
                _ = facts.changed() => held = closed.0,
            }
        }
    }
}

/// Removes the responses that the gate has not released. A retry may get those of the group.
fn withdraw(replies: &mut Replies, closed: &Closed, is_relayed: bool) {
    let has_diverged = matches!(closed, Closed::Diverged(_));
    for result in &mut replies.results {
        match result {
            // The sender should retry on another replica.
            Ok(_) if has_diverged && is_relayed => *result = Err(Unanswered::Unknown),
            Ok(Answer { outcome: outcome @ Outcome::Executed(_), .. }) if has_diverged => {
                *outcome = Outcome::Forgotten; // A retry here would be in vain.
            }
            Ok(Answer { outcome: Outcome::Executed(_), .. }) => *result = Err(Unanswered::Unknown),
            Ok(_) | Err(_) => {}
        }
    }
}

fn responses_in(replies: &Replies) -> impl Iterator<Item = &[u8]> {
    replies.results.iter().filter_map(|result| match result {
        Ok(Answer { outcome: Outcome::Executed(response), .. }) => Some(&response[..]),
        _ => None,
    })
}
