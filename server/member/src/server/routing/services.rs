//! Dispatches gRPC calls to the services.
//!
//! Errors of tonic are replaced by those of grpc-go, as in etcd. For unknown services and methods,
//! tonic returns only a status code. For oversized messages, it returns `OUT_OF_RANGE` instead of
//! `RESOURCE_EXHAUSTED`.

use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::{HeaderMap, Request, Response, Uri};
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;

use crate::server::api::large::Large;

/// The beginning of tonic's message for oversized messages.
const TOO_LARGE: &str = "Error, decoded message length too large: found ";

type Answer = BoxFuture<Response<Body>, Infallible>;

/// A service that begins a call for each request.
pub(crate) struct Named {
    name: &'static str,
    call: Box<dyn Fn(Request<Body>) -> Answer + Send + Sync>,
}

impl Named {
    pub(crate) fn new<S>(service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future = Answer>
            + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
    {
        Self { name: S::NAME, call: Box::new(move |request| service.clone().call(request)) }
    }
}

/// All services. Looking them up by name avoids the allocations of tonic's general router.
#[derive(Clone)]
pub(crate) struct Services {
    services: Arc<[Named]>,
    message_bytes_max: usize,
}

impl Services {
    pub(crate) fn new(services: impl Into<Arc<[Named]>>, message_bytes_max: usize) -> Self {
        Self { services: services.into(), message_bytes_max }
    }

    fn find(&self, name: &str) -> Option<&Named> {
        self.services.iter().find(|service| service.name == name)
    }

    /// Returns the error of grpc-go for a response with an error of tonic.
    fn replace(&self, headers: &HeaderMap, path: &str) -> Option<Status> {
        // Only an error without a body has its status in the headers.
        let status = Status::from_header_map(headers)?;
        match status.code() {
            Code::Unimplemented if status.message().is_empty() => Some(self.unknown_method(path)),
            Code::OutOfRange => {
                let (found, _) = status.message().strip_prefix(TOO_LARGE)?.split_once(' ')?;
                let max = self.message_bytes_max;
                let message = format!("grpc: received message larger than max ({found} vs. {max})");
                Some(Status::resource_exhausted(message))
            }
            _ => None,
        }
    }

    fn unknown_method(&self, path: &str) -> Status {
        Status::unimplemented(match names(path) {
            None => format!("malformed method name: {path:?}"),
            Some((service, method)) if self.find(service).is_some() => {
                format!("unknown method {method} for service {service}")
            }
            Some((service, _)) => format!("unknown service {service}"),
        })
    }
}

/// Returns the names of the service and of the method in a path.
fn names(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/').unwrap_or(path).rsplit_once('/')
}

impl Service<Request<Body>> for Services {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        // Cloning a URI only increments a reference count.
        let uri = request.uri().clone();
        let service = names(uri.path()).and_then(|(service, _)| self.find(service));
        let answer = match service {
            Some(service) => (service.call)(request),
            None => Box::pin(ready(Ok(Status::unimplemented("").into_http()))),
        };
        ResponseFuture { answer, services: self.clone(), uri }
    }
}

/// Waits for the headers of the response.
pub(crate) struct ResponseFuture {
    answer: Answer,
    services: Services,
    uri: Uri,
}

impl Future for ResponseFuture {
    type Output = Result<Response<Body>, Infallible>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Ok(mut response) = ready!(self.answer.as_mut().poll(context));
        if let Some(large) = response.extensions_mut().remove::<Large>() {
            let (head, body) = response.into_parts();
            self.answer =
                Box::pin(async { Ok(Response::from_parts(head, large.encode(body).await)) });
            return self.poll(context);
        }
        if let Some(status) = self.services.replace(response.headers(), self.uri.path()) {
            // Ignore the error: a path contains only characters that are valid in headers.
            drop(status.add_header(response.headers_mut()));
        }
        Poll::Ready(Ok(response))
    }
}
