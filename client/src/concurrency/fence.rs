//! Fencing: every acquisition has a larger token than those before it, and a write is executed only
//! if its token is still current. The check and the write are one step, because the process may be
//! paused between two steps.
//!
//! In the store, a [`Fence`] adds a comparison to the transaction: the holder's key must still be
//! the one that the acquisition created. The key disappears with the lease, and later writes fail.
//! Any other resource must remember the largest token that it has seen, and reject smaller ones.
//!
//! Fencing does not depend on clocks.

use std::fmt;

use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{Compare, TxnRequest, TxnResponse};
use crate::{Client, ClientError};
use bytes::Bytes;

/// A fencing token. Every acquisition, by any process, gets a larger one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The condition for a fenced write: a key, and the revision that created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    key: Bytes,
    token: Token,
}

/// The error of a fenced write.
#[derive(Debug, thiserror::Error)]
pub enum FencedError {
    /// Nothing was written, because the token is no longer current. Stop: another process may have
    /// taken over.
    #[error(
        "not written: token {0} is no longer current, so this holder has lost its lock or its \
         leadership; stop the work"
    )]
    Stale(Token),
    /// The call failed. The variant tells whether the write was executed.
    #[error(transparent)]
    Store(#[from] ClientError),
}

impl Token {
    pub(crate) fn of_revision(revision: i64) -> Self {
        Self(u64::try_from(revision).unwrap_or(0))
    }

    pub(crate) fn as_revision(self) -> i64 {
        i64::try_from(self.0).unwrap_or(i64::MAX)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Fence {
    /// Creates a fence for `key` and the revision that created it. Other processes can rebuild the
    /// fence of a holder with this function.
    pub fn new(key: impl Into<Bytes>, token: Token) -> Self {
        Self { key: key.into(), token }
    }

    /// Returns the key of the holder.
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the token.
    pub fn token(&self) -> Token {
        self.token
    }

    /// Returns a comparison that holds while the token is current.
    pub fn compare(&self) -> Compare {
        Compare::create_revision(self.key.clone(), self.token.as_revision())
    }

    /// Wraps `txn` into a transaction that executes it only while the token is current. The
    /// response of `txn` is the only response of the outer transaction.
    pub fn guard(&self, txn: TxnRequest) -> TxnRequest {
        TxnRequest::when([self.compare()]).then(txn)
    }

    /// Executes `txn` atomically if the token is current.
    ///
    /// # Errors
    /// Returns [`FencedError::Stale`] if it is not. Other errors are those of [`Client::txn`].
    pub async fn write(
        &self,
        client: &Client,
        txn: TxnRequest,
    ) -> Result<TxnResponse, FencedError> {
        let answer = client.txn(self.guard(txn)).await?;
        match answer.responses.into_iter().next().and_then(|response| response.response) {
            Some(Response::ResponseTxn(inner)) if answer.succeeded => Ok(inner),
            _ => Err(FencedError::Stale(self.token)),
        }
    }
}
