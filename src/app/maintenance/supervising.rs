//! Performs the effects of the replica's supervisor, which decides about reports, panics, skips and repairs.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::Poll;

use futures_util::future::join_all;
use kontiki_core::NodeId;
use kontiki_driver::protocol::{
    Duty, Effect, EffectResult, Pause, Replica, Supervisor, Surroundings,
};
use kontiki_platform::Boxed;
use tokio::time::sleep;

use crate::app::service::Service;

impl Service {
    /// Performs the effects of all duties beside each other, until the future is dropped.
    pub(super) async fn supervise(&self) {
        self.supervision.change(Supervisor::on_effects_dropped);
        let mut running: BTreeMap<Duty, Boxed<'_, EffectResult>> = BTreeMap::new();
        let mut facts = self.facts.subscribe();
        loop {
            facts.mark_unchanged();
            let around = self.surroundings();
            self.supervision.change(|supervisor| {
                for duty in Duty::ALL {
                    if let Some(effect) = supervisor.next_effect(duty, &around) {
                        running.insert(duty, Box::pin(self.perform(effect)));
                    }
                }
            });
            let (duty, outcome) = tokio::select! {
                biased;
                ended = first_outcome(&mut running) => ended,
                _ = facts.changed() => continue,
            };
            running.remove(&duty);
            let around = self.surroundings();
            self.supervision.change(|supervisor| supervisor.on_outcome(duty, outcome, &around));
            self.host.overview_changed.notify_one();
        }
    }

    async fn perform(&self, effect: Effect) -> EffectResult {
        match effect {
            Effect::Serve => self.publish().await,
            Effect::Propose(entries) => {
                let deadline = self.link.deadline();
                let proposing =
                    entries.into_iter().map(|entry| self.session.propose(entry, deadline));
                if join_all(proposing).await.iter().any(Result::is_err) {
                    return EffectResult::Failed;
                }
            }
            Effect::Check => {
                if self.check(false).await.is_err() {
                    return EffectResult::Failed;
                }
            }
            Effect::Confirm { command, entry } => return self.confirm(command, entry).await,
            Effect::Poll(commands) => {
                return EffectResult::Polled(self.poll_members(commands).await);
            }
            Effect::StepDown(reason) => {
                tracing::error!(%reason, "this node has diverged, and does not serve");
                if self.link.fencing_token().is_some() {
                    // Ignore the error: a diverged leader still orders the commands of the others.
                    let _ = self.link.transfer_leadership(None).await;
                }
            }
            Effect::Fetch => return Box::pin(self.fetch_from_any()).await,
            Effect::KeepState => {
                if let Ok(true) = self.blocking(|view| view.change(Replica::keep_state)).await {
                    tracing::warn!(
                        "the member that overruled this node has diverged; keeping the state"
                    );
                }
            }
            Effect::Pause(pause) => self.pause(pause).await,
        }
        EffectResult::Done
    }

    async fn pause(&self, pause: Pause) {
        if let Pause::Vote { index, member } = pause
            && let Some(member) = NodeId::new(member)
        {
            let member = self.deployment.process_of(member).display();
            tracing::warn!(%index, %member, "a skipped command waits for a member, which may have executed it");
        }
        let digest_time = self.facts.borrow().overview.digest_time;
        sleep(pause.length(self.link.call_timeout, digest_time)).await;
    }

    fn surroundings(&self) -> Surroundings {
        Surroundings {
            roster: self.roster(),
            version: self.version(),
            entry_bytes_max: self.link.entry_bytes_max,
        }
    }
}

/// Waits until one of the effects ends.
async fn first_outcome(
    running: &mut BTreeMap<Duty, Boxed<'_, EffectResult>>,
) -> (Duty, EffectResult) {
    poll_fn(|context| {
        for (duty, effect) in running.iter_mut() {
            if let Poll::Ready(outcome) = effect.as_mut().poll(context) {
                return Poll::Ready((*duty, outcome));
            }
        }
        Poll::Pending
    })
    .await
}
