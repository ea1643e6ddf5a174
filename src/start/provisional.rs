//! Split-brain protection at bootstrap: stops a node that has founded (bootstrapped) a group which
//! turns out to exist already.
//!
//! A node with an empty directory founds or restores a group if no member replies, because one node
//! has to be the first. Its log is therefore *provisional* until a leader writes to it. If the
//! group exists without that log, the log is *superseded*: the node stops, and its next start joins
//! the group as with an empty directory.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kontiki_core::{Index, NodeId};
use kontiki_driver::life::{Intent, Knows, Log, Provisional, superseding};
use kontiki_grpc::{Config, PeerEvent, Refused};
use tokio::time::sleep;

use super::facts::Discovery;
use crate::engine::link::Link;
use crate::sync::lock;

/// A running node whose log was provisional at its start.
#[derive(Debug)]
pub(super) struct ProvisionalNode {
    intent: Intent,
    log: Log,
    /// The end of the log at the start.
    last: Index,
    transport: Config,
}

impl ProvisionalNode {
    /// Returns `None` unless the log is provisional, and the node has others to ask.
    pub(super) fn new(intent: Intent, mut log: Log, transport: Config) -> Option<Self> {
        let last = match log.provisional.filter(|_| intent.has_seeds)? {
            Provisional::Restored(last) => last.index,
            Provisional::Unused | Provisional::Empty => {
                // A running founder takes part in a group whose members have changed since.
                log.provisional = Some(Provisional::Empty);
                Index::ZERO
            }
        };
        Some(Self { intent, log, last, transport })
    }

    /// Repeats the discovery after each pause, while the log is provisional. Returns the reason to
    /// stop if the log is superseded.
    pub(super) async fn watch<R>(&self, link: &Link<R>, pause: Duration) -> Option<String> {
        loop {
            sleep(pause).await;
            if !self.is_provisional(link) {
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
            PeerEvent::FoundedBefore { peer, cluster } => {
                self.intent.is_own_cluster(cluster.0, &self.log).then_some(peer)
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

    /// Returns whether the node has got its id from the group, and has asked for its removal since.
    fn is_leaving<R>(&self, link: &Link<R>) -> bool {
        self.log.knows == Knows::Nobody && link.has_asked_to_leave.load(Ordering::Acquire)
    }

    fn is_provisional<R>(&self, link: &Link<R>) -> bool {
        lock(&link.status).last == self.last
    }
}

fn advice(informant: NodeId) -> String {
    format!(
        "this node has begun with an empty directory, but its group exists already, says node \
         {informant:#}; start this node again, so that it joins the group; if it stops again, add the \
         present members to its settings, or stop node {informant:#} if that group was given up"
    )
}
