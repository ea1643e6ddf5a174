//! Keeps the calls of clients from a store that is not the group's state yet. They wait until the
//! node has [caught up](crate::server::node::readiness), and are refused while it rebuilds its store or is
//! [suspect](crate::server::node::corruption).

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either};
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tower::{Service, ServiceExt};

use crate::server::api::Api;
use crate::server::node::readiness::Phase;

/// The calls with which operators follow a node. They return no keys, leases or users.
const ALWAYS: [&str; 2] = ["/etcdserverpb.Maintenance/Status", "/kontiki.Admin/Inspect"];
/// The call with which a waiting client asks whether the node is alive. It must never wait.
const HEALTH: &str = "/grpc.health.v1.Health/Check";
/// The calls with which operators examine and rescue a member that has no quorum.
const WITHOUT_QUORUM: [&str; 5] = [
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/Hash",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/Snapshot",
];

/// A service that passes calls on to `inner` once the node is ready for them.
#[derive(Clone)]
pub(crate) struct Gate<S> {
    pub(crate) inner: S,
    pub(crate) api: Arc<Api>,
}

impl<S> Service<Request<Body>> for Gate<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let refusal = self.api.checks.refusal();
        let is_due = self.api.phase() == Phase::CaughtUp || path == HEALTH;
        if (is_due && refusal.is_none()) || ALWAYS.contains(&path) {
            return Either::Left(self.inner.call(request));
        }
        if let Some(refusal) = refusal {
            return Either::Right(Box::pin(ready(Ok(Status::unavailable(refusal).into_http()))));
        }
        let (api, inner) = (Arc::clone(&self.api), self.inner.clone());
        let (phase, metadata) = match WITHOUT_QUORUM.contains(&path) {
            true => (Phase::Leaderless, MetadataMap::new()),
            false => (Phase::CaughtUp, MetadataMap::from_headers(request.headers().clone())),
        };
        Either::Right(Box::pin(async move {
            match tokio::try_join!(api.require_leader(&metadata), api.require_phase(phase)) {
                Ok(_) => inner.oneshot(request).await,
                Err(status) => Ok(status.into_http()),
            }
        }))
    }
}
