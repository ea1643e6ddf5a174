//! The connection state of one other node: decides which disk and which addresses belong to it, and
//! holds its queues and streams.
//!
//! - **The disk id (*incarnation*) is trusted on first use.** A handshake with another one is
//!   rejected, because that node lacks the votes and entries of the first. Only a disk id that the
//!   group has recorded replaces it, which closes all streams.
//! - The peer is *connected* while the streams to it on both *lanes* are open: control for urgent
//!   messages, and bulk for entries.
//! - The configured addresses are tried first, then the one at which the peer was last reached. If
//!   no node runs at the latter any more, the peer is reported as gone, so that a leader is
//!   replaced at once.

use std::sync::Arc;

use http::Uri;
use kontiki_core::internal::handshake::{DiskMatch, Known, Standing};
use kontiki_core::{Incarnation, Lane, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::calls::CallSlot;
use super::event::{PeerEvent, report};
use super::inbound::InboundStreams;
use super::lanes::PerLane;
use super::queue::{Limits, Queue};
use super::route::{Detour, Route};
use super::transfer::OutgoingTransfer;
use crate::config::Config;
use crate::log_limit::LogLimiter;
use crate::net::address;
use crate::net::failure::Failure;
use crate::net::liveness::{ControlLane, Watchdog};
use crate::protocol::refusal::{HandshakeError, Refused};
use crate::stats::{LaneStats, PeerStats};

/// The most handshakes of one node that are confirmed at the same time: one per lane, one for a
/// snapshot, and one spare. Further ones wait.
pub(crate) const CONFIRMING_MAX: usize = 4;

/// The relation of another node to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A member that the engine has named.
    Member,
    /// A node that has connected to this one and that the engine has not named. Removed when its streams end.
    Unknown,
}

/// One other node.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// Identifies this process to the peer. Random, and known only to the two nodes.
    pub(crate) session: u64,
    /// Limits how many of the peer's handshakes are confirmed at the same time.
    pub(crate) confirming: Arc<Semaphore>,
    pub(crate) queues: PerLane<Arc<Queue>>,
    detour: Detour,
    /// The streams from the peer.
    pub(crate) inbound: InboundStreams,
    /// Notified when the peer opens a stream to this node, which shows that it is running.
    pub(crate) has_called: PerLane<Notify>,
    /// Notified when the addresses change while a stream is open.
    pub(crate) has_moved: PerLane<Notify>,
    /// The snapshot that is being sent to the peer.
    pub(crate) outgoing_transfer: OutgoingTransfer,
    pub(crate) calls: PerLane<CallSlot>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    kind: Kind,
    /// The addresses from the engine, or the confirmed address of an unknown member. Not empty.
    addresses: Vec<Uri>,
    /// The address at which the peer was last reached.
    reached_at: Option<Uri>,
    /// Whether the end of the peer's process was reported to the engine.
    is_gone: bool,
    /// The session of the last handshake that the peer confirmed.
    confirmed: Option<u64>,
    /// The peer's incarnation. Another one is rejected.
    incarnation: Option<Incarnation>,
    /// True if `incarnation` is from a membership, and not just the first one seen.
    is_recorded: bool,
    refused_incarnation: Option<Incarnation>,
    /// Whether the engine knows `incarnation`.
    identified: bool,
    /// The peer's last rejection of this node that was reported to the engine.
    refused_us: Option<Refused>,
    lanes: PerLane<LaneState>,
    log_limiter: LogLimiter,
    /// The tasks that maintain the streams to the peer.
    links: Vec<AbortHandle>,
    created_at: Instant,
}

#[derive(Debug, Default)]
struct LaneState {
    /// The address of the open stream.
    connected: Option<Uri>,
    connects: u64,
    last_error: Option<String>,
    /// True if the last error was a [mismatch](Failure::is_mismatch).
    is_mismatch: bool,
}

impl Peer {
    pub(crate) fn new(id: NodeId, kind: Kind, config: &Config) -> Self {
        let queue = |lane| Arc::new(Queue::new(Limits::new(config, lane)));
        let queues = PerLane { control: queue(Lane::Control), bulk: queue(Lane::Bulk) };
        let state = State {
            kind,
            addresses: Vec::new(),
            reached_at: None,
            is_gone: false,
            confirmed: None,
            incarnation: None,
            is_recorded: false,
            refused_incarnation: None,
            identified: false,
            refused_us: None,
            lanes: PerLane::default(),
            log_limiter: LogLimiter::default(),
            links: Vec::new(),
            created_at: Instant::now(),
        };
        Self {
            id,
            session: kontiki_platform::random(),
            confirming: Arc::new(Semaphore::new(CONFIRMING_MAX)),
            queues,
            detour: Detour::default(),
            inbound: InboundStreams::default(),
            has_called: PerLane::default(),
            has_moved: PerLane::default(),
            outgoing_transfer: OutgoingTransfer::default(),
            calls: PerLane::default(),
            state: Mutex::new(state),
        }
    }

    pub(crate) fn queue(&self, route: Route) -> &Queue {
        self.queues.of(route.lane(&self.detour))
    }

    pub(crate) fn kind(&self) -> Kind {
        self.lock().kind
    }

    /// Returns whether the peer has confirmed a handshake with this session.
    pub(crate) fn is_confirmed(&self, session: u64) -> bool {
        self.lock().confirmed == Some(session)
    }

    /// Records that the peer has confirmed a handshake with this session at this address.
    pub(crate) fn on_confirmed(&self, session: u64, address: Uri) {
        let mut state = self.lock();
        (state.confirmed, state.reached_at) = (Some(session), Some(address));
    }

    /// Records that the peer has answered at this address.
    pub(crate) fn on_found(&self, address: Uri) {
        self.lock().reached_at = Some(address);
    }

    /// Returns the incarnation that is accepted from the peer, once it is known.
    pub(crate) fn disk(&self) -> Option<Incarnation> {
        self.lock().incarnation
    }

    /// Returns the knowledge of this node about the disk of the peer.
    pub(crate) fn known(&self) -> Known {
        self.lock().known()
    }

    /// Records that the engine has named this node.
    pub(crate) fn become_member(&self) {
        self.lock().kind = Kind::Member;
    }

    /// Returns whether this is an unknown member without open streams.
    pub(crate) fn is_unknown_and_unused(&self, config: &Config) -> bool {
        let state = self.lock();
        // Give a new one time to open its first stream.
        let settled = state.created_at.elapsed() > config.handshake_timeout * 2;
        state.kind == Kind::Unknown && settled && !self.inbound.is_any_live()
    }

    /// Returns the addresses to try, in order.
    ///
    /// The list has the address at which the peer was last reached, because the configured ones
    /// may be wrong or outdated. Without it, a follower that missed a change of the leader's
    /// address could not answer the leader, and a group that needs this peer for its quorum could
    /// not commit a corrected address.
    pub(crate) fn addresses(&self) -> Vec<Uri> {
        let state = self.lock();
        let before = state.reached_at.iter().filter(|it| !state.addresses.contains(it));
        state.addresses.iter().chain(before).cloned().collect()
    }

    /// Returns whether one of the addresses from the engine, or the confirmed address of an unknown member,
    /// satisfies `condition`.
    pub(crate) fn has_address(&self, condition: impl FnMut(&Uri) -> bool) -> bool {
        self.lock().addresses.iter().any(condition)
    }

    /// Replaces the addresses. Open streams stay until one of the new addresses answers. If none is open,
    /// `link` spawns tasks that open new streams, which then send the queued messages.
    pub(crate) fn set_addresses(
        &self,
        addresses: Vec<Uri>,
        link: impl FnOnce() -> Vec<AbortHandle>,
    ) {
        let mut state = self.lock();
        if state.addresses == addresses {
            return;
        }
        state.addresses = addresses;
        if state.lanes.both().into_iter().any(|lane| lane.connected.is_some()) {
            self.has_moved.both().into_iter().for_each(Notify::notify_one);
        } else {
            state.replace_links(link());
        }
    }

    /// Returns the addresses to which a stream should move. There are none if its own is still listed.
    pub(crate) fn addresses_instead_of(&self, address: &Uri) -> Vec<Uri> {
        let addresses = &self.lock().addresses;
        if addresses.contains(address) { Vec::new() } else { addresses.clone() }
    }

    /// Permanently closes all streams to and from the peer.
    pub(crate) fn close(&self) {
        self.lock().replace_links(Vec::new());
        self.inbound.close();
        self.outgoing_transfer.cancel();
        self.queues.control.close();
        self.queues.bulk.close();
    }

    /// Returns whether both streams to the peer are open.
    pub(crate) fn is_connected(&self) -> bool {
        self.lock().is_connected()
    }

    /// Returns the number and the address of the open control stream, or the reason why there is
    /// none.
    pub(crate) fn control_stream(&self) -> Result<(u64, Uri), String> {
        let LaneState { connected, connects, last_error, .. } = &self.lock().lanes.control;
        let reason = || last_error.clone().unwrap_or_else(|| "not connected yet".to_owned());
        Ok((*connects, connected.clone().ok_or_else(reason)?))
    }

    /// Describes the last failure if the peer runs, but its settings do not fit those of this node.
    pub(crate) fn refusal(&self) -> Option<String> {
        let LaneState { last_error, is_mismatch, .. } = &self.lock().lanes.control;
        last_error
            .as_ref()
            .filter(|_| *is_mismatch)
            .map(|error| format!("node {:#}: {error}", self.id))
    }

    /// Returns the watchdog of a connection other than the control lane's.
    pub(crate) fn watchdog(self: &Arc<Self>, config: &Config) -> Watchdog {
        Watchdog::beside_control(config, Arc::<Self>::downgrade(self))
    }

    /// Checks the incarnation of the peer. The first one seen is accepted and recorded. A different
    /// one belongs to a node that lost its data, or to a second node with the same id, neither of
    /// which knows the votes and entries that the first one acknowledged.
    pub(crate) fn check_incarnation(
        &self,
        theirs: Incarnation,
        node: NodeId,
        events: &mpsc::Sender<PeerEvent>,
    ) -> Result<(), HandshakeError> {
        let mut state = self.lock();
        let known = *state.incarnation.get_or_insert(theirs);
        state.refused_incarnation = Some(theirs).filter(|it| *it != known);
        if state.known().compare(theirs, Standing::Unspecified) == DiskMatch::Other {
            return Err(HandshakeError::Incarnation { from: self.id, known, theirs, node });
        }
        if !state.identified {
            let event = PeerEvent::Identified { peer: self.id, incarnation: theirs };
            state.identified = report(events, event);
        }
        Ok(())
    }

    /// Forgets a disk other than `theirs`, if it was only seen and its process is no longer connected.
    pub(crate) fn forget_other_disk(&self, theirs: Incarnation) {
        let mut state = self.lock();
        if matches!(state.known(), Known::Seen(seen) if seen != theirs) && !state.is_connected() {
            state.incarnation = None;
            state.identified = false;
        }
    }

    pub(crate) fn has_other_disk(&self) -> bool {
        let state = self.lock();
        !state.is_connected() && state.refused_incarnation.is_some()
    }

    /// Sets the incarnation that [`check_incarnation`](Self::check_incarnation) accepts. If another
    /// one was recorded, closes all streams and has `link` spawn tasks that open new ones.
    pub(crate) fn expect_incarnation(
        &self,
        incarnation: Incarnation,
        link: impl FnOnce() -> Vec<AbortHandle>,
    ) {
        let mut state = self.lock();
        let before = state.incarnation.replace(incarnation);
        // The entry with this disk may still be truncated, so the engine needs the handshake too.
        state.identified &= before == Some(incarnation);
        state.is_recorded = true;
        if before.is_some_and(|before| before != incarnation) {
            state.replace_links(link());
            drop(state);
            self.inbound.end();
            self.outgoing_transfer.cancel();
        }
    }

    /// Records that a stream to the peer is open.
    pub(crate) fn on_connected(&self, lane: Lane, address: &Uri) {
        self.queues.of(lane).open();
        let mut state = self.lock();
        let it = state.lanes.of_mut(lane);
        (it.connected, it.last_error) = (Some(address.clone()), None);
        it.connects += 1;
        state.reached_at = Some(address.clone());
        state.is_gone = false;
        tracing::debug!(peer = %self.id.display(), ?lane, "stream open");
        if state.is_connected() {
            state.log_limiter.clear();
            state.refused_us = None;
            tracing::info!(peer = %self.id.display(), %address, "connected");
        }
    }

    /// Records that a stream to the peer was lost or could not be opened.
    pub(crate) fn on_failed(
        &self,
        lane: Lane,
        address: &Uri,
        failure: Failure,
        events: &mpsc::Sender<PeerEvent>,
    ) {
        self.queues.of(lane).close();
        let mut state = self.lock();
        let was_connected = state.is_connected();
        match lane {
            Lane::Bulk if was_connected => self.detour.begin(),
            Lane::Bulk => {}
            Lane::Control => self.detour.end(),
        }
        let is_replaced = failure.refused() == Some(Refused::Replaced);
        let refused = failure.refused().filter(|_| !is_replaced);
        let Failure { message: error, is_unused, is_mismatch, .. } = failure;
        if state.reached_at.as_ref() == Some(address) && is_unused && !state.is_gone {
            state.is_gone = report(events, PeerEvent::Gone { peer: self.id });
        }
        if !is_replaced && state.log_limiter.should_log(&error, Instant::now()) {
            let peer = self.id.display();
            match was_connected {
                true => tracing::warn!(%peer, %address, ?lane, error, "connection lost"),
                false => tracing::warn!(%peer, %address, ?lane, error, "cannot connect"),
            }
        }
        // The engine stops for good on some rejections, so only those by peers are reported.
        if let Some(reason) = refused
            && state.kind == Kind::Member
            && state.refused_us != refused
        {
            let (peer, message) = (self.id, error.clone());
            if report(events, PeerEvent::RefusedUs { peer, reason, message }) {
                state.refused_us = refused;
            }
        }
        let it = state.lanes.of_mut(lane);
        (it.connected, it.last_error) = (None, Some(error));
        it.is_mismatch = is_mismatch;
    }

    pub(crate) fn stats(&self) -> PeerStats {
        let state = self.lock();
        PeerStats {
            address: address::list(&state.addresses),
            guest: state.kind == Kind::Unknown,
            connected: state.is_connected(),
            incarnation: state.incarnation,
            refused_incarnation: state.refused_incarnation,
            control: self.lane_stats(&state, Lane::Control),
            bulk: self.lane_stats(&state, Lane::Bulk),
            sending: self.outgoing_transfer.stats(),
            round_trips: self.inbound.round_trips(),
        }
    }

    fn lane_stats(&self, state: &State, lane: Lane) -> LaneStats {
        let (it, counts) = (state.lanes.of(lane), self.queues.of(lane).counts());
        let received = self.inbound.received(lane);
        LaneStats {
            connected: it.connected.is_some(),
            reading: self.inbound.is_live(lane),
            connects: it.connects,
            last_error: it.last_error.clone(),
            queued_messages: counts.queued_messages,
            queued_bytes: counts.queued_bytes,
            sent_messages: counts.sent_messages,
            sent_bytes: counts.sent_bytes,
            dropped_messages: counts.dropped_messages,
            too_large_messages: counts.too_large_messages,
            received_messages: received.messages,
            received_bytes: received.bytes,
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl ControlLane for Peer {
    fn open_stream(&self) -> Option<u64> {
        let LaneState { connected, connects, .. } = &self.lock().lanes.control;
        connected.as_ref().map(|_| *connects)
    }
}

impl State {
    fn known(&self) -> Known {
        match self.incarnation {
            None => Known::Id,
            Some(disk) if self.is_recorded => Known::Recorded(disk),
            Some(disk) => Known::Seen(disk),
        }
    }

    fn is_connected(&self) -> bool {
        self.lanes.both().into_iter().all(|lane| lane.connected.is_some())
    }

    fn replace_links(&mut self, links: Vec<AbortHandle>) {
        for link in std::mem::replace(&mut self.links, links) {
            link.abort();
        }
        (self.lanes.control.connected, self.lanes.bulk.connected) = (None, None);
    }
}
