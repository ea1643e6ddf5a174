//! Errors, and the classification of gRPC statuses: was the request executed?

use std::error::Error;
use std::fmt;

use tonic::{Code, Status};

use crate::advice;
use crate::url::ClientUrl;

/// A failed call. Each variant tells whether the request was executed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No endpoint accepted the request, or none answered a call that is safe to repeat
    /// ([`Retry::Safe`](crate::Retry::Safe)) in time.
    ///
    /// A write was not executed. Check that the cluster is running and the endpoints are correct.
    #[error("no endpoint answered:{}", lines(.0))]
    Unreachable(Vec<(ClientUrl, String)>),
    /// The request was sent, but its outcome is unknown: it may have been executed. Read the keys
    /// before you send it again.
    #[error(
        "{endpoint}: {status}\nthe request may have been executed; read the keys before you retry it"
    )]
    Unknown {
        /// The endpoint that received the request.
        endpoint: ClientUrl,
        /// The error that ended the call.
        status: ErrorStatus,
    },
    /// The server rejected the request and did not execute it.
    #[error("{0}")]
    Refused(ErrorStatus),
}

impl ClientError {
    /// Returns `true` if the write was certainly not executed, so that it can be sent again.
    ///
    /// This does not apply to idempotent writes sent with [`Retry::Safe`](crate::Retry::Safe): they
    /// may have been executed without an answer.
    pub fn was_not_executed(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Refused(_) => true,
            Self::Unknown { .. } => false,
        }
    }
}

/// The gRPC status of a failed call.
#[derive(Clone, Debug)]
pub struct ErrorStatus(pub Status);

impl ErrorStatus {
    /// Returns the gRPC code.
    pub fn code(&self) -> Code {
        self.0.code()
    }

    /// Returns the server's message, which has the same text as etcd's.
    pub fn message(&self) -> &str {
        self.0.message()
    }
}

impl fmt::Display for ErrorStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.source() {
            // The connection failed. The message of the status does not tell why.
            Some(source) => f.write_str(&root_cause(source)),
            None => write!(f, "{} ({:?})", self.message(), self.code()),
        }
    }
}

fn lines(failures: &[(ClientUrl, String)]) -> String {
    failures.iter().map(|(endpoint, reason)| format!("\n  {endpoint}: {reason}")).collect()
}

/// The fate of a request, as far as its gRPC status tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The connection failed before the request was sent.
    NotSent,
    /// An open connection was closed before the request was sent. Another one may work.
    NotSentYet,
    /// The cluster rejected the request; other endpoints would do the same.
    Refused,
    /// This member rejected the request; another one may accept it.
    RefusedHere,
    /// The request may have been executed, or may still be.
    Unknown,
}

/// Message of a rejected membership change. Its code, Unavailable, would leave the outcome open.
const UNHEALTHY: &str = "etcdserver: unhealthy cluster";
/// Message of a node that has lost a write with its former leader, and has a new one.
pub(crate) const LEADER_REPLACED: &str =
    "etcdserver: request timed out, possibly due to previous leader failure";
/// Message of a learner for requests that it does not serve.
const LEARNER: &str = "etcdserver: rpc not supported for learner";

impl Fate {
    pub(crate) fn of(status: &Status) -> Self {
        if let Some(source) = status.source() {
            // The status was created by the local connection, not by a server.
            if is_closed(source) {
                return Self::NotSentYet;
            }
            let is_refused = advice::is_refused(&innermost(source).to_string());
            let was_sent = !is_connect_error(source) && !is_refused;
            return if was_sent { Self::Unknown } else { Self::NotSent };
        }
        match status.code() {
            Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::Aborted
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Unauthenticated => Self::Refused,
            Code::FailedPrecondition if status.message() == LEARNER => Self::RefusedHere,
            Code::FailedPrecondition => Self::Refused,
            Code::Unavailable if status.message() == UNHEALTHY => Self::Refused,
            Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
            | Code::DataLoss
            | Code::Ok => Self::Unknown,
        }
    }
}

/// Returns `true` if the connection was closed while the request was still waiting for it. hyper
/// cancels no request that it has begun to send.
fn is_closed(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source())
        .any(|error| error.downcast_ref().is_some_and(hyper::Error::is_canceled))
}

/// Returns `true` if the connection failed. tonic reports this before it sends anything.
fn is_connect_error(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source())
        .any(|error| error.is::<tonic::ConnectError>())
}

/// Returns the message of the innermost error, with advice. The outer ones add no information.
pub(crate) fn root_cause(error: &dyn Error) -> String {
    advice::with_advice(innermost(error).to_string())
}

fn innermost(error: &dyn Error) -> &dyn Error {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::*;

    #[tokio::test]
    async fn a_closed_connection_has_not_sent_the_waiting_request() {
        let (client, server) = tokio::io::duplex(1024);
        let (executor, client) = (TokioExecutor::new(), TokioIo::new(client));
        let opened = hyper::client::conn::http2::handshake(executor, client).await;
        let (mut requests, connection) = opened.expect("a connection");
        drop((connection, server));
        let request = tonic::codegen::http::Request::new(tonic::body::Body::empty());
        let error = requests.send_request(request).await.expect_err("closed");
        assert_eq!(Fate::of(&Status::from_error(Box::new(error))), Fate::NotSentYet);
    }

    #[test]
    fn classifies_statuses_by_whether_the_request_may_have_been_executed() {
        let of = |code, message: &str| Fate::of(&Status::new(code, message));
        assert_eq!(of(Code::NotFound, "etcdserver: member not found"), Fate::Refused);
        assert_eq!(of(Code::Unavailable, "etcdserver: unhealthy cluster"), Fate::Refused);
        assert_eq!(of(Code::Unavailable, "etcdserver: request timed out"), Fate::Unknown);
        assert_eq!(of(Code::Unavailable, "etcdserver: no leader"), Fate::Unknown);
        assert_eq!(of(Code::Internal, "stream closed"), Fate::Unknown);
        assert_eq!(of(Code::FailedPrecondition, LEARNER), Fate::RefusedHere);
        assert_eq!(of(Code::FailedPrecondition, "etcdserver: not leader"), Fate::Refused);
        let broken = std::io::Error::new(std::io::ErrorKind::ConnectionReset, "reset");
        assert_eq!(Fate::of(&Status::from_error(Box::new(broken))), Fate::Unknown);
        let refused = tonic::ConnectError("connection refused".into());
        assert_eq!(Fate::of(&Status::from_error(Box::new(refused))), Fate::NotSent);
    }

    #[test]
    fn a_broken_connection_is_reported_with_its_cause_and_advice() {
        let broken = std::io::Error::other("stream closed because of a broken pipe");
        let text = ErrorStatus(Status::from_error(Box::new(broken))).to_string();
        assert!(text.contains("https://") && text.contains("broken pipe"), "{text}");
        let answered = ErrorStatus(Status::not_found("etcdserver: no such lease"));
        assert_eq!(answered.to_string(), "etcdserver: no such lease (NotFound)");
    }
}
