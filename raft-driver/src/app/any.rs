//! Type erasure for an [`App`]: the object-safe trait [`AnyApp`], and the function table
//! [`AppType`].
//!
//! A replica and the engine around it are compiled once, for `dyn AnyApp`. The functions in this file, and the
//! serde code that they call, are compiled again for each `App`.
//!
//! The trait also executes a command, and records a hash of its response. A command that cannot be
//! decoded without a loss leaves the state unchanged. A copy of the state that replays the command
//! must get the same hash.

mod responses;

use std::any::{Any, type_name};
use std::io::Write;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing::span::EnteredSpan;

use super::App;
use super::command::check_complete;
use super::command::lists::ShapeLists;
use super::command::response::Addressee;
use super::entry::Label;
use crate::codec::packer::Packer;
use crate::codec::shapes::Shapes;
use crate::codec::{CodecError, Encoding};
use crate::sessions::Context;
use crate::tables::rows::Rows;
use crate::tables::{Prefetch, Tables};
use crate::values::digest::{Digester, Rules, Summary};
use crate::values::fidelity::{changed_places, has_kept_data};
use crate::values::lean::Hashes;
use crate::values::stability::{Places, StateStability};
pub(super) use responses::{ResponseHash, Responses};

/// The state of any [`App`].
#[expect(private_interfaces, reason = "only this crate calls the methods")]
pub trait AnyApp: Any + Send + Sync {
    /// Returns the constants of the type.
    fn app_type(&self) -> &'static AppType;

    /// Returns this state as a trait object.
    fn erased(&self) -> &dyn AnyApp;

    /// Replaces this state by one of the same type.
    fn replace(&mut self, other: Box<dyn AnyApp>);

    /// Calls [`App::cheap_copy`].
    fn copy_cheaply(&self) -> Option<Box<dyn AnyApp>>;

    /// Calls [`App::disk_tables`].
    fn tables(&mut self) -> Option<&mut Tables>;

    /// Returns whether a digest of the state has met timers that [`App::timers`] does not return.
    fn has_idle_timers(&mut self, digester: &Digester) -> bool;

    /// Returns the time of the next [timer](App::timers).
    fn first_timer_ms(&mut self) -> Option<u64>;

    /// Sets `times_ms` to the time of the next timer, and of up to `count_max` that are due at
    /// `now_ms`. Returns whether they have changed.
    fn update_next_timers(
        &mut self,
        now_ms: u64,
        count_max: usize,
        times_ms: &mut Vec<u64>,
    ) -> bool;

    /// Computes the digest of this state, as a replica would that knows nothing of it yet.
    fn survey(&self, rules: Rules) -> Result<Digester, CodecError>;

    /// Adds this state to a digester.
    fn add_to(&self, digester: &mut Digester) -> Result<Summary, CodecError>;

    /// Adds this state to a digester, and writes it as MessagePack.
    fn add_and_pack(
        &self,
        digester: &mut Digester,
        packer: Packer<'_>,
    ) -> Result<Summary, CodecError>;

    /// Appends the encoded state to `bytes`.
    fn append_to(&self, encoding: Encoding, bytes: &mut Vec<u8>) -> Result<(), CodecError>;

    /// Writes the encoded state.
    fn write_to(&self, encoding: Encoding, into: &mut dyn Write) -> Result<(), CodecError>;

    /// Fails unless `bytes`, in the encoding of the app, decode to all data of this state.
    fn check_encoded(&self, bytes: &[u8]) -> Result<(), CodecError>;

    /// Executes a command, and records its response. Panics if the response cannot be encoded.
    ///
    /// # Errors
    /// The command cannot be decoded. The state is then unchanged.
    fn execute(&mut self, execution: &mut Execution<'_>) -> Result<(), CodecError>;

    /// Replays a recorded step, whose command may refer to these shapes. Returns whether the response equals the
    /// recorded one.
    fn repeat(
        &mut self,
        step: (StateChange, &Shapes),
        context: &Context,
        command: &[u8],
    ) -> Result<bool, CodecError>;
}

/// The constants of an [`App`], and the functions that decode its states.
#[derive(Debug)]
pub struct AppType {
    /// See [`App::VERSION`].
    pub version: u32,
    /// See [`App::KEY_MEMORY_BYTES`].
    pub key_memory_bytes: u64,
    pub(super) encoding: Encoding,
    pub(super) decode: fn(Encoding, &[u8]) -> Decoded,
    /// Computes the digest by which a state is compared with other replicas.
    pub(super) digest: fn(&dyn AnyApp, Rules, &StateStability) -> Result<Digester, CodecError>,
    /// Works like [`AnyApp::check_encoded`], and returns the fields that have changed.
    pub(super) check: fn(&dyn AnyApp, &[u8]) -> Result<Places, CodecError>,
    /// Calls [`has_kept_data`] for a state.
    pub(super) has_kept_data: fn(Encoding, &[u8], &dyn AnyApp) -> bool,
    pub(super) has_standby: bool,
    /// Exchanges two states of this type.
    pub(super) exchange: fn(&mut dyn AnyApp, &mut dyn AnyApp),
    /// Decodes a command, and hashes it as a whole.
    pub(super) hash_command: fn(&Shapes, Encoding, &[u8]) -> Result<u64, CodecError>,
    /// Decodes a command, and calls [`App::PREFETCH`].
    pub(super) name_rows: Option<NameRows>,
    /// Calls [`ShapeLists::export`].
    pub(super) export: fn(&ShapeLists, &[u8]) -> Option<Bytes>,
    /// Returns the type and variant of a caller's command, for the log.
    pub(super) kind_of_call: fn(&Call<'_>) -> Option<String>,
    /// Returns the type and variant of the first timer's command, for the log.
    pub(super) kind_of_timer: fn(&mut dyn AnyApp) -> Option<String>,
}

type NameRows = fn(&Shapes, Encoding, &[u8], &mut Prefetch);
type Decoded = Result<Box<dyn AnyApp>, CodecError>;

/// A recorded change of the state, which a copy can replay.
#[derive(Clone, Copy)]
pub(super) enum StateChange {
    /// A command was executed.
    Command(Encoding, ResponseHash),
    /// The first timer was executed.
    Timer(ResponseHash),
    /// The first timer was dropped, because its command panics.
    DroppedTimer,
}

/// One attempt to execute a command.
pub(super) struct Execution<'a> {
    pub(super) context: &'a Context,
    /// `None` executes the first timer, which must be due.
    pub(super) call: Option<Call<'a>>,
    pub(super) rows: Option<&'a Arc<Rows>>,
    pub(super) responses: &'a mut Responses,
    /// Set once the command has been applied.
    pub(super) is_responding: bool,
    pub(super) response_hash: ResponseHash,
    /// The result of [`App::uses_key`].
    pub(super) uses_key: bool,
}

/// The command of a caller, and the destination of its response.
pub(super) struct Call<'a> {
    pub(super) encoding: Encoding,
    pub(super) command: &'a [u8],
    /// The shapes to which the command may refer.
    pub(super) listed: &'a Shapes,
    /// The label, unless commands with its usage are known to be decoded without a loss.
    pub(super) unchecked: Option<Label>,
    pub(super) addressee: Addressee,
    pub(super) responses: &'a mut Vec<u8>,
}

impl<'a> Execution<'a> {
    #[inline]
    pub(super) fn new(
        context: &'a Context,
        call: Option<Call<'a>>,
        rows: Option<&'a Arc<Rows>>,
        responses: &'a mut Responses,
    ) -> Self {
        Self {
            context,
            call,
            rows,
            responses,
            is_responding: false,
            response_hash: ResponseHash::default(),
            uses_key: true,
        }
    }
}

impl AppType {
    /// Returns the constants of `A`.
    pub const fn of<A: App>() -> &'static Self {
        const {
            assert!(A::VERSION > 0, "versions begin at 1");
            &Self {
                version: A::VERSION,
                key_memory_bytes: A::KEY_MEMORY_BYTES,
                encoding: A::ENCODING,
                decode: |encoding, bytes| Ok(Box::new(encoding.decode_all::<A>(bytes)?)),
                digest: |state, rules, known| known.digest(state.typed::<A>(), rules, A::ENCODING),
                check: |state, bytes| changed_places(state.typed::<A>(), bytes, A::ENCODING),
                has_kept_data: |encoding, bytes, state| {
                    has_kept_data(encoding, bytes, state.typed::<A>())
                },
                has_standby: A::STANDBY,
                exchange: |one, other| mem::swap(one.typed_mut::<A>(), other.typed_mut()),
                hash_command: |listed, encoding, bytes| {
                    let command: A::Command = listed.decode(encoding, bytes)?;
                    Ok(Digester::for_total(Rules::Fields).add(0, &command)?.identity.whole)
                },
                name_rows: if A::PREFETCH.is_some() { Some(name_rows::<A>) } else { None },
                export: ShapeLists::export::<A>,
                kind_of_call: |call| {
                    kind_of::<A::Command>(&call.listed.decode(call.encoding, call.command).ok()?)
                },
                kind_of_timer: |state| {
                    kind_of(state.typed_mut::<A>().timers()?.for_replica().first()?)
                },
            }
        }
    }
}

impl dyn AnyApp {
    /// Returns the state with its type.
    ///
    /// # Panics
    /// The state has another type.
    pub fn typed<A: App>(&self) -> &A {
        (self as &dyn Any).downcast_ref().expect("the state has this type")
    }

    fn typed_mut<A: App>(&mut self) -> &mut A {
        (self as &mut dyn Any).downcast_mut().expect("the state has this type")
    }

    /// Returns the state in the encoding of its app.
    pub(super) fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let mut bytes = Vec::with_capacity(64);
        self.append_to(self.app_type().encoding, &mut bytes).map(|()| bytes)
    }
}

#[expect(private_interfaces, reason = "only this crate calls the methods")]
impl<A: App> AnyApp for A {
    fn app_type(&self) -> &'static AppType {
        AppType::of::<A>()
    }

    fn erased(&self) -> &dyn AnyApp {
        self
    }

    fn replace(&mut self, other: Box<dyn AnyApp>) {
        *self = *(other as Box<dyn Any>).downcast().expect("the state has this type");
    }

    fn copy_cheaply(&self) -> Option<Box<dyn AnyApp>> {
        Some(Box::new(self.cheap_copy()?))
    }

    fn tables(&mut self) -> Option<&mut Tables> {
        self.disk_tables()
    }

    fn update_next_timers(
        &mut self,
        now_ms: u64,
        count_max: usize,
        times_ms: &mut Vec<u64>,
    ) -> bool {
        self.timers().is_some_and(|it| it.for_replica().update_next(now_ms, count_max, times_ms))
    }

    fn has_idle_timers(&mut self, digester: &Digester) -> bool {
        digester.timers > u8::from(self.timers().is_some())
    }

    fn first_timer_ms(&mut self) -> Option<u64> {
        self.timers()?.for_replica().first_ms()
    }

    fn survey(&self, rules: Rules) -> Result<Digester, CodecError> {
        StateStability::default().digest(self, rules, A::ENCODING)
    }

    fn add_to(&self, digester: &mut Digester) -> Result<Summary, CodecError> {
        digester.add(0, self)
    }

    fn add_and_pack(
        &self,
        digester: &mut Digester,
        packer: Packer<'_>,
    ) -> Result<Summary, CodecError> {
        digester.add_and_pack(0, self, Some(packer))
    }

    fn append_to(&self, encoding: Encoding, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
        encoding.append(self, bytes)
    }

    fn write_to(&self, encoding: Encoding, into: &mut dyn Write) -> Result<(), CodecError> {
        encoding.write(self, into)
    }

    fn check_encoded(&self, bytes: &[u8]) -> Result<(), CodecError> {
        changed_places(self, bytes, A::ENCODING).map(drop)
    }

    fn execute(&mut self, execution: &mut Execution<'_>) -> Result<(), CodecError> {
        let Execution { context, call, rows, responses, is_responding, response_hash, uses_key } =
            execution;
        let command = match call {
            Some(Call { encoding, command: bytes, listed, unchecked, .. }) => {
                let command = listed.decode(*encoding, bytes)?;
                if let Some(label) = unchecked {
                    let named =
                        if label.has_shapes { listed.named(bytes)? } else { (*bytes).into() };
                    check_complete::<A>(*label, &named, &command)?;
                }
                command
            }
            None => pop_timer(self, context).expect("the timer is due"),
        };
        let response = apply(self, context, command);
        if let Some(rows) = rows {
            attach(self, rows);
        }
        *uses_key = call.is_none() || A::uses_key(context, &response);
        *is_responding = true;
        let hash = responses.add::<A>(&response, context.index.0, call.as_mut());
        *response_hash = hash.unwrap_or_else(|error| panic!("its response: {error}"));
        Ok(())
    }

    fn repeat(
        &mut self,
        (step, listed): (StateChange, &Shapes),
        context: &Context,
        command: &[u8],
    ) -> Result<bool, CodecError> {
        let (command, first) = match step {
            StateChange::Command(encoding, first) => {
                (Some(listed.decode(encoding, command)?), first)
            }
            StateChange::Timer(first) => (pop_timer(self, context), first),
            StateChange::DroppedTimer => return Ok(pop_timer(self, context).is_some()),
        };
        let Some(command) = command else { return Ok(false) };
        let hashes = Hashes::of(&apply(self, context, command))?;
        Ok(ResponseHash::of(&hashes, first.is_outline) == first)
    }
}

#[inline(always)]
fn apply<A: App>(state: &mut A, context: &Context, command: A::Command) -> A::Response {
    let _span = (Level::DEBUG <= LevelFilter::current()).then(|| enter_span(context));
    state.apply(context, command)
}

#[cold]
fn enter_span(context: &Context) -> Box<EnteredSpan> {
    Box::new(
        tracing::debug_span!(target: "kontiki::apply", "apply", index = context.index.0).entered(),
    )
}

fn name_rows<A: App>(listed: &Shapes, encoding: Encoding, command: &[u8], rows: &mut Prefetch) {
    if let (Some(hint), Ok(command)) = (A::PREFETCH, listed.decode(encoding, command)) {
        hint(&command, rows);
    }
}

/// Names a command by its type, and by its variant or else its fields. No value appears in the result.
fn kind_of<C: Serialize>(command: &C) -> Option<String> {
    let mut digester = Digester::new(Rules::Fields);
    digester.add(0, command).ok()?;
    Some(digester.kind(type_name::<C>()))
}

/// Connects a state with the rows of its replica. Panics if its tables have other contents.
pub(super) fn attach(state: &mut dyn AnyApp, rows: &Arc<Rows>) {
    let is_attached = state.tables().is_some_and(|tables| tables.attach(rows));
    assert!(is_attached, "the `Tables` of the state were replaced; remove their rows instead");
}

/// Removes the first timer if it is due.
fn pop_timer<A: App>(state: &mut A, context: &Context) -> Option<A::Command> {
    state.timers()?.for_replica().pop_due(context.time)
}
