//! The services that a machine can run, and the checks of a settled one.

use std::any::Any;

use kontiki::host::GroupStatus;
use kontiki::machine::Handle;
use kontiki::status::Status;
use kontiki::{App, Consistency, Host, Node, StopReason};
use kontiki_platform::Boxed;

/// The result of a program: a [`Node`], a [`Host`] or a [`Handle`].
pub trait Service: Supervised + Clone {}

impl<S: Supervised + Clone> Service for S {}

/// A condition for [`World::settle`](super::World::settle).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    Serving,
    AtRest,
}

/// A service of any type. This trait is not exported, so it seals [`Service`].
pub trait Supervised: Any + Send + Sync {
    fn stop(&self) -> Boxed<'_, StopReason>;

    fn end(&self) -> Boxed<'static, StopReason>;

    /// Fails with the obstacle unless the goal is reached.
    fn check(&self, goal: Goal) -> Boxed<'_, Result<(), String>>;
}

impl<R: Send + 'static> Supervised for Handle<R> {
    fn stop(&self) -> Boxed<'_, StopReason> {
        Box::pin(self.shutdown())
    }

    fn end(&self) -> Boxed<'static, StopReason> {
        Box::pin(self.stopped())
    }

    fn check(&self, goal: Goal) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            check_status(&self.status())?;
            if goal == Goal::Serving {
                self.read(Consistency::Linearizable)
                    .await
                    .map_err(|it| format!("cannot read: {it}"))?;
            }
            Ok(())
        })
    }
}

impl<A: App> Supervised for Node<A> {
    fn stop(&self) -> Boxed<'_, StopReason> {
        Box::pin(self.shutdown())
    }

    fn end(&self) -> Boxed<'static, StopReason> {
        Box::pin(self.stopped())
    }

    fn check(&self, goal: Goal) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            check_status(&self.status())?;
            if goal == Goal::Serving {
                self.read(|_| ()).await.map_err(|it| format!("cannot read: {it}"))?;
            }
            Ok(())
        })
    }
}

impl<R: App> Supervised for Host<R> {
    fn stop(&self) -> Boxed<'_, StopReason> {
        Box::pin(self.shutdown())
    }

    fn end(&self) -> Boxed<'static, StopReason> {
        self.root().end()
    }

    fn check(&self, goal: Goal) -> Boxed<'_, Result<(), String>> {
        Box::pin(async move {
            self.root().check(goal).await?;
            for group in self.groups().await.map_err(|_| "has stopped")? {
                check_group(&group, goal)
                    .map_err(|it| format!("has a replica of group {} that {it}", group.id))?;
            }
            Ok(())
        })
    }
}

fn check_group(group: &GroupStatus, goal: Goal) -> Result<(), String> {
    if let Some(failure) = &group.failure {
        return Err(format!("is down: {failure}"));
    }
    let status = group.status.as_ref().ok_or("has not started")?;
    check_status(status)?;
    match goal {
        Goal::AtRest if !group.is_asleep => Err(format!("does not sleep: {status:?}")),
        Goal::AtRest | Goal::Serving => Ok(()),
    }
}

fn check_status(status: &Status) -> Result<(), String> {
    let obstacle = if status.awaited_voters.is_some() {
        "waits after a restore"
    } else if status.repair_target.is_some() {
        "waits for a repair"
    } else if status.leadership.leader.is_none() {
        "knows no leader"
    } else if status.app.as_ref().is_some_and(|app| app.divergence.is_some()) {
        "differs from its group"
    } else {
        return Ok(());
    };
    Err(format!("{obstacle}: {status:?}"))
}
