//! Runs an [`App`] in the simulator.

use std::any::Any;
use std::fmt::Debug;

use bytes::Bytes;
use kontiki_core::Instant;
use kontiki_driver::protocol::{Control, Phase, Prepared, Response};
use kontiki_driver::sessions::{self, Answer, Frame, Outcome};
use kontiki_driver::{App, Rejected, Runner, StateMachine};

use super::workload::{CallOutcome, Request, Workload};
use super::{Cluster, Dice};

const CLIENTS: usize = 4;
/// The chance that a client fires a timer instead of executing a command, per mille.
const FIRE_CHANCE: u64 = 500;
/// Longer than any run, so that no session expires.
const LIFETIME_MS: u64 = 3_600_000;
/// The size of the parts of the first state. Any state that suits the simulator is one part.
const FIRST_STATE_BYTES_MAX: usize = 8 << 20;

impl<A: App> Cluster<Runner<A>> {
    /// Creates a cluster of three nodes that run an [`App`] under the faults of `seed`. Four clients
    /// execute the generated commands, each exactly once.
    ///
    /// The run fails if two nodes get different states, or if a command is rejected. So an `assert!`
    /// in [`App::apply`] checks an invariant of the state.
    ///
    /// # Panics
    /// The run panics if the first state or a command cannot be encoded.
    pub fn for_app(
        seed: u64,
        make: impl Fn() -> A + 'static,
        mut commands: impl FnMut(&mut Dice) -> A::Command + 'static,
    ) -> Self
    where
        A::Command: Debug,
    {
        let clients = AppClients::new(make(), move |dice, _| Step::command::<A>(&commands(dice)));
        let cluster = Cluster::new(seed, move || runner(make())).with_clients(Box::new(clients));
        cluster.hashes.compare_by(fields::<A>);
        cluster
    }
}

pub(super) fn runner<A: App>(state: A) -> Runner<A> {
    Runner::new(state).expect("the first state can be encoded")
}

/// Returns the digest of a [`Runner`], which ignores the order of hash maps and sets.
pub(super) fn fields<A: App>(runner: &dyn Any) -> Result<Vec<(u64, u64)>, String> {
    let runner: &Runner<A> = runner.downcast_ref().expect("the machine runs this app");
    runner.view().look(|replica| replica.fields()).map_err(|error| error.to_string())
}

/// The next step of a client.
pub(super) enum Step {
    /// Execute a command. The text describes it.
    Command(Result<Prepared, String>, String),
    Activate(u32),
}

impl Step {
    pub(super) fn command<A: App<Command: Debug>>(command: &A::Command) -> Self {
        let prepared =
            Prepared::new::<A>(command, Phase::Founded).expect("a command can be encoded");
        Self::Command(prepared.map_err(|error| error.to_string()), format!("{command:?}"))
    }
}

/// Returns the next step, given the version that the clients know to be active.
type Steps = Box<dyn FnMut(&mut Dice, u32) -> Step>;

/// Clients that found a group and execute the commands of an app, each in a session of its own.
pub(super) struct AppClients {
    clients: [Client; CLIENTS],
    /// The entry that founds the group, until it has been applied.
    founding: Option<Bytes>,
    steps: Steps,
    active_version: u32,
    has_timers: bool,
    /// The last known replicated time, and when it was observed.
    time: (u64, Instant),
    /// The first command that was rejected.
    rejected: Option<String>,
    summary: Box<dyn Fn() -> String>,
}

#[derive(Default)]
struct Client {
    session: Option<u64>,
    /// The number of the newest command.
    number: u64,
    /// The call without an answer. It is sent again until there is one.
    pending: Option<Call>,
}

enum Call {
    Found(Bytes),
    Open,
    Execute(Prepared, String),
    Activate(u32),
    Fire,
}

impl AppClients {
    pub(super) fn new<A: App>(
        mut first: A,
        steps: impl FnMut(&mut Dice, u32) -> Step + 'static,
    ) -> Self {
        let has_timers = first.timers().is_some();
        let founding = runner(first).view().look(|replica| replica.founding(1));
        let entry =
            founding.expect("the first state can be encoded").next_entry(FIRST_STATE_BYTES_MAX);
        let (entry, is_last) = entry.expect("the first state can be decoded");
        assert!(is_last, "the first state is too large for the simulator");
        Self {
            clients: Default::default(),
            founding: Some(entry.encode()),
            steps: Box::new(steps),
            active_version: A::VERSION,
            has_timers,
            time: (0, Instant(0)),
            rejected: None,
            summary: Box::new(String::new),
        }
    }

    pub(super) fn with_summary(self, summary: impl Fn() -> String + 'static) -> Self {
        Self { summary: Box::new(summary), ..self }
    }

    /// Returns a new call of a client.
    fn begin(&mut self, client: usize, dice: &mut Dice) -> Option<Call> {
        if let Some(entry) = &self.founding {
            return Some(Call::Found(entry.clone()));
        }
        if self.clients[client].session.is_none() {
            return Some(Call::Open);
        }
        if self.has_timers && dice.chance(FIRE_CHANCE) {
            return Some(Call::Fire);
        }
        self.clients[client].number += 1;
        match (self.steps)(dice, self.active_version) {
            Step::Activate(version) => Some(Call::Activate(version)),
            Step::Command(Ok(command), text) => Some(Call::Execute(command, text)),
            Step::Command(Err(error), text) => {
                self.rejected.get_or_insert(format!("{text}: {error}"));
                None
            }
        }
    }

    fn clock_ms(&self, now: Instant) -> u64 {
        self.time.0 + now.since(self.time.1).as_millis() as u64
    }
}

impl<S: StateMachine<Response = Answer>> Workload<S> for AppClients {
    fn clients(&self) -> u64 {
        CLIENTS as u64
    }

    fn next_request(
        &mut self,
        client: u64,
        now: Instant,
        is_draining: bool,
        dice: &mut Dice,
    ) -> Option<Request> {
        let client = client as usize;
        if self.clients[client].pending.is_none() && !is_draining {
            self.clients[client].pending = self.begin(client, dice);
        }
        let Client { session, number, pending } = &self.clients[client];
        let frame = |request| Frame { clock_ms: self.clock_ms(now), request };
        Some(Request::Propose(match pending.as_ref()? {
            Call::Found(entry) => entry.clone(),
            Call::Open => frame(sessions::Request::Open { lifetime_ms: LIFETIME_MS }).encode(),
            Call::Execute(prepared, _) => {
                let (session, number, command) = ((*session)?, *number, prepared.command.clone());
                let request =
                    sessions::Request::Execute { session, number, answered: number, command };
                frame(request).encode_after(prepared.label())
            }
            Call::Fire => Control::Fire { clock_ms: self.clock_ms(now) }.encode(),
            Call::Activate(version) => Control::Activate { version: *version }.encode(),
        }))
    }

    fn on_outcome(&mut self, client: u64, now: Instant, end: CallOutcome<'_, S>) {
        let CallOutcome::Applied(Answer { clock_ms, outcome }) = end else { return };
        if clock_ms > self.clock_ms(now) {
            self.time = (clock_ms, now);
        }
        let client = &mut self.clients[client as usize];
        match (client.pending.take(), outcome) {
            (Some(Call::Found(_)), _) => self.founding = None,
            (Some(Call::Open), Outcome::Opened(session)) => client.session = Some(session),
            (Some(Call::Activate(version)), Outcome::Ticked) => self.active_version = version,
            (Some(Call::Execute(_, text)), Outcome::Executed(response)) => {
                if Response::panicked_at(&response).is_some() {
                    self.rejected.get_or_insert(format!("{text}: {}", Rejected::Panicked));
                }
            }
            (Some(Call::Fire), Outcome::Ticked) => {}
            (Some(Call::Fire), Outcome::Executed(_)) => {
                self.rejected.get_or_insert(format!("a timer: {}", Rejected::Panicked));
            }
            (_, outcome) => panic!("a call is answered {outcome:?}"),
        }
    }

    fn verify(&self) -> Result<String, String> {
        self.rejected.clone().map_or_else(|| Ok((self.summary)()), Err)
    }
}
