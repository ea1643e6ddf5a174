//! Request forwarding, on the receiving side: a replica proposes the entries of a client session in
//! another process. It proposes them once, and the sender retries.
//!
//! The sender may run another release, and a command that the replicas cannot read would stop all
//! of them. So the replica refuses a sender with another `App`, and checks each command like one of
//! its own. It proposes the entries of another host as they are, apart from their shapes and the admission of their
//! keys. It trusts a caller that is no member less, and rewrites its entries with the replica's own
//! time and randomness.

use std::any::{Any, TypeId};

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_core::NodeId;
use kontiki_driver::protocol::{Stamp, admit_key, has_key, is_command};
use kontiki_driver::sessions::queue::{ApplyTimes, NoAnswer, Proposal, Retry};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_platform::Boxed;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::calls::Destination;
use super::identity::AppId;
use super::querying::{Queried, QueryCall};
use super::service::Service;
use crate::error::{ActivateError, NotExecuted};
use crate::handle::sessions::{Session, Unanswered};

/// The result of a proposal on behalf of another process: an answer, or an [`Unanswered`] on the wire. It
/// travels in bincode, so append variants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Attempt {
    Answered(Answer),
    Failed(NoAnswer),
    Inactive {
        needed: u32,
        active: u32,
    },
    Unreadable {
        node: NodeId,
        reason: String,
    },
    /// The group runs the `App` with this name.
    OtherApp(String),
    /// The state of the replica differs from the group's, for this reason.
    Diverged(String),
    /// The replica is down, for this reason.
    Down(String),
    /// The entry of a caller that is no member is not taken, for this reason.
    Refused(String),
    /// The entry would not have ended in time.
    Overloaded,
    Behind {
        applied: u64,
        committed: u64,
    },
    /// The replica cannot connect to its group, for this reason.
    Unreachable(String),
}

impl From<NotExecuted> for Attempt {
    fn from(refusal: NotExecuted) -> Self {
        match refusal {
            NotExecuted::Inactive { needed, active } => Self::Inactive { needed, active },
            NotExecuted::Unreadable { node, reason } => Self::Unreadable { node, reason },
            NotExecuted::Diverged(reason) => Self::Diverged(reason),
            NotExecuted::Refused(reason) => Self::Refused(reason),
            NotExecuted::ReplicaDown(down) => Self::Down(down.reason),
            NotExecuted::Stopped => Self::Failed(NoAnswer::Stopped),
            NotExecuted::TooLarge => Self::Failed(NoAnswer::TooLarge),
            NotExecuted::Unavailable | NotExecuted::AwaitsFounders(_) => {
                Self::Failed(NoAnswer::NoLeader)
            }
            NotExecuted::Overloaded => Self::Overloaded,
            NotExecuted::Behind { applied, committed } => {
                Self::Behind { applied: applied.0, committed: committed.0 }
            }
            NotExecuted::Unreachable(reason) => Self::Unreachable(reason),
            other => Self::Refused(other.to_string()),
        }
    }
}

impl From<Unanswered> for Attempt {
    fn from(failure: Unanswered) -> Self {
        match failure {
            Unanswered::Unknown => Self::Failed(NoAnswer::Unknown),
            Unanswered::Waiting => Self::Failed(NoAnswer::Overloaded),
            Unanswered::NotExecuted(reason, Retry::Useful)
                if *reason == NotExecuted::Unavailable =>
            {
                Self::Failed(NoAnswer::LeaderChanged)
            }
            Unanswered::NotExecuted(reason, _) => (*reason).into(),
        }
    }
}

/// The process that has sent a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    Host,
    /// A process that is no member. Its entries are [rewritten](kontiki_driver::protocol::Prepared::rewrite).
    Outside,
}

impl Sender {
    /// Returns whether a call for `app` is meant for `own`. Another program has other modules.
    fn accepts(self, app: AppId, own: AppId) -> bool {
        match self {
            Self::Host => app.is_like(own),
            Self::Outside => app.is_named_like(own),
        }
    }
}

/// The entry to propose, or the reason why it is refused.
pub(crate) type Admitted = Result<Bytes, NotExecuted>;

/// A replica of an `App` or of a state machine, as other processes call it.
pub(crate) trait Relay: Any + Send + Sync {
    fn session(&self) -> &Session;

    fn app_id(&self) -> AppId;

    /// Returns the type that the replica runs, and its name.
    fn rust_type(&self) -> (TypeId, &'static str);

    /// Checks the commands in the entries like its own.
    fn admit_all(
        &self,
        sender: Sender,
        entries: Vec<Bytes>,
        deadline: Instant,
    ) -> Boxed<'_, Vec<Admitted>>;

    /// Gives an answer the form that another process can read.
    fn export(&self, answer: Answer) -> Answer {
        answer
    }

    fn answer(&self, call: QueryCall) -> Boxed<'_, Queried>;

    /// Activates a version for an operator.
    fn activate(&self, version: u32) -> Boxed<'_, Result<(), ActivateError>>;
}

impl dyn Relay {
    /// Proposes the entries that pass their checks, once. Returns a result for each entry.
    pub(crate) async fn propose(
        &self,
        sender: Sender,
        app: AppId,
        proposal: Proposal,
        deadline: Instant,
    ) -> (Vec<Attempt>, ApplyTimes) {
        if !sender.accepts(app, self.app_id()) {
            let refusal = Attempt::OtherApp(self.rust_type().1.to_owned());
            return (vec![refusal; proposal.entries.len()], ApplyTimes::default());
        }
        let mut admitted = self.admit_all(sender, proposal.entries, deadline).await;
        let entries: Vec<_> = admitted.iter_mut().flatten().map(std::mem::take).collect();
        let has_commands = entries.first().is_some_and(|entry| is_command(entry));
        // Nothing limits the number of sessions in other processes.
        // A read may wait twice as long as the backlog, whose estimate is rough when a load begins.
        let in_time = (deadline - Instant::now()) / 4;
        let backlog_max = Some(proposal.backlog_max.map_or(in_time, |max| max.min(in_time)));
        let proposal =
            Proposal { entries, has_commands, is_relayed: true, backlog_max, ..proposal };
        let replies = self.session().sender.route.propose(proposal, deadline).await;
        let mut results = replies.results.into_iter();
        let attempts = admitted.into_iter().map(|admitted| match admitted {
            Ok(_) => results
                .next()
                .expect("each entry has a result")
                .map_or_else(Attempt::from, |answer| Attempt::Answered(self.export(answer))),
            Err(refusal) => refusal.into(),
        });
        (attempts.collect(), replies.times)
    }

    pub(crate) async fn query(&self, sender: Sender, app: AppId, call: QueryCall) -> Queried {
        if !sender.accepts(app, self.app_id()) {
            return Queried::OtherApp(self.rust_type().1.to_owned());
        }
        self.answer(call).await
    }
}

/// Returns the time and the randomness with which a replica rewrites the entries of callers outside.
pub(crate) fn stamp(session: &Session) -> Stamp {
    Stamp { clock_ms: session.clock_ms(), random: kontiki_platform::random }
}

impl Relay for Service {
    fn activate(&self, version: u32) -> Boxed<'_, Result<(), ActivateError>> {
        self.activate_version(version)
    }

    fn session(&self) -> &Session {
        &self.session
    }

    fn app_id(&self) -> AppId {
        self.app.id()
    }

    fn rust_type(&self) -> (TypeId, &'static str) {
        self.app.rust_type()
    }

    fn admit_all(
        &self,
        sender: Sender,
        entries: Vec<Bytes>,
        deadline: Instant,
    ) -> Boxed<'_, Vec<Admitted>> {
        // A check may wait for the group, so all run at once.
        Box::pin(join_all(entries.into_iter().map(|entry| self.admit(sender, entry, deadline))))
    }

    fn export(&self, mut answer: Answer) -> Answer {
        if let Outcome::Executed(response) = &mut answer.outcome
            && let Some(exported) = self.app.export(response, &self.shapes)
        {
            *response = exported;
        }
        answer
    }

    fn answer(&self, call: QueryCall) -> Boxed<'_, Queried> {
        Box::pin(self.answer_query(call))
    }
}

impl Service {
    /// Makes the checks of [`Node::execute`](crate::Node::execute), and returns the entry to propose.
    async fn admit(&self, sender: Sender, entry: Bytes, deadline: Instant) -> Admitted {
        let group = self.serving(deadline).await?;
        let (entry, command) = match sender {
            Sender::Host => {
                let command = self.app.prepare(&entry, &self.shapes);
                match command.map_err(|error| self.deployment.unreadable(self.id, error))? {
                    Some((needed, own)) => (own.abbreviate(entry), Some((needed, own))),
                    None => (entry, None),
                }
            }
            Sender::Outside => {
                let rewritten = self.app.rewrite(&entry, stamp(&self.session), &self.shapes);
                rewritten.map_err(|error| {
                    NotExecuted::Refused(format!(
                        "version {} of the App cannot read it ({error}); give the caller and the \
                         nodes the same commands",
                        self.version()
                    ))
                })?
            }
        };
        let Some((needed, prepared)) = command else { return Ok(entry) };
        if let Some(checking) = Destination::check(self, needed, &prepared, group, deadline) {
            checking.await?;
        }
        if !has_key(&entry) {
            return Ok(entry);
        }
        let mut entry = Vec::from(entry);
        admit_key(&mut entry, Box::pin(self.has_room_for_key(deadline)).await);
        Ok(entry.into())
    }
}
