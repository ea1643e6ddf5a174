//! Proposes the entries of a session in another process.

use std::any::{Any, type_name};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use kontiki_core::NodeId;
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
use crate::error::NotExecuted;
use crate::handle::sessions::{Route, Session};

/// The result of a proposal on behalf of another process.
#[derive(Debug, Serialize, Deserialize)]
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

impl From<NotExecuted> for Attempt {
    fn from(refusal: NotExecuted) -> Self {
        match refusal {
            NotExecuted::Inactive { needed, active } => Self::Inactive { needed, active },
            NotExecuted::Unreadable { node, reason } => Self::Unreadable { node, reason },
            NotExecuted::Diverged(reason) => Self::Diverged(reason),
            NotExecuted::Refused(reason) => Self::Refused(reason),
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

    /// Checks the command in an entry like one of its own, and proposes the entry once.
    fn propose(&self, sender: Sender, app: AppId, entry: Bytes) -> Boxed<'_, Attempt>;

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

    fn propose(&self, sender: Sender, app: AppId, entry: Bytes) -> Boxed<'_, Attempt> {
        Box::pin(async move {
            if !sender.accepts(app, AppId::of::<A>()) {
                return Attempt::OtherApp(type_name::<A>().to_owned());
            }
            let deadline = self.link.deadline();
            let entry = match self.admit(sender, entry, deadline).await {
                Ok(entry) => entry,
                Err(refusal) => return refusal.into(),
            };
            match Route::propose(&self.link, entry, deadline).await {
                // The group may have responded differently.
                Ok(_) if self.has_diverged() => Attempt::Failed(NoAnswer::Unknown),
                Ok(answer) if sender == Sender::Outside => self.make_final(answer, deadline).await,
                Ok(answer) => Attempt::Answered(answer),
                Err(failure) => Attempt::Failed(failure),
            }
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
        self.test_decoding(&prepared, group.starts, deadline).await.map(|()| entry)
    }

    /// Rejects a command that has panicked, because its caller may propose no control entry.
    async fn make_final(&self, answer: Answer, deadline: Instant) -> Attempt {
        let Outcome::Executed(response) = &answer.outcome else { return Attempt::Answered(answer) };
        let Some(index) = Response::panicked_at(response) else { return Attempt::Answered(answer) };
        match self.propose(&Control::Reject { index: index.0 }, deadline).await {
            Ok(true) => Attempt::Answered(answer),
            // The group no longer knows its decision, so a retry would not help.
            Ok(false) => Attempt::Answered(Answer { outcome: Outcome::Forgotten, ..answer }),
            Err(_) => Attempt::Failed(NoAnswer::Unknown),
        }
    }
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
