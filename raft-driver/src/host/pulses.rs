//! Coalesced heartbeats: a failure detector that decides which other hosts are live, once for all
//! groups.
//!
//! Each host sends every other one one heartbeat, a *pulse*, per heartbeat interval. A peer is live
//! while its pulses arrive and echo recent ones of this host, which proves that both directions
//! work. The timeout is the same that a follower uses for its leader. Time in which this host
//! itself was paused does not count against a peer. A lost peer returns only by echoing a pulse
//! that was sent after its loss.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Instant, Membership, NodeId, Pauses};

use super::Host;
use super::claims::Comparison;
use super::note::{Note, Pulse, Stamp};

#[derive(Debug)]
pub(super) struct Pulses {
    pub(super) run: u64,
    next_at: Instant,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug)]
struct Peer {
    is_live: bool,
    /// The arrival of the last pulse with a recent echo.
    heard_at: Option<Instant>,
    /// The last time at which the peer was lost. Pulses that were sent before do not revive it.
    lost_at: Instant,
    /// The stamp of its last pulse.
    stamp: Option<Stamp>,
    pauses: Pauses,
    comparison: Comparison,
}

impl Pulses {
    pub(super) fn new(run: u64, now: Instant) -> Self {
        Self { run, next_at: now, peers: BTreeMap::new() }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.next_at
    }

    pub(super) fn knows(&self, host: NodeId) -> bool {
        self.peers.contains_key(&host)
    }

    /// Returns the number of hosts, including this one.
    pub(super) fn host_count(&self) -> usize {
        self.peers.len() + 1
    }

    /// Returns whether `member` is on another host that is live.
    pub(super) fn is_live(&self, member: NodeId) -> bool {
        self.peers.get(&member.host()).is_some_and(|peer| peer.is_live)
    }

    pub(super) fn heard_at(&self, member: NodeId) -> Option<Instant> {
        self.peers.get(&member.host())?.heard_at
    }

    pub(super) fn live(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.iter().filter(|(_, peer)| peer.is_live).map(|(id, _)| *id)
    }
}

impl Host {
    /// Sets the hosts, which are the members of the root. Messages of other senders are ignored.
    pub fn set_hosts(&mut self, now: Instant, root: &Membership) {
        let is_removed = |id: &NodeId| root.member(*id).is_none();
        for host in self.pulses.peers.keys().copied().filter(is_removed).collect::<Vec<_>>() {
            self.on_host_gone(now, host);
            self.pulses.peers.remove(&host);
            self.stalls.forget(host);
        }
        for member in root.members().iter().filter(|member| member.id != self.config.id) {
            self.pulses.peers.entry(member.id).or_insert_with(|| Peer {
                is_live: false,
                heard_at: None,
                lost_at: Instant(0),
                stamp: None,
                pauses: Pauses::new(&self.config),
                comparison: Comparison::default(),
            });
        }
    }

    /// Handles the end of another host's process, as far as the transport can tell.
    pub fn on_host_gone(&mut self, now: Instant, host: NodeId) {
        self.lose_host(now, host);
    }

    fn lose_host(&mut self, now: Instant, host: NodeId) {
        if let Some(peer) = self.pulses.peers.get_mut(&host).filter(|peer| peer.is_live) {
            peer.is_live = false;
            peer.lost_at = now;
            self.on_host_lost(host);
        }
    }

    pub(super) fn on_pulse(&mut self, now: Instant, from: NodeId, pulse: Pulse) {
        let timeout = self.config.election_timeout;
        let Some(peer) = self.pulses.peers.get_mut(&from) else { return };
        self.stalls.on_pulse(now, from);
        peer.stamp = Some(pulse.stamp);
        let is_recent = |echo: Stamp| {
            echo.run == self.pulses.run && echo.at >= peer.lost_at && now.since(echo.at) <= timeout
        };
        if !pulse.echo.is_some_and(is_recent) {
            return;
        }
        // A longer pause was a real failure.
        let pause = peer.heard_at.replace(now).map(|before| now.since(before));
        if let Some(pause) = pause.filter(|pause| *pause <= timeout) {
            peer.pauses.record(pause, now, &self.config);
        }
        let has_returned = !std::mem::replace(&mut peer.is_live, true);
        if peer.comparison.is_exchange_due(pulse.leading, self.claims.followed_digest(from)) {
            self.send_following(from);
        }
        if has_returned {
            self.on_host_live(from);
        }
    }

    /// Sends the pulses if they are due, and marks the peers that have timed out as lost.
    pub(super) fn tick_pulses(&mut self, now: Instant) {
        if now < self.pulses.next_at {
            return;
        }
        // While this host was paused or busy, its peers had no pulses to echo. That time does not
        // count against them; otherwise a short pause would wake every group.
        let late = now.since(self.pulses.next_at);
        let excused = if late > self.config.heartbeat_interval { late } else { Duration::ZERO };
        self.pulses.next_at = now + self.config.heartbeat_interval;
        let stamp = Stamp { run: self.pulses.run, at: now };
        for host in self.pulses.peers.keys().copied().collect::<Vec<_>>() {
            let Some(peer) = self.pulses.peers.get_mut(&host) else { continue };
            let pulse = Pulse { stamp, echo: peer.stamp, leading: self.claims.led_digest(host) };
            if let Some(heard_at) = peer.heard_at.as_mut().filter(|_| peer.is_live) {
                *heard_at = now.min(*heard_at + excused);
                if now.since(*heard_at) >= peer.pauses.allowed {
                    self.lose_host(now, host);
                }
            }
            if self.is_stalled(now) {
                self.send_note(host, &Note::Stalled);
            }
            self.send_note(host, &Note::Pulse(pulse));
        }
    }
}
