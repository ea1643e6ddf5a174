//! Type erasure for state machines and log readers. The engine is compiled once for each type of
//! response, and not for each state machine, log and transport.

use std::fmt::Display;
use std::io::Read;
use std::sync::Arc;

use kontiki_core::{Entry, Index, LogReader, NodeId};
use kontiki_driver::StateMachine;

/// Any state machine whose responses are `R`.
pub(crate) type AnyMachine<R> = BoxedMachine<dyn StateMachine<Response = R, Error = Described>>;

/// A state machine whose errors are [described](Described).
pub(crate) struct BoxedMachine<S: ?Sized>(Box<S>);

/// Any log reader.
#[derive(Clone)]
pub(crate) struct AnyReader(Arc<ReadFn>);

type ReadFn = dyn Fn(Index, Index, usize, &mut Vec<Entry>) -> Result<(), Described> + Send + Sync;

/// The text of an error whose type the application has chosen.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Described(String);

impl<R: Send + 'static> AnyMachine<R> {
    pub(crate) fn new(machine: impl StateMachine<Response = R>) -> Self {
        Self(Box::new(BoxedMachine(Box::new(machine))))
    }
}

impl AnyReader {
    pub(crate) fn new(reader: impl LogReader) -> Self {
        Self(Arc::new(move |first, last, bytes_max, entries| {
            reader.read(first, last, bytes_max, entries).map_err(describe)
        }))
    }
}

impl<S: StateMachine + ?Sized> StateMachine for BoxedMachine<S> {
    type Response = S::Response;
    type Error = Described;

    fn applied(&self) -> Index {
        self.0.applied()
    }

    fn durable(&self) -> Option<Index> {
        self.0.durable()
    }

    fn is_quick(&self, entries: &[Entry]) -> bool {
        self.0.is_quick(entries)
    }

    fn identify(&mut self, member: NodeId) {
        self.0.identify(member);
    }

    fn preview(&mut self, entries: &mut dyn Iterator<Item = Entry>) {
        self.0.preview(entries);
    }

    fn apply(
        &mut self,
        entries: &[Entry],
        responses: &mut Vec<S::Response>,
    ) -> Result<(), Described> {
        self.0.apply(entries, responses).map_err(describe)
    }

    fn snapshot(&self) -> Result<Box<dyn Read + Send>, Described> {
        self.0.snapshot().map_err(describe)
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> Result<(), Described> {
        self.0.restore(applied, state).map_err(describe)
    }
}

impl LogReader for AnyReader {
    type Error = Described;

    fn read(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
        entries: &mut Vec<Entry>,
    ) -> Result<(), Described> {
        (self.0)(first, last, bytes_max, entries)
    }
}

pub(crate) fn describe(error: impl Display) -> Described {
    Described(error.to_string())
}
