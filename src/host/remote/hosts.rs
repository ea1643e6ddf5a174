//! Failover with hedged requests: takes the entries of a [`Remote`](super::Remote) to a replica,
//! through one host after the other.
//!
//! A *round* tries the reachable hosts in order, and passes an entry on if a host has no replica,
//! or one that cannot serve. If a host is late, the round keeps waiting for it, and another round
//! tries the other hosts. The first answer counts. The session in the group recognises the copies
//! of an entry, so a command is executed at most once.
//!
//! An entry is reported as not executed only if no copy of it may have been taken. Otherwise its
//! outcome is unknown.

use std::convert::identity;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kontiki_core::{Index, NodeId, ReplicaId};
use kontiki_driver::sessions::queue::{
    ApplyTimes, Failure, LIFETIME, NoAnswer, Proposal, Retry, Terms,
};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_driver::transfer::time_on_slow_link;
use kontiki_platform::Boxed;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::RemoteCaller;
use crate::app::relay::Attempt;
use crate::error::{NotExecuted, ReplicaDown};
use crate::handle::sessions::{Replies, Route, Unanswered};
use crate::host::cluster::NoReply;
use crate::host::messages::run::PackedRun;
use crate::host::messages::{Absence, Reply, Request};
use crate::status::GivenId;

/// The lifetime of the session of a caller that is no member, in call timeouts, and its least value. Such a
/// process may exit at any time without closing its session, but no retry comes after a call timeout.
const LIFETIME_TIMEOUTS: u32 = 8;
const LIFETIME_MIN: Duration = Duration::from_secs(60);

type Results = Vec<Result<Answer, Unanswered>>;

/// One attempt of a batch, on its way through the hosts.
struct Journey<'a> {
    caller: &'a RemoteCaller,
    proposal: Proposal,
    deadline: Instant,
    /// The hosts whose answers are awaited.
    asked: Mutex<Vec<NodeId>>,
    /// The times in the last reply.
    times: Mutex<ApplyTimes>,
}

/// The reasons why hosts have passed entries on.
#[derive(Default)]
struct Passes {
    /// Set if a replica may take them later, and has named no reason.
    has_replica: bool,
    /// The reason why a replica takes them only later.
    delay: Option<NotExecuted>,
    /// The reason why a replica cannot serve.
    unfit: Option<NotExecuted>,
}

impl Route for RemoteCaller {
    fn propose(&self, proposal: Proposal, deadline: Instant) -> Boxed<'_, Replies> {
        Box::pin(async move {
            let asked = Mutex::default();
            let times = Mutex::default();
            let journey = Journey { caller: self, proposal, deadline, asked, times };
            let results = journey.run().await;
            Replies { results, times: *journey.times.lock(), indexes: Vec::new() }
        })
    }

    fn terms(&self) -> Terms {
        let origin = &self.origin;
        let lifetime = origin
            .home
            .call_timeout
            .saturating_mul(LIFETIME_TIMEOUTS)
            .clamp(LIFETIME_MIN, LIFETIME);
        Terms {
            lifetime: origin.host().is_none().then_some(lifetime),
            can_close: !origin.has_stopped(),
            clock_ms: origin.host().map(|host| host.root().clock_ms()),
        }
    }

    fn explain(&self, reason: Option<NotExecuted>) -> NotExecuted {
        reason.unwrap_or_else(|| match &*self.last_result.lock() {
            _ if self.origin.has_stopped() => NotExecuted::Stopped,
            Ok(at) if at.elapsed() < 2 * self.origin.election_timeout => NotExecuted::Overloaded,
            Ok(_) => NotExecuted::Unavailable,
            Err(reason) => reason.clone(),
        })
    }
}

impl Journey<'_> {
    /// A host that is late may hang, or its group may just be slow. So its round is not cancelled.
    async fn run(&self) -> Results {
        let order = &self.caller.order;
        // A second copy on the wire would slow the first one down.
        let sending = time_on_slow_link(self.proposal.entries.iter().map(Bytes::len).sum());
        let mut hedge_delay = order.lock().first_hedge_delay();
        let mut rounds = FuturesUnordered::new();
        let mut is_unknown = false;
        loop {
            rounds.push(self.try_hosts());
            let next_at = Instant::now() + hedge_delay + sending;
            while let Ok(Some(mut results)) = timeout_at(next_at, rounds.next()).await {
                if rounds.is_empty() || results.iter().any(Result::is_ok) {
                    // Another round may have taken an entry that this one has not.
                    if is_unknown || !rounds.is_empty() {
                        let open = results
                            .iter_mut()
                            .filter(|result| !result.as_ref().is_ok_and(covers_copies));
                        open.for_each(|result| *result = Err(NoAnswer::Unknown.into()));
                    }
                    return results;
                }
                let mut failures = results.iter().filter_map(|result| result.as_ref().err());
                is_unknown |= failures.any(|failure| failure.retry() == Retry::Needed);
            }
            if let Some(&host) = self.asked.lock().last() {
                self.caller.on_late(host);
            }
            hedge_delay = order.lock().hedge_delay();
        }
    }

    /// Proposes the entries through one host after the other, until each has a result.
    async fn try_hosts(&self) -> Results {
        let Self { caller, proposal: Proposal { entries, .. }, .. } = self;
        let stopped = caller.origin.has_stopped().then_some(NoAnswer::Stopped);
        let at_once = |entry: &Bytes| {
            let too_large =
                (entry.len() > caller.origin.entry_bytes_max()).then_some(NoAnswer::TooLarge);
            too_large.or(stopped).map(|failure| Err(failure.into()))
        };
        let mut results: Vec<_> = entries.iter().map(at_once).collect();
        let mut passes = Passes::default();
        for host in caller.candidates().filter(|host| caller.origin.is_reachable(*host)) {
            let open = entries.iter().zip(&results).filter(|(_, result)| result.is_none());
            let open: Vec<_> = open.map(|(entry, _)| entry.clone()).collect();
            if open.is_empty() {
                break;
            }
            if self.asked.lock().contains(&host) {
                passes.has_replica = true;
                continue;
            }
            self.asked.lock().push(host);
            let attempts = self.propose_at(host, open).await;
            self.asked.lock().retain(|other| *other != host);
            for (result, attempt) in
                results.iter_mut().filter(|result| result.is_none()).zip(attempts)
            {
                *result = attempt.and_then(|attempt| self.result_of(host, attempt, &mut passes));
            }
        }
        if results.iter().any(|result| matches!(result, Some(Ok(_)))) {
            *caller.last_result.lock() = Ok(Instant::now());
        }
        if results.iter().any(Option::is_none) {
            let failure = Box::pin(self.failure_after(passes)).await;
            results.iter_mut().for_each(|result| _ = result.get_or_insert(Err(failure.clone())));
        }
        results.into_iter().flatten().collect()
    }

    /// Returns the result of an entry, or `None` if the next host should try it.
    fn result_of(
        &self,
        host: NodeId,
        attempt: Attempt,
        passes: &mut Passes,
    ) -> Option<Result<Answer, Unanswered>> {
        let RemoteCaller { ref origin, group, .. } = *self.caller;
        let refuse = |reason| Some(Err(Unanswered::refused(reason)));
        let on_host = |reason| format!("on host {host:#}, {reason}");
        match attempt {
            Attempt::Answered(answer) => return Some(Ok(answer)),
            Attempt::Failed(NoAnswer::Stopped | NoAnswer::NoLeader) => passes.has_replica = true,
            Attempt::Behind { applied, committed } => {
                let [applied, committed] = [applied, committed].map(Index);
                passes.delay = Some(NotExecuted::Behind { applied, committed });
            }
            Attempt::Unreachable(why) => {
                passes.delay = Some(NotExecuted::Unreachable(on_host(why)))
            }
            Attempt::Diverged(why) => passes.unfit = Some(NotExecuted::Diverged(on_host(why))),
            Attempt::Down(reason) => {
                let mut down = ReplicaDown::new(ReplicaId { group, member: host }, reason);
                down.host = GivenId::of(&origin.members(), host).id;
                passes.unfit = Some(NotExecuted::ReplicaDown(down));
            }
            Attempt::Failed(NoAnswer::Overloaded) if origin.host().is_none() => {
                return Some(Err(Unanswered::postponed(NotExecuted::Overloaded)));
            }
            Attempt::Failed(failure) => return Some(Err(failure.into())),
            Attempt::Overloaded => return refuse(NotExecuted::Overloaded),
            Attempt::Refused(reason) => return refuse(NotExecuted::Refused(reason)),
            Attempt::OtherApp(app) => return refuse(NotExecuted::OtherApp { group, app }),
            Attempt::Inactive { needed, active } => {
                return refuse(NotExecuted::Inactive { needed, active });
            }
            Attempt::Unreadable { node, reason } => {
                return refuse(NotExecuted::Unreadable { node, reason });
            }
        }
        None
    }

    /// Returns the failure of the entries that no host has taken.
    async fn failure_after(&self, Passes { has_replica, delay, unfit }: Passes) -> Unanswered {
        let RemoteCaller { origin, group, .. } = self.caller;
        let mut cause = origin.refusal();
        match unfit {
            _ if has_replica || delay.is_some() => {}
            None => match self.caller.absence(self.deadline).await {
                Some(Absence::NoGroup) => return Unanswered::refused(NotExecuted::NoGroup(*group)),
                Some(Absence::Lost) => return Unanswered::refused(NotExecuted::Lost(*group)),
                Some(Absence::Elsewhere(host)) => {
                    cause = origin.never_reached(host).map(NotExecuted::Unreachable)
                }
                None => {}
            },
            Some(reason) if self.caller.candidates().all(|host| origin.is_reachable(host)) => {
                return Unanswered::refused(reason);
            }
            // A sound replica may come back. If none does, the call ends with this reason.
            Some(reason) => return Unanswered::postponed(reason),
        }
        let reason = cause.or(delay).unwrap_or(NotExecuted::Unavailable);
        *self.caller.last_result.lock() = Err(reason.clone());
        Unanswered::postponed(reason) // A replica may be starting or moving, so retry.
    }

    /// Proposes entries through one host. The result of an entry is `None` if the host has no replica.
    ///
    /// The entries go one by one if the host has not taken them together: it may have limits that only some of them exceed.
    async fn propose_at(&self, host: NodeId, entries: Vec<Bytes>) -> Vec<Option<Attempt>> {
        let mut attempts = Vec::new();
        if entries.len() > 1 {
            let first = self.ask(host, &entries).await.unwrap_or_default();
            attempts.extend(first.into_iter().take(entries.len()).map(Some));
        }
        let is_proposed = !attempts.is_empty();
        let rest = entries[attempts.len()..].chunks(1).map(|entry| self.ask(host, entry));
        for reply in join_all(rest).await {
            let attempt = reply.map_or_else(identity, |mut only| only.pop());
            attempts.push(if is_proposed { Some(after_lost_result(attempt)) } else { attempt });
        }
        attempts
    }

    fn request(&self, entries: &[Bytes]) -> Request {
        let RemoteCaller { group, app, .. } = *self.caller;
        let Proposal { linger, backlog_max, .. } = self.proposal;
        // The replica gives up a little earlier, so that its reason arrives in time.
        let time_left = (self.deadline - Instant::now()) / 32 * 31;
        let time_left_ms = time_left.as_millis().try_into().unwrap_or(u32::MAX);
        Request::Propose {
            group,
            app,
            run: PackedRun::new(entries, linger),
            time_left_ms,
            backlog_max,
        }
    }

    /// Sends a proposal, and learns from its reply which host to try first. Returns the results of the first
    /// entries, or the reason why the host has not taken the request, which is `None` if it has no replica.
    async fn ask(&self, host: NodeId, entries: &[Bytes]) -> Result<Vec<Attempt>, Option<Attempt>> {
        let Self { caller, deadline, .. } = *self;
        let request = self.request(entries);
        let permit = timeout_at(deadline, caller.origin.permit(host, &request)).await;
        let Ok(_permit) = permit else {
            return Ok(vec![Attempt::Failed(NoAnswer::Overloaded); entries.len()]);
        };
        let (attempts, leader) = match timeout_at(deadline, caller.origin.ask(host, request)).await
        {
            Ok(Ok(Reply::Proposed(attempts, leader, times))) => {
                *self.times.lock() = times;
                (attempts, leader)
            }
            Ok(Ok(Reply::NotProposed(attempt))) => (vec![attempt; entries.len()], None),
            Ok(Ok(Reply::Busy)) => return Err(Some(Attempt::Failed(NoAnswer::Overloaded))),
            Ok(Ok(Reply::Invalid(reason))) => return Err(Some(Attempt::Refused(reason))),
            Ok(Ok(_)) => return Err(None),
            Ok(Err(NoReply::TooLarge)) => return Err(Some(Attempt::Failed(NoAnswer::TooLarge))),
            Ok(Err(_)) | Err(_) => (vec![Attempt::Failed(NoAnswer::Unknown); entries.len()], None),
        };
        let is_failure = |attempt: &Attempt| {
            use Attempt::{Behind, Diverged, Down, Failed, Unreachable};
            matches!(attempt, Failed(_) | Diverged(_) | Down(_) | Behind { .. } | Unreachable(_))
        };
        if attempts.iter().all(is_failure) {
            caller.try_last(host);
        } else {
            caller.on_answered(host, leader);
        }
        Ok(attempts)
    }
}

/// Returns whether an answer holds for all copies of an entry. Another copy may have been executed before
/// the session expired, or may come after the command that it follows.
fn covers_copies(answer: &Answer) -> bool {
    !matches!(answer.outcome, Outcome::Expired | Outcome::Early)
}

/// Returns the result of an entry whose first copy was proposed, but did not fit into the reply.
fn after_lost_result(second: Option<Attempt>) -> Attempt {
    match second {
        Some(Attempt::Answered(answer)) if covers_copies(&answer) => Attempt::Answered(answer),
        _ => Attempt::Failed(NoAnswer::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Any other result would let the command run again in a new session, or count as not executed.
    #[test]
    fn only_a_response_settles_a_command_whose_first_result_is_lost() {
        let answered = |outcome| Some(Attempt::Answered(Answer { clock_ms: 0, outcome }));
        let executed = after_lost_result(answered(Outcome::Executed("done".into())));
        assert!(matches!(
            executed,
            Attempt::Answered(Answer { outcome: Outcome::Executed(_), .. })
        ));
        for second in [answered(Outcome::Expired), Some(Attempt::Failed(NoAnswer::NoLeader)), None]
        {
            assert!(matches!(after_lost_result(second), Attempt::Failed(NoAnswer::Unknown)));
        }
    }
}
