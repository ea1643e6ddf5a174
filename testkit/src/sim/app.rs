//! Runs an [`App`] in one random run of the simulator.

use std::fmt::Debug;
use std::ops::ControlFlow::Break;
use std::time::Duration;

use kontiki_core::Instant;
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{Fingerprint, Prepared, Response};
use kontiki_driver::sessions::Outcome;
use kontiki_driver::sessions::queue::ClientSession;
use kontiki_driver::{App, Rejected, Runner};

use super::checked::CheckedMachine;
use super::session::SessionCall;
use super::workload::{CallOutcome, Request, Workload};
use super::{Cluster, Dice};

const CLIENTS: usize = 4;

impl<A: App> Cluster<Runner<A>> {
    /// Creates a cluster of three nodes that run an [`App`] under the faults of `seed`. Four clients
    /// execute the generated commands, each exactly once. Timers do not fire.
    ///
    /// The run fails if two nodes get different states, or if a command is rejected. So an `assert!`
    /// in [`App::apply`] checks an invariant of the state. A [`Search`](crate::simulation::Search)
    /// checks more, and explains and shrinks its failures.
    ///
    /// # Panics
    /// The run panics if the first state or a command cannot be encoded.
    pub fn for_app(
        seed: u64,
        make: impl Fn() -> A + 'static,
        commands: impl FnMut(&mut Dice) -> A::Command + 'static,
    ) -> Self
    where
        A::Command: Debug,
    {
        let runner = move || Runner::new(make()).expect("the first state can be encoded");
        let founding = runner().view().look(|replica| replica.founding(1));
        let entry = founding.expect("the first state can be encoded").next_entry(usize::MAX);
        let (entry, _) = entry.expect("the first state can be decoded");
        let clients = AppClients::<A> {
            session: ClientSession::default(),
            calls: Default::default(),
            founding: Some(entry.encode()),
            commands: Box::new(commands),
            rejected: None,
        };
        let cluster = Cluster::new(seed, runner).with_clients(Box::new(clients));
        cluster.run.hashes.compare_by(fields::<A>);
        cluster
    }
}

fn fields<A: App>(machine: &CheckedMachine) -> Result<Fingerprint, CodecError> {
    let runner: &Runner<A> = machine.typed();
    runner.view().read(|state| Fingerprint::of_state(state, A::VERSION))
}

type Commands<A> = Box<dyn FnMut(&mut Dice) -> <A as App>::Command>;

/// Clients that found a group and execute commands. They retry each call until it has an answer.
struct AppClients<A: App> {
    session: ClientSession,
    /// The open call of each client, and its description.
    calls: [Option<(SessionCall, String)>; CLIENTS],
    /// The entry that founds the group, until it has been applied.
    founding: Option<bytes::Bytes>,
    commands: Commands<A>,
    /// The first command that was rejected.
    rejected: Option<String>,
}

impl<A: App<Command: Debug>> AppClients<A> {
    fn begin(&mut self, dice: &mut Dice) -> Option<(SessionCall, String)> {
        if let Some(entry) = &self.founding {
            return Some((SessionCall::of_entry(entry.clone()), String::new()));
        }
        let command = (self.commands)(dice);
        match Prepared::new::<A>(&command).expect("a command can be encoded") {
            Ok(mut prepared) => Some((
                SessionCall::of_command(std::mem::take(prepared.encoded())),
                format!("{command:?}"),
            )),
            Err(error) => {
                self.rejected.get_or_insert(format!("{command:?}: {error}"));
                None
            }
        }
    }
}

impl<A: App<Command: Debug>> Workload<Runner<A>> for AppClients<A> {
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
        if self.calls[client].is_none() && !is_draining {
            self.calls[client] = self.begin(dice);
        }
        let (call, _) = self.calls[client].as_mut()?;
        call.send(&mut self.session, now).map(Request::Propose)
    }

    fn on_outcome(&mut self, client: u64, now: Instant, end: CallOutcome<'_, Runner<A>>) {
        let Some((call, text)) = &mut self.calls[client as usize] else { return };
        let CallOutcome::Applied(answer) = end else { return };
        let next = call.on_result(&mut self.session, now, Ok(answer), Duration::MAX);
        let Break(outcome) = next else { return };
        if matches!(&outcome, Ok(Outcome::Executed(it)) if Response::panicked_at(it).is_some()) {
            self.rejected.get_or_insert(format!("{text}: {}", Rejected::Panicked));
        }
        self.calls[client as usize] = None;
        self.founding = None;
    }

    fn verify(&self) -> Result<String, String> {
        self.rejected.clone().map_or(Ok(String::new()), Err)
    }
}
