//! Read-only queries of an app's state. Each has a name, so that another process can call it by
//! RPC. A query writes nothing to the log. A *waiting* query is a long poll: it runs again after
//! each batch of commands, until it has an answer.
//!
//! An argument with a field that this release does not know is refused. So is an answer above
//! 16 MiB, or one that would lose data. A panic fails only the query.

use kontiki_values::codec::Codec;
use kontiki_values::codec::Reason;
use kontiki_values::reading::Reading;
use kontiki_values::round_trip::append_checked;
use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::panics::without_panic;
use crate::sessions::Clocks;
use kontiki_values::codec::{CodecError, Encoding};

/// The size limit of an answer.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A read of the state `A` that takes an argument `Q`, and answers with `R`. It writes nothing to the
/// log. Replicas answer the queries in [`App::QUERIES`](crate::App::QUERIES).
///
/// Arguments and answers travel in [MessagePack](Encoding::MessagePack). An argument with data that the
/// replica does not know is refused, and so is an answer above 16 MiB. Commands wait while the function
/// runs, so keep it short. Its panic fails only the query.
///
/// ```
/// # use kontiki_driver::{App, Queries, Query, sessions::Context};
/// # #[derive(serde::Serialize, serde::Deserialize)]
/// struct Notes(Vec<String>);
///
/// const COUNT: Query<Notes, (), usize> = Query::new("count", |notes, ()| notes.0.len());
/// const NOTE: Query<Notes, usize, String> = Query::waiting("note", |it, at| it.0.get(at).cloned());
///
/// impl App for Notes {
///     const QUERIES: Queries<Self> = &[&COUNT, &NOTE];
///     // ...
/// #   type Command = ();
/// #   type Response = ();
/// #   fn apply(&mut self, _: &Context, (): ()) {}
/// }
/// ```
#[doc(alias("read-only query", "RPC"))]
pub struct Query<A, Q, R> {
    name: &'static str,
    read: Read<A, Q, R>,
}

enum Read<A, Q, R> {
    Now(fn(&A, Q) -> R),
    Timed(fn(&A, Clocks, Q) -> R),
    Waiting(fn(&A, Q) -> Option<R>),
}

/// A list of [queries](Query) with different names.
pub type Queries<A> = &'static [&'static dyn AnyQuery<A>];

impl<A, Q, R> Query<A, Q, R> {
    /// Creates a query that is answered at once. Later releases must keep its name.
    pub const fn new(name: &'static str, read: fn(&A, Q) -> R) -> Self {
        Self { name, read: Read::Now(read) }
    }

    /// Creates a query that also gets the present time of the group, as the answering replica estimates it.
    pub const fn with_clocks(name: &'static str, read: fn(&A, Clocks, Q) -> R) -> Self {
        Self { name, read: Read::Timed(read) }
    }

    /// Creates a query that waits until `read` returns a value. The function runs again after each
    /// batch of commands, so it may miss a state that lasts only briefly.
    #[doc(alias("long poll", "watch"))]
    pub const fn waiting(name: &'static str, read: fn(&A, Q) -> Option<R>) -> Self {
        Self { name, read: Read::Waiting(read) }
    }
}

/// A [`Query`] with any argument and answer.
pub trait AnyQuery<A>: Sync {
    /// Returns the name.
    fn name(&self) -> &'static str;

    /// Returns whether the query may wait for a change.
    fn may_wait(&self) -> bool;

    /// Returns the encoded answer, or `None` if the query waits.
    fn answer(
        &self,
        state: &A,
        now: Clocks,
        argument: &[u8],
    ) -> Result<Option<Vec<u8>>, CodecError>;
}

impl<A, Q: Serialize + DeserializeOwned, R: Serialize + DeserializeOwned> AnyQuery<A>
    for Query<A, Q, R>
{
    fn name(&self) -> &'static str {
        self.name
    }

    fn may_wait(&self) -> bool {
        matches!(self.read, Read::Waiting(_))
    }

    fn answer(&self, state: &A, now: Clocks, bytes: &[u8]) -> Result<Option<Vec<u8>>, CodecError> {
        without_panic(|| {
            let argument: Q = decode_value(bytes)?;
            if let Some(loss) =
                Reading::of(bytes, &argument)?.losses(|_, shows_data| shows_data).next()
            {
                return Err(CodecError::new(loss.to_string()));
            }
            let answer = match self.read {
                Read::Now(read) => Some(read(state, argument)),
                Read::Timed(read) => Some(read(state, now, argument)),
                Read::Waiting(read) => read(state, argument),
            };
            match answer.as_ref().map(encode_value).transpose()? {
                Some(answer) if answer.len() > ANSWER_BYTES_MAX => Err(CodecError::new(format!(
                    "its answer exceeds {ANSWER_BYTES_MAX} bytes; ask for it in parts"
                ))),
                answer => Ok(answer),
            }
        })
    }
}

/// Encodes an argument or an answer. Fails if it would lose data.
pub fn encode_value<T: Serialize + DeserializeOwned>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(64);
    append_checked(value, &mut bytes).map(|()| bytes)
}

/// Decodes an argument or an answer.
pub fn decode_value<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    Encoding::MessagePack.decode(bytes)
}

impl<A, Q, R> fmt::Debug for Query<A, Q, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Query").field(&self.name).finish()
    }
}
