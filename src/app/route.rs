//! Output commit: proposes the entries of a replica, and withholds their responses while a poison
//! command is undecided. The replica's own callers and those of other processes share this route.
//!
//! **A response leaves only once the group has decided every earlier panic as this replica did.** Another
//! member may have executed such a command, and its state then replaces the one that gave the response. So a
//! caller that is told of a panic knows that the rejection is final.

use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::{Arc, Weak};

use kontiki_driver::protocol::{FormatNumber, Response, Standing};
use kontiki_driver::sessions::queue::{Proposal, Terms};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_platform::Boxed;
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;

use super::service::{Facts, Service};
use crate::engine::link::Link;
use crate::error::NotExecuted;
use crate::handle::sessions::{Replies, Route, Unanswered};

pub(super) struct ReplicaRoute {
    pub(super) link: Link<Answer>,
    pub(super) service: Weak<Service>,
}

/// The validity of responses that a replica has computed while it was in doubt.
#[derive(Clone, Copy)]
enum Verdict {
    Valid,
    /// A retry may get the responses of the group.
    Retry,
    /// The replica has diverged, and may stay so.
    Invalid,
}

impl Route for ReplicaRoute {
    fn propose(&self, proposal: Proposal, deadline: Instant) -> Boxed<'_, Replies> {
        Box::pin(async move {
            let Some(service) = self.service.upgrade() else {
                return Replies::refusing(&proposal, NotExecuted::Stopped);
            };
            let host = &service.host;
            let is_relayed = proposal.is_relayed;
            let last = service.arrivals.wait_for_turn(&proposal).await;
            // The state can be replaced between two entries of one proposal.
            let discarded = host.discarded_states.load(Relaxed);
            let noting = async { last.map(|last| service.arrivals.on_proposed(last)) };
            let proposing = Route::propose(&self.link, proposal, deadline);
            let (mut replies, _) = tokio::join!(biased; proposing, noting);
            let results = &mut replies.results;
            if (host.is_in_doubt.load(Acquire) || host.discarded_states.load(Relaxed) != discarded)
                && results.iter().any(|result| response_in(result).is_some())
            {
                Box::pin(service.confirm(results, discarded, deadline)).await;
            }
            if is_relayed && matches!(service.facts.borrow().serving(), Some(Err(_))) {
                // This replica has diverged, so the sender should retry on another one.
                for result in results.iter_mut().filter(|result| result.is_ok()) {
                    *result = Err(Unanswered::Unknown);
                }
            }
            replies
        })
    }

    fn terms(&self) -> Terms {
        let format = self.service.upgrade().map(|service| service.facts.borrow().format);
        Terms { can_close: format >= Some(FormatNumber::FIVE), ..self.link.terms() }
    }

    fn explain(&self, reason: Option<NotExecuted>) -> NotExecuted {
        Route::explain(&self.link, reason)
    }
}

impl Service {
    /// Waits for the decisions on which the responses depend, and withdraws the responses unless they hold.
    async fn confirm(
        self: &Arc<Self>,
        results: &mut [Result<Answer, Unanswered>],
        discarded: u64,
        deadline: Instant,
    ) {
        let responses = results.iter().filter_map(response_in);
        let mut panics = Vec::from_iter(responses.filter_map(Response::panicked_at));
        panics.sort_unstable();
        if !panics.is_empty() {
            // Other responses wait for the decision too, so it must outlive these callers.
            let service = Arc::clone(self);
            let deciding = async move {
                service.publish().await;
                service.conclude(service.poll_members(&panics).await).await;
            };
            self.session.sender.home.spawn(deciding.in_current_span());
        }
        let verdict = tokio::select! {
            biased;
            verdict = self.verdict(discarded) => verdict,
            _ = self.link.stopped() => Verdict::Retry,
            () = sleep_until(deadline) => Verdict::Retry,
        };
        for result in results.iter_mut().filter(|result| response_in(result).is_some()) {
            match (verdict, result) {
                (Verdict::Valid, _) => {}
                (Verdict::Invalid, Ok(answer)) => answer.outcome = Outcome::Forgotten,
                (Verdict::Invalid | Verdict::Retry, result) => *result = Err(Unanswered::Unknown),
            }
        }
    }

    /// Waits until the group has decided on all panics so far.
    async fn verdict(&self, discarded: u64) -> Verdict {
        self.publish().await;
        let last = self.facts.borrow().overview.undecided.last().copied().unwrap_or_default();
        let judge = |facts: &Facts| match &facts.overview.standing {
            Standing::Diverged(_) => Some(Verdict::Invalid),
            _ if self.host.discarded_states.load(Relaxed) != discarded => Some(Verdict::Retry),
            Standing::Sound | Standing::Disputed(_) => {
                let first = facts.overview.undecided.first();
                first.is_none_or(|first| *first > last).then_some(Verdict::Valid)
            }
        };
        self.until(judge).await
    }
}

fn response_in(result: &Result<Answer, Unanswered>) -> Option<&[u8]> {
    match result {
        Ok(Answer { outcome: Outcome::Executed(response), .. }) => Some(response),
        _ => None,
    }
}
