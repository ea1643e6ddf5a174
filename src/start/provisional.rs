//! Split-brain protection at bootstrap: stops a node that has founded (bootstrapped) a group which
//! turns out to exist already.
//!
//! A node with an empty directory founds or restores a group if no member replies, because one node
//! has to be the first. Its log is therefore *provisional* until a leader writes to it. If the
//! group exists without that log, the log is *superseded*: the node stops, and its next start joins
//! the group as with an empty directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kontiki_core::{Index, NodeId};
use kontiki_driver::life::{Intent, Knows, Log, Provisional, superseding};
use kontiki_grpc::{Config, PeerEvent, Refused};
use kontiki_platform::spawn_blocking;
use kontiki_storage::Disk;
use tokio::time::sleep;

use super::called;
use super::facts::Discovery;
use super::plan::Plan;
use crate::engine::link::Link;

/// A running node whose log was provisional at its start.
#[derive(Debug)]
pub(super) struct ProvisionalNode {
    intent: Intent,
    log: Log,
    /// The end of the log at the start.
    last: Index,
    transport: Config,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// True if a member of an existing group has called this node.
    was_called: AtomicBool,
}

impl ProvisionalNode {
    /// Returns `None` unless the log is provisional.
    pub(super) fn new(
        plan: &Plan,
        intent: Intent,
        mut log: Log,
        transport: Config,
    ) -> Option<Self> {
        let last = match log.provisional? {
            Provisional::Restored(last) => last.index,
            Provisional::Unused | Provisional::Empty => {
                // A running founder takes part in a group whose members have changed since.
                log.provisional = Some(Provisional::Empty);
                Index::ZERO
            }
        };
        let disk = Arc::clone(&plan.options.disk);
        let dir = plan.settings.data_dir.clone();
        Some(Self { intent, log, last, transport, disk, dir, was_called: AtomicBool::new(false) })
    }

    /// Repeats the discovery after each pause, while the log is provisional. Returns the reason to
    /// stop if the log is superseded.
    pub(super) async fn watch<R>(&self, link: &Link<R>, pause: Duration) -> Option<String> {
        loop {
            sleep(pause).await;
            if !self.intent.has_seeds || !self.is_provisional(link) {
                return None;
            }
            let discovery = Discovery::run(&self.transport).await;
            if let Some(group) = superseding(&self.intent, &self.log, &discovery.replies)
                && !(self.is_leaving(link) && group.membership.was_removed(self.log.id))
            {
                return Some(advice(group.node));
            }
        }
    }

    /// Returns the reason to stop if an event of the transport shows that the log is superseded.
    pub(super) fn reason_to_stop<R>(&self, link: &Link<R>, event: &PeerEvent) -> Option<String> {
        let informant = match event {
            &PeerEvent::FoundedBefore { ref peer, cluster, has_majority } => {
                let is_own = self.intent.is_own_cluster(cluster.0, &self.log)
                    || self.intent.yields_to(cluster.0, has_majority);
                let informant = (is_own && self.is_provisional(link)).then_some(peer);
                self.was_called.fetch_or(informant.is_some(), Ordering::AcqRel);
                informant
            }
            PeerEvent::RefusedUs { reason: Refused::Removed, .. } if self.is_leaving(link) => None,
            // A removal may concern an earlier disk, whose member was replaced. The next start finds out.
            PeerEvent::RefusedUs {
                peer,
                reason: Refused::Removed | Refused::Incarnation { .. },
                ..
            } => self.intent.rejoins.then_some(peer),
            _ => None,
        };
        informant.filter(|_| self.is_provisional(link)).map(|peer| advice(*peer))
    }

    /// Stores that a member has called this node. Call it before the node counts as stopped.
    pub(super) async fn close(self: Arc<Self>) {
        if self.was_called.load(Ordering::Acquire)
            && let Ok(Err(error)) =
                spawn_blocking(move || called::mark(&*self.disk, &self.dir)).await
        {
            tracing::error!(%error, "cannot store that the group of this node exists");
        }
    }

    /// Returns whether the node has got its id from the group, and has asked for its removal since.
    fn is_leaving<R>(&self, link: &Link<R>) -> bool {
        self.log.knows == Knows::Nobody && link.has_asked_to_leave.load(Ordering::Acquire)
    }

    fn is_provisional<R>(&self, link: &Link<R>) -> bool {
        link.status.lock().last == self.last
    }
}

fn advice(informant: NodeId) -> String {
    format!(
        "this node has begun with an empty directory, but its group exists already, says node \
         {informant:#}; to join it, start this node again, with the addresses of present members in its \
         settings; if that group was given up, stop its members and empty the directory"
    )
}
