//! Proposes the entries of a session in another process.

use std::any::{Any, type_name};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_core::{Index, NodeId};
use kontiki_driver::App;
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{
    Control, Format, Prepared, Response, Stamp, command_of, is_active, rewrite_entry,
};
use kontiki_driver::sessions::client::NoAnswer;
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_platform::Boxed;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Node;
use super::identity::AppId;
use super::querying::{Queried, QueryCall};
use super::service::Service;
use crate::engine::link::Link;
use crate::error::NotExecuted;
use crate::handle::sessions::Session;

/// The result of a proposal on behalf of another process.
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
}

impl Attempt {
    /// Returns the index of the command, if it has panicked.
    fn panicked_at(&self) -> Option<Index> {
        match self {
            Self::Answered(Answer { outcome: Outcome::Executed(response), .. }) => {
                Response::panicked_at(response)
            }
            _ => None,
        }
    }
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
            // The replica has waited in vain for its group. The caller tries another one.
            _ => Self::Failed(NoAnswer::NoLeader),
        }
    }
}

/// The process that has sent a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sender {
    Host,
    /// A process that is no member. Its entries are [rewritten](rewrite_entry).
    Outside,
}

impl Sender {
    /// Returns whether a call for `app` is meant for `own`. Another program has other modules.
    pub(crate) fn accepts(self, app: AppId, own: AppId) -> bool {
        match self {
            Self::Host => app.is_like(own),
            Self::Outside => app.is_named_like(own),
        }
    }
}

/// Entries of another process that are to be proposed together.
pub(crate) struct Relayed {
    pub(crate) sender: Sender,
    pub(crate) app: AppId,
    pub(crate) entries: Vec<Bytes>,
    /// The time for which they may still wait for others.
    pub(crate) patience: Duration,
}

/// The node of a replica, of any `App`.
pub(crate) trait AnyNode: Any + Send + Sync {
    fn relay(&self) -> &dyn Relay;
}

/// A replica that takes the calls of other processes.
pub(crate) trait Relay: Send + Sync {
    fn session(&self) -> &Session;

    fn stamp(&self) -> Stamp {
        Stamp { clock_ms: self.session().clock_ms(), random: kontiki_platform::random }
    }

    /// Checks the commands in the entries like its own, and proposes those that pass once. Returns a
    /// result for each entry.
    fn propose(&self, relayed: Relayed) -> Boxed<'_, Vec<Attempt>>;

    fn query(&self, sender: Sender, app: AppId, call: QueryCall) -> Boxed<'_, Queried>;
}

impl<A: App> AnyNode for Node<A> {
    fn relay(&self) -> &dyn Relay {
        &*self.service
    }
}

impl<A: App> Node<A> {
    pub(crate) fn weak_relay(&self) -> Weak<dyn Relay> {
        Arc::<Service<A>>::downgrade(&self.service)
    }
}

impl<A: App> Relay for Service<A> {
    fn session(&self) -> &Session {
        &self.session
    }

    fn propose(&self, relayed: Relayed) -> Boxed<'_, Vec<Attempt>> {
        let Relayed { sender, app, entries, patience } = relayed;
        Box::pin(async move {
            if !sender.accepts(app, AppId::of::<A>()) {
                return vec![Attempt::OtherApp(type_name::<A>().to_owned()); entries.len()];
            }
            let deadline = self.link.deadline();
            // A check may wait for the group, so all run at once.
            let checks = entries.into_iter().map(|entry| self.admit(sender, entry, deadline));
            let checked = join_all(checks).await;
            let mut attempts = propose_admitted(&self.link, checked, patience, deadline).await;
            let answered =
                attempts.iter_mut().filter(|attempt| matches!(attempt, Attempt::Answered(_)));
            if self.has_diverged() {
                // The group may have responded differently.
                answered.for_each(|attempt| *attempt = Attempt::Failed(NoAnswer::Unknown));
            } else if sender == Sender::Outside {
                let panicked =
                    answered.filter_map(|attempt| Some((attempt.panicked_at()?, attempt)));
                let rejections: Vec<_> = panicked
                    .map(|(index, attempt)| self.make_final(index, attempt, deadline))
                    .collect();
                join_all(rejections).await;
            }
            attempts
        })
    }

    fn query(&self, sender: Sender, app: AppId, call: QueryCall) -> Boxed<'_, Queried> {
        Box::pin(self.answer_query(sender, app, call))
    }
}

impl<A: App> Service<A> {
    /// Makes the checks of [`Node::execute`], and returns the entry to propose. The caller may run
    /// another release, and a command that the replicas cannot read would stop all of them.
    async fn admit(
        &self,
        sender: Sender,
        entry: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, NotExecuted> {
        let group = self.serving(deadline).await?;
        let (entry, command) = match sender {
            Sender::Host => {
                let command = prepare::<A>(&entry, group.format);
                (entry, command.map_err(|error| self.home.unreadable(self.id, error))?)
            }
            Sender::Outside if group.format < Format::Three => {
                let reason =
                    "a member may run an earlier release of Kontiki; upgrade it, and retry";
                return Err(NotExecuted::Refused(reason.to_owned()));
            }
            Sender::Outside => {
                rewrite_entry::<A>(&entry, group.format, self.stamp()).map_err(unreadable::<A>)?
            }
        };
        let Some((needed, prepared)) = command else { return Ok(entry) };
        if !is_active(needed, group.active_version) {
            Box::pin(self.check_active(needed, deadline)).await?;
        }
        self.test_decoding(&prepared, group.starts, deadline).await.map_err(|reason| *reason)?;
        Ok(entry)
    }

    /// Rejects a command that has panicked, because its caller may propose no control entry.
    async fn make_final(&self, index: Index, attempt: &mut Attempt, deadline: Instant) {
        match (self.propose(&Control::Reject { index: index.0 }, deadline).await, attempt) {
            (Ok(true), _) => {}
            // The group no longer knows its decision, so a retry would not help.
            (Ok(false), Attempt::Answered(answer)) => answer.outcome = Outcome::Forgotten,
            (_, attempt) => *attempt = Attempt::Failed(NoAnswer::Unknown),
        }
    }
}

/// Proposes the entries that have passed their checks, and returns a result for all.
pub(crate) async fn propose_admitted(
    link: &Link<Answer>,
    mut checked: Vec<Result<Bytes, NotExecuted>>,
    patience: Duration,
    deadline: Instant,
) -> Vec<Attempt> {
    let entries = checked.iter_mut().flatten().map(std::mem::take).collect();
    let mut results = link.propose_entries(entries, patience, deadline).await;
    let attempts = checked.into_iter().map(|checked| match checked {
        Ok(_) => match results.next().expect("each entry has a result") {
            Ok(answer) => Attempt::Answered(answer),
            Err(failure) => Attempt::Failed(failure),
        },
        Err(refusal) => refusal.into(),
    });
    attempts.collect()
}

fn unreadable<A: App>(error: CodecError) -> NotExecuted {
    NotExecuted::Refused(format!(
        "version {} of the App cannot read it ({error}); give the caller and the nodes the same \
         commands",
        A::VERSION
    ))
}

/// Returns the version that the command in an entry needs, and the command as this release encodes it.
fn prepare<A: App>(entry: &Bytes, format: Format) -> Result<Option<(u32, Prepared)>, CodecError> {
    let Some(command) = command_of::<A>(entry)? else { return Ok(None) };
    Ok(Some((A::version_of(&command), Prepared::new::<A>(&command, format)??)))
}
