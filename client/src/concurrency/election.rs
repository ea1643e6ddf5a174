//! Leader elections. Candidates for the same name lead one after the other, in the order in which
//! they joined.
//!
//! **Guarantees.** Each leader has a larger token than the leaders before it. At most one candidate
//! with a live session leads. A leader that was paused may not know that it was replaced, so its
//! writes must carry its token; see [`fence`](crate::concurrency::fence).
//!
//! **Assumptions.** The local clock does not run much slower than the cluster's; see
//! [`session`](crate::concurrency::session).
//!
//! **Cost.** A campaign takes three calls and a watch of one key, and one more transaction per
//! session TTL while it waits. Leading costs nothing beyond the session.

use crate::proto::etcdserverpb::{PutRequest, TxnRequest};
use crate::{Client, ClientError};
use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use crate::concurrency::fence::{Fence, FencedError, Token};
use crate::concurrency::metrics::Kind;
use crate::concurrency::observe::{Holder, Observer};
use crate::concurrency::queue::{self, AcquireError, QueueEntry};
use crate::concurrency::session::Session;

/// A candidate for an election.
#[derive(Clone, Debug)]
pub struct Election {
    session: Session,
    name: String,
}

/// The leadership of an election. Once lost, it never comes back. Dropping it resigns in the
/// background.
#[derive(Debug)]
pub struct Leadership {
    entry: QueueEntry,
}

impl Election {
    /// Creates a candidate for the election `name`. The candidacy ends with the session.
    pub fn new(session: &Session, name: impl Into<String>) -> Self {
        Self { session: session.clone(), name: name.into() }
    }

    /// Waits until this session leads. Observers see `value` while it waits and leads.
    ///
    /// The campaign continues while the cluster is unreachable, as long as the session is alive. A
    /// second campaign of the same session waits until the first leadership ends.
    ///
    /// Dropping the future leaves the queue in the background. If a write is still in flight then,
    /// its key is reused by the next campaign of this session, or ends with the session.
    ///
    /// # Errors
    /// Fails if the session is lost, another client deletes the key, or the store rejects a
    /// request.
    pub async fn campaign(&self, value: impl Into<Bytes>) -> Result<Leadership, AcquireError> {
        let entry =
            QueueEntry::acquire(&self.session, Kind::Election, &self.name, value.into()).await?;
        Ok(Leadership { entry })
    }

    /// Returns the current leader.
    ///
    /// # Errors
    /// Fails if no endpoint answers or the store rejects the request.
    pub async fn leader(&self) -> Result<Option<Holder>, ClientError> {
        let range = queue::first(&queue::prefix(&self.name));
        let answer = self.session.client().range(range).await?;
        Ok(answer.kvs.into_iter().next().map(Holder::from))
    }

    /// Reports the current leader and every change.
    ///
    /// # Errors
    /// Fails if no endpoint answers or the store rejects the request.
    pub async fn observe(client: &Client, name: &str) -> Result<Observer, ClientError> {
        Observer::open(client, name).await
    }
}

impl Leadership {
    /// Returns the fencing token. It is larger than the tokens of all earlier leaders.
    pub fn token(&self) -> Token {
        self.entry.fence().token()
    }

    /// Returns the fence for this leader's writes to the store.
    pub fn fence(&self) -> &Fence {
        self.entry.fence()
    }

    /// Returns `false` after a resignation has started or the session has passed its deadline. Does
    /// not ask the store.
    pub fn is_held(&self) -> bool {
        self.entry.is_held()
    }

    /// Returns a token that is cancelled when the session is lost. Stop leading then.
    pub fn lost(&self) -> CancellationToken {
        self.entry.session().lost()
    }

    /// Verifies the leadership in the store, with one transaction. It does not extend the session.
    ///
    /// # Errors
    /// Fails if this candidate does not lead any more, or the session is lost before the answer.
    pub async fn confirm(&self) -> Result<(), AcquireError> {
        self.entry.predecessor().await.map(drop)
    }

    /// Replaces the value that observers see.
    ///
    /// # Errors
    /// Returns [`FencedError::Stale`] if this candidate does not lead any more. Other errors are
    /// those of [`Client::txn`]; it is safe to retry after an unknown outcome.
    pub async fn proclaim(&self, value: impl Into<Bytes>) -> Result<(), FencedError> {
        let session = self.entry.session();
        let value: Bytes = value.into();
        let put = PutRequest::new(self.fence().key().clone(), value.clone());
        let put = TxnRequest::default().then(put.with_lease(session.lease()));
        self.fence().write(session.client(), put).await?;
        self.entry.tenure().inspect(|tenure| tenure.renamed(&value));
        Ok(())
    }

    /// Resigns, and lets the next candidate lead at once. Idempotent: it never deletes the key of
    /// another candidate or of a later campaign.
    ///
    /// # Errors
    /// Fails if the session is lost or the store rejects the request. The key then ends with the
    /// session.
    pub async fn resign(&self) -> Result<(), AcquireError> {
        self.entry.leave().await
    }
}
