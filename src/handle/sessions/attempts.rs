//! Makes the attempts of calls, until they have ended. The [`Client`] makes all decisions.

use std::ops::ControlFlow::{Break, Continue};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kontiki_driver::sessions::Outcome;
use kontiki_driver::sessions::client::{Call, Client, NoAnswer};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::route::{Route, Unanswered};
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
}

impl Attempts {
    pub(super) fn new(route: Arc<dyn Route>) -> Self {
        let client = Mutex::new(Client::new(Client::LIFETIME));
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
        due_at: kontiki_core::Instant,
        deadline: Instant,
    ) -> Vec<End> {
        let route = &*self.route;
        let mut running = Running { session: self, call };
        let call = &mut running.call;
        let mut turn = None;
        let ends = loop {
            let next = if self.prepare(call, &mut turn, deadline).await {
                let results =
                    route.propose(call.entries(), due_at.since(route.now()), deadline).await;
                lock(&self.client).on_attempt(call, route.now(), results, deadline - Instant::now())
            } else {
                call.on_failure(NoAnswer::Overloaded.into(), Duration::ZERO)
            };
            match next {
                Break(ends) => break ends,
                Continue(Duration::ZERO) => self.has_room.notify_one(), // Its numbers may be free.
                Continue(pause) => sleep(pause).await,
            }
        };
        ends.into_iter().map(|end| end.map_err(|failure| route.error_of(failure))).collect()
    }

    /// Prepares the next attempt. Keeps the entrance in `turn` while the call opens the session.
    /// Returns false if the commands have no numbers at the deadline.
    async fn prepare<'a>(
        &'a self,
        call: &mut Call<Unanswered>,
        turn: &mut Option<tokio::sync::MutexGuard<'a, ()>>,
        deadline: Instant,
    ) -> bool {
        if !call.is_waiting() {
            return true;
        }
        let preparing = async {
            if turn.is_none() {
                *turn = Some(self.entrance.lock().await);
            }
            while !self.client().prepare(call, self.route.now()) {
                self.has_room.notified().await;
            }
            turn.take_if(|_| !call.is_waiting());
        };
        timeout_at(deadline, preparing).await.is_ok() && Instant::now() < deadline
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        lock(&self.session.client).end(&self.call);
        self.session.has_room.notify_one();
    }
}
