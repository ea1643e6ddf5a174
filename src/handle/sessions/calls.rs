//! Runs the calls of one caller, on a node or through other hosts.
//!
//! A session cannot run more than [`RESPONSES_MAX`] commands ahead of its oldest one, whose caller
//! may be slow to take its answer. Later commands then use a further session instead of waiting.

use std::sync::{Mutex, MutexGuard, OnceLock};

use bytes::Bytes;
use kontiki_driver::sessions::client::{Call, Client, NoAnswer};
use kontiki_driver::sessions::{Answer, Outcome, RESPONSES_MAX};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{self, Instant, timeout_at};

use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};
use crate::sync::lock;

/// The most sessions of one caller.
const SLOTS_MAX: usize = 4;

/// The way on which the entries of a session reach its group.
pub(crate) trait Route: Sync {
    /// Returns the time on this node.
    fn now(&self) -> kontiki_core::Instant;

    /// Returns the replicated clock of the host's root, which all of its groups follow.
    fn root_clock_ms(&self) -> Option<u64>;

    /// Returns the reason why a call has waited behind others until it timed out.
    fn delay(&self) -> NotExecuted;

    /// Proposes an entry once.
    fn propose(
        &self,
        entry: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Answer, NoAnswer>> + Send;
}

pub(crate) struct Calls {
    /// A permit for each command that may still be in flight. Callers get them in order.
    places: Semaphore,
    first: Slot,
}

/// One session.
struct Slot {
    /// Callers that find no room enter one by one. The first one opens the session, or waits.
    entrance: tokio::sync::Mutex<()>,
    has_room: Notify,
    client: Mutex<Client>,
    next: OnceLock<Box<Slot>>,
}

impl Calls {
    pub(crate) fn new() -> Self {
        Self { places: Semaphore::new(RESPONSES_MAX as usize), first: Slot::new() }
    }

    /// Runs a call to its end. The [`Client`] makes all decisions.
    pub(crate) async fn run(
        &self,
        route: &impl Route,
        mut call: Call,
        deadline: Instant,
    ) -> Result<Outcome, ExecuteError> {
        let late = |_| ExecuteError::NotExecuted(route.delay());
        let _place = match self.places.try_acquire_many(call.is_waiting().into()) {
            Ok(place) => Ok(place),
            Err(_) => timeout_at(deadline, self.places.acquire()).await.map_err(late)?,
        };
        let slot = self.enter(route, &mut call);
        let Running(_, call) = &mut Running(slot, call);
        let mut turn = None;
        let end = loop {
            if call.is_waiting() {
                if turn.is_none() {
                    turn = Some(timeout_at(deadline, slot.entrance.lock()).await.map_err(late)?);
                }
                while !slot.client(route).prepare(call, route.now()) {
                    timeout_at(deadline, slot.has_room.notified()).await.map_err(late)?;
                }
                turn.take_if(|_| !call.is_waiting());
            }
            let failure = match route.propose(call.entry(), deadline).await {
                Ok(answer) => match lock(&slot.client).on_answer(call, route.now(), answer) {
                    Some(end) => break end,
                    None => {
                        slot.has_room.notify_one(); // The call may have returned its number.
                        continue;
                    }
                },
                Err(failure) => failure,
            };
            match call.on_failure(failure, deadline.saturating_duration_since(Instant::now())) {
                Ok(pause) => time::sleep(pause).await,
                Err(end) => break Err(end),
            }
        };
        end.map_err(|end| match end {
            NoAnswer::Unknown => ExecuteError::Unknown,
            NoAnswer::NoLeader | NoAnswer::LeaderChanged => NotExecuted::Unavailable.into(),
            NoAnswer::Overloaded => route.delay().into(),
            NoAnswer::TooLarge => NotExecuted::TooLarge.into(),
            NoAnswer::Stopped => NotExecuted::Stopped.into(),
        })
    }

    /// Returns the first session with room, or else the last one. Numbers the call if it can.
    fn enter(&self, route: &impl Route, call: &mut Call) -> &Slot {
        let mut slot = &self.first;
        for _ in 1..SLOTS_MAX {
            let (now, mut client) = (route.now(), slot.client(route));
            if !call.is_waiting() || !client.is_open() || client.prepare(call, now) {
                break;
            }
            let clock_ms = client.clock_ms(now);
            drop(client);
            slot = slot.next.get_or_init(|| Box::new(Slot::new()));
            lock(&slot.client).on_clock(now, clock_ms);
        }
        slot
    }

    /// Returns the client that keeps the time.
    pub(super) fn client(&self, route: &impl Route) -> MutexGuard<'_, Client> {
        self.first.client(route)
    }
}

impl Slot {
    fn new() -> Self {
        Self {
            entrance: tokio::sync::Mutex::new(()),
            has_room: Notify::new(),
            client: Mutex::new(Client::new(Client::LIFETIME)),
            next: OnceLock::new(),
        }
    }

    /// Returns the client, with the newest estimate of the clock.
    fn client(&self, route: &impl Route) -> MutexGuard<'_, Client> {
        let root_clock_ms = route.root_clock_ms();
        let mut client = lock(&self.client);
        if let Some(clock_ms) = root_clock_ms {
            client.on_clock(route.now(), clock_ms);
        }
        client
    }
}

/// A call that ends when it is dropped, also with the future of its caller.
struct Running<'a>(&'a Slot, Call);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        lock(&self.0.client).end(&self.1);
        self.0.has_room.notify_one();
    }
}

pub(super) fn no_answer(error: &ProposeError) -> NoAnswer {
    match error {
        ProposeError::Unknown => NoAnswer::Unknown,
        ProposeError::NotLeader { .. } => NoAnswer::NoLeader,
        ProposeError::Refused(Refused::Superseded | Refused::Transferring) => {
            NoAnswer::LeaderChanged
        }
        ProposeError::Refused(Refused::Overloaded) => NoAnswer::Overloaded,
        ProposeError::Refused(Refused::TooLarge) => NoAnswer::TooLarge,
        ProposeError::Stopped | ProposeError::ReplicaDown(_) => NoAnswer::Stopped,
    }
}
