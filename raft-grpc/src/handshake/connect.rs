//! Maintains the streams to a peer: connects, performs the handshake, and reconnects after a
//! failure.
//!
//! ```text
//!   ┌─► connect ─► handshake ─► open ─► closed by the peer, or timed out ─┐
//!   └───────────── backoff with jitter ◄── any failure ◄──────────────────┘
//! ```
//! If the peer has several addresses, all are tried before each pause. A pause ends early if the
//! peer connects to this node: after its restart, an election may need its vote at once.
//!
//! Each lane has its own connection. On a shared connection, a heartbeat could wait behind
//! megabytes of entries in HTTP/2's flow-control window, in the socket's send buffer, or after a
//! lost TCP segment. Stream priorities do not help once the bytes are in the kernel.

use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use kontiki_core::{Feature, Lane};
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::Streaming;

use super::Handshaker;
use crate::config::{Config, PATIENCE_MAX};
use crate::net::Expected;
use crate::net::dialer::Channel;
use crate::net::failure::Failure;
use crate::net::liveness::Watchdog;
use crate::peers::peer::Peer;
use crate::protocol::hello::StreamKind;
use crate::protocol::proto::{self, peer_client::PeerClient};

/// The size limit of a message from the server. Servers only send probes and receipts.
const REPLY_BYTES_MAX: usize = 1024;
/// The interval between measurements of the round trip to a peer.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(4);

/// The part of a pause that the peer cannot cut short, so that two nodes whose streams fail at once
/// do not keep each other busy.
const PAUSE_MIN: Duration = Duration::from_millis(10);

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
            let opened = open(&handshaker, &peer, lane, address, backoff.patience()).await;
            let is_opened = opened.is_ok();
            let failure = match opened {
                Ok((probes, _connection)) => {
                    handshaker.foreign.on_accepted_by(peer.id);
                    peer.on_connected(lane, address);
                    backoff.reset();
                    opened_at = Some(Instant::now());
                    run_until_closed(probes, &peer, lane).await
                }
                Err(failure) => handshaker.judge(&peer, address, failure),
            };
            peer.on_failed(lane, address, failure, &handshaker.events);
            if is_opened {
                break;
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

/// Opens a stream. `patience` multiplies the timeouts.
async fn open(
    handshaker: &Handshaker,
    peer: &Arc<Peer>,
    lane: Lane,
    address: &Uri,
    patience: u32,
) -> Result<(Streaming<proto::Probe>, Channel), Failure> {
    let outgoing = peer.queues.of(lane).begin();
    let watchdog = match lane {
        Lane::Control => Watchdog::strict(handshaker.config()),
        Lane::Bulk => peer.watchdog(handshaker.config()),
    };
    let channel =
        handshaker.dialer.keep(Expected::Node(peer.id), address, watchdog, patience).await?;
    let mut client = client(handshaker.config(), channel.clone());
    let session = outgoing.session();
    let mut request = handshaker.request(peer, StreamKind::Messages(lane), outgoing);
    handshaker.announce_address(request.metadata_mut());
    // The queue yields no message before it is opened, which is after the handshake.
    let handshake = client.talk(request);
    let Ok(response) = timeout(handshaker.config().handshake_timeout * patience, handshake).await
    else {
        return Err("connected, but the handshake timed out".to_owned().into());
    };
    let response = response?;
    let hello = handshaker.check_response(peer, &response)?;
    if hello.is_host {
        peer.queues.of(lane).on_host_reached(session);
    }
    if hello.revision.has(Feature::Runs) {
        peer.queues.of(lane).on_upgraded_reached(session);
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
async fn run_until_closed(mut probes: Streaming<proto::Probe>, peer: &Peer, lane: Lane) -> Failure {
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
    fn patience(&self) -> u32 {
        (self.next.div_duration_f64(self.min) as u32).min(PATIENCE_MAX)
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
            assert_eq!(backoff.patience(), factor);
            backoff.pause();
        }
        backoff.reset();
        assert_eq!(backoff.patience(), 1);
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
