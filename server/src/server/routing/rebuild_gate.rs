//! Refuses the calls of clients while the store is being rebuilt.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::server::node::corruption::Checks;
use crate::server::node::rebuild::REBUILDING;

/// The calls with which operators follow the rebuild. They return no keys, leases or users.
const ALLOWED: [&str; 2] = ["/etcdserverpb.Maintenance/Status", "/kontiki.Admin/Inspect"];

/// A service that passes calls on to `inner`, unless the store is being rebuilt.
#[derive(Clone)]
pub(crate) struct RebuildGate<S> {
    pub(crate) inner: S,
    pub(crate) checks: Arc<Checks>,
}

impl<S> Service<Request<Body>> for RebuildGate<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Unpin>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Gated<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.checks.is_rebuilding() && !ALLOWED.contains(&request.uri().path()) {
            true => Gated::Refused,
            false => Gated::Passed(self.inner.call(request)),
        }
    }
}

/// The response of a [`RebuildGate`].
pub(crate) enum Gated<F> {
    Passed(F),
    Refused,
}

impl<F: Future<Output = Result<Response<Body>, Infallible>> + Unpin> Future for Gated<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        match self.get_mut() {
            Self::Passed(response) => Pin::new(response).poll(context),
            Self::Refused => Poll::Ready(Ok(Status::unavailable(REBUILDING).into_http())),
        }
    }
}
