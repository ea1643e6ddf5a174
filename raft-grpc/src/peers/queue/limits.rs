//! The limits of a send queue, and the counts of its messages. A message above the size limit of
//! gRPC is counted and dropped instead of sent.

use std::collections::VecDeque;
use std::ops::Add;
use std::time::Duration;

use kontiki_core::Lane;
use tokio::time::Instant;

use crate::config::Config;

/// The limits of a queue and of the gRPC messages taken from it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) bytes_max: usize,
    pub(crate) messages_max: usize,
    /// The limit for all other groups than the root together. A single group gets half of it, and
    /// so do notes, in addition.
    pub(crate) groups_bytes_max: usize,
    pub(crate) batch_bytes_max: usize,
    pub(crate) message_bytes_max: usize,
    pub(crate) stale_after: Duration,
}

impl Limits {
    pub(crate) fn new(config: &Config, lane: Lane) -> Self {
        let (bytes_max, groups_factor) = match lane {
            // By default, this holds 65,536 heartbeats or votes.
            Lane::Control => (config.control_bytes_max, 8),
            // A single busy group gets as much as the root group.
            Lane::Bulk => (config.bulk_bytes_max, 2),
        };
        Self {
            bytes_max,
            messages_max: config.queue_messages_max,
            groups_bytes_max: bytes_max.saturating_mul(groups_factor),
            batch_bytes_max: config.batch_bytes_max,
            message_bytes_max: config.message_bytes_max,
            stale_after: config.stale_after,
        }
    }
}

/// The statistics of a queue. `sent_*`, `dropped_*` and `too_large_*` never decrease.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) queued_messages: usize,
    pub(crate) queued_bytes: usize,
    pub(crate) sent_messages: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) dropped_messages: u64,
    pub(crate) too_large_messages: u64,
}

impl Counts {
    /// Counts a message as sent, or returns false if it is too large to be sent.
    pub(crate) fn try_count_sent(&mut self, size: usize, limits: &Limits) -> bool {
        let max = limits.message_bytes_max;
        if size > max {
            self.too_large_messages += 1;
            if self.too_large_messages == 1 {
                tracing::error!(size, max, "entry exceeds message_bytes_max and cannot be sent");
            }
            return false;
        }
        self.sent_messages += 1;
        self.sent_bytes += size as u64;
        true
    }

    /// Drops the messages for which `is_useless` returns true. Returns their size.
    pub(crate) fn drop_if<M>(
        &mut self,
        waiting: &mut VecDeque<Waiting<M>>,
        is_useless: impl Fn(&Waiting<M>) -> bool,
    ) -> usize {
        let before = self.queued_bytes;
        waiting.retain(|it| {
            let is_dropped = is_useless(it);
            if is_dropped {
                self.dropped_messages += 1;
                self.queued_messages -= 1;
                self.queued_bytes -= it.bytes;
            }
            !is_dropped
        });
        before - self.queued_bytes
    }

    /// Counts all queued messages as dropped.
    pub(crate) fn drop_queued(&mut self) {
        self.dropped_messages += std::mem::take(&mut self.queued_messages) as u64;
        self.queued_bytes = 0;
    }
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            queued_messages: self.queued_messages + other.queued_messages,
            queued_bytes: self.queued_bytes + other.queued_bytes,
            sent_messages: self.sent_messages + other.sent_messages,
            sent_bytes: self.sent_bytes + other.sent_bytes,
            dropped_messages: self.dropped_messages + other.dropped_messages,
            too_large_messages: self.too_large_messages + other.too_large_messages,
        }
    }
}

/// A queued message.
#[derive(Debug)]
pub(crate) struct Waiting<M> {
    pub(crate) message: M,
    pub(crate) bytes: usize,
    pub(crate) since: Instant,
}
