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

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_core::{Index, NodeId, ReplicaId};
use kontiki_driver::protocol::FormatNumber;
use kontiki_driver::sessions::client::queue::ApplyTimes;
use kontiki_driver::sessions::client::{Client, Failure, NoAnswer, Retry};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_driver::transfer::time_on_slow_link;
use kontiki_platform::Boxed;
use tokio::time::{Instant, timeout_at};

use super::{News, RemoteCaller};
use crate::app::relay::Attempt;
use crate::error::{NotExecuted, ReplicaDown};
use crate::handle::sessions::{Proposal, Replies, Route, Unanswered};
use crate::host::cluster::NoReply;
use crate::host::messages::run::PackedRun;
use crate::host::messages::{Absence, Reply, Request};
use crate::status::GivenId;
use crate::sync::lock;

/// The lifetime of the session of a caller that is no member, in call timeouts, and its least value. Such a
/// process may exit at any time without closing its session, but no retry comes after a call timeout.
const LIFETIME_TIMEOUTS: u32 = 8;
const LIFETIME_MIN: Duration = Duration::from_secs(60);

type Results = Vec<Result<Answer, Unanswered>>;

/// One attempt of a batch, on its way through the hosts.
struct Journey<'a> {
    caller: &'a RemoteCaller,
    entries: Vec<Bytes>,
    /// The time for which the entries may wait for a group commit.
    linger: Duration,
    deadline: Instant,
    /// The hosts whose answers are awaited.
    asked: Mutex<Vec<NodeId>>,
    /// The times in the last reply.
    times: Mutex<ApplyTimes>,
}

/// The reasons why hosts have passed entries on.
#[derive(Default)]
struct Passes {
    /// Set if a replica may take them later.
    has_replica: bool,
    /// The reason why such a replica has not taken them now, if it has named one.
    delay: Option<NotExecuted>,
    /// The reason why a replica cannot serve.
    unfit: Option<NotExecuted>,
}

impl Route for RemoteCaller {
    fn call_timeout(&self) -> Duration {
        self.origin.call_timeout()
    }

    fn root_clock_ms(&self) -> Option<u64> {
        self.origin.host().map(|host| host.root().clock_ms())
    }

    fn runtime(&self) -> &tokio::runtime::Handle {
        self.origin.runtime()
    }

    fn spawn(&self, task: Boxed<'static, ()>) {
        self.origin.spawn(task);
    }

    fn propose(&self, Proposal { entries, linger, deadline, .. }: Proposal) -> Boxed<'_, Replies> {
        let journey = Journey {
            caller: self,
            entries,
            linger,
            deadline,
            asked: Mutex::default(),
            times: Mutex::default(),
        };
        Box::pin(async move {
            let results = journey.run().await;
            Replies { results, times: *lock(&journey.times), indexes: Vec::new() }
        })
    }

    fn session_lifetime(&self) -> Duration {
        if self.origin.host().is_some() || self.origin.format() < FormatNumber::FIVE {
            return Client::LIFETIME;
        }
        self.call_timeout().saturating_mul(LIFETIME_TIMEOUTS).clamp(LIFETIME_MIN, Client::LIFETIME)
    }

    fn can_close_sessions(&self) -> bool {
        !self.origin.has_stopped() && self.origin.format() >= FormatNumber::FIVE
    }

    fn obstacle(&self) -> NotExecuted {
        let is_recent = |at: Instant| at.elapsed() < 2 * self.origin.election_timeout();
        match &*lock(&self.news) {
            _ if self.origin.has_stopped() => NotExecuted::Stopped,
            News::Answered(at) if is_recent(*at) => NotExecuted::Overloaded,
            News::Answered(_) => NotExecuted::Unavailable,
            News::Postponed(reason) => reason.clone(),
        }
    }
}

impl Journey<'_> {
    /// A host that is late may hang, or its group may just be slow. So the attempt keeps waiting for it,
    /// and tries the other hosts meanwhile. The first answer counts.
    async fn run(&self) -> Results {
        let order = &self.caller.order;
        // A second copy on the wire would slow the first one down.
        let sending = time_on_slow_link(self.entries.iter().map(Bytes::len).sum());
        let mut patience = lock(order).first_hedge_delay();
        let mut rounds = Vec::new();
        let mut is_unknown = false;
        loop {
            rounds.push(Box::pin(self.try_hosts()));
            let next_at = Instant::now() + patience + sending;
            while let Ok(mut results) = timeout_at(next_at, first_of(&mut rounds)).await {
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
            if let Some(&host) = lock(&self.asked).last() {
                self.caller.on_late(host);
            }
            patience = lock(order).hedge_delay();
        }
    }

    /// Proposes the entries through one host after the other, until each has a result.
    async fn try_hosts(&self) -> Results {
        let Self { caller, entries, .. } = self;
        let obstacle = caller.origin.has_stopped().then_some(NoAnswer::Stopped);
        let at_once = |entry: &Bytes| {
            let too_large = caller.origin.is_too_large(entry.len()).then_some(NoAnswer::TooLarge);
            too_large.or(obstacle).map(|failure| Err(failure.into()))
        };
        let mut results: Vec<_> = entries.iter().map(at_once).collect();
        let mut passes = Passes::default();
        for host in caller.candidates().filter(|host| caller.origin.is_reachable(*host)) {
            let open = entries.iter().zip(&results).filter(|(_, result)| result.is_none());
            let open: Vec<_> = open.map(|(entry, _)| entry.clone()).collect();
            if open.is_empty() {
                break;
            }
            if lock(&self.asked).contains(&host) {
                passes.has_replica = true;
                continue;
            }
            lock(&self.asked).push(host);
            let attempts = self.propose_at(host, open).await;
            lock(&self.asked).retain(|other| *other != host);
            for (result, attempt) in
                results.iter_mut().filter(|result| result.is_none()).zip(attempts)
            {
                *result = attempt.and_then(|attempt| self.result_of(host, attempt, &mut passes));
            }
        }
        if results.iter().any(|result| matches!(result, Some(Ok(_)))) {
            *lock(&caller.news) = News::Answered(Instant::now());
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
        let group = self.caller.group;
        Some(Err(match attempt {
            Attempt::Answered(answer) => return Some(Ok(answer)),
            Attempt::Failed(NoAnswer::Stopped | NoAnswer::NoLeader) => {
                passes.has_replica = true;
                return None;
            }
            Attempt::Behind { applied, committed } => {
                let behind =
                    NotExecuted::Behind { applied: Index(applied), committed: Index(committed) };
                return passes.on_delayed(behind);
            }
            Attempt::Unreachable(reason) => {
                return passes
                    .on_delayed(NotExecuted::Unreachable(format!("on host {host:#}, {reason}")));
            }
            Attempt::Overloaded => Unanswered::refused(NotExecuted::Overloaded),
            Attempt::Diverged(reason) => {
                passes.unfit = Some(NotExecuted::Diverged(format!("on host {host:#}, {reason}")));
                return None;
            }
            Attempt::Down(reason) => {
                let mut down = ReplicaDown::new(ReplicaId { group, member: host }, reason);
                down.host = GivenId::of(&self.caller.origin.members(), host).id;
                passes.unfit = Some(NotExecuted::ReplicaDown(down));
                return None;
            }
            Attempt::Failed(NoAnswer::Overloaded) if self.caller.origin.host().is_none() => {
                Unanswered::postponed(NotExecuted::Overloaded)
            }
            Attempt::Failed(failure) => failure.into(),
            Attempt::Refused(reason) => Unanswered::refused(NotExecuted::Refused(reason)),
            Attempt::OtherApp(app) => Unanswered::refused(NotExecuted::OtherApp { group, app }),
            Attempt::Inactive { needed, active } => {
                Unanswered::refused(NotExecuted::Inactive { needed, active })
            }
            Attempt::Unreadable { node, reason } => {
                Unanswered::refused(NotExecuted::Unreadable { node, reason })
            }
        }))
    }

    /// Returns the failure of the entries that no host has taken.
    async fn failure_after(&self, Passes { has_replica, delay, unfit }: Passes) -> Unanswered {
        let RemoteCaller { origin, group, .. } = self.caller;
        let mut obstacle = origin
            .refusal()
            .map(NotExecuted::Refused)
            .or_else(|| origin.mismatch().map(NotExecuted::Unreachable));
        let refusal = match unfit {
            _ if has_replica => None,
            None => match self.caller.absence(self.deadline).await {
                Some(Absence::NoGroup) => Some(NotExecuted::NoGroup(*group)),
                Some(Absence::Lost) => Some(NotExecuted::Lost(*group)),
                Some(Absence::Elsewhere(host)) => {
                    obstacle = origin.obstacle(host).map(NotExecuted::Unreachable);
                    None
                }
                None => None,
            },
            Some(_) if self.caller.candidates().all(|host| origin.is_reachable(host)) => unfit,
            // A sound replica may come back. If none does, the call ends with this reason.
            Some(reason) => return Unanswered::postponed(reason),
        };
        if let Some(refusal) = refusal {
            return Unanswered::refused(refusal);
        }
        let reason = obstacle.or(delay).unwrap_or(NotExecuted::Unavailable);
        *lock(&self.caller.news) = News::Postponed(reason.clone());
        Unanswered::postponed(reason) // A replica may be starting or moving, so retry.
    }

    /// Proposes entries through one host. The result of an entry is `None` if the host has no replica.
    ///
    /// The entries go one by one if the host has not taken them together: it may run an earlier release,
    /// or have limits that only some of them exceed.
    async fn propose_at(&self, host: NodeId, entries: Vec<Bytes>) -> Vec<Option<Attempt>> {
        let origin = &self.caller.origin;
        let mut attempts = Vec::new();
        let mut is_proposed = false;
        if entries.len() > 1 && !origin.is_too_large(entries.iter().map(Bytes::len).sum()) {
            match self.ask(host, self.request(&entries)).await {
                Reply::Proposed(Attempt::Failed(NoAnswer::TooLarge), _) => {}
                Reply::Proposed(attempt, _) => return vec![Some(attempt); entries.len()],
                Reply::ProposedRun(first, _) => {
                    attempts.extend(first.into_iter().take(entries.len()).map(Some));
                    is_proposed = true;
                }
                _ => {}
            }
        }
        let rest = entries.into_iter().skip(attempts.len());
        for attempt in join_all(rest.map(|entry| self.propose_one_at(host, entry))).await {
            attempts.push(if is_proposed { Some(after_lost_result(attempt)) } else { attempt });
        }
        attempts
    }

    async fn propose_one_at(&self, host: NodeId, entry: Bytes) -> Option<Attempt> {
        match self.ask(host, self.request(&[entry])).await {
            Reply::Proposed(attempt, _) => Some(attempt),
            Reply::ProposedRun(mut attempts, _) => attempts.pop(),
            Reply::Busy => Some(Attempt::Failed(NoAnswer::Overloaded)),
            Reply::Invalid(reason) => Some(Attempt::Refused(reason)),
            _ => None,
        }
    }

    fn request(&self, entries: &[Bytes]) -> Request {
        let RemoteCaller { group, app, ref origin, .. } = *self.caller;
        let run = || PackedRun::new(entries, self.linger);
        if origin.format().has_order_and_keys() {
            // The replica gives up a little earlier, so that its reason arrives in time.
            let time_left = (self.deadline - Instant::now()) / 32 * 31;
            let time_left_ms = time_left.as_millis().try_into().unwrap_or(u32::MAX);
            if origin.format() >= FormatNumber::FIVE {
                return Request::ProposeTimed { group, app, run: run(), time_left_ms };
            }
            return Request::ProposeWithin { group, app, run: run(), time_left_ms };
        }
        match entries {
            [entry] => Request::Propose { group, app, entry: entry.clone() },
            _ => Request::ProposeRun { group, app, run: run() },
        }
    }

    /// Sends a proposal, and learns from its reply which host to try first.
    async fn ask(&self, host: NodeId, request: Request) -> Reply {
        let Self { caller, deadline, .. } = *self;
        let failed = |failure| Reply::Proposed(Attempt::Failed(failure), None);
        let permit = caller.origin.permit(host, &request, deadline);
        let Ok(_permit) = permit.await else {
            return failed(NoAnswer::Overloaded);
        };
        let reply = match timeout_at(deadline, caller.origin.ask(host, request)).await {
            Ok(Ok(Reply::ProposedTimed(attempts, leader, times))) => {
                *lock(&self.times) = times;
                Reply::ProposedRun(attempts, leader)
            }
            Ok(Ok(reply)) => reply,
            Ok(Err(NoReply::TooLarge)) => failed(NoAnswer::TooLarge),
            Ok(Err(_)) | Err(_) => failed(NoAnswer::Unknown),
        };
        let (attempts, leader) = match &reply {
            Reply::Proposed(attempt, leader) => (std::slice::from_ref(attempt), *leader),
            Reply::ProposedRun(attempts, leader) => (&attempts[..], *leader),
            _ => return reply,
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
        reply
    }
}

impl Passes {
    fn on_delayed<T>(&mut self, reason: NotExecuted) -> Option<T> {
        self.has_replica = true;
        self.delay = Some(reason);
        None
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

/// Waits until one of the futures completes, and removes it.
async fn first_of<F: Future>(futures: &mut Vec<Pin<Box<F>>>) -> F::Output {
    poll_fn(|context| {
        for at in 0..futures.len() {
            if let Poll::Ready(output) = futures[at].as_mut().poll(context) {
                drop(futures.remove(at));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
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
