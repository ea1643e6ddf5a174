//! The three kinds of service that can be simulated, and their commands as bytes and as text.

use std::any::TypeId;
use std::fmt::Debug;
use std::io::Read;
use std::marker::PhantomData;

use bytes::Bytes;
use kontiki_core::Config;
use kontiki_driver::protocol::{
    Fingerprint, Overview, Phase, Prepared, Response, decode_command, decode_response,
};
use kontiki_driver::sessions::{Answer, Outcome};
use kontiki_driver::{App, Runner, StateMachine};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::node;
pub(super) use crate::sim::Reply;

/// A service that can be simulated: any [`App`], a [`Machine`] or a machine [`WithSessions`]. Do not
/// implement it yourself.
///
/// Tests need only the first three types. The simulator uses the other items to run the service, and
/// reports their errors as text.
pub trait Service: Sized + 'static {
    /// The state of a node: the `App` or the `StateMachine`.
    type State: 'static;
    /// A command.
    type Command: 'static;
    /// The response to a command.
    type Response: 'static;

    /// The state machine that runs the state.
    type Machine: StateMachine;
    /// The kind of service, which decides whether commands are labelled and retried.
    const KIND: Kind;
    /// The version of the release: [`App::VERSION`], or 1 for a state machine.
    const RELEASE: u32 = 1;

    /// Creates the state machine for a first state.
    fn machine(state: Self::State) -> Result<Self::Machine, String>;
    /// Calls `look` with the state in a state machine.
    fn look<T>(machine: &Self::Machine, look: impl FnOnce(&Self::State) -> T) -> T;
    /// Converts the state machine's response to the one that the caller receives.
    fn response(reply: &Reply) -> Result<Self::Response, String>;
    /// Returns both responses as text if they differ.
    fn differ(one: &Self::Response, other: &Self::Response) -> Option<[String; 2]>;
    /// Encodes a command for the log.
    fn encode(command: &Self::Command) -> Result<Command, String>;
    /// Decodes a command that this or another release has encoded.
    fn decode(labelled: &Bytes) -> Result<Self::Command, String>;

    /// Returns the state as it is compared with the model. By default, these are the bytes of a
    /// snapshot.
    fn see(machine: &Self::Machine, detail: Detail) -> Result<Seen, String> {
        let mut bytes = Vec::new();
        machine.snapshot().map_err(text)?.read_to_end(&mut bytes).map_err(text)?;
        Seen::of(&Bytes::from(bytes), detail)
    }

    /// Makes a cheap copy of the state, and returns a function that hashes that copy.
    fn watch_copy(_: &Self::Machine) -> Option<Box<dyn Fn() -> Fingerprint>> {
        None
    }

    /// Describes the fields that differ from their own round trip.
    fn uncompared(_: &Self::Machine) -> Vec<String> {
        Vec::new()
    }

    /// Returns whether the group has decided on its first state.
    fn is_founded(_: &Self::Machine) -> bool {
        true
    }

    /// Returns the active version and the timers of an [`App`], or `None` for a state machine.
    fn overview(_: &Self::Machine) -> Option<Overview> {
        None
    }

    /// Returns the entries of the timers that are due at this replicated time.
    fn due_timers(_: &Self::Machine, _clock_ms: u64) -> Vec<Bytes> {
        Vec::new()
    }

    /// Returns the entries that found a group.
    fn founding(_: &Self::Machine) -> Result<Vec<Bytes>, String> {
        Ok(Vec::new())
    }
}

/// The [`Service`] of [`Simulation::of_machine`](super::Simulation::of_machine).
pub struct Machine<M>(PhantomData<M>);

/// The [`Service`] of [`Simulation::with_sessions`](super::Simulation::with_sessions).
pub struct WithSessions<M>(PhantomData<M>);

/// Parses a command in the script of a failure. The text is in RON, or in JSON.
///
/// # Panics
/// The text is not a value of this type.
#[track_caller]
pub fn parse<C: DeserializeOwned>(text: &str) -> C {
    match ron::from_str(text).or_else(|error| serde_json::from_str(text).map_err(|_| error)) {
        Ok(command) => command,
        Err(error) => panic!("cannot parse the command `{text}`: {error}; adapt it to its type"),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    App,
    Sessions,
    Plain,
}

/// An encoded command of any release.
#[derive(Clone)]
pub struct Command {
    /// The label of an app's command, then the command.
    pub(super) labelled: Bytes,
    pub(super) label_len: usize,
    /// The service that has encoded the command.
    pub(super) release: TypeId,
    /// The version that the group must have activated.
    pub(super) needs_version: u32,
    /// Returns the command for a message, and as an expression of Rust.
    describe: fn(&Bytes) -> [String; 2],
}

impl Command {
    fn of_bytes(command: &[u8], release: TypeId) -> Self {
        let describe = |bytes: &Bytes| {
            let literal = format!("b\"{}\"", bytes.escape_ascii());
            [literal.clone(), literal + ".to_vec()"]
        };
        Self {
            labelled: command.to_vec().into(),
            label_len: 0,
            release,
            needs_version: 1,
            describe,
        }
    }

    pub(super) fn text(&self) -> String {
        let [text, _] = (self.describe)(&self.labelled);
        text
    }

    pub(super) fn expression(&self) -> String {
        let [_, expression] = (self.describe)(&self.labelled);
        expression
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Fingerprint,
    Value,
}

/// A state as it is compared.
#[derive(Default)]
pub struct Seen {
    pub(super) fingerprint: Fingerprint,
    /// The state in MessagePack. Empty unless [`Detail::Value`] was asked for.
    pub(super) value: Vec<u8>,
}

impl Seen {
    pub(super) fn of(view: &impl Serialize, detail: Detail) -> Result<Self, String> {
        Self::new(view, Fingerprint::of_view(view).map_err(text)?, detail)
    }

    fn new(
        state: &impl Serialize,
        fingerprint: Fingerprint,
        detail: Detail,
    ) -> Result<Self, String> {
        let mut value = Vec::new();
        if detail == Detail::Value {
            let serializer = rmp_serde::Serializer::new(&mut value).with_struct_map();
            state.serialize(&mut serializer.with_human_readable()).map_err(text)?;
        }
        Ok(Self { fingerprint, value })
    }
}

impl<A: App> Service for A {
    type State = A;
    type Command = A::Command;
    type Response = A::Response;
    type Machine = Runner<A>;
    const KIND: Kind = Kind::App;
    const RELEASE: u32 = A::VERSION;

    fn machine(state: A) -> Result<Runner<A>, String> {
        Runner::new(state).map_err(text)
    }

    fn look<T>(runner: &Runner<A>, look: impl FnOnce(&A) -> T) -> T {
        runner.view().read(look)
    }

    fn response(reply: &Reply) -> Result<A::Response, String> {
        match executed(reply)? {
            response if Response::panicked_at(response).is_some() => Err("a panic".into()),
            response => decode_response::<A>(response).map_err(text),
        }
    }

    fn differ(one: &A::Response, other: &A::Response) -> Option<[String; 2]> {
        let [own, others] =
            [one, other].map(|it| Fingerprint::of_response(it, A::VERSION).unwrap_or_default());
        let has_difference = own.difference(&others).is_some();
        has_difference.then(|| [one, other].map(to_text))
    }

    fn encode(command: &A::Command) -> Result<Command, String> {
        let prepared = Prepared::new::<A>(command).map_err(text)?;
        let prepared = prepared.map_err(|error| {
            format!("`{}`: {error}; a field that serde may skip needs a default", to_text(command))
        })?;
        let describe = |labelled: &Bytes| {
            let text = decode_command::<A>(labelled).map_or_else(text, |it| to_text(&it));
            let hashes = (0..).map(|count| "#".repeat(count));
            let hashes =
                { hashes }.find(|it| !text.contains(&format!("\"{it}"))).unwrap_or_default();
            [text.clone(), format!("parse(r{hashes}\"{text}\"{hashes})")]
        };
        Ok(Command {
            labelled: prepared.labelled(),
            label_len: prepared.label().len(),
            release: TypeId::of::<A>(),
            needs_version: A::version_of(command),
            describe,
        })
    }

    fn decode(labelled: &Bytes) -> Result<A::Command, String> {
        decode_command::<A>(labelled).map_err(text)
    }

    fn see(runner: &Runner<A>, detail: Detail) -> Result<Seen, String> {
        runner.view().look(|it| Seen::new(it.state(), it.fingerprint().map_err(text)?, detail))
    }

    fn uncompared(runner: &Runner<A>) -> Vec<String> {
        runner.view().look(|replica| replica.uncompared())
    }

    fn watch_copy(runner: &Runner<A>) -> Option<Box<dyn Fn() -> Fingerprint>> {
        let copy = runner.view().read(A::cheap_copy)?;
        Some(Box::new(move || Fingerprint::of_state(&copy, A::VERSION).unwrap_or_default()))
    }

    fn is_founded(runner: &Runner<A>) -> bool {
        runner.view().look(|replica| replica.phase() != Phase::New)
    }

    fn overview(runner: &Runner<A>) -> Option<Overview> {
        Some(runner.view().look(|replica| replica.overview()))
    }

    fn due_timers(runner: &Runner<A>, clock_ms: u64) -> Vec<Bytes> {
        let bytes_max = Config::new(node(1)).entry_bytes_max;
        runner.view().change(|replica| {
            replica.due_timers(replica.overview().clocks_at(clock_ms), 64, bytes_max)
        })
    }

    fn founding(runner: &Runner<A>) -> Result<Vec<Bytes>, String> {
        let founding = runner.view().look(|replica| replica.founding(1)).map_err(text)?;
        let entries = founding.entries(Config::new(node(1)).entry_bytes_max);
        entries.map(|entry| Ok(entry.map_err(text)?.encode())).collect()
    }
}

/// The items in which both kinds of state machine agree.
macro_rules! machine_of_bytes {
    () => {
        type State = M;
        type Command = Vec<u8>;
        type Machine = M;

        fn machine(machine: M) -> Result<M, String> {
            Ok(machine)
        }

        fn look<T>(machine: &M, look: impl FnOnce(&M) -> T) -> T {
            look(machine)
        }

        fn differ(one: &Self::Response, other: &Self::Response) -> Option<[String; 2]> {
            (one != other).then(|| [one, other].map(|it| format!("{it:?}")))
        }

        fn encode(command: &Vec<u8>) -> Result<Command, String> {
            Ok(Command::of_bytes(command, TypeId::of::<Self>()))
        }

        fn decode(command: &Bytes) -> Result<Vec<u8>, String> {
            Ok(command.to_vec())
        }
    };
}

impl<M: StateMachine<Response: Clone + Debug + PartialEq>> Service for Machine<M> {
    machine_of_bytes!();
    type Response = M::Response;
    const KIND: Kind = Kind::Plain;

    fn response(reply: &Reply) -> Result<M::Response, String> {
        reply.downcast_ref().cloned().ok_or_else(|| "a response of another release".into())
    }
}

impl<M: StateMachine<Response = Answer>> Service for WithSessions<M> {
    machine_of_bytes!();
    type Response = Vec<u8>;
    const KIND: Kind = Kind::Sessions;

    fn response(reply: &Reply) -> Result<Vec<u8>, String> {
        executed(reply).map(|response| response.to_vec())
    }
}

/// Returns the response in the answer of a session, or else the answer as text.
pub(super) fn executed(reply: &Reply) -> Result<&Bytes, String> {
    match reply.downcast_ref().map(|answer: &Answer| &answer.outcome) {
        Some(Outcome::Executed(response)) => Ok(response),
        Some(other) => Err(format!("{other:?}")),
        None => Err("no answer of a session".into()),
    }
}

/// Returns a text that [`parse`] reads. RON looks like Rust, but loses some attributes of serde.
fn to_text<T: Serialize + DeserializeOwned>(value: &T) -> String {
    let style = ron::ser::PrettyConfig::new().depth_limit(0);
    let is_faithful = |text: &String| {
        let fingerprint = |value: &T| Fingerprint::of_state(value, 1).unwrap_or_default();
        ron::from_str(text)
            .is_ok_and(|it| fingerprint(&it).difference(&fingerprint(value)).is_none())
    };
    let ron = ron::ser::to_string_pretty(value, style).ok().filter(is_faithful);
    ron.unwrap_or_else(|| serde_json::to_string(value).unwrap_or_else(text))
}

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}
