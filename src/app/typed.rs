//! Type erasure for an [`App`]: [`Typed`] is a vtable of the few functions that need its Rust type.
//! They decode and re-encode commands, and answer queries.
//!
//! The rest of this folder works on bytes and on `&dyn Typed`, so it is compiled once, and not for
//! each app. A query is found only if exactly one query has its name.

use std::any::{TypeId, type_name};
use std::marker::PhantomData;

use bytes::Bytes;
use kontiki_driver::App;
use kontiki_driver::codec::CodecError;
use kontiki_driver::protocol::{
    AnyApp, AppType, Prepared, ShapeLists, Stamp, command_of, decode_command,
};
use kontiki_driver::sessions::Clocks;

use super::identity::AppId;

/// The version that a command needs, and the command as this release encodes it.
pub(super) type Command = (u32, Prepared);

/// The type of an [`App`].
pub(crate) trait Typed: Sync {
    fn constants(&self) -> &'static AppType;

    fn id(&self) -> AppId;

    /// Returns the type, and its name.
    fn rust_type(&self) -> (TypeId, &'static str);

    /// Fails unless this release reads all of a command with its label.
    fn check_command(&self, labelled: &Bytes) -> Result<(), CodecError>;

    /// Returns a short command with the fields of a long one.
    fn sample(&self, command: &Prepared) -> Option<Prepared>;

    /// Returns the command in the entry of another host, if it has one.
    fn prepare(&self, entry: &Bytes, shapes: &ShapeLists) -> Result<Option<Command>, CodecError>;

    /// Calls [`Prepared::rewrite`].
    fn rewrite(
        &self,
        entry: &Bytes,
        stamp: Stamp,
        shapes: &ShapeLists,
    ) -> Result<(Bytes, Option<Command>), CodecError>;

    /// Calls [`ShapeLists::export`].
    fn export(&self, response: &[u8], shapes: &ShapeLists) -> Option<Bytes>;

    /// Returns the position of the only query with this name.
    fn find_query(&self, name: &str) -> Option<usize>;

    /// Returns the answer of the query at this position, or `None` if it waits.
    fn answer(
        &self,
        query: usize,
        state: &dyn AnyApp,
        now: Clocks,
        argument: &[u8],
    ) -> Result<Option<Vec<u8>>, CodecError>;
}

/// Returns the type of `A`.
pub(crate) fn of<A: App>() -> &'static dyn Typed {
    &TypeOf::<A>(PhantomData)
}

struct TypeOf<A>(PhantomData<fn() -> A>);

impl<A: App> Typed for TypeOf<A> {
    fn constants(&self) -> &'static AppType {
        AppType::of::<A>()
    }

    fn id(&self) -> AppId {
        AppId::of::<A>()
    }

    fn rust_type(&self) -> (TypeId, &'static str) {
        (TypeId::of::<A>(), type_name::<A>())
    }

    fn check_command(&self, labelled: &Bytes) -> Result<(), CodecError> {
        decode_command::<A>(labelled).map(drop)
    }

    fn sample(&self, command: &Prepared) -> Option<Prepared> {
        command.sample::<A>()
    }

    fn prepare(&self, entry: &Bytes, shapes: &ShapeLists) -> Result<Option<Command>, CodecError> {
        let Some(command) = command_of::<A>(entry)? else { return Ok(None) };
        let mut prepared = shapes.prepare();
        prepared.encode::<A>(&command)??;
        Ok(Some((A::version_of(&command), prepared)))
    }

    fn rewrite(
        &self,
        entry: &Bytes,
        stamp: Stamp,
        shapes: &ShapeLists,
    ) -> Result<(Bytes, Option<Command>), CodecError> {
        shapes.prepare().rewrite::<A>(entry, stamp)
    }

    fn export(&self, response: &[u8], shapes: &ShapeLists) -> Option<Bytes> {
        shapes.export::<A>(response)
    }

    fn find_query(&self, name: &str) -> Option<usize> {
        let mut named = (0..A::QUERIES.len()).filter(|at| A::QUERIES[*at].name() == name);
        named.next().filter(|_| named.next().is_none())
    }

    fn answer(
        &self,
        query: usize,
        state: &dyn AnyApp,
        now: Clocks,
        argument: &[u8],
    ) -> Result<Option<Vec<u8>>, CodecError> {
        A::QUERIES[query].answer(state.typed(), now, argument)
    }
}
