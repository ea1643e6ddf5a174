//! The [shapes](crate::codec::shapes) that a replica shares with the callers in its process.
//!
//! A process without a replica holds no shapes, so no restore can outdate them. It sends and receives names, and
//! the replica that it calls converts both ways.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;

use super::Prepared;
use super::response::{Response, Unchecked};
use crate::app::App;
use crate::codec::CodecError;
use crate::codec::shapes::{Shape, Shapes};
use crate::format::Format;

/// The shapes of the commands and the responses of one replica. Its copies share them.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct ShapeLists(Arc<RwLock<Lists>>);

#[derive(Debug, Default)]
struct Lists {
    /// The list of the group at the last applied entry. `None` until the group has shapes.
    commands: Option<Shapes>,
    responses: Arc<[Shape]>,
}

impl ShapeLists {
    /// Returns an empty buffer for a command that this replica proposes.
    #[inline]
    pub fn prepare(&self) -> Prepared {
        Prepared::with_list(self.read().commands.clone())
    }

    /// Works like [`Response::decode`] for a response of this replica.
    ///
    /// # Errors
    /// The bytes are not a response of this type, or the response has lost data.
    #[inline]
    pub fn response<A: App>(
        &self,
        format: Format,
        bytes: &[u8],
    ) -> Result<Response<A::Response>, CodecError> {
        match Unchecked::in_response(bytes) {
            Some(response) => response.decode::<A>(&self.responses()).map(Response::Executed),
            None => Response::decode::<A>(format, bytes),
        }
    }

    /// Returns a response of this replica in the form that any process can read. Returns `None` if it has that form.
    pub fn export<A: App>(&self, bytes: &[u8]) -> Option<Bytes> {
        let response = Unchecked::in_response(bytes)?;
        let table = self.responses();
        Some(response.to_checked(&table, response.decode::<A>(&table).map(drop)))
    }

    pub(in crate::app) fn set_commands(&self, list: Option<&Shapes>) {
        let is_known = match (&self.read().commands, list) {
            (Some(known), Some(list)) => known.is_copy_of(list),
            (known, list) => known.is_none() && list.is_none(),
        };
        if !is_known {
            self.write().commands = list.cloned();
        }
    }

    pub(super) fn set_responses(&self, table: Arc<[Shape]>) {
        self.write().responses = table;
    }

    #[inline]
    fn responses(&self) -> Arc<[Shape]> {
        Arc::clone(&self.read().responses)
    }

    #[inline]
    fn read(&self) -> RwLockReadGuard<'_, Lists> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Lists> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}
