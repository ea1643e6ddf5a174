//! Forwards queries about leases to the leader, and answers those of other members.
//!
//! A query is a [question](kontiki::machine::Handle::ask_leader) of the engine, so members need
//! nothing of each other but the peer port. A leader of an older release takes no questions, and is
//! asked at its [client port](super::client_port).

use bytes::Bytes;
use kontiki::machine::AskError;
use prost::Message;
use tonic::Status;

use super::Api;
use super::client_port::ClientPortError;
use crate::server::node::refusal;

/// A query about leases that only the leader can answer, with a number for each lease. The values
/// of the variants are part of the protocol between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum LeaseQuery {
    /// Renews the leases. A number is the time to live in seconds, 0 if the lease does not exist,
    /// or negative if the leader does not know yet.
    Renew = 0,
    /// Returns the remaining seconds, or −1 if the lease does not exist.
    Times = 1,
}

/// The question of a member to the leader.
#[derive(Message)]
struct Question {
    #[prost(enumeration = "LeaseQuery", tag = "1")]
    query: i32,
    #[prost(sfixed64, repeated, tag = "2")]
    ids: Vec<i64>,
}

/// The answer of the leader: a number for each lease, or an error.
#[derive(Message)]
struct Answer {
    #[prost(sint64, repeated, tag = "1")]
    numbers: Vec<i64>,
    #[prost(string, optional, tag = "2")]
    error: Option<String>,
}

/// The reason why a query has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ForwardError {
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error(transparent)]
    ClientPort(#[from] ClientPortError),
    #[error("the leader cannot answer: {0}")]
    Refused(String),
    #[error("the leader has to write to its log first; check its disk")]
    Undecided,
    #[error("the answer of the leader is invalid; run compatible releases on all members")]
    Invalid,
}

impl Api {
    /// Returns the leader's number for each lease. This node may be the leader.
    pub(super) async fn query_leader(
        &self,
        query: LeaseQuery,
        ids: &[i64],
    ) -> Result<Vec<i64>, ForwardError> {
        let question = Question { query: query.into(), ids: ids.to_vec() };
        let numbers = match self.node.ask_leader(question.encode_to_vec().into()).await {
            Ok(answer) => match Answer::decode(answer).map_err(|_| ForwardError::Invalid)? {
                Answer { error: Some(error), .. } => return Err(ForwardError::Refused(error)),
                Answer { numbers, error: None } => numbers,
            },
            Err(AskError::Unsupported(leader)) => {
                self.query_client_port(leader, query, ids).await?
            }
            Err(error) => return Err(error.into()),
        };
        if numbers.len() == ids.len() { Ok(numbers) } else { Err(ForwardError::Invalid) }
    }

    /// Answers the queries of members until the node stops.
    pub(super) async fn answer_queries(&self) {
        let api = self.clone();
        let answer = move |_, question| {
            let api = api.clone();
            async move {
                let answer = match api.answer_query(question).await {
                    Ok(numbers) => Answer { numbers, error: None },
                    Err(status) => {
                        Answer { numbers: Vec::new(), error: Some(status.message().to_owned()) }
                    }
                };
                answer.encode_to_vec().into()
            }
        };
        self.node.answer_questions(answer).await;
    }

    async fn answer_query(&self, question: Bytes) -> Result<Vec<i64>, Status> {
        let unknown = || Status::unimplemented("the question is unknown; upgrade the leader");
        let Question { query, ids } = Question::decode(question).map_err(|_| unknown())?;
        let numbers = match LeaseQuery::try_from(query).map_err(|_| unknown())? {
            LeaseQuery::Renew => self.renew_here(&ids).await,
            LeaseQuery::Times => self.lease_times_here(&ids).await?,
        };
        numbers.ok_or_else(refusal::not_leader)
    }
}

#[cfg(test)]
mod tests {
    use kontiki::machine::QUESTION_BYTES_MAX;

    use super::*;
    use crate::server::api::lease::renewals::{BATCH_MAX, WAITING_MAX};

    #[test]
    fn the_largest_batch_fits_in_a_question() {
        let numbers = vec![i64::MIN; WAITING_MAX + BATCH_MAX];
        let question = Question { query: LeaseQuery::Times.into(), ids: numbers.clone() };
        assert!(question.encoded_len() <= QUESTION_BYTES_MAX);
        assert!(Answer { numbers, error: None }.encoded_len() <= QUESTION_BYTES_MAX);
    }
}
