//! The reason why a connection or a stream to another node has failed.

use std::error::Error;
use std::{io, iter};

use tonic::Status;

use crate::protocol::refusal::{HandshakeError, Refused, Rejection};

/// No node ends a stream like this. A lane is one endless request, so it reaches every limit on the size.
const RESET_BY_PROXY: &str = "the stream was reset with INTERNAL_ERROR, as a proxy does when a request \
                              exceeds its limit or the node behind it fails; let the proxy pass TCP, \
                              or remove its limit (in nginx: client_max_body_size 0)";

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) message: String,
    /// Set if the peer rejected the handshake.
    pub(crate) rejection: Option<Rejection>,
    /// True if no node runs at the address.
    pub(crate) is_unused: bool,
}

impl Failure {
    /// Describes the innermost error, because the outer ones only say "connection error".
    pub(crate) fn caused_by(error: &(dyn Error + 'static)) -> Self {
        let causes = || iter::successors(Some(error), |error| (*error).source());
        let mut kinds = causes().filter_map(|it| it.downcast_ref()).map(io::Error::kind);
        let is_reset = |error: &h2::Error| {
            error.is_remote()
                && error.is_reset()
                && error.reason() == Some(h2::Reason::INTERNAL_ERROR)
        };
        if causes().filter_map(|cause| cause.downcast_ref()).any(is_reset) {
            return RESET_BY_PROXY.to_owned().into();
        }
        Self {
            is_unused: kinds.any(|kind| kind == io::ErrorKind::ConnectionRefused),
            ..causes().last().unwrap_or(error).to_string().into()
        }
    }

    pub(crate) fn refused(&self) -> Option<Refused> {
        self.rejection.map(|it| it.reason)
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, rejection: None, is_unused: false }
    }
}

impl From<HandshakeError> for Failure {
    fn from(error: HandshakeError) -> Self {
        error.to_string().into()
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let message = match status.source() {
            Some(source) => Self::caused_by(source).message,
            // The message is clearer than tonic's description of the code.
            None if !status.message().is_empty() => status.message().to_owned(),
            None => status.code().to_string(),
        };
        match Rejection::read(&status) {
            Some(it) if it.reason == Refused::Stopped => Self { is_unused: true, ..message.into() },
            rejection => Self { rejection, ..message.into() },
        }
    }
}
