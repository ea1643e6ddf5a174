//! The event loop. It passes each input to the core, and hands each effect to the part that performs it.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use kontiki_core::{
    Effect, Entries, Event, Index, Instant, LogStore, Outcome, Raft, RequestId, Requests, Write,
};
use kontiki_grpc::CoreTransport;
use kontiki_storage::{AppliedState, Wal, WalReader};
use tokio::sync::mpsc;
use tokio::time::sleep_until;

use crate::clients::{Caller, Request, UNKNOWN};
use crate::counter::{self, Counter, Task};
use crate::{Result, disk};

/// The number of entries between two snapshots. A real service waits for many thousands.
const SNAPSHOT_INTERVAL: u64 = 100;

/// The queue in which other threads report the end of an effect. An error stops the node.
pub type Results = mpsc::UnboundedSender<Result<Event>>;

struct Node {
    raft: Raft,
    transport: CoreTransport,
    log: WalReader,
    disk: Sender<Write>,
    counter: Sender<Task>,
    results: Results,
    /// The callers whose requests are in the core.
    callers: BTreeMap<RequestId, Caller>,
    last_request: RequestId,
    last_snapshot: Index,
}

/// Runs the loop until the node must stop.
pub async fn run(
    raft: Raft,
    transport: CoreTransport,
    wal: Wal,
    counter: AppliedState<Counter>,
    mut callers: mpsc::Receiver<Caller>,
) -> Result {
    let (results, mut ended) = mpsc::unbounded_channel();
    let mut node = Node {
        last_snapshot: raft.snapshot().index,
        raft,
        transport,
        log: wal.reader(),
        disk: disk::start(wal, &results),
        counter: counter::start(counter, &results),
        results,
        callers: BTreeMap::new(),
        last_request: RequestId(0),
    };
    let origin = tokio::time::Instant::now();
    let mut effects = Vec::new();
    loop {
        let due = node.raft.deadline().map(|due| origin + due.since(Instant(0)));
        let event = tokio::select! {
            () = sleep_until(due.unwrap_or(origin)), if due.is_some() => Some(Event::Timer),
            event = node.transport.recv() => Some(event),
            Some(result) = ended.recv() => Some(result?),
            Some(caller) = callers.recv() => node.on_request(caller),
        };
        let Some(event) = event else { continue };
        node.raft.handle(Instant(0) + origin.elapsed(), event, &mut effects);
        for effect in effects.drain(..) {
            node.perform(effect)?;
        }
    }
}

impl Node {
    fn perform(&mut self, effect: Effect) -> Result {
        match effect {
            Effect::Persist(write) => self.disk.send(write)?,
            Effect::Load { peer, first, last, bytes_max } => {
                let (log, results) = (self.log.clone(), self.results.clone());
                let load = move || results.send(disk::load(&log, peer, first, last, bytes_max));
                tokio::task::spawn_blocking(load);
            }
            Effect::Send(envelope) => self.transport.send(&self.raft, envelope),
            Effect::SendSnapshot { peer, term, .. } => self.transport.send_snapshot(peer, term),
            Effect::CancelSnapshots => self.transport.cancel_snapshots(),
            Effect::MembershipCommitted { index, membership } => {
                self.transport.commit_membership(index, &membership);
            }
            Effect::Apply { first, last } => {
                self.counter.send(Task::Apply(first, last))?;
                self.save_if_due(last)?;
            }
            Effect::Install { last } => self.counter.send(Task::Install(last))?,
            Effect::ReadReady { requests, index, .. } => self.answer_at(requests, |_| index)?,
            Effect::Resolve { requests, outcome: Outcome::Committed { first } } => {
                self.answer_at(requests, |offset| Index(first.0 + offset))?;
            }
            Effect::Resolve { requests, outcome: Outcome::Superseded } => {
                self.reply(requests, "retry: the leader has changed");
            }
            Effect::Resolve { requests, outcome: Outcome::Unknown } => {
                self.reply(requests, UNKNOWN)
            }
            Effect::Refuse { requests, reason } => {
                let verdict = if reason.is_transient() { "retry" } else { "refused" };
                self.reply(requests, &format!("{verdict}: {reason}{}", self.obstacle()));
            }
            Effect::Transferred { request, .. } => self.reply(Requests::one(request), "ok"),
            Effect::MembershipChanged { membership, .. } => {
                tracing::info!("members: {membership:#}")
            }
            Effect::RoleChanged(change) => tracing::info!(?change, "role changed"),
            Effect::PeerRegressed { peer, .. } => tracing::warn!(%peer, "a peer has lost entries"),
            Effect::Stop(reason) => return Err(reason.into()),
        }
        Ok(())
    }

    /// Returns the event for the core, unless the caller has its reply already.
    fn on_request(&mut self, caller: Caller) -> Option<Event> {
        self.last_request.0 += 1;
        let request = self.last_request;
        let requests = Requests::one(request);
        let event = match &caller.request {
            Request::Increment => {
                Event::Propose { requests, entries: Entries::proposal(["+".into()]) }
            }
            Request::Get => Event::Read { requests, lease: false },
            Request::Admin(operation) => Event::Admin { request, operation: operation.clone() },
            Request::Status => {
                let raft = &self.raft;
                let (role, snapshot, members) =
                    (raft.role(), raft.snapshot().index, raft.membership());
                caller.reply(format!("ok {role:?}, snapshot {snapshot}, members {members:#}"));
                return None;
            }
        };
        self.callers.insert(request, caller);
        Some(event)
    }

    /// Describes why this node cannot lead, if an operator may have to act.
    fn obstacle(&self) -> String {
        match (self.raft.awaited_founders(), self.raft.repair_target()) {
            ([founder, ..], _) => {
                format!(" (a new group waits for all founders; start node {founder:#})")
            }
            (_, Some(_)) => {
                " (this node has lost entries, which only another member can send)".into()
            }
            _ => String::new(),
        }
    }

    /// Takes a snapshot right after the entries up to `last`, if the log has grown enough.
    fn save_if_due(&mut self, last: Index) -> Result {
        if last.0 >= self.last_snapshot.0 + SNAPSHOT_INTERVAL
            && let Some(snapshot) = self.raft.snapshot_at(last)
        {
            self.last_snapshot = last;
            self.counter.send(Task::Save(snapshot))?;
        }
        Ok(())
    }

    /// Passes each caller to the counter. `index` gets the caller's position among the requests.
    fn answer_at(&mut self, requests: Requests, index: impl Fn(u64) -> Index) -> Result {
        for (request, caller) in
            self.callers.extract_if(requests.first..requests.end(), |_, _| true)
        {
            self.counter.send(Task::Answer(index(request.0 - requests.first.0), caller))?;
        }
        Ok(())
    }

    fn reply(&mut self, requests: Requests, reply: &str) {
        for (_, caller) in self.callers.extract_if(requests.first..requests.end(), |_, _| true) {
            caller.reply(reply);
        }
    }
}

/// Runs `work` on a new thread, and stops the node if it fails.
pub fn spawn(results: &Results, work: impl FnOnce(&Results) -> Result + Send + 'static) {
    let results = results.clone();
    std::thread::spawn(move || work(&results).or_else(|error| results.send(Err(error))));
}
