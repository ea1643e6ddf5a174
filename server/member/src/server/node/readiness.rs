//! Decides when a node that has started is ready: as in etcd, once it has caught up with a leader.
//!
//! A store that has not caught up may lack writes, and the users that protect them. Calls of
//! clients wait, and so does the service manager. A node that is ready stays so.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{sleep, timeout_at};
use tonic::Status;

use super::backend::{Backend, stopped};
use super::corruption::Checks;
use crate::backup::{Continuation, LONG_REVISION, Resumption, recovery};
use crate::proto::kontiki::NodeCommand;
use crate::server::observe::service_manager::ServiceManager;
use crate::store::At;

/// The message of refusals and of the status.
pub(crate) const NOT_CAUGHT_UP: &str =
    "this member has not caught up with a leader since its start; use another one";

const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The time between two looks at a clock that is wrong.
const CLOCK_PAUSE: Duration = Duration::from_secs(5);

/// The progress of a node since its start. Each phase admits more calls than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The node is looking for a leader, or catching up with it.
    Starting,
    /// The node has found no leader for some election timeouts, so there may be no quorum.
    Leaderless,
    /// The node has applied every write that was acknowledged before its start.
    CaughtUp,
}

impl Backend {
    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    /// Waits until the node has reached `phase`.
    ///
    /// # Errors
    /// Fails after the request timeout, or when the node stops.
    pub(crate) async fn require_phase(&self, phase: Phase) -> Result<(), Status> {
        tokio::select! {
            reached = timeout_at(self.deadline(), self.reach(phase)) => {
                reached.map_err(|_| {
                    let founder = awaited_founders(&self.node.status()).next();
                    Status::unavailable(founder.unwrap_or_else(|| NOT_CAUGHT_UP.to_owned()))
                })
            }
            _ = self.node.stopped() => Err(stopped()),
        }
    }

    async fn reach(&self, phase: Phase) {
        // This backend holds the sender, so the channel stays open.
        drop(self.phase.subscribe().wait_for(|now| *now >= phase).await);
    }
}

/// Describes each initial member that a new cluster waits for.
pub(crate) fn awaited_founders(status: &kontiki::status::Status) -> impl Iterator<Item = String> {
    let members = status.members.membership.members().iter();
    members.filter(|member| status.awaited_founders.contains(&member.id)).map(|founder| {
        format!(
            "a new cluster needs all of its initial members, and waits for member {} at {}; start it",
            founder.id, founder.address
        )
    })
}

/// Updates the phase until the node has caught up, or stops.
pub(crate) async fn follow(backend: Backend, restore: Option<Continuation>) {
    let catch_up = async {
        while catch_up(&backend, restore).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    };
    let follow_leaders = async {
        loop {
            backend.leaderless().await;
            backend.phase.send_replace(Phase::Leaderless);
            if backend.node.leader().await.is_none() {
                return;
            }
            backend.phase.send_replace(Phase::Starting);
        }
    };
    tokio::select! {
        () = catch_up => backend.phase.send_modify(|phase| *phase = Phase::CaughtUp),
        () = follow_leaders => {}
    }
}

/// Applies all acknowledged writes, and raises the revision of a cluster that was just restored or
/// recovered.
async fn catch_up(backend: &Backend, restore: Option<Continuation>) -> Result<(), Status> {
    backend.linearizable().await?;
    if let Some(restore) = restore {
        raise_revision(backend, restore).await?;
    }
    continue_after_loss(backend).await?;
    let revision = backend.reader.revision();
    if revision >= LONG_REVISION {
        tracing::warn!(
            revision,
            "revisions have more than 14 digits, which clients in Lua cannot \
            handle; if you have any, see kontiki snapshot renumber --help"
        );
    }
    Ok(())
}

/// Raises the revision if this node has lost writes that no other member has: after a recovery, or as the
/// only voter on a disk that was put back.
async fn continue_after_loss(backend: &Backend) -> Result<(), Status> {
    let dir = &backend.config.data_dir;
    let fail = |error| {
        backend.reader.fail(error);
        stopped()
    };
    let is_alone = backend.node.membership().current().membership.voters().eq([backend.id]);
    let is_recovered = recovery::is_pending(dir, backend.cluster_id).at(dir).map_err(fail)?;
    if is_recovered || (backend.config.is_restored && is_alone) {
        // No client is served before the mark is gone, so a crash may repeat the skip.
        raise_revision(backend, Continuation::after_loss(backend.reader.revision())).await?;
        recovery::clear(dir).at(dir).map_err(fail)?;
    }
    Ok(())
}

async fn raise_revision(backend: &Backend, restore: Continuation) -> Result<(), Status> {
    let from = backend.reader.revision();
    let skip = loop {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        match restore.step(from, now) {
            Resumption::Serve => return Ok(()),
            Resumption::Wait => sleep(RETRY_PAUSE).await,
            Resumption::WrongClock => {
                tracing::error!(
                    unix_time = now.as_secs(),
                    "waiting until the clock of this machine is set, because the revisions after a \
                    restore or a recovery follow from the time of day"
                );
                sleep(CLOCK_PAUSE).await;
            }
            Resumption::SkipToClock(skip) => break skip,
            Resumption::SkipWithoutClock(skip) => {
                tracing::warn!(
                    revision = from,
                    unix_time = now.as_secs(),
                    "the clock is not trusted, \
                    because it is behind the revision of the store; this restore and \
                    others may repeat fencing tokens; check the clock, and restore with a \
                    --bump-revision above all tokens in use"
                );
                break skip;
            }
        }
    };
    backend.propose_as_node(NodeCommand { skip_revisions: Some(skip) }).await?;
    tracing::info!(from, to = backend.reader.revision(), "raised the revision after a restore");
    Ok(())
}

/// Returns when the service manager knows that the node is ready, or when the node stops.
///
/// While the node catches up, it asks for more time. While it has no leader it does not, so that the
/// start of a member without a quorum fails after the manager's timeout, as that of etcd does.
pub(crate) async fn announce(manager: &ServiceManager, backend: &Backend, checks: &Checks) {
    if !manager.exists() {
        return;
    }
    let mut leadership = backend.node.leadership();
    loop {
        manager.status("waiting for a leader; a majority of the voters must run");
        if leadership.wait_for(|now| now.leader.is_some()).await.is_none() {
            return;
        }
        let catch_up = async {
            backend.reach(Phase::CaughtUp).await;
            while checks.refusal().is_some() {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            () = manager.busy("catching up with the leader", catch_up) => return manager.ready(),
            _ = leadership.wait_for(|now| now.leader.is_none()) => {}
        }
    }
}
