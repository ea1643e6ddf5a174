//! Avoids head-of-line blocking on a host: buffers the messages of hosted groups while their
//! channel is full, so that the stream is still read for the root group (the group of all hosts).
//! The messages are lost with their stream.

use std::convert::Infallible;

use kontiki_core::{HostMessage, Lane, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use crate::config::Config;
use crate::log_limit::LogLimiter;
use crate::peers::queue::{HostQueue, Limits};

/// The destination of the messages from other hosts, in order within each lane and group.
///
/// Each vector holds at most [`batch_bytes_max`](Config::batch_bytes_max) bytes, or a single larger
/// entry or note. While a channel is full, messages wait in the transport, in the order and within
/// the limits of [`send_to_hosts`](crate::GrpcTransport::send_to_hosts); the root group is not delayed.
/// Notes get the next free slot, but cannot overtake the contents of the channel, so keep
/// `control` short.
///
/// Notes, and payloads below 64 KiB, do not share a receive buffer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HostInbound {
    /// Notes, votes, heartbeats and read requests. Receive these before `bulk`.
    pub control: mpsc::Sender<Vec<HostMessage>>,
    /// Entries, and messages that must stay in order with them.
    pub bulk: mpsc::Sender<Vec<HostMessage>>,
}

impl HostInbound {
    /// Returns a destination with these channels.
    pub fn new(
        control: mpsc::Sender<Vec<HostMessage>>,
        bulk: mpsc::Sender<Vec<HostMessage>>,
    ) -> Self {
        Self { control, bulk }
    }
}

/// The received messages of one stream that wait for their channel.
///
/// One task calls both methods, so the order of messages needs no further synchronization.
#[derive(Debug)]
pub(crate) struct Backlog {
    peer: NodeId,
    channel: mpsc::Sender<Vec<HostMessage>>,
    limits: Limits,
    queue: Mutex<HostQueue>,
    queued: Notify,
    log_limiter: Mutex<LogLimiter>,
}

impl Backlog {
    pub(crate) fn new(peer: NodeId, lane: Lane, groups: &HostInbound, config: &Config) -> Self {
        let channel = match lane {
            Lane::Control => groups.control.clone(),
            Lane::Bulk => groups.bulk.clone(),
        };
        // A message that has arrived is not too large.
        let limits = Limits { message_bytes_max: usize::MAX, ..Limits::new(config, lane) };
        Self {
            peer,
            channel,
            limits,
            queue: Mutex::default(),
            queued: Notify::new(),
            log_limiter: Mutex::default(),
        }
    }

    /// Delivers `messages` now, or queues those that fit for [`deliver`](Self::deliver).
    pub(crate) fn accept(&self, messages: Vec<HostMessage>) {
        let mut queue = self.queue.lock();
        if queue.is_empty()
            && let Ok(permit) = self.channel.try_reserve()
        {
            return permit.send(messages);
        }
        let now = Instant::now();
        let mut dropped = 0;
        for message in messages {
            dropped += usize::from(!queue.push(message, now, &self.limits));
        }
        self.queued.notify_one();
        if dropped > 0 && self.log_limiter.lock().should_log("overload", now) {
            tracing::warn!(peer = %self.peer.display(), dropped, "groups are overloaded; messages dropped");
        }
    }

    /// Moves queued messages to the channel whenever it has room. Drops them if it is closed.
    pub(crate) async fn deliver(&self) -> Infallible {
        loop {
            self.queued.notified().await;
            while !self.queue.lock().is_empty() {
                // Choose the messages after the wait, so that the latest notes go first.
                match self.channel.reserve().await {
                    Ok(permit) => permit.send(self.queue.lock().take(&self.limits)),
                    Err(_) => self.queue.lock().drop_all(),
                }
            }
        }
    }
}
