//! The pages under `/ui` on the client port.

use http::{Request, Response, StatusCode};
use tonic::body::Body;

use super::page;
use crate::server::api::Api;
use crate::server::node::rebuild::REBUILDING;

/// Returns true if a path belongs to these pages.
pub(super) fn has(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

/// Responds to a request whose host and origin have been checked. Its caller has not: pass its
/// headers and extensions to [`Api::caller`].
#[allow(clippy::unused_async, reason = "identifying a caller can wait for the log")]
pub(super) async fn answer(api: &Api, _request: Request<Body>) -> Response<Body> {
    // An incomplete store may lack the users that protect it.
    if api.checks.is_rebuilding() {
        return page::error(StatusCode::SERVICE_UNAVAILABLE, REBUILDING);
    }
    page::not_found()
}
