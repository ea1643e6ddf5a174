//! Starts the transport, and passes its messages and events to the core. The connections are neither
//! encrypted nor authenticated; `kontiki_grpc::Config` has the settings for that.

use std::collections::BTreeMap;
use std::sync::Arc;

use kontiki_core::{Envelope, Event, NodeId, Raft};
use kontiki_grpc::{ClusterId, Config, CoreTransport, Inbound, PeerEvent, Refused};
use kontiki_storage::Snapshots;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::node::{Inbox, Input, spawn};
use crate::{CLUSTER_ID, Result};

const LOST_DISK: &str = "the group knows this node with another data directory; correct the \
                         directory, or remove this member and add a node with a new id";

/// Connects to the members, and serves them at this node's address in `peers`.
pub fn start(
    raft: &Raft,
    peers: &BTreeMap<NodeId, String>,
    snapshots: Snapshots,
    inbox: &Inbox,
) -> Result<CoreTransport> {
    let runtime = Handle::current();
    let address = &peers[&raft.id()];
    let listener = runtime
        .block_on(TcpListener::bind(address))
        .map_err(|error| format!("cannot listen for peers at {address}: {error}"))?;
    let (control, mut control_lane) = mpsc::channel(256);
    let (bulk, mut bulk_lane) = mpsc::channel(64);
    let (events, mut peer_events) = mpsc::channel(64);
    let inbound = Inbound { control, bulk, events, snapshots: Some(Arc::new(snapshots)) };
    let cluster = ClusterId(CLUSTER_ID);
    let transport = CoreTransport::start(raft, cluster, Config::default(), peers, inbound)?;
    runtime.spawn(transport.grpc().serve(listener, std::future::pending()));

    // A full inbox blocks this thread, which is why it is no task of the runtime.
    spawn(inbox.clone(), move |inbox| {
        runtime.block_on(async {
            loop {
                tokio::select! {
                    biased; // Heartbeats and votes must not wait behind entries.
                    Some(event) = peer_events.recv() => on_peer_event(event, inbox)?,
                    Some(envelopes) = control_lane.recv() => on_messages(envelopes, inbox)?,
                    Some(envelopes) = bulk_lane.recv() => on_messages(envelopes, inbox)?,
                    else => return Ok(()),
                }
            }
        })
    });
    Ok(transport)
}

fn on_messages(envelopes: Vec<Envelope>, inbox: &Inbox) -> Result {
    for envelope in envelopes {
        inbox.send(Input::Core(Event::Receive(envelope)))?;
    }
    Ok(())
}

fn on_peer_event(event: PeerEvent, inbox: &Inbox) -> Result {
    let event = match event {
        PeerEvent::Identified { peer, incarnation } => Event::Identified { peer, incarnation },
        PeerEvent::Gone { peer } => Event::PeerGone(peer),
        PeerEvent::SnapshotReceived { from, term, snapshot } => {
            Event::SnapshotReceived { from, term, snapshot }
        }
        // After these three refusals, the group will never accept this node again.
        PeerEvent::RefusedUs { reason: Refused::Incarnation { .. }, .. } => {
            return Err(LOST_DISK.into());
        }
        PeerEvent::FoundedBefore { cluster: ClusterId(CLUSTER_ID), .. } => {
            return Err(LOST_DISK.into());
        }
        PeerEvent::RefusedUs { reason: Refused::Removed | Refused::NotMember, message, .. } => {
            return Err(message.into());
        }
        PeerEvent::RefusedUs { reason: Refused::Twin, message, .. } => {
            return Ok(inbox.send(Input::RunsTwice(message))?);
        }
        PeerEvent::RefusedUs { message, .. } => {
            eprintln!("{message}");
            return Ok(());
        }
        PeerEvent::Twins { peer } => {
            eprintln!("two processes run as node {peer:#}; stop the one with a copied directory");
            return Ok(());
        }
        other => {
            eprintln!("{other:?}");
            return Ok(());
        }
    };
    Ok(inbox.send(Input::Core(event))?)
}
