//! The links and ports of a world.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::sleep;

use super::link::Link;
use super::names::{Names, machine_of};
use super::socket::{Endpoint, Port, Stream};
use super::timeline::Timeline;
use crate::Dice;

/// The longest delay of a link, which the clock can still represent.
const DELAY_MAX: Duration = Duration::from_secs(1 << 24);
/// The pause before an unanswered attempt to connect is repeated.
const CONNECT_PAUSE: Duration = Duration::from_secs(1);

/// The links between the machines of a world. Like TCP, a connection delivers its bytes in order or
/// not at all. Methods take the ids of machines, and panic if there is no such machine.
#[derive(Clone)]
pub struct Network {
    state: Arc<Mutex<State>>,
    pub(super) timeline: Arc<Timeline>,
}

#[derive(Default)]
pub(super) struct State {
    /// For each machine, whether it has power.
    has_power: BTreeMap<u64, bool>,
    isolated: BTreeSet<u64>,
    /// The callers whose connections are refused, each with the machine that it calls.
    refused: BTreeSet<(u64, u64)>,
    links: BTreeMap<(u64, u64), Link>,
    ports: BTreeMap<(u64, u16), UnboundedSender<Stream>>,
    /// The open ends of connections. The numbers of the two ends differ in the lowest bit.
    pub(super) endpoints: BTreeMap<u64, Endpoint>,
    connections: u64,
    /// The size of the buffer of each connection, if the test has set it.
    pub(super) buffer_bytes: Option<usize>,
    pub(super) names: Names,
}

impl Network {
    /// Holds back all bytes between two machines until the network is healed.
    pub fn cut(&self, one: u64, other: u64) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Holds back the bytes in one direction.
    pub fn cut_one_way(&self, from: u64, to: u64) {
        self.timeline.note(format_args!("cut the link from {from} to {to}"));
        self.state_of([from, to]).link(from, to).is_cut = true;
    }

    /// Cuts all links of a machine.
    pub fn isolate(&self, id: u64) {
        self.timeline.note(format_args!("isolate machine {id}"));
        self.state_of([id]).isolated.insert(id);
    }

    /// Sets the time that the bytes in one direction take in addition to the usual millisecond.
    pub fn delay(&self, from: u64, to: u64, delay: Duration) {
        self.timeline.note(format_args!("delay the link from {from} to {to} by {delay:?}"));
        self.state_of([from, to]).link(from, to).delay = delay.min(DELAY_MAX);
    }

    /// Limits the bandwidth in one direction, which all connections share.
    pub fn throttle(&self, from: u64, to: u64, bytes_per_second: u64) {
        self.timeline
            .note(format_args!("limit the link from {from} to {to} to {bytes_per_second} B/s"));
        self.state_of([from, to]).link(from, to).bytes_per_second = Some(bytes_per_second.max(1));
    }

    /// Loses the packets of more than `bytes_max` in one direction, as a link with a wrong MTU does. A
    /// connection stalls at its first such packet until the network is healed. A packet has the bytes of
    /// one write, up to 4 KiB.
    pub fn lose_large_packets(&self, from: u64, to: u64, bytes_max: usize) {
        self.timeline
            .note(format_args!("lose the packets above {bytes_max} B from {from} to {to}"));
        self.state_of([from, to]).link(from, to).packet_bytes_max = Some(bytes_max);
    }

    /// Changes one bit in `per_mille` of each 1,000 packets in one direction, until the network is healed.
    /// A faulty switch or network card does that, and TCP does not notice.
    pub fn flip_bits(&self, from: u64, to: u64, per_mille: u64) {
        self.timeline.note(format_args!("damage {per_mille} of 1000 packets from {from} to {to}"));
        let dice = Dice::new(kontiki_platform::random());
        self.state_of([from, to]).link(from, to).noise = Some((per_mille, dice));
    }

    /// Breaks the connections between two machines. Both notice, and may connect again.
    pub fn reset(&self, one: u64, other: u64) {
        self.timeline.note(format_args!("reset the connections between {one} and {other}"));
        let mut state = self.state_of([one, other]);
        state.forget(|it| it.joins(one, other) || it.joins(other, one));
    }

    /// Breaks the connections between two machines, and refuses new ones in one direction until the
    /// network is healed. A firewall or a restarting proxy does that while the program runs.
    pub fn refuse(&self, from: u64, to: u64) {
        self.timeline.note(format_args!("refuse the connections from {from} to {to}"));
        self.state_of([from, to]).refused.insert((from, to));
        self.reset(from, to);
    }

    /// Breaks the connections between two machines so that only one notices. The other one keeps
    /// writing to them, and never gets an answer.
    pub fn leave_half_open(&self, aware: u64, unaware: u64) {
        self.timeline
            .note(format_args!("leave the connections of {unaware} with {aware} half open"));
        let mut state = self.state_of([aware, unaware]);
        state.forget(|it| it.joins(aware, unaware));
        for endpoint in state.endpoints.values_mut().filter(|it| it.joins(unaware, aware)) {
            endpoint.is_half_open = true;
        }
    }

    /// Returns the number of bytes that one machine has sent to another, on all connections.
    pub fn bytes_sent(&self, from: u64, to: u64) -> u64 {
        self.state_of([from, to]).link(from, to).bytes_sent
    }

    /// Restores all links, with their usual speed.
    pub fn heal(&self) {
        self.timeline.note("heal the network");
        let mut state = self.state();
        let healed: Vec<_> =
            state.links.iter_mut().map(|(ends, link)| (*ends, link.heal())).collect();
        for ((from, to), waiting) in healed {
            for (number, packets) in waiting {
                packets.into_iter().for_each(|packet| state.deliver(from, to, number, packet));
            }
        }
        state.names.delay = Duration::ZERO;
        state.isolated.clear();
        state.refused.clear();
        state.endpoints.values_mut().for_each(Endpoint::wake);
    }

    pub(super) fn new(timeline: &Arc<Timeline>) -> Self {
        Self { state: Arc::default(), timeline: Arc::clone(timeline) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn state_of<const N: usize>(&self, machines: [u64; N]) -> MutexGuard<'_, State> {
        let state = self.state();
        for id in machines {
            let exists = id != 0 && state.has_power.contains_key(&id);
            assert!(exists, "there is no machine {id}; create it with World::machine");
        }
        state
    }

    pub(super) fn power_on(&self, id: u64) {
        self.state().has_power.insert(id, true);
    }

    /// Lets a machine forget its connections without telling their other ends.
    pub(super) fn power_off(&self, id: u64) {
        let mut state = self.state();
        state.has_power.insert(id, false);
        state.forget(|it| it.machine == id);
    }

    /// Closes the ports and connections of a process that has ended.
    pub(super) fn close_all(&self, id: u64) {
        let mut state = self.state();
        let own = state.endpoints.iter().filter(|(_, it)| it.machine == id);
        for number in own.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.close(&mut state, number);
        }
        state.ports.retain(|(machine, _), _| *machine != id);
    }

    pub(super) fn listen(&self, machine: u64, address: &str) -> io::Result<Port> {
        let (host, port) = address.rsplit_once(':').ok_or(ErrorKind::InvalidInput)?;
        let port = port.parse().map_err(|_| ErrorKind::InvalidInput)?;
        if !matches!(host, "0.0.0.0" | "[::]") && machine_of(host)? != machine {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let mut state = self.state();
        if state.open_port(machine, port).is_some() {
            return Err(ErrorKind::AddrInUse.into());
        }
        let (sender, backlog) = unbounded_channel();
        state.ports.insert((machine, port), sender);
        Ok(Port(backlog))
    }

    pub(super) async fn connect(&self, from: u64, host: &str, port: u16) -> io::Result<Stream> {
        let to = machine_of(host)?;
        let round_trip = self.state().round_trip(from, to);
        sleep(round_trip).await;
        while !self.state().answers(from, to) {
            sleep(CONNECT_PAUSE).await;
        }
        let mut state = self.state();
        let backlog = state.open_port(to, port).filter(|_| !state.refused.contains(&(from, to)));
        let backlog = backlog.ok_or(ErrorKind::ConnectionRefused)?.clone();
        state.connections += 1;
        let number = 2 * state.connections;
        state.endpoints.insert(number, Endpoint::new(from, to));
        state.endpoints.insert(number + 1, Endpoint::new(to, from));
        drop(state);
        backlog.send(Stream::new(self, number + 1, from)).expect("the port is open");
        Ok(Stream::new(self, number, to))
    }
}

impl State {
    pub(super) fn is_cut(&self, from: u64, to: u64) -> bool {
        from != to && (self.isolated.contains(&from) || self.isolated.contains(&to))
            || self.links.get(&(from, to)).is_some_and(|link| link.is_cut)
    }

    /// Returns whether the operating system of `to` answers a packet of `from`.
    pub(super) fn answers(&self, from: u64, to: u64) -> bool {
        self.has_power.get(&to) == Some(&true) && !self.is_cut(from, to) && !self.is_cut(to, from)
    }

    pub(super) fn round_trip(&mut self, from: u64, to: u64) -> Duration {
        self.link(from, to).latency() + self.link(to, from).latency()
    }

    pub(super) fn link(&mut self, from: u64, to: u64) -> &mut Link {
        self.links.entry((from, to)).or_default()
    }

    fn open_port(&self, machine: u64, port: u16) -> Option<&UnboundedSender<Stream>> {
        self.ports.get(&(machine, port)).filter(|backlog| !backlog.is_closed())
    }

    /// Removes some ends of connections. Their streams fail from now on.
    fn forget(&mut self, is_lost: impl Fn(&Endpoint) -> bool) {
        for (_, mut endpoint) in self.endpoints.extract_if(.., |_, it| is_lost(it)) {
            endpoint.wake();
        }
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").finish_non_exhaustive()
    }
}
