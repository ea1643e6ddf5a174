//! Proposes the entries of a session on another host.

use std::any::{Any, type_name};
use std::pin::Pin;

use bytes::Bytes;
use kontiki_core::NodeId;
use kontiki_driver::App;
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{Format, Prepared, command_of, is_active};
use kontiki_driver::sessions::Answer;
use kontiki_driver::sessions::client::NoAnswer;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::Node;
use super::identity::AppId;
use crate::error::NotExecuted;
use crate::handle::sessions::{Route, Session};

/// The result of a proposal on behalf of another host.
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
}

impl From<NotExecuted> for Attempt {
    fn from(refusal: NotExecuted) -> Self {
        match refusal {
            NotExecuted::Inactive { needed, active } => Self::Inactive { needed, active },
            NotExecuted::Unreadable { node, reason } => Self::Unreadable { node, reason },
            NotExecuted::Diverged(reason) => Self::Diverged(reason),
            _ => Self::Failed(NoAnswer::NoLeader),
        }
    }
}

/// The node of a replica, of any `App`.
pub(crate) trait Relay: Send + Sync {
    fn node(&self) -> &dyn Any;

    /// Checks the command in an entry like one of its own, and proposes the entry once.
    fn propose(
        &self,
        app: AppId,
        entry: Bytes,
    ) -> Pin<Box<dyn Future<Output = Attempt> + Send + '_>>;
}

impl<A: App> Relay for Node<A> {
    fn node(&self) -> &dyn Any {
        self
    }

    fn propose(
        &self,
        app: AppId,
        entry: Bytes,
    ) -> Pin<Box<dyn Future<Output = Attempt> + Send + '_>> {
        Box::pin(async move {
            if !app.is_like(AppId::of::<A>()) {
                return Attempt::OtherApp(type_name::<A>().to_owned());
            }
            let service = &self.service;
            let deadline = service.link.deadline();
            if let Err(refusal) = self.admit(&entry, deadline).await {
                return refusal.into();
            }
            match Route::propose(&service.link, entry, deadline).await {
                // The group may have responded differently.
                Ok(_) if service.has_diverged() => Attempt::Failed(NoAnswer::Unknown),
                Ok(answer) => Attempt::Answered(answer),
                Err(failure) => Attempt::Failed(failure),
            }
        })
    }
}

impl<A: App> Node<A> {
    pub(crate) fn session(&self) -> Session {
        self.service.session.clone()
    }

    /// Makes the checks of [`execute`](Self::execute). The caller may run another release, and a
    /// command that the replicas cannot read would stop all of them.
    async fn admit(&self, entry: &Bytes, deadline: Instant) -> Result<(), NotExecuted> {
        let service = &self.service;
        let group = service.serving(deadline).await?;
        let unreadable = |error: CodecError| service.home.unreadable(service.id, error);
        let Some((needed, prepared)) = prepare::<A>(entry, group.format).map_err(unreadable)?
        else {
            return Ok(());
        };
        if !is_active(needed, group.active_version) {
            service.check_active(needed, deadline).await?;
        }
        service.test_decoding(&prepared, group.starts, deadline).await
    }
}

/// Returns the version that the command in an entry needs, and the command as this release encodes it.
fn prepare<A: App>(entry: &Bytes, format: Format) -> Result<Option<(u32, Prepared)>, CodecError> {
    let Some(command) = command_of::<A>(entry)? else { return Ok(None) };
    Ok(Some((A::version_of(&command), Prepared::new::<A>(&command, format)??)))
}
