//! Makes the attempts of calls, until they have ended. The [`Client`] makes all decisions.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::sessions::Outcome;
use kontiki_driver::sessions::client::{Call, Client, CommandId, Next, Turn};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::chain::Place;
use super::failure::Unanswered;
use super::route::{Proposal, Route};
use super::spans::Spans;
use crate::error::ExecuteError;
use crate::sync::lock;

/// The end of a command, or of another entry.
pub(crate) type End = Result<Outcome, ExecuteError>;

/// Returns the response in the end of a command.
#[inline]
pub(crate) fn response_of(end: &End) -> Result<&Bytes, ExecuteError> {
    match end {
        Ok(Outcome::Executed(response)) => Ok(response),
        Ok(_) => Err(ExecuteError::Unknown),
        Err(error) => Err(error.clone()),
    }
}

/// One session, and its way to the group.
pub(super) struct Attempts {
    pub(super) route: Arc<dyn Route>,
    client: Mutex<Client>,
    /// Calls get their numbers one by one. The first one opens the session, or waits for room.
    entrance: tokio::sync::Mutex<()>,
    has_room: Notify,
}

/// A call whose numbers are released when it is dropped.
struct Running<'a> {
    session: &'a Attempts,
    call: Call<Unanswered>,
    spans: Spans,
    /// Held while the call opens the session.
    entrance: Option<tokio::sync::MutexGuard<'a, ()>>,
    /// The end of the time in which the call may wait for others.
    due_at: kontiki_core::Instant,
    deadline: Instant,
}

impl Attempts {
    pub(super) fn new(route: Arc<dyn Route>) -> Self {
        let client =
            Mutex::new(Client::new(Client::LIFETIME).with_in_flight_max(route.commands_max()));
        Self { route, client, entrance: tokio::sync::Mutex::new(()), has_room: Notify::new() }
    }

    /// Returns the client, with the newest estimate of the clock.
    pub(super) fn client(&self) -> MutexGuard<'_, Client> {
        let root_clock_ms = self.route.root_clock_ms();
        let mut client = lock(&self.client);
        if let Some(clock_ms) = root_clock_ms {
            client.on_clock(self.route.now(), clock_ms);
        }
        client
    }

    /// Returns the ends of all commands of a call. Until `due_at`, they may wait for other commands.
    pub(super) async fn run(
        &self,
        call: Call<Unanswered>,
        spans: Spans,
        place: Option<Place>,
        due_at: kontiki_core::Instant,
        deadline: Instant,
    ) -> Vec<End> {
        let mut running = Running { session: self, call, spans, entrance: None, due_at, deadline };
        let ends = loop {
            let next = match &place {
                Some(place) => running.attempt_in_chain(place).await,
                None => running.attempt().await,
            };
            match next {
                Break(ends) => break ends,
                Continue(Duration::ZERO) => self.has_room.notify_one(), // Its numbers may be free.
                Continue(pause) => sleep(pause).await,
            }
        };
        drop(running);
        if let Some(place) = place {
            place.end(ends.iter().filter_map(|end| end.as_ref().err())).await;
        }
        ends.into_iter().map(|end| end.map_err(|failure| self.route.error_of(failure))).collect()
    }
}

impl Running<'_> {
    async fn attempt(&mut self) -> Next<Unanswered> {
        if !self.prepare().await {
            return self.call.on_failure(Unanswered::Waiting, Duration::ZERO);
        }
        self.propose(None).await
    }

    async fn attempt_in_chain(&mut self, place: &Place) -> Next<Unanswered> {
        self.entrance = None; // An earlier call of the chain may need it.
        let turn = match timeout_at(self.deadline, place.turn()).await {
            Ok(Some(turn)) if self.prepare().await && Instant::now() < self.deadline => turn,
            Ok(None) => return self.call.on_failure(place.interruption(), Duration::ZERO),
            Ok(Some(_)) | Err(_) => {
                return self.call.on_failure(Unanswered::Waiting, Duration::ZERO);
            }
        };
        let next = match self.call.follow(turn.earlier) {
            // No later call may follow one that is broken.
            Some(_) if self.call.is_broken() => self.propose(None).await,
            Some(last) => self.propose(Some((place, turn, last))).await,
            None if self.call.is_waiting() => self.propose(None).await,
            None => {
                lock(&self.session.client).withdraw(&mut self.call);
                Continue(Duration::ZERO)
            }
        };
        let pause = next?;
        place.on_failed(turn);
        self.call.end_after_break(&place.interruption(), pause)
    }

    /// Proposes the entries of the call. Tells its chain as soon as they have left.
    async fn propose(&mut self, chained: Option<(&Place, Turn, CommandId)>) -> Next<Unanswered> {
        let Self { session, call, spans, due_at, deadline, .. } = self;
        let route = &*session.route;
        spans.on_attempt();
        let (indexes, received) = (!spans.is_empty()).then(oneshot::channel).unzip();
        let proposal = Proposal {
            entries: call.entries(),
            has_commands: call.is_numbered(),
            patience: due_at.since(route.now()),
            deadline: *deadline,
            indexes,
        };
        let leaving = async {
            if let Some((place, turn, last)) = chained {
                place.on_left(turn, last);
            }
        };
        let (results, ()) = tokio::join!(biased; route.propose(proposal), leaving);
        if let Some(mut received) = received {
            let open = call.is_numbered().then(|| call.open_positions());
            spans.on_results(open.as_deref(), &results, &received.try_recv().unwrap_or_default());
        }
        lock(&session.client).on_attempt(call, route.now(), results, *deadline - Instant::now())
    }

    /// Prepares the next attempt. Returns false if the commands have no numbers at the deadline.
    async fn prepare(&mut self) -> bool {
        let Self { session, call, entrance, deadline, .. } = self;
        if !call.is_waiting() {
            return true;
        }
        let preparing = async {
            if entrance.is_none() {
                *entrance = Some(session.entrance.lock().await);
            }
            while !session.client().prepare(call, session.route.now()) {
                session.has_room.notified().await;
            }
            entrance.take_if(|_| !call.is_waiting());
        };
        timeout_at(*deadline, preparing).await.is_ok() && Instant::now() < *deadline
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        lock(&self.session.client).end(&self.call);
        self.session.has_room.notify_one();
    }
}
