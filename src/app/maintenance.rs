//! The background task of a replica: bootstrap, digest checks, timers, format upgrades, compaction, and the
//! effects of its supervisor.
//!
//! Each of these *duties* is a loop that waits until the [facts](super::service::Facts) show work
//! for it, and most then propose a control entry. A *check* is an entry at which every replica
//! computes the digest of its state.
//!
//! A group of a host runs its duties only while it has any (quiescence). So an idle replica takes
//! little memory. A restart with the same version proposes nothing: the replica is compared with
//! its group only when its first call arrives. After a restart with another version, the replica
//! announces itself at once, so that the group cannot activate a version that it no longer runs.
//! The futures that an idle replica does not await are boxed to save memory too.

mod checkpoint;
mod checks;
mod repair;
mod source;
mod supervising;
mod timers;
mod veto;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use kontiki_driver::View;
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{Control, Overview, Phase};
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};

use super::deployment::Deployment;
use super::service::{Facts, Service};
use crate::engine::link::Request;
use crate::engine::reads::Consistency;
use crate::error::ExecuteError;
use crate::peers::AnswerFn;
use crate::peers::wire::ReplicaRpc;
use source::Source;

/// The pause after a proposal has failed.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The longest pause between the snapshots that the maintenance task asks for. It doubles with each one.
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The reason why the initial state of a group was not proposed.
#[derive(Debug, thiserror::Error)]
enum NotFounded {
    #[error("the host has stopped")]
    Stopped,
    #[error(transparent)]
    State(#[from] CodecError),
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Panicked(#[from] JoinError),
    #[error(transparent)]
    Proposal(#[from] ExecuteError),
}

impl Service {
    /// Performs all duties until the node stops.
    pub(super) async fn maintain(self: Arc<Self>) {
        let source = Arc::new(Source::default());
        let answer = self.rpc_handler(&source);
        self.link.rpcs.answer_for_replica(&answer);
        let duties = async {
            if let Deployment::Node(_) = self.deployment {
                return Box::pin(self.maintain_node()).await;
            }
            Box::pin(self.replay()).await; // Halfway, the replica seems to have duties that are done.
            loop {
                tokio::select! {
                    biased;
                    () = self.until(|facts| self.has_duties(facts).then_some(())) => {}
                    () = self.must_found() => {}
                }
                Box::pin(async {
                    tokio::select! {
                        biased;
                        () = self.perform_duties() => {}
                        () = self.idle() => {}
                    }
                })
                .await;
            }
        };
        tokio::select! {
            biased;
            _ = async { tokio::join!(self.publish_changes(), source.expire(), duties) } => {}
            _ = self.link.stopped() => {}
        }
    }

    /// Performs the duties of a node, or of the root of a host. These never pause.
    async fn maintain_node(self: &Arc<Self>) {
        tokio::join!(self.session.learn_time(), self.perform_duties(), self.withhold_old_entries());
    }

    /// Lets a member that has missed a change get a snapshot, because its release may no longer execute the
    /// entries before that change.
    async fn withhold_old_entries(&self) {
        if self.deployment.may_lack_snapshots() {
            return;
        }
        let mut withheld = Index::ZERO;
        loop {
            let is_new = |it: &Overview| it.changed_at > withheld.max(it.founded_at);
            withheld = self
                .until(|facts| is_new(&facts.overview).then_some(facts.overview.changed_at))
                .await;
            self.link.send(Request::WithholdLog(withheld)).await;
        }
    }

    /// Returns the function that handles the RPCs of other replicas.
    fn rpc_handler(self: &Arc<Self>, source: &Arc<Source>) -> Arc<AnswerFn> {
        let service = Arc::clone(self);
        let source = Arc::clone(source);
        Arc::new(move |from, request: Bytes| {
            let service = Arc::clone(&service);
            let source = Arc::clone(&source);
            Box::pin(async move {
                match ReplicaRpc::decode(request) {
                    Some(ReplicaRpc::DecodeTest(command)) => service.answer_decode_test(&command),
                    Some(ReplicaRpc::Version) => service.answer_version(),
                    Some(ReplicaRpc::MayReject(commands)) => service.answer_poll(commands).await,
                    other => source.answer(&service, from, other).await,
                }
            })
        })
    }

    async fn perform_duties(self: &Arc<Self>) {
        let has_joined = self.facts.borrow().has_joined;
        if !has_joined {
            let index = self.catch_up().await;
            self.supervision.change(|supervisor| supervisor.on_caught_up(index));
        }
        // The check of a start lets the group compare this replica before it serves.
        let announce = async {
            self.convert().await;
            while !has_joined && self.check(true).await.is_err() {
                sleep(RETRY_AFTER).await;
            }
        };
        tokio::join!(
            announce,
            self.session.keep_time(),
            self.supervise(),
            self.propose_checks(),
            self.fire_timers(),
            self.compact(),
        );
    }

    /// Waits until this node leads a group without a state, which it must then found (bootstrap).
    async fn must_found(&self) {
        let is_new = |it: &Overview| it.phase == Phase::New;
        if !is_new(&self.facts.borrow().overview) {
            return std::future::pending().await;
        }
        Box::pin(async {
            self.wait_as_leader(is_new).await;
            // An old group looks like a new one until its log is replayed.
            self.replay().await;
            self.wait_as_leader(is_new).await;
        })
        .await;
    }

    /// Waits until the facts show all entries that this node knows to be committed.
    async fn replay(&self) {
        let at_least = self.link.current_status().committed;
        // Ignore the error: the replica has stopped.
        let _ = self.link.read(Consistency::Stale { at_least }).await;
        self.publish().await;
    }

    /// Returns whether any duty has work, or state that it must keep for later.
    fn has_duties(&self, facts: &Facts) -> bool {
        let it = &facts.overview;
        // After a rollback, the group must not activate the version that this node ran before.
        let is_misreported =
            it.phase != Phase::New && it.versions.get(&self.id.get()) != Some(&self.version());
        (!facts.has_joined && (facts.is_wanted || is_misreported))
            || (facts.is_wanted && !it.format.is_newest())
            || it.needs_check
            || facts.has_supervisor_duties
            || it.undigested.is_some()
            || it.timers.is_waiting()
            || self.uncompacted(facts).is_some()
    }

    /// Waits until this node has joined, and has had no duties for longer than between two checks.
    async fn idle(&self) {
        let is_busy = |facts: &Facts| !facts.has_joined || self.has_duties(facts);
        loop {
            self.until(|facts| (!is_busy(facts)).then_some(())).await;
            let busy = self.until(|facts| is_busy(facts).then_some(()));
            if timeout(2 * self.check_interval(), busy).await.is_err() {
                return;
            }
        }
    }

    /// Publishes every change of the replica in the facts, and runs its background work, such as
    /// digests, on a thread.
    async fn publish_changes(&self) {
        loop {
            Box::pin(self.publish()).await;
            if self.facts.borrow().has_background_work {
                Box::pin(self.work_in_background()).await;
            } else {
                self.host.overview_changed.notified().await;
            }
        }
    }

    async fn work_in_background(&self) {
        let publishing = async {
            loop {
                self.host.overview_changed.notified().await;
                self.publish().await;
            }
        };
        let done = tokio::select! {
            biased;
            done = self.blocking(View::work_in_background) => done,
            () = publishing => Ok(()),
        };
        if let Err(reason) = done {
            tracing::error!(%reason, "cannot compute the digest of the state");
        }
    }

    /// Waits until `holds` returns true for the overview.
    async fn wait(&self, holds: impl Fn(&Overview) -> bool) {
        self.until(|facts| holds(&facts.overview).then_some(())).await;
    }

    /// Waits until this node leads, and `holds` returns true for the overview.
    async fn wait_as_leader(&self, holds: impl Fn(&Overview) -> bool) {
        loop {
            if self.link.leadership().wait_for(|now| now.is_leader()).await.is_none() {
                return std::future::pending().await;
            }
            self.wait(&holds).await;
            if self.link.fencing_token().is_some() {
                return;
            }
        }
    }

    /// Waits until this node has applied what the group had committed at its start, and the group
    /// has a state. Returns that index.
    async fn catch_up(&self) -> Index {
        let index = loop {
            match self.link.read(Consistency::Linearizable).await {
                Ok(permit) => break permit.index,
                Err(_) => sleep(RETRY_AFTER).await,
            }
        };
        self.publish().await;
        let founding = async {
            loop {
                self.wait_as_leader(|_| true).await;
                if let Err(reason) = self.found().await {
                    tracing::warn!(%reason, "cannot replicate the first state");
                }
                sleep(RETRY_AFTER).await;
            }
        };
        tokio::select! {
            biased;
            () = self.wait(|it| it.phase != Phase::New) => index,
            () = founding => index,
        }
    }

    /// Proposes the state of this node as the initial state of the group.
    async fn found(&self) -> Result<(), NotFounded> {
        let version = Box::pin(self.first_version()).await.ok_or(NotFounded::Stopped)?;
        let attempt = kontiki_platform::random();
        let founding = self.blocking(move |view| view.look(|it| it.founding(attempt))).await?;
        let founding = founding?.with_version(version);
        let mut entries = founding.entries(self.link.entry_bytes_max);
        loop {
            let next;
            (next, entries) = self.blocking(move |_| (entries.next(), entries)).await?;
            let Some(entry) = next.transpose()? else { return Ok(()) };
            let is_accepted = self.propose(&entry, self.link.deadline()).await?;
            if !is_accepted || self.link.fencing_token().is_none() {
                return Ok(());
            }
        }
    }

    /// Begins the newest format in a group with older data. It waits for no member, because a member that
    /// cannot read this format cannot connect either.
    async fn convert(&self) {
        let is_old = || !self.facts.borrow().overview.format.is_newest();
        while is_old() && self.propose(&Control::Convert, self.link.deadline()).await.is_err() {
            sleep(RETRY_AFTER).await;
        }
    }

    /// Takes a snapshot after each repair, each skip, and each change of the format or the version, so that
    /// the next start need not execute the entries before it. Those entries stay for a replay.
    async fn compact(&self) {
        let mut pause = RETRY_AFTER;
        loop {
            let released = self
                .until(|facts| {
                    facts.serving().ok()?;
                    self.uncompacted(facts)
                })
                .await;
            self.link.release_log(released).await;
            let changed_at = self.facts.borrow().overview.changed_at;
            // Ignore the error: it is logged, and the entries are still not covered then.
            let _ =
                self.link.snapshot_by(|caller| Request::ExtraSnapshot(changed_at, caller)).await;
            sleep(pause).await;
            pause = (2 * pause).min(SNAPSHOT_PAUSE_MAX);
        }
    }

    /// Returns the index up to which the log must be released, if a snapshot is due.
    fn uncompacted(&self, facts: &Facts) -> Option<Index> {
        let Overview { changed_at, founded_at, .. } = facts.overview;
        let status = self.link.status.lock();
        // A new member must not execute a skipped command. It gets the snapshot if the first entry is gone.
        let first = facts.last_skipped.min(Index(1));
        let released = if self.deployment.may_lack_snapshots() { Index::ZERO } else { first };
        // Any release can execute the entries that found a group, so those need no snapshot.
        let covered = status.snapshot.max(founded_at);
        (changed_at.max(facts.last_skipped) > covered || released > status.base).then_some(released)
    }
}
