//! Duplicate-process detection: tracks the open streams from one peer, and admits only one process
//! with its identity.
//!
//! Each process of a node has its own random *session* number. When a stream of a new session
//! arrives, the node has either restarted, or its data directory was copied and two processes run
//! with one identity. Two such processes could vote twice in one term. The streams of the earlier
//! session do not tell the cases apart, because they can look open long after their sender has
//! died. The new session is therefore admitted as follows:
//!
//! 1. If no stream of the earlier session is open, the node has restarted. Admit the new session.
//! 2. Otherwise, probe the earlier session on its own streams, and wait for half of the handshake
//!    timeout.
//! 3. If it replies, both processes are running. Reject the new session and report it. Other
//!    messages do not count as a reply, because they may have been in flight when their sender
//!    died.
//! 4. If it does not reply, it is dead or unreachable. Admit the new session and close the earlier
//!    streams. If the earlier process is running after all, it reconnects and is checked likewise.

use std::time::Duration;

use kontiki_core::{Envelope, HostMessage, Lane};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use super::lanes::PerLane;
use crate::protocol::hosts;
use crate::protocol::split::size_bytes;
use crate::stats::RoundTrips;

/// How often a new session checks for a reply of the earlier one.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The most probes that wait to be sent on a stream.
const PROBES_MAX: usize = 16;

/// The streams from one peer.
#[derive(Debug, Default)]
pub(crate) struct InboundStreams(Mutex<State>);

/// Invariant: all streams in `lanes` belong to `session`.
#[derive(Debug, Default)]
struct State {
    session: Option<u64>,
    lanes: PerLane<Option<Handle>>,
    received: PerLane<Received>,
    /// The numbers of the last probe and of the last one with a reply. Numbers begin at 1.
    last_probe: u64,
    last_reply: u64,
    /// The probe that measures a round trip, until the peer replies.
    measuring: Option<(u64, Instant)>,
    round_trips: RoundTrips,
    /// Set when the peer is removed. No further stream is admitted.
    closed: bool,
}

/// The controls of an open stream. Dropping them ends the stream.
#[derive(Debug)]
struct Handle {
    _end: oneshot::Sender<()>,
    probes: mpsc::Sender<u64>,
}

/// The signals to the reader of an open stream.
#[derive(Debug)]
pub(crate) struct Open {
    /// Resolves when the stream must end.
    pub(crate) ended: oneshot::Receiver<()>,
    /// The probes to send on the stream.
    pub(crate) probes: mpsc::Receiver<u64>,
}

/// The number and size of received messages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    pub(crate) messages: u64,
    /// Counted by [`size_bytes`].
    pub(crate) bytes: u64,
}

impl Received {
    pub(crate) fn of(envelopes: &[Envelope], from_host: &[HostMessage]) -> Self {
        let sizes = envelopes.iter().map(size_bytes);
        let bytes: usize = sizes.chain(from_host.iter().map(hosts::size_bytes)).sum();
        Self { messages: (envelopes.len() + from_host.len()) as u64, bytes: bytes as u64 }
    }
}

/// The error for a second process with the same identity.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DuplicateProcess;

impl InboundStreams {
    /// Admits `session`, or detects a second process. See the module documentation.
    pub(crate) async fn admit(
        &self,
        session: u64,
        max_wait: Duration,
    ) -> Result<(), DuplicateProcess> {
        let Some(probe) = self.lock().admit_or_probe(session) else { return Ok(()) };
        let deadline = Instant::now() + max_wait;
        loop {
            sleep(POLL_INTERVAL).await;
            let mut state = self.lock();
            if state.is_uncontested(session) || Instant::now() >= deadline {
                state.take_over(session);
                return Ok(());
            }
            if state.last_reply >= probe {
                return Err(DuplicateProcess);
            }
        }
    }

    /// Returns whether `session` is still the admitted one.
    pub(crate) fn is_admitted(&self, session: u64) -> bool {
        self.lock().is_admitted(session)
    }

    /// Opens a stream of `session`, and ends the previous stream of the lane. Returns `None` if
    /// another session was admitted in the meantime, or the peer was removed.
    pub(crate) fn open(&self, lane: Lane, session: u64) -> Option<Open> {
        let mut state = self.lock();
        if !state.is_admitted(session) {
            return None;
        }
        let (end, ended) = oneshot::channel();
        let (probes, to_send) = mpsc::channel(PROBES_MAX);
        *state.lanes.of_mut(lane) = Some(Handle { _end: end, probes });
        Some(Open { ended, probes: to_send })
    }

    /// Records a batch that was received on a stream of `session`.
    pub(crate) fn on_received(&self, lane: Lane, session: u64, new: Received, probe_reply: u64) {
        let mut state = self.lock();
        let received = state.received.of_mut(lane);
        received.messages += new.messages;
        received.bytes += new.bytes;
        if state.session == Some(session) {
            state.last_reply = state.last_reply.max(probe_reply.min(state.last_probe));
            if let Some((_, sent_at)) = state.measuring.take_if(|(probe, _)| *probe == probe_reply)
            {
                state.round_trips.add(sent_at.elapsed());
            }
        }
    }

    /// Sends a probe on the control stream, to measure the time until the peer replies.
    pub(crate) fn measure_round_trip(&self) {
        let mut state = self.lock();
        let probe = state.last_probe + 1;
        let control = state.lanes.control.as_ref();
        if control.is_some_and(|handle| handle.probes.try_send(probe).is_ok()) {
            (state.last_probe, state.measuring) = (probe, Some((probe, Instant::now())));
        }
    }

    pub(crate) fn round_trips(&self) -> RoundTrips {
        self.lock().round_trips
    }

    /// Ends every stream.
    pub(crate) fn end(&self) {
        self.lock().lanes = PerLane::default();
    }

    /// Ends every stream and admits no further one.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        state.closed = true;
        state.lanes = PerLane::default();
    }

    pub(crate) fn is_live(&self, lane: Lane) -> bool {
        is_live(self.lock().lanes.of(lane))
    }

    pub(crate) fn is_any_live(&self) -> bool {
        self.lock().lanes.both().into_iter().any(is_live)
    }

    pub(crate) fn received(&self, lane: Lane) -> Received {
        *self.lock().received.of(lane)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

fn is_live(handle: &Option<Handle>) -> bool {
    // The receiver is dropped together with the stream's reader.
    handle.as_ref().is_some_and(|handle| !handle.probes.is_closed())
}

impl State {
    fn is_admitted(&self, session: u64) -> bool {
        !self.closed && self.session == Some(session)
    }

    /// Returns whether no other session has an open stream.
    fn is_uncontested(&self, session: u64) -> bool {
        self.session == Some(session) || !self.lanes.both().into_iter().any(is_live)
    }

    fn take_over(&mut self, session: u64) {
        if self.session.replace(session) != Some(session) {
            self.lanes = PerLane::default();
            self.last_reply = self.last_probe;
        }
    }

    /// Admits `session`, or probes the earlier one and returns the number of the probe.
    fn admit_or_probe(&mut self, session: u64) -> Option<u64> {
        if self.is_uncontested(session) {
            self.take_over(session);
            return None;
        }
        self.last_probe += 1;
        for handle in self.lanes.both().into_iter().flatten() {
            // Ignore the error: a stream whose probes queue up is not read by its sender.
            let _ = handle.probes.try_send(self.last_probe);
        }
        Some(self.last_probe)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(100);

    /// Returns the streams of a peer with an open stream of session 1.
    async fn with_one() -> (InboundStreams, Open) {
        let inbound = InboundStreams::default();
        inbound.admit(1, TIMEOUT).await.expect("no other session");
        let open = inbound.open(Lane::Control, 1).expect("admitted");
        (inbound, open)
    }

    #[tokio::test]
    async fn admits_a_restarted_node_immediately_if_its_old_streams_are_closed() {
        let (inbound, open) = with_one().await;
        drop(open);
        let start = Instant::now();
        assert_eq!(inbound.admit(2, Duration::from_secs(60)).await, Ok(()));
        assert!(start.elapsed() < Duration::from_secs(30));
        assert!(inbound.open(Lane::Bulk, 1).is_none(), "the earlier session is replaced");
        assert!(inbound.open(Lane::Bulk, 2).is_some());
    }

    #[tokio::test]
    async fn replaces_a_session_that_does_not_reply_to_the_probe() {
        let (inbound, mut open) = with_one().await;
        let (admitted, ()) = tokio::join!(inbound.admit(2, TIMEOUT), async {
            let _probe = open.probes.recv().await.expect("probed");
            inbound.on_received(Lane::Control, 1, Received { messages: 5, bytes: 0 }, 0);
        });
        assert_eq!(admitted, Ok(()));
        assert!(open.ended.await.is_err(), "the earlier stream ends");
    }

    #[tokio::test]
    async fn measures_the_time_until_the_reply_to_its_probe() {
        let (inbound, mut open) = with_one().await;
        inbound.measure_round_trip();
        let probe = open.probes.recv().await.expect("probed");
        sleep(Duration::from_millis(3)).await;
        for reply in [0, probe, probe] {
            inbound.on_received(Lane::Control, 1, Received::default(), reply);
        }
        let measured = inbound.round_trips();
        assert_eq!(measured.count(), 1);
        assert!(measured.total >= Duration::from_millis(3), "{measured:?}");
    }

    #[tokio::test]
    async fn rejects_a_second_process_while_the_first_replies() {
        let (inbound, mut open) = with_one().await;
        let (admitted, ()) = tokio::join!(inbound.admit(2, Duration::from_secs(60)), async {
            let probe = open.probes.recv().await.expect("probed");
            inbound.on_received(Lane::Control, 1, Received::default(), probe);
        });
        assert_eq!(admitted, Err(DuplicateProcess));
        assert!(inbound.is_live(Lane::Control));
        assert_eq!(inbound.admit(1, TIMEOUT).await, Ok(()), "the first process stays admitted");
    }
}
