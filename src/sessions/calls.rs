//! Runs the calls of one session, on a node or through other hosts.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use kontiki_driver::sessions::client::{Call, Client, NoAnswer};
use kontiki_driver::sessions::{Answer, Outcome};
use tokio::sync::Notify;
use tokio::time::{self, Instant, timeout_at};

use crate::error::{ExecuteError, NotExecuted, ProposeError, Refused};
use crate::mailbox::lock;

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
    /// Callers enter one by one. The first one opens the session, or waits for room.
    entrance: tokio::sync::Mutex<()>,
    has_room: Notify,
    client: Mutex<Client>,
}

impl Calls {
    pub(crate) fn new() -> Self {
        let client = Mutex::new(Client::new(Client::LIFETIME));
        Self { entrance: tokio::sync::Mutex::new(()), has_room: Notify::new(), client }
    }

    /// Runs a call to its end. The [`Client`] makes all decisions.
    pub(crate) async fn run(
        &self,
        route: &impl Route,
        call: Call,
        deadline: Instant,
    ) -> Result<Outcome, ExecuteError> {
        let Self { entrance, has_room, .. } = self;
        let late = |_| ExecuteError::NotExecuted(route.delay());
        let Running(_, call) = &mut Running(self, call);
        let mut turn = None;
        let end = loop {
            if call.is_waiting() && turn.is_none() {
                turn = Some(timeout_at(deadline, entrance.lock()).await.map_err(late)?);
            }
            while !self.client(route).prepare(call, route.now()) {
                timeout_at(deadline, has_room.notified()).await.map_err(late)?;
            }
            turn.take_if(|_| !call.is_waiting());
            let failure = match route.propose(call.entry(), deadline).await {
                Ok(answer) => match lock(&self.client).on_answer(call, route.now(), answer) {
                    Some(end) => break end,
                    None => {
                        has_room.notify_one(); // The call may have returned its number.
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

    /// Returns the client, with the newest estimate of the clock.
    pub(super) fn client(&self, route: &impl Route) -> MutexGuard<'_, Client> {
        let root_clock_ms = route.root_clock_ms();
        let mut client = lock(&self.client);
        if let Some(clock_ms) = root_clock_ms {
            client.on_clock(route.now(), clock_ms);
        }
        client
    }
}

/// A call that ends when it is dropped, also with the future of its caller.
struct Running<'a>(&'a Calls, Call);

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
        ProposeError::Stopped => NoAnswer::Stopped,
    }
}
