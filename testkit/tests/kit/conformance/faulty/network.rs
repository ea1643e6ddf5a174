//! An in-memory network that can have one fault.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kontiki_core::{Envelope, Message, NodeId, Term, Transport};
use kontiki_testkit::conformance::transport::{self, Rule, Who};
use kontiki_testkit::conformance::writes::node;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    LosesOneInTwenty,
    ResetsTheTerm,
    DropsTimeoutNow,
    ReordersMessages,
    Broadcasts,
    RedirectsUnknownReceivers,
    DropsLargeAppends,
    RepeatsPositionInParts,
    LeavesTheLastMessage,
    BlocksWhenFull,
    BuffersWithoutLimit,
    NeverReconnects,
    IgnoresTheCluster,
    IgnoresTheNode,
}

const MESSAGES_MAX: usize = 1000;
const PART: usize = 10;

#[derive(Default)]
struct State {
    inboxes: BTreeMap<NodeId, (Who, VecDeque<Envelope>)>,
    /// Messages to stopped nodes.
    waiting: Vec<Envelope>,
    sent: u64,
    stopped: bool,
}

#[derive(Clone)]
pub struct Faulty {
    fault: Fault,
    state: Arc<Mutex<State>>,
    /// Set at the end of the test, so that blocked senders continue.
    is_over: Arc<AtomicBool>,
}

pub struct End {
    place: NodeId,
    channel: Arc<Channel>,
}

struct Channel {
    owner: Who,
    network: Faulty,
}

impl Faulty {
    pub fn new(fault: Fault) -> Self {
        Self { fault, state: Arc::default(), is_over: Arc::default() }
    }

    pub fn end(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread has panicked")
    }

    /// Delivers a message. Returns `false` if the inbox of the receiver is full.
    fn deliver(&self, owner: Who, place: NodeId, envelope: Envelope) -> bool {
        let mut state = self.lock();
        let fault = self.fault;
        if fault == Fault::NeverReconnects && state.stopped && place == node(2) {
            return true;
        }
        let Some((who, inbox)) = state.inboxes.get_mut(&place) else {
            if fault == Fault::BuffersWithoutLimit {
                state.waiting.push(envelope);
            }
            return true;
        };
        let is_wrong_receiver = (who.cluster != owner.cluster && fault != Fault::IgnoresTheCluster)
            || (who.node != place && fault != Fault::IgnoresTheNode);
        let has_room = inbox.len() < MESSAGES_MAX;
        if !is_wrong_receiver && has_room {
            inbox.push_back(envelope);
        }
        has_room
    }

    fn route(&self, owner: Who, mut envelope: Envelope) {
        let (to, number) = (envelope.to, {
            let mut state = self.lock();
            state.sent += 1;
            state.sent
        });
        let all = [1, 2, 3].map(node).into_iter();
        let places: Vec<NodeId> = match self.fault {
            Fault::LosesOneInTwenty if number % 20 == 0 => return,
            Fault::DropsTimeoutNow if envelope.message == Message::TimeoutNow => return,
            Fault::Broadcasts => all.filter(|it| *it != envelope.from).collect(),
            Fault::RedirectsUnknownReceivers if to > node(3) => all.take(1).collect(),
            _ => vec![to],
        };
        if self.fault == Fault::ResetsTheTerm {
            envelope.term = Term(0);
        }
        for place in places {
            while !self.deliver(owner, place, envelope.clone())
                && self.fault == Fault::BlocksWhenFull
                && !self.is_over.load(Ordering::SeqCst)
            {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    fn parts(&self, envelope: Envelope) -> Vec<Envelope> {
        let Message::Append(append) = &envelope.message else { return vec![envelope] };
        match self.fault {
            Fault::DropsLargeAppends if append.entries.len() > PART => Vec::new(),
            Fault::RepeatsPositionInParts if !append.entries.is_empty() => {
                (0..append.entries.len())
                    .step_by(PART)
                    .map(|start| {
                        let mut part = append.clone();
                        part.entries =
                            append.entries.slice(start..append.entries.len().min(start + PART));
                        Envelope { message: Message::Append(part), ..envelope.clone() }
                    })
                    .collect()
            }
            _ => vec![envelope],
        }
    }
}

impl Transport for Channel {
    fn send(&self, envelopes: &mut Vec<Envelope>) {
        let network = &self.network;
        let last = match network.fault {
            Fault::LeavesTheLastMessage => envelopes.pop(),
            _ => None,
        };
        if network.fault == Fault::ReordersMessages && envelopes.len() == 7 {
            envelopes.swap(3, 5);
        }
        for envelope in envelopes.drain(..) {
            for part in network.parts(envelope) {
                network.route(self.owner, part);
            }
        }
        envelopes.extend(last);
    }
}

impl transport::Harness for Faulty {
    type End = End;

    fn start(&self, place: NodeId, who: Who) -> Option<End> {
        self.lock().inboxes.insert(place, (who, VecDeque::new()));
        Some(End { place, channel: Arc::new(Channel { owner: who, network: self.clone() }) })
    }

    fn stop(&self, end: End) {
        let mut state = self.lock();
        state.inboxes.remove(&end.place);
        // A test stops several nodes together only at its end.
        state.stopped = !state.inboxes.is_empty();
    }

    fn transport(&self, end: &End) -> Arc<dyn Transport> {
        Arc::clone(&end.channel) as Arc<dyn Transport>
    }

    fn take(&self, end: &mut End, _: usize) -> Vec<Envelope> {
        let mut state = self.lock();
        let inbox = state.inboxes.get_mut(&end.place);
        inbox.map_or(Vec::new(), |(_, inbox)| inbox.drain(..).collect())
    }

    fn until(&self, done: &mut dyn FnMut() -> bool) -> bool {
        // Messages arrive immediately, unless the machine is busy.
        let attempts_max = if self.fault == Fault::None { 20_000 } else { 1000 };
        (0..attempts_max).any(|_| {
            std::thread::sleep(Duration::from_millis(1));
            done()
        })
    }

    fn bytes_max(&self) -> usize {
        1 << 20
    }
}

/// The rule that each fault violates.
pub const VIOLATIONS: [(Fault, Rule); 14] = [
    (Fault::LosesOneInTwenty, Rule::Arrives),
    (Fault::ResetsTheTerm, Rule::Arrives),
    (Fault::DropsTimeoutNow, Rule::AsSent),
    (Fault::ReordersMessages, Rule::Order),
    (Fault::Broadcasts, Rule::Receiver),
    (Fault::RedirectsUnknownReceivers, Rule::Receiver),
    (Fault::DropsLargeAppends, Rule::Large),
    (Fault::RepeatsPositionInParts, Rule::Large),
    (Fault::LeavesTheLastMessage, Rule::TakesAll),
    (Fault::BlocksWhenFull, Rule::NeverBlocks),
    (Fault::BuffersWithoutLimit, Rule::Bounded),
    (Fault::NeverReconnects, Rule::Reconnects),
    (Fault::IgnoresTheCluster, Rule::Cluster),
    (Fault::IgnoresTheNode, Rule::WrongNode),
];
