//! Forwards queries about leases to the leader, as [questions](crate::server::api::questions).

use super::Api;
use crate::server::api::questions::{QuestionError, Topic};

/// A query about leases that only the leader can answer, with a number for each lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseQuery {
    /// Renews the leases. A number is the time to live in seconds, 0 if the lease does not exist,
    /// or negative if the leader does not know yet.
    Renew,
    /// Returns the remaining seconds, or −1 if the lease does not exist.
    Times,
}

/// The reason why a query has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ForwardError {
    #[error(transparent)]
    Question(#[from] QuestionError),
    #[error(
        "the leader cannot answer for the lease until it has written to its log; check the disk \
         of the leader"
    )]
    Undecided,
}

impl Api {
    /// Returns the leader's number for each lease. This node may be the leader.
    pub(super) async fn query_leader(
        &self,
        query: LeaseQuery,
        ids: &[i64],
    ) -> Result<Vec<i64>, ForwardError> {
        let topic = match query {
            LeaseQuery::Renew => Topic::RenewLeases,
            LeaseQuery::Times => Topic::LeaseTimes,
        };
        let numbers: Vec<i64> = self.ask(topic, ids).await?;
        if numbers.len() == ids.len() { Ok(numbers) } else { Err(QuestionError::Invalid.into()) }
    }
}
