//! The messages with which members exchange their reports through the leader.

use bytes::Bytes;
use prost::Message;

/// The first byte of these messages. No protobuf message begins with it, so they cannot be taken for
/// other questions.
const MARK: u8 = 0;

/// A member's description of itself.
#[derive(Clone, Message)]
pub(crate) struct Report {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The size of the store on disk.
    #[prost(uint64, tag = "2")]
    pub bytes: u64,
    #[prost(uint64, optional, tag = "3")]
    pub quota: Option<u64>,
    /// Requests per second.
    #[prost(double, tag = "4")]
    pub rate: f64,
    /// The requests of the last interval, by their duration.
    #[prost(uint32, repeated, tag = "5")]
    pub requests: Vec<u32>,
}

/// The leader's description of another member.
#[derive(Message)]
pub(crate) struct Peer {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The number of committed entries that the member has not confirmed to this leader. `None`
    /// until it has confirmed any.
    #[prost(uint64, optional, tag = "2")]
    pub lag: Option<u64>,
    /// True if the leader has heard the member within an election timeout, or has led for less than that.
    #[prost(bool, tag = "3")]
    pub is_live: bool,
}

/// The answer of the leader to a report.
#[derive(Message)]
pub(super) struct Answer {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(message, repeated, tag = "2")]
    pub peers: Vec<Peer>,
    #[prost(message, repeated, tag = "3")]
    pub reports: Vec<Relayed>,
}

/// A report that the leader passes on. It has an age, because the clocks of members may differ.
#[derive(Message)]
pub(super) struct Relayed {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub age_ms: u64,
    #[prost(message, required, tag = "3")]
    pub report: Report,
}

/// Returns true if a question to the leader is a report.
pub(crate) fn is_report(question: &[u8]) -> bool {
    question.first() == Some(&MARK)
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    [vec![MARK], message.encode_to_vec()].concat().into()
}

pub(super) fn decode<T: Message + Default>(bytes: &[u8]) -> Option<T> {
    T::decode(bytes.strip_prefix(&[MARK])?).ok()
}
