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

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use kontiki_core::{Lane, NodeId};
use tokio::task::AbortHandle;
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::codegen::http::uri::Scheme;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Status, Streaming};

use crate::address;
use crate::config::Config;
use crate::hello::StreamKind;
use crate::peer::Peer;
use crate::proto::{self, peer_client::PeerClient};
use crate::queue::Outgoing;
use crate::refusal::{HandshakeError, Refused};
use crate::shared::Shared;
use crate::sockets::Runtime;
use crate::stream::Stream;
use crate::tls::Tls;

/// The size limit of a message from the server. Servers only send probes and receipts.
const REPLY_BYTES_MAX: usize = 1024;
/// The interval between measurements of the round trip to a peer.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(4);

/// The part of a pause that the peer cannot cut short, so that two nodes whose streams fail at once
/// do not keep each other busy.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest wait for a handshake, in handshake timeouts.
const PATIENCE_MAX: f64 = 8.0;

/// The reason why a stream failed.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The error message.
    pub(crate) message: String,
    /// Set if the peer rejected the handshake.
    pub(crate) refused: Option<Refused>,
    /// Whether no process listens at the address.
    pub(crate) is_unused: bool,
}

/// Spawns a task for each lane that maintains the stream to `peer`.
pub(crate) fn start(shared: &Arc<Shared>, peer: &Arc<Peer>) -> Vec<AbortHandle> {
    let link = |lane| {
        let link = run(Arc::clone(shared), Arc::clone(peer), lane);
        shared.runtime.spawn(link).abort_handle()
    };
    [Lane::Control, Lane::Bulk].map(link).into()
}

/// Runs until it is aborted, or until `peer` is a guest without streams.
async fn run(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane) {
    let mut backoff = Backoff::new(&shared.config);
    let mut addresses = peer.addresses();
    loop {
        let mut opened_at = None;
        for address in &addresses {
            let queue = peer.queues.of(lane);
            let patience = backoff.patience(shared.config.handshake_timeout);
            let opened = open(&shared, &peer, lane, address, queue.begin(), patience).await;
            let is_opened = opened.is_ok();
            let failure = match opened {
                Ok(probes) => {
                    peer.on_connected(lane, address);
                    backoff.reset();
                    opened_at = Some(Instant::now());
                    run_until_closed(probes, &peer, lane).await
                }
                Err(failure) => failure,
            };
            peer.on_failed(lane, address, failure, &shared.events);
            if is_opened {
                break;
            }
        }
        if peer.is_unused_guest(&shared.config) {
            return shared.remove(&peer);
        }
        // A stream often closes because the peer's process has ended. Find out at once, because the
        // group needs a new leader then.
        if opened_at.is_none_or(|at| at.elapsed() < shared.config.backoff_max) {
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

async fn open(
    shared: &Shared,
    peer: &Peer,
    lane: Lane,
    address: &Uri,
    outgoing: Outgoing,
    patience: Duration,
) -> Result<Streaming<proto::Probe>, Failure> {
    let mut client = call(shared, peer.id, address).await?;
    let session = outgoing.session();
    let mut request = Request::new(outgoing);
    shared.hello(peer, StreamKind::Messages(lane)).write(request.metadata_mut());
    // The queue yields no message before it is opened, which is after the handshake.
    let handshake = client.talk(request);
    let Ok(response) = timeout(patience, handshake).await else {
        return Err("connected, but the handshake timed out".to_owned().into());
    };
    let response = response?;
    if shared.check_hello_reply(peer, response.metadata())?.is_host {
        peer.queues.of(lane).on_host_reached(session);
    }
    Ok(response.into_inner())
}

/// Connects to `peer` at `address`.
pub(crate) async fn call(
    shared: &Shared,
    peer: NodeId,
    address: &Uri,
) -> Result<PeerClient<Channel>, Failure> {
    let channel =
        connect(&shared.runtime, &shared.config, shared.tls.as_ref(), Some(peer), address).await?;
    Ok(PeerClient::new(channel)
        .max_encoding_message_size(shared.config.message_bytes_max)
        .max_decoding_message_size(REPLY_BYTES_MAX))
}

/// Connects to `node` at `address`. Without an id, accepts any node there.
pub(crate) async fn connect(
    runtime: &Runtime,
    config: &Config,
    tls: Option<&Tls>,
    node: Option<NodeId>,
    address: &Uri,
) -> Result<Channel, Failure> {
    // Our connector adds TLS. If any crate of the program enables TLS in tonic, tonic refuses an
    // https address for which it has no settings of its own.
    let mut unencrypted = address.clone().into_parts();
    unencrypted.scheme = Some(Scheme::HTTP);
    let unencrypted = Uri::from_parts(unencrypted).map_err(|error| error.to_string())?;
    let endpoint = Endpoint::from(unencrypted)
        .origin(address.clone())
        .executor(runtime.clone())
        .http2_keep_alive_interval(config.keepalive_interval)
        .keep_alive_timeout(config.keepalive_timeout)
        .keep_alive_while_idle(true);
    // An address with https was accepted only because this node has certificates.
    let tls = tls.filter(|_| address.scheme_str() == Some("https")).cloned();
    let runtime = runtime.clone();
    let patience = config.connect_timeout;
    let connector = tower::service_fn(move |address: Uri| {
        let runtime = runtime.clone();
        let tls = tls.clone();
        async move {
            let socket = runtime.connect(&address, patience).await?;
            let stream = match tls {
                Some(tls) => {
                    timeout(patience, tls.connect(node, address::host(&address), socket)).await??
                }
                None => Stream::new(socket, None),
            };
            Ok::<_, tower::BoxError>(TokioIo::new(stream))
        }
    });
    endpoint.connect_with_connector(connector).await.map_err(|error| Failure {
        is_unused: is_refused_connection(&error),
        ..root_cause(&error).into()
    })
}

fn is_refused_connection(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.any(|cause| {
        let cause = cause.downcast_ref::<io::Error>();
        cause.is_some_and(|cause| cause.kind() == io::ErrorKind::ConnectionRefused)
    })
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

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, refused: None, is_unused: false }
    }
}

impl From<HandshakeError> for Failure {
    fn from(error: HandshakeError) -> Self {
        error.to_string().into()
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let message = match std::error::Error::source(&status) {
            Some(source) => root_cause(source),
            // The message is clearer than tonic's description of the code.
            None if !status.message().is_empty() => status.message().to_owned(),
            None => status.code().to_string(),
        };
        Self { message, refused: Refused::read(&status), is_unused: false }
    }
}

/// Returns the innermost error, because the outer ones only say "transport error".
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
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

    /// Returns the timeout of the next attempt, which grows with the pauses. Overloaded nodes would
    /// otherwise spend all of their time on handshakes that they give up.
    fn patience(&self, first: Duration) -> Duration {
        first.mul_f64(self.next.div_duration_f64(self.min).min(PATIENCE_MAX))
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
        for seconds in [1, 2, 4, 8, 8] {
            assert_eq!(backoff.patience(Duration::from_secs(1)), Duration::from_secs(seconds));
            backoff.pause();
        }
        backoff.reset();
        assert_eq!(backoff.patience(Duration::from_secs(1)), Duration::from_secs(1));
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
