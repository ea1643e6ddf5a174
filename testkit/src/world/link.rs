//! One direction between two machines. On a throttled link, the connections take turns, as those of
//! TCP roughly do.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::network::{Network, State};
use super::socket::Packet;
use crate::Dice;

/// The time that a byte takes on a sound link.
const LATENCY: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Link {
    pub(super) is_cut: bool,
    pub(super) delay: Duration,
    pub(super) bytes_per_second: Option<u64>,
    pub(super) packet_bytes_max: Option<usize>,
    /// The share of the packets in which a bit changes, per mille, and the source of these choices.
    pub(super) noise: Option<(u64, Dice)>,
    pub(super) bytes_sent: u64,
    /// The waiting packets of each endpoint, in the order of their turns. No queue is empty.
    turns: VecDeque<(u64, VecDeque<Packet>)>,
    /// The task that sends them.
    sending: Option<tokio::task::AbortHandle>,
}

impl Link {
    pub(super) fn latency(&self) -> Duration {
        LATENCY + self.delay
    }

    /// Ends all faults. Returns the packets that were waiting.
    pub(super) fn heal(&mut self) -> VecDeque<(u64, VecDeque<Packet>)> {
        let before =
            std::mem::replace(self, Self { bytes_sent: self.bytes_sent, ..Self::default() });
        before.sending.inspect(|task| task.abort());
        before.turns
    }

    /// Changes one bit of a packet, if the link is noisy and the dice say so.
    fn add_noise(&mut self, packet: &mut Packet) {
        if let (Some((per_mille, dice)), Packet::Data(data)) = (&mut self.noise, packet)
            && dice.chance(*per_mille)
        {
            let mut bytes = data.to_vec();
            bytes[dice.below(data.len() as u64) as usize] ^= 1 << dice.below(8);
            *data = bytes.into();
        }
    }

    /// Returns the time that the next packet needs.
    fn next_takes(&self) -> Option<Duration> {
        let bytes = self.turns.front()?.1.front()?.len();
        Some(Duration::from_secs_f64(bytes as f64 / self.bytes_per_second? as f64))
    }

    fn take_next(&mut self) -> Option<(u64, Packet)> {
        let (number, mut packets) = self.turns.pop_front()?;
        let packet = packets.pop_front()?;
        if !packets.is_empty() {
            self.turns.push_back((number, packets));
        }
        Some((number, packet))
    }
}

impl Network {
    /// Puts a packet of the endpoint `number` on its link. `state` is that of this network.
    pub(super) fn transmit(&self, state: &mut State, number: u64, mut packet: Packet) {
        let Some((from, to)) = state.endpoints.get(&number).map(|it| (it.machine, it.peer)) else {
            return;
        };
        let link = state.link(from, to);
        link.bytes_sent += packet.len() as u64;
        link.add_noise(&mut packet);
        if let Some((_, packets)) = link.turns.iter_mut().find(|(it, _)| *it == number) {
            return packets.push_back(packet);
        }
        if link.bytes_per_second.is_none() || packet.len() == 0 {
            return state.deliver(from, to, number, packet);
        }
        link.turns.push_back((number, [packet].into()));
        link.sending.get_or_insert_with(|| {
            tokio::spawn(self.clone().send_waiting(from, to)).abort_handle()
        });
    }

    async fn send_waiting(self, from: u64, to: u64) {
        let mut busy_until = Instant::now();
        loop {
            let Some(takes) = self.state().link(from, to).next_takes() else { break };
            busy_until += takes;
            if busy_until > Instant::now() {
                sleep_until(busy_until).await;
            }
            let mut state = self.state();
            if let Some((number, packet)) = state.link(from, to).take_next() {
                state.deliver(from, to, number, packet);
            }
        }
        self.state().link(from, to).sending = None;
    }
}
