//! The clients of a simulation. One kind appends to lists, with or without sessions, and checks the
//! history of its calls. The other kind proposes arbitrary commands.

use bytes::{Buf, Bytes};
use kontiki_core::Instant;
use kontiki_driver::StateMachine;
use kontiki_driver::sessions::{self, Answer, Frame, Outcome};

use super::machine::{Lists, SessionLists};
use super::marks::Mark;
use super::plan::Settings;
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
/// of the other clients retry calls with an unknown outcome. All others never retry.
pub(super) struct ListClients {
    clients: Vec<Client>,
    history: History<ListAppend, u64>,
    keys: u64,
    session_ms: u64,
    last_number: u64,
    /// The last known replicated time, and when it was observed.
    time: (u64, Instant),
    marks: Vec<Mark>,
}

#[derive(Default)]
struct Client {
    session: Option<u64>,
    retries: bool,
    /// The number of the newest command.
    command: u64,
    call: Option<Call>,
}

#[derive(Clone, Debug)]
struct Call {
    id: Option<CallId>,
    kind: CallKind,
    tries: u32,
    /// An attempt may have been executed.
    is_uncertain: bool,
}

#[derive(Clone, Debug)]
enum CallKind {
    Time,
    Register,
    Append { key: u64, number: u64 },
    Read { key: u64, lease: bool },
}

/// The largest number of attempts per command.
const TRIES_MAX: u32 = 30;
/// The distance between the history names of a client. Each command gets a name of its own, because
/// a client with an unanswered call continues under a new name.
const NAME_STRIDE: u64 = 1000;

impl ListClients {
    pub(super) fn new(settings: &Settings) -> Self {
        let client = |number| Client { retries: number % 3 != 2, ..Client::default() };
        Self {
            clients: (0..=settings.clients).map(client).collect(),
            history: History::new(),
            keys: settings.keys.max(1),
            session_ms: settings.session_ms,
            last_number: 0,
            time: (0, Instant(0)),
            marks: Vec::new(),
        }
    }

    /// Starts a new call.
    fn new_call(&mut self, number: u64, sessions: bool, now: Instant, dice: &mut Dice) -> Call {
        let client = &mut self.clients[number as usize];
        let call = |kind, id| Call { id, kind, tries: 0, is_uncertain: false };
        if number == 0 && sessions {
            return call(CallKind::Time, None);
        }
        if sessions && client.session.is_none() {
            return call(CallKind::Register, None);
        }
        let key = dice.below(self.keys);
        // After an unanswered call, the client continues under a new name.
        let name = number + NAME_STRIDE * client.command;
        if dice.chance(400) {
            let id = self.history.call(name, now.0, key, Input::Read);
            return call(CallKind::Read { key, lease: dice.chance(500) }, Some(id));
        }
        self.last_number += 1;
        client.command += 1;
        let id = self.history.call(name, now.0, key, Input::Append(self.last_number));
        call(CallKind::Append { key, number: self.last_number }, Some(id))
    }

    fn bytes(&self, client: &Client, kind: &CallKind, now: Instant) -> Request {
        let request = match *kind {
            CallKind::Read { lease, .. } => return Request::Read { lease },
            CallKind::Time => sessions::Request::Tick,
            CallKind::Register => sessions::Request::Open { lifetime_ms: self.session_ms },
            CallKind::Append { key, number } => {
                let command = Lists::append(key, number);
                let Some(session) = client.session else { return Request::Propose(command) };
                let number = client.command;
                sessions::Request::Execute { session, number, answered: number, command }
            }
        };
        Request::Propose(Frame { clock_ms: self.clock_ms(now), request }.encode())
    }

    /// The replicated clock, as the clients estimate it.
    fn clock_ms(&self, now: Instant) -> u64 {
        let (clock_ms, since) = self.time;
        clock_ms + now.since(since).as_millis() as u64
    }

    /// Ends the call, with or without an answer.
    fn finish(&mut self, number: u64, now: Instant, output: Option<Output>) {
        let Some(call) = self.clients[number as usize].call.take() else { return };
        let Some(id) = call.id else { return };
        match output {
            Some(output) => self.history.ok(id, now.0, output),
            None if call.is_uncertain => {} // The call stays open in the history.
            None => self.history.refused(id),
        }
    }

    fn on_answer(&mut self, number: u64, now: Instant, answer: Answer) {
        if answer.clock_ms > self.clock_ms(now) {
            self.time = (answer.clock_ms, now);
        }
        let client = &mut self.clients[number as usize];
        let Some(call) = &client.call else { return };
        let is_retry = call.tries > 1 && call.is_uncertain;
        match answer.outcome {
            Outcome::Opened(session) => {
                (client.session, client.command, client.call) = (Some(session), 0, None);
            }
            Outcome::Ticked => client.call = None,
            Outcome::Executed(mut length) => {
                let length = length.get_u64_le();
                if is_retry {
                    self.marks.push(Mark::SessionRetryAnswered);
                }
                self.finish(number, now, Some(Output::Appended(length)));
            }
            Outcome::Expired => {
                client.session = None;
                self.marks.push(Mark::SessionExpired);
                self.finish(number, now, None);
            }
            other => {
                panic!("exactly once: client {number} is answered {other:?}");
            }
        }
    }

    fn on_no_answer(&mut self, number: u64, now: Instant, is_uncertain: bool, sessions: bool) {
        let client = &mut self.clients[number as usize];
        let Some(call) = &mut client.call else { return };
        call.is_uncertain |= is_uncertain && !matches!(call.kind, CallKind::Read { .. });
        let again = match call.kind {
            CallKind::Append { .. } => sessions && client.retries && call.tries < TRIES_MAX,
            CallKind::Register => call.tries < TRIES_MAX,
            CallKind::Time | CallKind::Read { .. } => false,
        };
        if !again {
            self.finish(number, now, None);
        }
    }
}

impl<S: ListMachine> Workload<S> for ListClients {
    fn clients(&self) -> u64 {
        self.clients.len() as u64
    }

    fn next_request(
        &mut self,
        number: u64,
        now: Instant,
        is_draining: bool,
        dice: &mut Dice,
    ) -> Option<Request> {
        let sessions = S::HAS_SESSIONS;
        let mut call = match self.clients[number as usize].call.take() {
            Some(call) => call,
            None if is_draining || (number == 0 && !sessions) => return None,
            None => self.new_call(number, sessions, now, dice),
        };
        call.tries += 1;
        let request = self.bytes(&self.clients[number as usize], &call.kind, now);
        self.clients[number as usize].call = Some(call);
        Some(request)
    }

    fn on_outcome(&mut self, number: u64, now: Instant, end: CallOutcome<'_, S>) {
        match end {
            CallOutcome::Applied(response) => self.on_answer(number, now, S::answer(response)),
            CallOutcome::Readable(machine) => {
                let call = self.clients[number as usize].call.as_ref();
                let Some(CallKind::Read { key, .. }) = call.map(|call| &call.kind) else { return };
                let list = machine.lists().list(*key).to_vec();
                self.finish(number, now, Some(Output::List(list)));
            }
            CallOutcome::Refused => self.on_no_answer(number, now, false, S::HAS_SESSIONS),
            CallOutcome::Unknown => self.on_no_answer(number, now, true, S::HAS_SESSIONS),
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
