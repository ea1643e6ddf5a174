//! Starts the gRPC transport of a node, and forwards its events to the engine.
//!
//! The transport learns the membership from the log before its first handshake. A peer's refusal
//! stops the node if it says that the node was removed, is no member, runs twice, or has another disk
//! than the recorded one. Other refusals are only logged.

use std::collections::BTreeMap;

use kontiki_core::{Event, NodeId, Stop};
use kontiki_grpc::internal::Standing;
use kontiki_grpc::{Config, GrpcTransport, HostInbound, Identity, Inbound, PeerEvent, PeerPort};
use kontiki_storage::Recovered;
use tokio::sync::mpsc;

use super::encryption::Encryption;
use super::log::{committed_membership, newest_membership};
use super::servers::PeerListener;
use crate::error::{StartError, StartErrorKind as Kind};
use crate::peers::{Notice, Peers};

/// The configuration and the listeners of a transport that has not started yet.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) settings: Config,
    pub(super) listeners: Vec<PeerListener>,
    pub(super) encryption: Encryption,
    pub(super) listens_as_member: bool,
    pub(super) port: Option<PeerPort>,
    /// The address in the settings, if the log has another one.
    pub(super) moved_to: Option<String>,
    /// True if the node listens both on `moved_to` and on the stored address.
    pub(super) has_both: bool,
    pub(super) standing: Standing,
    /// True if the settings say that the group exists.
    pub(super) expects_history: bool,
    /// The addresses of the members, if the node has just joined the group.
    pub(super) others: BTreeMap<NodeId, String>,
}

impl Network {
    /// Starts a transport that knows its group before its first handshake.
    pub(super) fn connect(
        &self,
        identity: Identity,
        recovered: &Recovered,
        inbound: Inbound,
        groups: Option<HostInbound>,
    ) -> Result<GrpcTransport, StartError> {
        let settings = self.settings.clone();
        let none = &BTreeMap::new();
        let transport = match groups {
            Some(groups) => GrpcTransport::start_host(identity, settings, none, inbound, groups),
            None => GrpcTransport::start(identity, settings, none, inbound),
        };
        let transport = transport.map_err(transport_error)?;
        let open = self.listeners.iter().filter(|listener| !listener.is_encrypted);
        transport.limit_plaintext(open.map(|listener| listener.address.clone()).collect());
        transport.set_standing(self.standing);
        if self.expects_history {
            transport.expect_history();
        }
        self.moved_to.iter().for_each(|address| transport.announce(address));

        if let Some((index, committed)) = committed_membership(recovered) {
            transport.on_membership_committed(index, committed);
        }
        for (id, address) in &self.others {
            transport.set_peer(*id, address).map_err(transport_error)?;
        }
        if let Some(newest) = newest_membership(recovered) {
            transport.on_membership_changed(newest);
        }
        Ok(transport)
    }
}

/// Forwards the events that concern the node, and logs the others. `reason_to_stop` may turn an
/// event into a stop of the node.
pub(super) async fn forward_events(
    mut events: mpsc::Receiver<PeerEvent>,
    notices: &mpsc::Sender<Notice>,
    reason_to_stop: impl Fn(&PeerEvent) -> Option<String>,
) {
    while let Some(event) = events.recv().await {
        let notice = match reason_to_stop(&event) {
            Some(reason) => Notice::WrongDisk(reason),
            None => match event.into_core_event() {
                Some(Event::Identified { peer, incarnation }) => {
                    Notice::Identified { peer, incarnation }
                }
                Some(Event::PeerGone(peer)) => Notice::PeerGone(peer),
                Some(Event::SnapshotReceived { from, term, snapshot }) => {
                    Notice::SnapshotReceived { from, term, snapshot }
                }
                Some(Event::Stop(Stop::Removed(_))) => Notice::Removed,
                Some(Event::Stop(Stop::RunsTwice(reason))) => Notice::RunsTwice(reason),
                Some(Event::Stop(reason)) => Notice::WrongDisk(reason.to_string()),
                Some(_) | None => continue,
            },
        };
        if notices.send(notice).await.is_err() {
            return;
        }
    }
}

fn transport_error(error: impl std::fmt::Display) -> StartError {
    Kind::Transport.error(error)
}
