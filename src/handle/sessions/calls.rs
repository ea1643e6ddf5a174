//! Runs the calls of one caller, on a node or through other hosts.
//!
//! A session cannot run more than [`RESPONSES_MAX`] commands ahead of its oldest one, whose caller
//! may be slow to take its answer. Later commands then use a further session instead of waiting.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kontiki_driver::Applied;
use kontiki_driver::sessions::client::{Call, Client, NoAnswer};
use kontiki_driver::sessions::{Answer, Outcome, RESPONSES_MAX};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{self, Instant, timeout_at};

use crate::engine::link::Link;
use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};
use crate::sync::lock;

/// The most sessions of one caller.
const SLOTS_MAX: usize = 4;

/// The end of a call.
pub(crate) type End = Result<Outcome, ExecuteError>;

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
    pub(crate) async fn run(&self, route: &impl Route, call: Call, deadline: Instant) -> End {
        let _place = self.take_places(route, call.is_waiting().into(), deadline).await?;
        self.enter(route, route.now(), call).finish(route, None, deadline).await
    }

    /// Runs up to [`RESPONSES_MAX`] commands. They share their first attempt, unless one of them has to
    /// wait. After that, each is a call of its own.
    pub(super) async fn run_many(
        &self,
        link: &Link<Answer>,
        calls: Vec<Call>,
        deadline: Instant,
    ) -> Vec<End> {
        let _places = match self.take_places(link, calls.len() as u32, deadline).await {
            Ok(places) if Instant::now() < deadline => places,
            Ok(_) | Err(_) => return vec![Err(link.delay().into()); calls.len()],
        };
        let now = link.now();
        let mut calls: Vec<_> = calls.into_iter().map(|call| self.enter(link, now, call)).collect();
        let mut attempts = None;
        if calls.iter().all(|it| !it.call.is_waiting()) {
            let entries = calls.iter_mut().map(|it| it.call.entry()).collect();
            attempts = link.try_propose_many(entries, deadline).await;
        }

        let now = link.now();
        let mut ends = Vec::with_capacity(calls.len());
        let mut others = Vec::new();
        for (position, mut call) in calls.into_iter().enumerate() {
            let next = match attempts.as_mut().and_then(Iterator::next) {
                Some(attempt) => call.on_attempt(link, now, answer_of(attempt), deadline),
                None => Continue(None),
            };
            match next {
                Break(end) => ends.push(end),
                Continue(pause) => {
                    ends.push(Err(ExecuteError::Unknown));
                    others
                        .push(async move { (position, call.finish(link, pause, deadline).await) });
                }
            }
        }
        for (position, end) in join_all(others).await {
            ends[position] = end;
        }
        ends
    }

    async fn take_places(
        &self,
        route: &impl Route,
        count: u32,
        deadline: Instant,
    ) -> Result<SemaphorePermit<'_>, NotExecuted> {
        if let Ok(places) = self.places.try_acquire_many(count) {
            return Ok(places);
        }
        let places = timeout_at(deadline, self.places.acquire_many(count)).await;
        Ok(places.map_err(|_| route.delay())?.expect("it is never closed"))
    }

    /// Chooses the first session with room, or else the last one. Numbers the call if it can.
    fn enter(&self, route: &impl Route, now: kontiki_core::Instant, mut call: Call) -> Running<'_> {
        let mut slot = &self.first;
        for _ in 1..SLOTS_MAX {
            let mut client = slot.client(route);
            if !call.is_waiting() || !client.is_open() || client.prepare(&mut call, now) {
                break;
            }
            let clock_ms = client.clock_ms(now);
            drop(client);
            slot = slot.next.get_or_init(|| Box::new(Slot::new()));
            lock(&slot.client).on_clock(now, clock_ms);
        }
        Running { slot, call }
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
struct Running<'a> {
    slot: &'a Slot,
    call: Call,
}

impl Running<'_> {
    /// Makes attempts until the call ends, the first one after `pause`.
    async fn finish(
        &mut self,
        route: &impl Route,
        mut pause: Option<Duration>,
        deadline: Instant,
    ) -> End {
        let late = |_| ExecuteError::NotExecuted(route.delay());
        let slot = self.slot;
        let mut turn = None;
        loop {
            if let Some(pause) = pause {
                time::sleep(pause).await;
            }
            if self.call.is_waiting() {
                if turn.is_none() {
                    turn = Some(timeout_at(deadline, slot.entrance.lock()).await.map_err(late)?);
                }
                while !slot.client(route).prepare(&mut self.call, route.now()) {
                    timeout_at(deadline, slot.has_room.notified()).await.map_err(late)?;
                }
                turn.take_if(|_| !self.call.is_waiting());
            }
            let attempt = route.propose(self.call.entry(), deadline).await;
            match self.on_attempt(route, route.now(), attempt, deadline) {
                Break(end) => return end,
                Continue(next) => pause = next,
            }
        }
    }

    /// Returns the end of the call, or the pause before its next attempt.
    fn on_attempt(
        &mut self,
        route: &impl Route,
        now: kontiki_core::Instant,
        attempt: Result<Answer, NoAnswer>,
        deadline: Instant,
    ) -> ControlFlow<End, Option<Duration>> {
        let Self { slot, call } = self;
        let end = match attempt {
            Ok(answer) => match lock(&slot.client).on_answer(call, now, answer) {
                Some(end) => end,
                None => {
                    slot.has_room.notify_one(); // The call may have returned its number.
                    return Continue(None);
                }
            },
            Err(failure) => match call.on_failure(failure, deadline - Instant::now()) {
                Ok(pause) => return Continue(Some(pause)),
                Err(end) => Err(end),
            },
        };
        Break(end.map_err(|end| match end {
            NoAnswer::Unknown => ExecuteError::Unknown,
            NoAnswer::NoLeader | NoAnswer::LeaderChanged => NotExecuted::Unavailable.into(),
            NoAnswer::Overloaded => route.delay().into(),
            NoAnswer::TooLarge => NotExecuted::TooLarge.into(),
            NoAnswer::Stopped => NotExecuted::Stopped.into(),
        }))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        lock(&self.slot.client).end(&self.call);
        self.slot.has_room.notify_one();
    }
}

pub(super) fn answer_of(
    proposed: Result<Applied<Answer>, ProposeError>,
) -> Result<Answer, NoAnswer> {
    proposed.map(|applied| applied.response).map_err(|error| no_answer(&error))
}

fn no_answer(error: &ProposeError) -> NoAnswer {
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
