//! The reconnect loop: maintains the streams to a peer, with exponential backoff after a failure.
//!
//! ```text
//!   ┌─► connect ─► handshake ─► open ─► closed by the peer, or timed out ─┐
//!   └───────────── backoff with jitter ◄── any failure ◄──────────────────┘
//! ```
//! If the peer has several addresses, all are tried before each pause. A pause ends early if the
//! peer connects to this node: after its restart, an election may need its vote at once.
//!
//! A change of the addresses loses no message. The open stream stays in use until the peer has answered at
//! a new address. The handshake there waits until the peer has read the old stream to its end, because the
//! peer discards the rest of a stream that is replaced.
//!
//! Each *lane* (control for urgent messages, bulk for entries) has its own connection. On a shared
//! connection, a heartbeat could wait behind megabytes of entries in HTTP/2's flow-control window,
//! in the socket's send buffer, or after a lost TCP segment. Stream priorities do not help once the
//! bytes are in the kernel.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use http::Uri;
use kontiki_core::Lane;
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::Streaming;

use super::Handshaker;
use crate::config::{Config, TIMEOUT_FACTOR_MAX};
use crate::net::Expected;
use crate::net::dialer::Channel;
use crate::net::failure::Failure;
use crate::net::liveness::Watchdog;
use crate::peers::peer::Peer;
use crate::peers::queue::Outgoing;
use crate::protocol::hello::StreamKind;
use crate::protocol::proto::{self, discovery_client::DiscoveryClient, peer_client::PeerClient};

/// The size limit of a message from the server. Servers only send probes and receipts.
const REPLY_BYTES_MAX: usize = 1024;
/// The interval between measurements of the round trip to a peer.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(4);

/// The part of a pause that the peer cannot shorten, so that two nodes whose streams fail at once
/// do not keep each other busy.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The replies on a stream, and the connection that must outlive them.
type OpenStream = (Streaming<proto::Probe>, Channel);

impl Handshaker {
    /// Spawns a task for each lane that maintains the stream to `peer`.
    pub(crate) fn connect(self: &Arc<Self>, peer: &Arc<Peer>) -> Vec<AbortHandle> {
        let spawn = |lane| {
            let maintaining = run(Arc::clone(self), Arc::clone(peer), lane);
            self.dialer.runtime.spawn(maintaining).abort_handle()
        };
        [Lane::Control, Lane::Bulk].map(spawn).into()
    }
}

/// Runs until it is aborted, or until `peer` is an unknown member without streams.
async fn run(handshaker: Arc<Handshaker>, peer: Arc<Peer>, lane: Lane) {
    let mut backoff = Backoff::new(handshaker.config());
    let mut addresses = peer.addresses();
    loop {
        let mut opened_at = None;
        for address in &addresses {
            let outgoing = peer.queues.of(lane).begin();
            let opening = async {
                let channel =
                    dial(&handshaker, &peer, lane, address, backoff.timeout_factor()).await?;
                open(&handshaker, &peer, lane, channel, outgoing, backoff.timeout_factor()).await
            };
            match opening.await {
                Ok(stream) => {
                    backoff.reset();
                    opened_at = Some(Instant::now());
                    let (address, failure) =
                        keep_open(&handshaker, &peer, lane, address.clone(), stream).await;
                    peer.on_failed(lane, &address, failure, &handshaker.events);
                    break;
                }
                Err(failure) => {
                    let failure = handshaker.screen_rejection(&peer, address, failure);
                    peer.on_failed(lane, address, failure, &handshaker.events);
                }
            }
        }
        if peer.is_unknown_and_unused(handshaker.config()) {
            return handshaker.peers.remove(&peer);
        }
        // A stream often closes because the peer's process has ended. Find out at once, because the
        // group needs a new leader then.
        if opened_at.is_none_or(|at| at.elapsed() < handshaker.config().backoff_max) {
            let has_called = async {
                sleep(PAUSE_MIN).await;
                peer.has_called.of(lane).notified().await;
            };
            // Either outcome ends the pause.
            let _ = timeout(backoff.pause(), has_called).await;
        }
        addresses = peer.addresses();
    }
}

/// Runs a stream, and its successors at new addresses. Returns the last address with its failure.
async fn keep_open(
    handshaker: &Handshaker,
    peer: &Arc<Peer>,
    lane: Lane,
    mut address: Uri,
    mut stream: OpenStream,
) -> (Uri, Failure) {
    loop {
        handshaker.foreign.on_accepted_by(peer.id);
        peer.on_connected(lane, &address);
        let (probes, _connection) = stream;
        let mut closed = pin!(run_until_closed(handshaker, probes, peer, lane));
        let (moved_to, channel) = tokio::select! {
            biased;
            failure = &mut closed => return (address, failure),
            reached = reach_new_address(handshaker, peer, lane, &address) => reached,
        };
        address = moved_to;
        let outgoing = peer.queues.of(lane).hand_over();
        // Ignore the outcome: the old address may lead nowhere by now.
        let _ = timeout(handshaker.config().handshake_timeout, closed).await;
        stream = match open(handshaker, peer, lane, channel, outgoing, TIMEOUT_FACTOR_MAX).await {
            Ok(stream) => stream,
            Err(failure) => {
                return (address.clone(), handshaker.screen_rejection(peer, &address, failure));
            }
        };
    }
}

/// Waits until another address replaces `old`, and the peer answers there.
async fn reach_new_address(
    handshaker: &Handshaker,
    peer: &Arc<Peer>,
    lane: Lane,
    old: &Uri,
) -> (Uri, Channel) {
    loop {
        peer.has_moved.of(lane).notified().await;
        for address in peer.addresses_instead_of(old) {
            match reach(handshaker, peer, lane, &address).await {
                Ok(channel) => return (address, channel),
                Err(Failure { message: error, .. }) => {
                    let peer = peer.id.display();
                    tracing::warn!(%peer, %address, ?lane, error, "cannot connect to the new address");
                }
            }
        }
    }
}

/// Opens a connection, and tests it with a request that leaves the peer's streams alone. A proxy accepts
/// connections before it has reached the peer.
async fn reach(
    handshaker: &Handshaker,
    peer: &Arc<Peer>,
    lane: Lane,
    address: &Uri,
) -> Result<Channel, Failure> {
    let channel = dial(handshaker, peer, lane, address, TIMEOUT_FACTOR_MAX).await?;
    let mut client = DiscoveryClient::new(channel.clone());
    let asked = client.introduce(proto::IntroduceRequest {});
    match timeout(handshaker.config().handshake_timeout * TIMEOUT_FACTOR_MAX, asked).await {
        Err(_) => Err("connected, but the request timed out".to_owned().into()),
        Ok(Err(status)) if status.source().is_some() => Err(status.into()),
        Ok(Ok(answer)) if answer.get_ref().node != peer.id.get() => {
            Err("another node has this address".to_owned().into())
        }
        // A node that has not joined yet answers with an error. The handshake checks the identity.
        Ok(_) => Ok(channel),
    }
}

/// Opens the connection of a lane. `timeout_factor` multiplies the timeouts.
async fn dial(
    handshaker: &Handshaker,
    peer: &Arc<Peer>,
    lane: Lane,
    address: &Uri,
    timeout_factor: u32,
) -> Result<Channel, Failure> {
    let watchdog = match lane {
        Lane::Control => Watchdog::strict(handshaker.config()),
        Lane::Bulk => peer.watchdog(handshaker.config()),
    };
    handshaker.dialer.keep(Expected::Node(peer.id), address, watchdog, timeout_factor).await
}

/// Opens a stream. `timeout_factor` multiplies the timeout.
async fn open(
    handshaker: &Handshaker,
    peer: &Arc<Peer>,
    lane: Lane,
    channel: Channel,
    outgoing: Outgoing,
    timeout_factor: u32,
) -> Result<OpenStream, Failure> {
    let mut client = client(handshaker.config(), channel.clone());
    let session = outgoing.session();
    let mut request = handshaker.request(peer, StreamKind::Messages(lane), outgoing);
    handshaker.announce_address(request.metadata_mut());
    // The queue yields no message before it is opened, which is after the handshake.
    let handshake = client.talk(request);
    let Ok(response) =
        timeout(handshaker.config().handshake_timeout * timeout_factor, handshake).await
    else {
        return Err("connected, but the handshake timed out".to_owned().into());
    };
    let response = response?;
    let hello = handshaker.check_response(peer, &response)?;
    if hello.is_host {
        peer.queues.of(lane).on_host_reached(session);
    }
    Ok((response.into_inner(), channel))
}

/// Returns the client for the streams of a connection.
pub(crate) fn client(config: &Config, channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_encoding_message_size(config.message_bytes_max)
        .max_decoding_message_size(REPLY_BYTES_MAX)
}

/// Replies to the peer's probes until the stream is closed, and measures round trips to the peer in
/// the meantime. Returns the reason.
async fn run_until_closed(
    handshaker: &Handshaker,
    mut probes: Streaming<proto::Probe>,
    peer: &Peer,
    lane: Lane,
) -> Failure {
    let mut measurements = interval(ROUND_TRIP_INTERVAL);
    loop {
        let probe = tokio::select! {
            biased;
            probe = probes.message() => probe,
            _ = measurements.tick(), if lane == Lane::Control => {
                peer.inbound.measure_round_trip();
                continue;
            }
        };
        match probe {
            Ok(Some(_)) if handshaker.is_stopping.load(SeqCst) => {}
            Ok(Some(probe)) => peer.queues.of(lane).reply_to(probe.number),
            Ok(None) => return "the peer closed the stream".to_owned().into(),
            Err(status) => return status.into(),
        }
    }
}

/// Exponential backoff. Each pause is jittered to 50-100 %, so that nodes that lost their
/// connection at the same time do not reconnect at the same time.
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) fn new(config: &Config) -> Self {
        let (min, max) = (config.backoff_min, config.backoff_max);
        Self { min, max, next: min }
    }

    pub(crate) fn reset(&mut self) {
        self.next = self.min;
    }

    /// Returns the factor for the timeouts of the next attempt, which grows with the pauses. Distant or
    /// overloaded nodes would otherwise spend all of their time on handshakes that they give up.
    fn timeout_factor(&self) -> u32 {
        (self.next.div_duration_f64(self.min) as u32).min(TIMEOUT_FACTOR_MAX)
    }

    pub(crate) fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.max);
        let part = kontiki_platform::random() % 512;
        pause * (512 + part as u32) / 1024
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_doubles_the_time_for_a_handshake_up_to_a_limit() {
        let mut backoff = Backoff::new(&Config::default());
        for factor in [1, 2, 4, 8, 8] {
            assert_eq!(backoff.timeout_factor(), factor);
            backoff.pause();
        }
        backoff.reset();
        assert_eq!(backoff.timeout_factor(), 1);
    }

    #[test]
    fn pauses_double_up_to_the_maximum_until_reset() {
        let config = Config::default();
        let mut backoff = Backoff::new(&config);
        for expected in [20, 40, 80, 160, 200, 200] {
            let (pause, whole) = (backoff.pause(), Duration::from_millis(expected));
            assert!(pause >= whole / 2 && pause <= whole, "{pause:?} of {whole:?}");
        }
        backoff.reset();
        assert!(backoff.pause() <= config.backoff_min);
    }
}
