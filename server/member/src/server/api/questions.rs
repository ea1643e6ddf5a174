//! The [questions](kontiki::machine::Handle::ask_leader) of members to the leader, about leases and
//! about the time. They need nothing of the leader but its peer port.

use bytes::Bytes;
use kontiki::NodeId;
use kontiki::machine::AskError;
use prost::Message;
use tonic::Status;

use super::Api;
use super::overview::is_report;
use crate::server::node::refusal;

/// The subject of a question. The values of the variants are part of the protocol between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
pub(super) enum Topic {
    /// See [`LeaseQuery`](super::lease::LeaseQuery).
    RenewLeases = 0,
    LeaseTimes = 1,
    /// The time of day of the member, answered with that of the cluster.
    Time = 2,
}

#[derive(Message)]
struct Question {
    #[prost(enumeration = "Topic", tag = "1")]
    topic: i32,
    #[prost(sfixed64, repeated, tag = "2")]
    numbers: Vec<i64>,
}

/// The answer of the leader: a number for each one in the question, or an error.
#[derive(Message)]
struct Answer {
    #[prost(sint64, repeated, tag = "1")]
    numbers: Vec<i64>,
    #[prost(string, optional, tag = "2")]
    error: Option<String>,
}

/// The reason why a question has no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum QuestionError {
    #[error(transparent)]
    Ask(#[from] AskError),
    #[error("the leader cannot answer: {0}")]
    Refused(String),
    #[error("the answer of the leader is invalid; run compatible releases on all members")]
    Invalid,
}

impl Api {
    /// Returns the leader's number for each of these. This node may be the leader.
    pub(super) async fn ask(&self, topic: Topic, asked: &[i64]) -> Result<Vec<i64>, QuestionError> {
        let question = Question { topic: topic.into(), numbers: asked.to_vec() };
        let answer = self.node.ask_leader(question.encode_to_vec().into()).await?;
        match Answer::decode(answer) {
            Ok(Answer { error: Some(error), .. }) => Err(QuestionError::Refused(error)),
            Ok(Answer { numbers, .. }) if numbers.len() == asked.len() => Ok(numbers),
            Ok(_) | Err(_) => Err(QuestionError::Invalid),
        }
    }

    /// Answers the questions and the [reports](super::overview) of members until the node stops.
    pub(super) async fn answer_questions(self) {
        let api = self.clone();
        let answer = move |from, question: Bytes| {
            let api = api.clone();
            async move {
                if is_report(&question) {
                    return api.answer_report(from, &question);
                }
                let answer = match api.answer(from, question).await {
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

    async fn answer(&self, from: NodeId, question: Bytes) -> Result<Vec<i64>, Status> {
        let unknown = || Status::unimplemented("the question is unknown; upgrade the leader");
        let Question { topic, numbers } = Question::decode(question).map_err(|_| unknown())?;
        let numbers = match (Topic::try_from(topic), &numbers[..]) {
            (Ok(Topic::RenewLeases), ids) => self.renew_here(ids).await,
            (Ok(Topic::LeaseTimes), ids) => self.lease_times_here(ids).await?,
            (Ok(Topic::Time), &[time]) => Some(vec![self.agree_on_time(from, time)?]),
            (Ok(Topic::Time) | Err(_), _) => return Err(unknown()),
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
    fn the_largest_batch_of_leases_fits_in_a_question() {
        let numbers = vec![i64::MIN; WAITING_MAX + BATCH_MAX];
        let question = Question { topic: Topic::LeaseTimes.into(), numbers: numbers.clone() };
        assert!(question.encoded_len() <= QUESTION_BYTES_MAX);
        assert!(Answer { numbers, error: None }.encoded_len() <= QUESTION_BYTES_MAX);
    }
}
