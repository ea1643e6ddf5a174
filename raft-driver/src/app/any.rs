//! Type erasure for an [`App`]: the object-safe trait [`AnyApp`], and the function table
//! [`AppType`].
//!
//! A replica and the engine around it are compiled once, for `dyn AnyApp`. The functions in this file, and the
//! serde code that they call, are compiled again for each `App`.
//!
//! The trait also executes a command, and records the sum of its response. A command that cannot be
//! decoded without a loss leaves the state unchanged. A copy of the state that replays the command
//! must get the same sum.

use kontiki_values::codec::Codec;
use kontiki_values::codec::Value;
use kontiki_values::digest::outermost_names;
use kontiki_values::survey::keeps_order;
use std::any::{Any, type_name};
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
use super::command::response::{Addressee, Responder, ResponseSum};
use super::entry::Label;
use crate::sessions::{Clocks, Context};
use crate::tables::rows::Rows;
use crate::tables::{Prefetch, Tables};
use crate::timers::{TimerId, TimerSummary};
use kontiki_values::codec::shapes::Shapes;
use kontiki_values::codec::{CodecError, Encoding};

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

    /// Returns whether a state with this many `Timers` has one that [`App::timers`] does not return.
    fn has_idle_timers(&mut self, count: u8) -> bool;

    /// Returns the facts of the [timers](App::timers).
    fn timer_summary(&mut self) -> TimerSummary;

    /// Lends the first timers that are due, in the order of their execution.
    fn visit_due_timers(&mut self, now: Clocks, count_max: usize, visit: &mut TimerVisitor<'_>);

    /// Returns this state as a value that can be encoded and checked.
    fn value(&self) -> &dyn Value;

    /// Executes a command, and records its response.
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
    pub(super) has_standby: bool,
    /// Exchanges two states of this type.
    pub(super) exchange: fn(&mut dyn AnyApp, &mut dyn AnyApp),
    /// Decodes a command, and calls [`keeps_order`].
    pub(super) keeps_order: fn(&Shapes, Encoding, &[u8]) -> Result<bool, CodecError>,
    /// Decodes a command, and calls [`App::PREFETCH`].
    pub(super) name_rows: Option<NameRows>,
    /// Calls [`ShapeLists::export`].
    pub(super) export: fn(&ShapeLists, &[u8]) -> Option<Bytes>,
    /// Returns the type and variant of a caller's command, for the log.
    pub(super) kind_of_call: fn(&Call<'_>) -> Option<String>,
    /// Returns the type and variant of the first timer's command, for the log.
    pub(super) kind_of_timer: fn(&mut dyn AnyApp, Clocks) -> Option<String>,
}

/// Takes a timer, and the function that encodes its command.
type TimerVisitor<'a> = dyn FnMut(TimerId, &dyn Fn() -> Result<Vec<u8>, CodecError>) + 'a;
type NameRows = fn(&Shapes, Encoding, &[u8], &mut Prefetch);
type Decoded = Result<Box<dyn AnyApp>, CodecError>;

/// A recorded change of the state, which a copy can replay.
#[derive(Clone, Copy)]
pub(super) enum StateChange {
    /// A command was executed.
    Command(Encoding, ResponseSum),
    /// The first timer was executed.
    Timer(ResponseSum),
    /// The first timer is kept as failed, because its command panics.
    FailedTimer,
    /// An entry of format 6 or an earlier one has dropped it instead.
    DroppedTimer,
}

/// One attempt to execute a command.
pub(super) struct Execution<'a> {
    pub(super) context: &'a Context,
    /// `None` executes the first timer, which must be due.
    pub(super) call: Option<Call<'a>>,
    pub(super) rows: Option<&'a Arc<Rows>>,
    pub(super) responder: &'a mut Responder,
    pub(super) response_sum: ResponseSum,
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
        responder: &'a mut Responder,
    ) -> Self {
        Self {
            context,
            call,
            rows,
            responder,
            response_sum: ResponseSum::default(),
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
                has_standby: A::STANDBY,
                exchange: |one, other| mem::swap(one.typed_mut::<A>(), other.typed_mut()),
                keeps_order: |listed, encoding, bytes| {
                    keeps_order(&listed.decode::<A::Command>(encoding, bytes)?, A::ENCODING)
                },
                name_rows: if A::PREFETCH.is_some() { Some(name_rows::<A>) } else { None },
                export: ShapeLists::export::<A>,
                kind_of_call: |call| {
                    kind_of::<A::Command>(&call.listed.decode(call.encoding, call.command).ok()?)
                },
                kind_of_timer: |state, now| {
                    let timers = state.typed_mut::<A>().timers()?.for_replica();
                    kind_of(timers.first_due(now, 1).first()?.1)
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
        self.value().encoded(self.app_type().encoding)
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

    fn has_idle_timers(&mut self, count: u8) -> bool {
        count > u8::from(self.timers().is_some())
    }

    fn timer_summary(&mut self) -> TimerSummary {
        self.timers().map(|timers| timers.for_replica().summary()).unwrap_or_default()
    }

    fn visit_due_timers(&mut self, now: Clocks, count_max: usize, visit: &mut TimerVisitor<'_>) {
        let Some(timers) = self.timers() else { return };
        for (timer, command) in timers.for_replica().first_due(now, count_max) {
            visit(timer, &|| Encoding::MessagePack.encode(command));
        }
    }

    fn value(&self) -> &dyn Value {
        self
    }

    fn execute(&mut self, execution: &mut Execution<'_>) -> Result<(), CodecError> {
        let Execution { context, call, rows, responder, response_sum, uses_key } = execution;
        let command = match call {
            Some(Call { encoding, command: bytes, listed, unchecked, addressee, .. }) => {
                let command = listed.decode(*encoding, bytes)?;
                if let Some(label) = unchecked {
                    let named =
                        if label.has_shapes { listed.named(bytes)? } else { (*bytes).into() };
                    check_complete::<A>(*label, addressee.format, &named, &command)?;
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
        *response_sum = match call {
            Some(Call { addressee, responses, .. }) => responder
                .encode::<A>(&response, *addressee, responses)
                .unwrap_or_else(|error| panic!("its response: {error}")),
            None => ResponseSum::of(&response),
        };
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
            StateChange::FailedTimer => {
                return Ok(self
                    .timers()
                    .is_some_and(|timers| timers.for_replica().fail_due(context.into())));
            }
            StateChange::DroppedTimer => return Ok(pop_timer(self, context).is_some()),
        };
        let Some(command) = command else { return Ok(false) };
        Ok(ResponseSum::of(&apply(self, context, command)) == first)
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
    let (names, is_variant) = outermost_names(command).ok()?;
    let owner = type_name::<C>();
    Some(match &names[..] {
        [] => owner.to_owned(),
        [variant] if is_variant => format!("{owner}::{variant}"),
        fields => format!("{owner} {{ {} }}", fields.join(", ")),
    })
}

/// Connects a state with the rows of its replica. Panics if its tables have other contents.
pub(super) fn attach(state: &mut dyn AnyApp, rows: &Arc<Rows>) {
    let is_attached = state.tables().is_some_and(|tables| tables.attach(rows));
    assert!(is_attached, "the `Tables` of the state were replaced; remove their rows instead");
}

/// Removes the first timer if it is due.
fn pop_timer<A: App>(state: &mut A, context: &Context) -> Option<A::Command> {
    state.timers()?.for_replica().pop_due(context.into())
}
