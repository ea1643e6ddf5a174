//! Answers the queries of other processes.
//!
//! A replica does not hold a query for long, because it may have been cut off. A query that still waits
//! goes back to its caller, whose next attempt is a new read.

use std::any::type_name;
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::Index;
use kontiki_driver::App;
use kontiki_driver::protocol::{AnyQuery, Replica};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::identity::AppId;
use super::relay::Sender;
use super::service::Service;
use crate::engine::reads::Consistency;
use crate::error::ReadError;

/// The longest time for which one attempt waits for a change.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// One attempt at a query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct QueryCall {
    pub(crate) name: String,
    pub(crate) argument: Bytes,
    #[serde(with = "ConsistencyOnWire")]
    pub(crate) consistency: Consistency,
    /// The time that the replica has to reach this consistency.
    pub(crate) patience: Duration,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Consistency")]
enum ConsistencyOnWire {
    Linearizable,
    Lease,
    Stale { at_least: Index },
}

/// The result of an attempt.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Queried {
    Answered(Bytes),
    /// The state has no answer yet.
    Waiting,
    /// This replica cannot be read now, for this reason.
    Failed(String),
    /// The release of this replica cannot answer, for this reason.
    Refused(String),
    /// The group runs the `App` with this name.
    OtherApp(String),
}

impl<A: App> Service<A> {
    pub(super) async fn answer_query(
        &self,
        sender: Sender,
        app: AppId,
        call: QueryCall,
    ) -> Queried {
        if !sender.accepts(app, AppId::of::<A>()) {
            return Queried::OtherApp(type_name::<A>().to_owned());
        }
        let mut named = A::QUERIES.iter().filter(|it| it.name() == call.name);
        let (Some(query), None) = (named.next(), named.next()) else {
            return Queried::Refused(format!(
                "version {} of the App does not have exactly one query of this name; list it in \
                 App::QUERIES, or upgrade the nodes",
                A::VERSION
            ));
        };
        self.run_query(*query, &call).await.unwrap_or_else(|it| Queried::Failed(it.to_string()))
    }

    async fn run_query(
        &self,
        query: &dyn AnyQuery<A>,
        call: &QueryCall,
    ) -> Result<Queried, ReadError> {
        let mut seen = None;
        let mut ask = |replica: &Replica<A>| {
            if seen == Some(replica.changed_at()) {
                return None;
            }
            let answer = query.answer(replica.state(), &call.argument).transpose();
            seen = answer.is_none().then(|| replica.changed_at());
            Some(answer?.map_or_else(
                |it| Queried::Refused(it.to_string()),
                |it| Queried::Answered(it.into()),
            ))
        };
        let mut applied = *self.link.applied.borrow();
        let mut leadership = self.link.leadership();
        let before = leadership.current();
        let patience = call.patience.min(self.link.call_timeout);
        let first = timeout(patience, self.read_with(call.consistency, &mut ask)).await;
        if let Some(end) = first.map_err(|_| ReadError::TimedOut)?? {
            return Ok(end);
        }
        let following = async {
            loop {
                applied =
                    self.link.read(Consistency::Stale { at_least: applied.next() }).await?.index;
                if let Some(end) =
                    self.read_with(Consistency::Stale { at_least: applied }, &mut ask).await?
                {
                    return Ok(end);
                }
            }
        };
        tokio::select! {
            biased;
            end = following => Ok(end.unwrap_or_else(|_: ReadError| Queried::Waiting)),
            _ = timeout(WAIT_MAX, leadership.wait_for(|now| now != before)) => Ok(Queried::Waiting),
        }
    }
}
