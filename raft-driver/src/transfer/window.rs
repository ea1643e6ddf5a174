//! Delay-based congestion control for snapshot transfers: keeps a link busy, and its queue short.
//!
//! Heartbeats share the link, and wait behind all bytes that are queued on it. The window therefore
//! holds the bytes that the link delivers in its shortest round trip plus a short time in the
//! queue. The time of each reply measures both, as in TCP Vegas.

use std::collections::VecDeque;
use std::time::Duration;

/// The time that the other side has for a reply, besides the time for the bytes.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Half of 1 Mbit/s, the slowest link that is supported.
const SLOW_BYTES_PER_SECOND: f64 = 62_500.0;
/// The bounds of the time in the queue, which otherwise equals the round trip.
const QUEUE_TIME: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(250));
const FIRST_BYTES: usize = 32 << 10;
const BYTES_MIN: usize = 8 << 10;

/// The chunks of one transfer that are in flight. Their replies are handled in order.
#[derive(Debug)]
#[doc(alias("flow control", "congestion control", "backpressure"))]
pub struct Window {
    chunks_max: usize,
    limit_bytes: usize,
    shortest: Duration,
    in_flight: VecDeque<Chunk>,
}

#[derive(Debug)]
struct Chunk {
    bytes: usize,
    /// The size of this chunk and of those that were in flight when it was sent.
    queued_bytes: usize,
}

/// Returns a time in which any supported link carries this many bytes.
pub fn time_on_slow_link(bytes: usize) -> Duration {
    Duration::from_secs_f64(bytes as f64 / SLOW_BYTES_PER_SECOND)
}

impl Window {
    /// The size of the largest chunk.
    pub const CHUNK_BYTES_MAX: usize = 512 << 10;
    /// The most chunks in flight. A peer needs capacity for other RPCs too.
    pub const CHUNKS_MAX: usize = 6;

    /// Creates a window for a peer that takes this many chunks at a time.
    pub fn new(chunks_max: usize) -> Self {
        Self {
            chunks_max: chunks_max.clamp(1, Self::CHUNKS_MAX),
            limit_bytes: FIRST_BYTES,
            shortest: Duration::MAX,
            in_flight: VecDeque::new(),
        }
    }

    /// Returns the size of the next chunk, or `None` if it must wait for a reply.
    pub fn room(&self) -> Option<usize> {
        let free_bytes = self.limit_bytes.saturating_sub(self.bytes());
        let share = free_bytes.checked_div(self.chunks_max - self.in_flight.len())?;
        // Smaller chunks would use up their number before they fill the window.
        let bytes = share.max(self.limit_bytes / 4).min(Self::CHUNK_BYTES_MAX);
        (bytes <= free_bytes).then_some(bytes)
    }

    /// Counts a chunk as in flight.
    pub fn on_sent(&mut self, bytes: usize) {
        self.in_flight.push_back(Chunk { bytes, queued_bytes: self.bytes() + bytes });
    }

    /// Handles the reply to the oldest chunk, which has taken this long.
    pub fn on_answered(&mut self, took: Duration) {
        let Chunk { queued_bytes, .. } = self.in_flight.pop_front().expect("a chunk was sent");
        // A delay that the smallest window does not end has another cause, such as a new route.
        let is_foreign = self.limit_bytes == BYTES_MIN && queued_bytes <= BYTES_MIN;
        self.shortest = if is_foreign { took } else { self.shortest.min(took) };
        let target = self.shortest + self.shortest.clamp(QUEUE_TIME.0, QUEUE_TIME.1);
        let fitting = (queued_bytes as f64 * target.div_duration_f64(took)) as usize;
        let limit = match took <= target {
            true => self.limit_bytes.max(fitting),
            false => self.limit_bytes.min(fitting),
        };
        self.limit_bytes = limit.clamp(BYTES_MIN, self.chunks_max * Self::CHUNK_BYTES_MAX);
    }

    /// Returns the timeout for the next reply. It suffices even if the link has just become slow.
    #[doc(alias = "timeout")]
    pub fn patience(&self) -> Duration {
        STALL_TIMEOUT + time_on_slow_link(self.bytes())
    }

    /// Returns the receiver's timeout after a chunk of this size.
    #[doc(alias = "timeout")]
    pub fn patience_after(chunk_bytes: usize) -> Duration {
        STALL_TIMEOUT + time_on_slow_link(Self::CHUNKS_MAX * chunk_bytes.min(Self::CHUNK_BYTES_MAX))
    }

    fn bytes(&self) -> usize {
        self.in_flight.iter().map(|chunk| chunk.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends for 20 s. Returns the used share of the link, and the last time in its queue.
    fn send(window: &mut Window, bytes_per_second: f64, round_trip: f64) -> (f64, f64) {
        let mut flights = VecDeque::new();
        let [mut now, mut busy_until, mut busy, mut queued] = [0.0_f64; 4];
        loop {
            while let Some(bytes) = window.room().filter(|_| now < 20.0) {
                window.on_sent(bytes);
                busy += bytes as f64 / bytes_per_second;
                busy_until = busy_until.max(now) + bytes as f64 / bytes_per_second;
                queued = busy_until - now;
                flights.push_back((now, busy_until + round_trip));
            }
            let Some((sent, answered)) = flights.pop_front() else { return (busy / now, queued) };
            assert!(answered - now < window.patience().as_secs_f64());
            now = answered;
            window.on_answered(Duration::from_secs_f64(answered - sent));
        }
    }

    #[test]
    fn a_link_is_busy_and_its_queue_is_short() {
        for rate in [125e3, 1e6, 8e6] {
            for round_trip in [0.001, 0.05, 0.3] {
                let (share, queued) = send(&mut Window::new(6), rate, round_trip);
                assert!(share > 0.75 && queued < 0.4, "{rate}, {round_trip}: {share}, {queued}");
            }
        }
    }

    #[test]
    fn the_window_follows_a_link_that_changes() {
        let window = &mut Window::new(6);
        for (rate, round_trip) in [(1e8, 0.001), (125e3, 0.001), (250e3, 0.3), (1e7, 0.01)] {
            let (share, _) = send(window, rate, round_trip);
            assert!(share > 0.75, "{rate}, {round_trip}: {share}");
        }
    }
}
