//! Classifies the failure of a connection or a stream, and describes it by its innermost cause.
//!
//! - A *rejection*: the peer has refused the handshake, and has sent its reason.
//! - An *unused* address: the connection is refused, or the server says that its node has stopped.
//!   A timeout does not count, because the node may still be running.
//! - A *mismatch*: a server runs there, but TLS, the credentials or the protocol do not fit.

use std::error::Error;
use std::{io, iter};

use tonic::{Code, Status};

use crate::protocol::refusal::{HandshakeError, Refused, Rejection};

/// The message for a reset that no node sends. A lane is one endless request, so it reaches any
/// size limit of a proxy.
const RESET_BY_PROXY: &str = "the stream was reset with INTERNAL_ERROR, as a proxy does when a request \
                              exceeds its limit or the node behind it fails; let the proxy pass TCP, \
                              or remove its limit (in nginx: client_max_body_size 0)";

/// The message for a server whose bytes are not HTTP/2, such as a TLS alert.
const NOT_HTTP2: &str = "the server does not answer in plain HTTP/2; if it uses TLS, give this side its secret \
                         or a certificate, and otherwise correct the address";

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) message: String,
    /// Set if the peer rejected the handshake.
    pub(crate) rejection: Option<Rejection>,
    /// True if no node runs at the address.
    pub(crate) is_unused: bool,
    /// True if a server runs at the address, and its settings do not fit those of this side.
    pub(crate) is_mismatch: bool,
}

impl Failure {
    /// Describes the innermost error, because the outer ones only say "connection error".
    pub(crate) fn caused_by(error: &(dyn Error + 'static)) -> Self {
        let causes = || iter::successors(Some(error), |error| (*error).source());
        let http2 = causes().find_map(|cause| cause.downcast_ref::<h2::Error>());
        match http2.and_then(|error| Some((error.reason()?, error.is_remote()))) {
            Some((h2::Reason::INTERNAL_ERROR, true)) => return RESET_BY_PROXY.to_owned().into(),
            Some((h2::Reason::FRAME_SIZE_ERROR, false)) => {
                return Self { is_mismatch: true, ..NOT_HTTP2.to_owned().into() };
            }
            _ => {}
        }
        let of_socket = causes()
            .filter_map(|cause| cause.downcast_ref())
            .chain(http2.and_then(h2::Error::get_io));
        let kinds: Vec<_> = of_socket.map(io::Error::kind).collect();
        Self {
            is_unused: kinds.contains(&io::ErrorKind::ConnectionRefused),
            // All errors of TLS have this kind.
            is_mismatch: kinds.contains(&io::ErrorKind::InvalidData),
            ..causes().last().unwrap_or(error).to_string().into()
        }
    }

    pub(crate) fn refused(&self) -> Option<Refused> {
        self.rejection.map(|it| it.reason)
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, rejection: None, is_unused: false, is_mismatch: false }
    }
}

impl From<HandshakeError> for Failure {
    fn from(error: HandshakeError) -> Self {
        error.to_string().into()
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        let Self { message, is_mismatch, .. } = match status.source() {
            Some(source) => Self::caused_by(source),
            // The message is clearer than tonic's description of the code.
            None if !status.message().is_empty() => status.message().to_owned().into(),
            None => status.code().to_string().into(),
        };
        let is_mismatch = is_mismatch
            || matches!(
                status.code(),
                Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented
            );
        match Rejection::read(&status) {
            Some(it) if it.reason == Refused::Stopped => Self { is_unused: true, ..message.into() },
            rejection => Self { rejection, is_mismatch, ..message.into() },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reset_by_a_proxy_names_its_limit() {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut proxy = h2::server::handshake(far).await.expect("connected");
            while let Some(Ok((_, mut response))) = proxy.accept().await {
                response.send_reset(h2::Reason::INTERNAL_ERROR);
            }
        });
        let (mut sender, connection) = h2::client::handshake(near).await.expect("connected");
        tokio::spawn(connection);
        let request = http::Request::post("http://proxy/").body(()).expect("valid");
        let (response, _body) = sender.send_request(request, false).expect("sent");
        let error = response.await.expect_err("reset");
        assert_eq!(Failure::caused_by(&error).message, RESET_BY_PROXY);
    }
}
