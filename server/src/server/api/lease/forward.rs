//! Forwards queries about leases to the leader, as [questions](crate::server::api::questions). A
//! leader of an older release takes none, and is asked at its [client port](super::client_port).

use kontiki::machine::AskError;

use super::Api;
use super::client_port::ClientPortError;
use crate::server::api::questions::{QuestionError, Topic};

/// A query about leases that only the leader can answer, with a number for each lease. The values
/// of the variants are part of the protocol between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseQuery {
    /// Renews the leases. A number is the time to live in seconds, 0 if the lease does not exist,
    /// or negative if the leader does not know yet.
    Renew = 0,
    /// Returns the remaining seconds, or −1 if the lease does not exist.
    Times = 1,
}

/// The reason why a query has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ForwardError {
    #[error(transparent)]
    Question(#[from] QuestionError),
    #[error(transparent)]
    ClientPort(#[from] ClientPortError),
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
        let numbers = match self.ask(topic, ids).await {
            Err(QuestionError::Ask(AskError::Unsupported(leader))) => {
                self.query_client_port(leader, query, ids).await?
            }
            answer => answer?,
        };
        if numbers.len() == ids.len() { Ok(numbers) } else { Err(QuestionError::Invalid.into()) }
    }
}
