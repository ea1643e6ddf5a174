//! The event loop. It passes each input to the core, and hands the effects to the other threads.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, SyncSender};

use kontiki_core::{
    Effect, Entries, Envelope, Event, Index, Instant, LogPosition, LogReader, NodeId, Outcome,
    Raft, RequestId, Requests, SnapshotStore, Term,
};
use kontiki_grpc::CoreTransport;
use kontiki_storage::{SnapshotError, Snapshots, WalError, WalReader};
use tokio::runtime::Handle;

use crate::clients::{Caller, Reply, Request};
use crate::counter::{INCREMENT, Task};
use crate::disk::Job;
use crate::{Error, Result};

/// The number of entries between two snapshots. A real service waits for many thousands.
const SNAPSHOT_INTERVAL: u64 = 100;

/// The queue of the event loop. The loop must not send to it, because it would block on a full queue.
pub type Inbox = SyncSender<Input>;

/// An input of the event loop.
pub enum Input {
    Core(Event),
    Request(Request, Caller),
    /// The encoded state after the entry at this index.
    Captured(Index, Vec<u8>),
    /// The transfer of a snapshot with this number has ended.
    TransferEnded {
        number: u64,
        peer: NodeId,
        last: Option<LogPosition>,
    },
    /// A peer has refused this node, because another process runs on a copy of its directory.
    RunsTwice(String),
    /// The node must stop. After a failed write, the content of the log is unknown until a restart.
    Failed(Error),
}

/// The parts that perform the effects.
pub struct Parts {
    pub transport: CoreTransport,
    pub log: WalReader,
    pub snapshots: Snapshots,
    pub disk: Sender<Job>,
    pub counter: Sender<Task>,
    pub inbox: Inbox,
}

/// A member of the group.
pub struct Node {
    raft: Raft,
    parts: Parts,
    /// The callers whose requests are in the core.
    callers: BTreeMap<RequestId, (Caller, Kind)>,
    /// The number of the newest snapshot transfer to each peer.
    transfers: BTreeMap<NodeId, u64>,
    /// The last number that was given to a request or a transfer.
    last_number: u64,
    /// True from the capture of the state until its snapshot is durable.
    is_taking_snapshot: bool,
}

/// The kind of a request. Only a command has a response from the state machine.
enum Kind {
    Command,
    Other,
}

/// Runs `work` on a new thread, and stops the node if it fails.
pub fn spawn(inbox: Inbox, work: impl FnOnce(&Inbox) -> Result + Send + 'static) {
    std::thread::spawn(move || {
        if let Err(error) = work(&inbox) {
            // Ignore the error: the loop has ended already.
            let _ = inbox.send(Input::Failed(error));
        }
    });
}

impl Node {
    pub fn new(raft: Raft, parts: Parts) -> Self {
        Self {
            raft,
            parts,
            callers: BTreeMap::new(),
            transfers: BTreeMap::new(),
            last_number: 0,
            is_taking_snapshot: false,
        }
    }

    /// Runs the loop until the node must stop.
    pub fn run(mut self, inputs: &Receiver<Input>) -> Result {
        let origin = std::time::Instant::now();
        let now = || Instant(0) + origin.elapsed();
        let mut effects = Vec::new();
        let mut envelopes = Vec::new();
        loop {
            if let Some(contradiction) = self.raft.contradiction() {
                return Err(contradiction.to_string().into());
            }
            let wait = self.raft.deadline().ok_or("the core has stopped")?.since(now());
            // A timer that is due goes first, so that a busy inbox delays no heartbeat.
            let input = if wait.is_zero() { None } else { inputs.recv_timeout(wait).ok() };
            let Some(event) = self.on_input(input.unwrap_or(Input::Core(Event::Timer)))? else {
                continue;
            };

            self.raft.handle(now(), event, &mut effects);
            for effect in effects.drain(..) {
                self.perform(effect, &mut envelopes)?;
            }
            self.parts.transport.send(&self.raft, &mut envelopes);
            if let Some(knowledge) = self.raft.take_knowledge() {
                self.parts.disk.send(Job::Remember(knowledge))?;
            }
            self.capture_if_due()?;
        }
    }

    /// Returns the event for the core, if the input has one.
    fn on_input(&mut self, input: Input) -> Result<Option<Event>> {
        Ok(match input {
            Input::Core(event) => {
                if let Event::SnapshotTaken(_) = event {
                    self.is_taking_snapshot = false;
                }
                Some(event)
            }
            Input::Request(request, caller) => self.on_request(request, caller),
            Input::Captured(index, bytes) => {
                self.save_snapshot(index, bytes);
                None
            }
            // The core would take the end of a replaced transfer for the end of the present one.
            Input::TransferEnded { number, peer, last } => {
                let is_newest = self.transfers.get(&peer) == Some(&number);
                is_newest.then_some(Event::SnapshotSent { peer, last })
            }
            Input::RunsTwice(message) => {
                self.parts.disk.send(Job::StopAsCopy(message))?;
                None
            }
            Input::Failed(error) => return Err(error),
        })
    }

    fn on_request(&mut self, request: Request, caller: Caller) -> Option<Event> {
        self.last_number += 1;
        let id = RequestId(self.last_number);
        let requests = Requests::one(id);
        let (event, kind) = match request {
            Request::Increment => {
                let entries = Entries::proposal([INCREMENT.into()]);
                (Event::Propose { requests, entries }, Kind::Command)
            }
            Request::Get => (Event::Read { requests, lease: false }, Kind::Other),
            Request::Admin(operation) => (Event::Admin { request: id, operation }, Kind::Other),
            Request::Status => {
                caller.reply(Reply::Status(self.status()));
                return None;
            }
        };
        self.callers.insert(id, (caller, kind));
        Some(event)
    }

    fn perform(&mut self, effect: Effect, envelopes: &mut Vec<Envelope>) -> Result {
        match effect {
            Effect::Persist(write) => self.parts.disk.send(Job::Write(write))?,
            Effect::Send(envelope) => envelopes.push(envelope),
            Effect::Load { peer, first, last, bytes_max } => {
                self.load(peer, first, last, bytes_max)
            }
            Effect::Apply { first, last } => {
                self.parts.counter.send(Task::Apply { first, last })?
            }
            Effect::Install { last } => self.parts.counter.send(Task::Install(last))?,
            Effect::SendSnapshot { peer, term, .. } => self.send_snapshot(peer, term)?,
            Effect::CancelSnapshots => {
                self.transfers.clear();
                self.parts.transport.grpc().cancel_snapshots();
            }
            Effect::ReadReady { requests, index, .. } => {
                for (_, caller, _) in self.take_callers(requests) {
                    self.parts.counter.send(Task::Read(index, caller))?;
                }
            }
            Effect::Resolve { requests, outcome } => self.resolve(requests, outcome)?,
            Effect::Refuse { requests, reason } => self.reply(requests, || reason.into()),
            Effect::Transferred { request, .. } => {
                self.reply(Requests::one(request), || Reply::Done)
            }
            // `CoreTransport` takes the members from the core. Another transport must be told here.
            Effect::MembershipChanged { membership, .. } => eprintln!("members: {membership:#}"),
            Effect::PeerRegressed { peer, .. } => eprintln!("node {peer:#} has lost entries"),
            Effect::RoleChanged(change) => eprintln!("{:?} in term {}", change.role, change.term),
        }
        Ok(())
    }

    fn load(&self, peer: NodeId, first: Index, last: Index, bytes_max: usize) {
        let log = self.parts.log.clone();
        spawn(self.parts.inbox.clone(), move |inbox| {
            let mut entries = Vec::new();
            match log.read(first, last, bytes_max, &mut entries) {
                // The log may have been truncated meanwhile. The core expects a reply in any case.
                Ok(()) | Err(WalError::Absent { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            Ok(inbox.send(Input::Core(Event::Loaded { peer, entries: entries.into() }))?)
        });
    }

    fn status(&self) -> String {
        let raft = &self.raft;
        let (applied, snapshot) = (raft.applied_index(), raft.snapshot().index);
        let members = raft.membership();
        format!("{:?}, applied {applied}, snapshot {snapshot}, members {members:#}", raft.role())
    }
}

/// Outcomes of requests.
impl Node {
    fn resolve(&mut self, requests: Requests, outcome: Outcome) -> Result {
        for (offset, caller, kind) in self.take_callers(requests) {
            match (outcome, kind) {
                (Outcome::Committed { first }, Kind::Command) => {
                    self.parts.counter.send(Task::Respond(Index(first.0 + offset), caller))?;
                }
                (Outcome::Committed { .. }, Kind::Other) => caller.reply(Reply::Done),
                (Outcome::Superseded, _) => caller.reply(Reply::Retry("the leader changed".into())),
                (Outcome::Unknown, _) => caller.reply(Reply::Unknown),
            }
        }
        Ok(())
    }

    fn reply(&mut self, requests: Requests, reply: impl Fn() -> Reply) {
        for (_, caller, _) in self.take_callers(requests) {
            caller.reply(reply());
        }
    }

    /// Returns each caller with its position in `requests`. One effect can end several requests.
    fn take_callers(&mut self, requests: Requests) -> Vec<(u64, Caller, Kind)> {
        let ended = self.callers.extract_if(requests.first..requests.end(), |_, _| true);
        ended.map(|(id, (caller, kind))| (id.0 - requests.first.0, caller, kind)).collect()
    }
}

/// Snapshots.
impl Node {
    fn capture_if_due(&mut self) -> Result {
        let is_due =
            self.raft.applied_index().0 >= self.raft.snapshot().index.0 + SNAPSHOT_INTERVAL;
        if is_due && !self.is_taking_snapshot {
            self.is_taking_snapshot = true;
            self.parts.counter.send(Task::Capture)?;
        }
        Ok(())
    }

    fn save_snapshot(&mut self, index: Index, bytes: Vec<u8>) {
        // A snapshot from the leader may have replaced the log since the capture.
        let Some(snapshot) = self.raft.snapshot_at(index) else {
            self.is_taking_snapshot = false;
            return;
        };
        let snapshots = self.parts.snapshots.clone();
        spawn(self.parts.inbox.clone(), move |inbox| {
            let mut sink = snapshots.build(&snapshot)?;
            sink.write(&bytes)?;
            sink.publish()?;
            Ok(inbox.send(Input::Core(Event::SnapshotTaken(snapshot)))?)
        });
    }

    fn send_snapshot(&mut self, peer: NodeId, term: Term) -> Result {
        self.last_number += 1;
        let number = self.last_number;
        self.transfers.insert(peer, number);
        // The disk thread may remove the file just now, for a newer one. The core then asks again.
        let sending = match self.parts.snapshots.newest() {
            Ok(file) => {
                file.map(|file| self.parts.transport.grpc().send_snapshot(peer, term, file))
            }
            Err(error) if matches!(error.downcast_ref(), Some(SnapshotError::Missing { .. })) => {
                None
            }
            Err(error) => return Err(error),
        };
        let runtime = Handle::current();
        spawn(self.parts.inbox.clone(), move |inbox| {
            let result = sending.map(|sending| runtime.block_on(sending));
            if let Some(Err(error)) = &result {
                eprintln!("cannot send a snapshot to node {peer:#}: {error}");
            }
            let last = result.and_then(std::result::Result::ok);
            Ok(inbox.send(Input::TransferEnded { number, peer, last })?)
        });
        Ok(())
    }
}
