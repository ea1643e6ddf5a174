//! The clients of a simulation. One kind appends to lists, with or without sessions, and checks the
//! history of its calls. The other kind proposes arbitrary commands.

use core::time::Duration;

use bytes::{Buf, Bytes};
use kontiki_core::Instant;
use kontiki_driver::StateMachine;
use kontiki_driver::sessions::queue::{self, ClientSession, NoAnswer, Terms};
use kontiki_driver::sessions::{self, Answer, Frame, Outcome};

use super::checked::{CheckedMachine, typed_response};
use super::machine::{Lists, SessionLists};
use super::marks::Mark;
use super::plan::Settings;
use super::session::SessionCall;
use crate::cluster::Dice;
use crate::history::list::{Input, Output};
use crate::history::{CallId, History, ListAppend, check};

/// A request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A command for the state machine.
    Propose(Bytes),
    /// A linearizable read.
    Read {
        /// A lease is sufficient for the read.
        lease: bool,
    },
}

/// The outcome of a request.
pub enum CallOutcome<'a, S: StateMachine> {
    /// The command was applied.
    Applied(S::Response),
    /// The state machine can be read.
    Readable(&'a S),
    /// The request was not executed and never will be.
    Refused,
    /// The request may have been executed, or may be executed later.
    Unknown,
}

/// The clients of a cluster. Each client has at most one open call.
pub trait Workload<S: StateMachine> {
    /// Returns the number of clients.
    fn clients(&self) -> u64;

    /// Returns the next request of a client. While the clients are draining, they only retry open
    /// calls.
    fn next_request(
        &mut self,
        client: u64,
        now: Instant,
        is_draining: bool,
        dice: &mut Dice,
    ) -> Option<Request>;

    /// Handles the outcome of a request.
    fn on_outcome(&mut self, client: u64, now: Instant, end: CallOutcome<'_, S>);

    /// Checks the outcomes of all calls and returns a summary.
    ///
    /// # Errors
    /// Returns an error if the clients saw a forbidden result.
    fn verify(&self) -> Result<String, String>;

    /// Returns the coverage marks reached since the last call.
    fn take_marks(&mut self) -> Vec<Mark> {
        Vec::new()
    }
}

/// The clients of any state machine.
pub(super) type AnyWorkload = Box<dyn Workload<CheckedMachine>>;

/// Hides the type of the state machine from the simulator.
pub(super) fn erase<S: StateMachine>(workload: Box<dyn Workload<S>>) -> AnyWorkload {
    Box::new(Erased(workload))
}

struct Erased<S: StateMachine>(Box<dyn Workload<S>>);

impl<S: StateMachine> Workload<CheckedMachine> for Erased<S> {
    fn clients(&self) -> u64 {
        self.0.clients()
    }

    fn next_request(
        &mut self,
        client: u64,
        now: Instant,
        is_draining: bool,
        dice: &mut Dice,
    ) -> Option<Request> {
        self.0.next_request(client, now, is_draining, dice)
    }

    fn on_outcome(&mut self, client: u64, now: Instant, end: CallOutcome<'_, CheckedMachine>) {
        let end = match end {
            CallOutcome::Applied(reply) => CallOutcome::Applied(typed_response::<S>(reply)),
            CallOutcome::Readable(machine) => CallOutcome::Readable(machine.typed()),
            CallOutcome::Refused => CallOutcome::Refused,
            CallOutcome::Unknown => CallOutcome::Unknown,
        };
        self.0.on_outcome(client, now, end);
    }

    fn verify(&self) -> Result<String, String> {
        self.0.verify()
    }

    fn take_marks(&mut self) -> Vec<Mark> {
        self.0.take_marks()
    }
}

/// A state machine of lists, with or without sessions.
pub(super) trait ListMachine: StateMachine {
    const HAS_SESSIONS: bool;

    fn lists(&self) -> &Lists;

    /// Converts a response to the answer of a session.
    fn answer(response: Self::Response) -> Answer;
}

impl ListMachine for Lists {
    const HAS_SESSIONS: bool = false;

    fn lists(&self) -> &Lists {
        self
    }

    fn answer(response: u64) -> Answer {
        let response = Bytes::copy_from_slice(&response.to_le_bytes());
        Answer { clock_ms: 0, outcome: Outcome::Executed(response) }
    }
}

impl ListMachine for SessionLists {
    const HAS_SESSIONS: bool = true;

    fn lists(&self) -> &Lists {
        &self.lists
    }

    fn answer(response: Answer) -> Answer {
        response
    }
}

/// Clients that append to lists. With sessions, client 0 advances replicated time, and two thirds
/// of the other clients retry calls. All others never retry.
pub(super) struct ListClients {
    /// The open call of each client.
    calls: Vec<Option<ListCall>>,
    /// Two clients share each session, like the callers of one node.
    sessions: Vec<ClientSession>,
    history: History<ListAppend, u64>,
    keys: u64,
    last_number: u64,
    marks: Vec<Mark>,
}

struct ListCall {
    id: Option<CallId>,
    kind: CallKind,
    /// The time until which the call is retried.
    deadline: Instant,
    has_timed_out: bool,
}

enum CallKind {
    InSession(SessionCall),
    Plain(Bytes),
    Read { key: u64, lease: bool },
}

/// The time for which a command is retried. It is longer than the short lifetimes of sessions.
const RETRIES_MAX: Duration = Duration::from_secs(15);

impl ListClients {
    pub(super) fn new(settings: &Settings) -> Self {
        let lifetime = Some(Duration::from_millis(settings.session_ms));
        let session = |_| {
            let mut session = ClientSession::default();
            session.set_terms(Instant(0), Terms { lifetime, ..Terms::default() });
            session
        };
        Self {
            calls: (0..=settings.clients).map(|_| None).collect(),
            sessions: (0..=settings.clients / 2).map(session).collect(),
            history: History::new(),
            keys: settings.keys.max(1),
            last_number: 0,
            marks: Vec::new(),
        }
    }

    fn new_call(&mut self, client: u64, sessions: bool, now: Instant, dice: &mut Dice) -> ListCall {
        let deadline = if client % 3 == 2 { now } else { now + RETRIES_MAX };
        let call = |kind, id| ListCall { id, kind, deadline, has_timed_out: false };
        if client == 0 {
            let clock_ms = self.sessions[0].clock_ms(now);
            let tick = Frame { clock_ms, request: sessions::Request::Tick }.encode();
            return call(CallKind::InSession(SessionCall::of_entry(tick)), None);
        }
        let key = dice.below(self.keys);
        if dice.chance(400) {
            let id = self.history.call(client, now.0, key, Input::Read);
            return call(CallKind::Read { key, lease: dice.chance(500) }, Some(id));
        }
        self.last_number += 1;
        let id = self.history.call(client, now.0, key, Input::Append(self.last_number));
        let command = Lists::append(key, self.last_number);
        match sessions {
            true => call(
                CallKind::InSession(SessionCall::of_command(queue::Commands::one(&[], &command))),
                Some(id),
            ),
            false => call(CallKind::Plain(command), Some(id)),
        }
    }

    fn finish(&mut self, client: usize, now: Instant, end: Result<Option<Output>, NoAnswer>) {
        let Some(call) = self.calls[client].take() else { return };
        match (call.id, end) {
            (Some(id), Ok(Some(output))) => self.history.ok(id, now.0, output),
            (Some(id), Err(end)) if end != NoAnswer::Unknown => self.history.refused(id),
            _ => {} // A call with an unknown outcome stays open in the history.
        }
    }

    fn on_answer(&mut self, client: usize, now: Instant, answer: Answer) {
        let Some(call) = &mut self.calls[client] else { return };
        match answer.outcome {
            Outcome::Expired => self.marks.push(Mark::SessionExpired),
            Outcome::Executed(_) if call.has_timed_out => {
                self.marks.push(Mark::SessionRetryAnswered);
            }
            Outcome::Executed(_) | Outcome::Opened(_) | Outcome::Ticked => {}
            other => panic!("exactly once: client {client} is answered {other:?}"),
        }
        let end = match &mut call.kind {
            CallKind::InSession(call) => {
                let session = &mut self.sessions[client / 2];
                call.on_result(session, now, Ok(answer), Duration::MAX).break_value()
            }
            CallKind::Plain(_) | CallKind::Read { .. } => Some(Ok(answer.outcome)),
        };
        let output = |outcome| match outcome {
            Outcome::Executed(mut length) => Some(Output::Appended(length.get_u64_le())),
            _ => None,
        };
        if let Some(end) = end {
            self.finish(client, now, end.map(output));
        }
    }

    fn on_no_answer(&mut self, client: usize, now: Instant, failure: NoAnswer) {
        let Some(call) = &mut self.calls[client] else { return };
        call.has_timed_out |= failure == NoAnswer::Unknown;
        let end = match &mut call.kind {
            CallKind::InSession(it) => {
                let session = &mut self.sessions[client / 2];
                let next = it.on_result(session, now, Err(failure), call.deadline.since(now));
                next.break_value().and_then(Result::err)
            }
            CallKind::Plain(_) => Some(failure),
            CallKind::Read { .. } => Some(NoAnswer::NoLeader),
        };
        if let Some(end) = end {
            self.finish(client, now, Err(end));
        }
    }
}

impl<S: ListMachine> Workload<S> for ListClients {
    fn clients(&self) -> u64 {
        self.calls.len() as u64
    }

    fn next_request(
        &mut self,
        client: u64,
        now: Instant,
        is_draining: bool,
        dice: &mut Dice,
    ) -> Option<Request> {
        let at = client as usize;
        if self.calls[at].is_none() && !is_draining && (client > 0 || S::HAS_SESSIONS) {
            self.calls[at] = Some(self.new_call(client, S::HAS_SESSIONS, now, dice));
        }
        match &mut self.calls[at].as_mut()?.kind {
            CallKind::InSession(call) => {
                call.send(&mut self.sessions[at / 2], now).map(Request::Propose)
            }
            CallKind::Plain(command) => Some(Request::Propose(command.clone())),
            CallKind::Read { lease, .. } => Some(Request::Read { lease: *lease }),
        }
    }

    fn on_outcome(&mut self, client: u64, now: Instant, end: CallOutcome<'_, S>) {
        let at = client as usize;
        match end {
            CallOutcome::Applied(response) => self.on_answer(at, now, S::answer(response)),
            CallOutcome::Readable(machine) => {
                let kind = self.calls[at].as_ref().map(|call| &call.kind);
                let Some(CallKind::Read { key, .. }) = kind else { return };
                let list = machine.lists().list(*key).to_vec();
                self.finish(at, now, Ok(Some(Output::List(list))));
            }
            // The next attempt goes to another node, so no refusal is final.
            CallOutcome::Refused => self.on_no_answer(at, now, NoAnswer::LeaderChanged),
            CallOutcome::Unknown => self.on_no_answer(at, now, NoAnswer::Unknown),
        }
    }

    fn verify(&self) -> Result<String, String> {
        let checked = check(&self.history).map_err(|failure| failure.to_string())?;
        Ok(format!("{} calls, {} unanswered", checked.calls, checked.unanswered))
    }

    fn take_marks(&mut self) -> Vec<Mark> {
        std::mem::take(&mut self.marks)
    }
}

/// Returns a workload without clients.
pub(super) fn nobody<S: StateMachine>() -> Box<dyn Workload<S>> {
    Box::new(Proposers::new(0, Box::new(|_| Bytes::new())))
}

/// Generates commands.
pub(super) type Commands = Box<dyn FnMut(&mut Dice) -> Bytes>;

/// Clients that propose commands and ignore the answers.
pub(super) struct Proposers {
    clients: u64,
    commands: Commands,
}

impl Proposers {
    pub(super) fn new(clients: u64, commands: Commands) -> Self {
        Self { clients, commands }
    }
}

impl<S: StateMachine> Workload<S> for Proposers {
    fn clients(&self) -> u64 {
        self.clients
    }

    fn next_request(
        &mut self,
        _: u64,
        _: Instant,
        is_draining: bool,
        dice: &mut Dice,
    ) -> Option<Request> {
        (!is_draining).then(|| Request::Propose((self.commands)(dice)))
    }

    fn on_outcome(&mut self, _: u64, _: Instant, _: CallOutcome<'_, S>) {}

    fn verify(&self) -> Result<String, String> {
        Ok(String::new())
    }
}
