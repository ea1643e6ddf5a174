//! Dispatches requests on the client port: gRPC calls go to the services, other HTTP requests to
//! the JSON gateway or to a page.
//!
//! ```text
//!   HTTP/2, application/grpc ─▶ (gzip) ─────▶ services
//!   /v3/…, /v3beta/… ─▶ gateway ────────────▶ services
//!   /ui, /ui/… ─▶ ui
//!   /metrics, /health, /livez, /readyz, /version ─▶ pages, also available on --listen-metrics-urls
//! ```

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use tokio::time::{Sleep, sleep};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::call_layer::CountedBody;
use super::cors::{Access, Allowed, Denied};
use super::gateway::{self, Gateway};
use super::gzip::Gzip;
use super::page::{self, JSON, page};
use super::{health, metrics_page, ui};
use crate::server::api::Api;
use crate::server::api::maintenance::{API_VERSION, CLUSTER_VERSION};
use crate::server::net::client::CertificateName;
use crate::server::net::framing::is_grpc;
use crate::server::net::listener::Traffic;
use crate::server::observe::audit::AuditLog;

/// Handles plain HTTP requests.
#[derive(Clone)]
pub(crate) struct Front(Arc<Shared>);

struct Shared {
    access: Access,
    api: Api,
    gateway: Gateway,
    audit: Option<AuditLog>,
}

impl Front {
    pub(crate) fn new(api: Api, audit: Option<AuditLog>) -> Self {
        let gateway = Gateway::new(api.message_bytes_max());
        let access = Access::new(&api.config);
        Self(Arc::new(Shared { access, api, gateway, audit }))
    }

    /// Responds to a request for a page. Other paths get an error.
    pub(crate) async fn page(self, request: Request<Body>) -> Result<Response<Body>, Infallible> {
        let allowed = match self.0.check(&request) {
            Ok(allowed) => allowed,
            Err(denied) => return Ok(denied.page()),
        };
        let mut response = self.0.page(request.method(), request.uri()).await;
        allowed.add_headers(response.headers_mut());
        Ok(response)
    }
}

impl<S> Layer<S> for Front {
    type Service = FrontService<S>;

    fn layer(&self, inner: S) -> FrontService<S> {
        FrontService { front: self.clone(), inner }
    }
}

#[derive(Clone)]
pub(crate) struct FrontService<S> {
    front: Front,
    inner: S,
}

impl<S> Service<Request<Body>> for FrontService<S>
where
    S: Service<Request<Body>, Response = Response<CountedBody>, Error = Infallible>
        + Clone
        + Send
        + 'static,
    S::Future: Send + Unpin,
{
    type Response = Response<CountedBody>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Future>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if let Some(refusal) = refused_here(&request) {
            return ResponseFuture::Http(Box::pin(std::future::ready(refusal)));
        }
        if is_grpc(&request) {
            return self.call_grpc(request);
        }
        let (front, services) = (self.front.clone(), self.inner.clone());
        ResponseFuture::Http(Box::pin(async move { front.0.answer(request, services).await }))
    }
}

impl<S> FrontService<S>
where
    S: Service<Request<Body>, Response = Response<CountedBody>, Error = Infallible>,
    S::Future: Send + Unpin + 'static,
{
    fn call_grpc(&mut self, request: Request<Body>) -> ResponseFuture<S::Future> {
        let deadline = gateway::timeout(request.headers()).ok().flatten();
        let deadline = deadline.map(|timeout| Box::pin(sleep(timeout)));
        match Gzip::of(&request, self.front.0.api.message_bytes_max()) {
            Ok(None) => ResponseFuture::Grpc(self.inner.call(request), deadline),
            Ok(Some(gzip)) => {
                let plain = ResponseFuture::Grpc(self.inner.call(gzip.request(request)), deadline);
                ResponseFuture::Http(Box::pin(async move {
                    let Ok(response) = plain.await;
                    gzip.response(response.map(Body::new))
                }))
            }
            Err(status) => ResponseFuture::Http(Box::pin(std::future::ready(status.into_http()))),
        }
    }
}

/// Returns the response to a request that the port of its connection does not serve.
fn refused_here<B>(request: &Request<B>) -> Option<Response<Body>> {
    match (request.extensions().get()?, is_grpc(request)) {
        (Traffic::Http, true) => {
            let reason = "this port serves only HTTP requests; use one of --listen-client-urls";
            Some(Status::unimplemented(reason).into_http())
        }
        (Traffic::Grpc, false) => {
            let reason = "this port serves only gRPC; use one of --listen-client-http-urls";
            Some(page::error(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason))
        }
        (Traffic::All | Traffic::Http | Traffic::Grpc, _) => None,
    }
}

/// A response in progress. A gRPC call ends at its client's deadline at the latest.
pub(crate) enum ResponseFuture<F> {
    Grpc(F, Option<Pin<Box<Sleep>>>),
    Http(Pin<Box<dyn Future<Output = Response<Body>> + Send>>),
}

impl<F, E> Future for ResponseFuture<F>
where
    F: Future<Output = Result<Response<CountedBody>, E>> + Unpin,
{
    type Output = Result<Response<CountedBody>, E>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::Grpc(future, deadline) => {
                let answer = Pin::new(future).poll(context);
                let is_late = |it: &mut Pin<Box<Sleep>>| it.as_mut().poll(context).is_ready();
                if answer.is_pending() && deadline.as_mut().is_some_and(is_late) {
                    let status = Status::new(Code::DeadlineExceeded, "context deadline exceeded");
                    return Poll::Ready(Ok(status.into_http().map(CountedBody::untracked)));
                }
                answer
            }
            Self::Http(future) => {
                let response = ready!(future.as_mut().poll(context));
                Poll::Ready(Ok(response.map(CountedBody::untracked)))
            }
        }
    }
}

impl Shared {
    async fn answer<S, B>(&self, request: Request<Body>, services: S) -> Response<Body>
    where
        S: Service<Request<Body>, Response = Response<B>, Error: std::fmt::Display>,
        B: http_body::Body<Data = Bytes, Error: std::fmt::Display> + Send + Unpin + 'static,
    {
        let mut request = ui::admit(&self.api, request);
        let allowed = match self.check(&request) {
            Ok(allowed) => allowed,
            Err(denied) => return denied.page(),
        };
        if allowed.is_any_page() {
            // A browser adds its cookies to the WebSockets of all pages.
            request.headers_mut().remove(header::COOKIE);
        }
        let mut response = if request.method() == Method::OPTIONS {
            Response::default()
        } else if Gateway::has(request.uri().path()) {
            self.note_ignored_name(&request);
            self.gateway.answer(request, services).await
        } else if ui::has(request.uri().path()) {
            ui::answer(&self.api, self.audit.as_ref(), request).await
        } else {
            self.page(request.method(), request.uri()).await
        };
        allowed.add_headers(response.headers_mut());
        response
    }

    /// Checks whether a request may be served, and logs a refusal.
    fn check<T>(&self, request: &Request<T>) -> Result<Allowed, Denied> {
        let checked = self.access.check(request);
        if let (Err(denied), Some(audit)) = (&checked, &self.audit) {
            let peer = request.extensions().get().cloned().unwrap_or_default();
            audit.refuse(&peer, Code::PermissionDenied, &denied.to_string());
        }
        checked
    }

    /// Logs once that the gateway ignores the name in a certificate. A browser shows its certificate
    /// for the requests of any page, so that name must give no rights.
    fn note_ignored_name<T>(&self, request: &Request<T>) {
        static NOTE: Once = Once::new();
        if let Some(CertificateName(name)) = request.extensions().get()
            && self.api.reader.auth().is_enabled()
        {
            NOTE.call_once(|| {
                tracing::info!(certificate = %name, "JSON requests need a token, because the name in \
                    a certificate is a user only for gRPC; log in with a password");
            });
        }
    }

    async fn page(&self, method: &Method, uri: &http::Uri) -> Response<Body> {
        let (api, query) = (&self.api, uri.query().unwrap_or_default());
        let path = uri.path();
        if path == "/v3" {
            return moved("/v3/");
        }
        if !is_page(path) {
            return page::not_found();
        }
        // As in etcd, the metrics page accepts any method.
        if method != Method::GET && path != "/metrics" {
            return page::method_not_allowed();
        }
        match path {
            "/metrics" => metrics_page::answer(api),
            "/version" => page(JSON, version()),
            "/health" => health::health(api, query).await,
            path => match checks(path) {
                Some(checks) => health::run_checks(api, checks, query).await,
                None => page::not_found(),
            },
        }
    }
}

fn is_page(path: &str) -> bool {
    matches!(path, "/version" | "/health" | "/metrics") || checks(path).is_some()
}

/// Returns the checks for a path: all checks of a kind, or a single one by name.
fn checks(path: &str) -> Option<&'static [health::Check]> {
    let (kind, name) = match path.strip_prefix('/')?.split_once('/') {
        Some((kind, name)) => (kind, Some(name)),
        None => (path.strip_prefix('/')?, None),
    };
    let checks = match kind {
        "livez" => health::LIVE,
        "readyz" => health::READY,
        _ => return None,
    };
    let Some(name) = name else { return Some(checks) };
    checks.chunks(1).find(|one| one[0].name() == name)
}

/// Returns the body of `/version`.
fn version() -> String {
    let (server, cluster) = (API_VERSION, CLUSTER_VERSION);
    format!(r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}","storage":"{cluster}"}}"#)
}

fn moved(to: &'static str) -> Response<Body> {
    let mut response =
        page("text/html; charset=utf-8", format!("<a href=\"{to}\">Temporary Redirect</a>.\n\n"));
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(to));
    response
}

#[cfg(test)]
mod tests {
    use http::Version;

    use super::*;

    #[test]
    fn ports_may_serve_only_grpc_or_only_http() {
        let status = |traffic, kind: &str| {
            let request = Request::post("/").version(Version::HTTP_2).header("content-type", kind);
            let request = request.extension(traffic).body(()).expect("a request");
            refused_here(&request).map(|response| response.status().as_u16())
        };
        let (grpc, json) = ("application/grpc", "application/json");
        for (traffic, kind, expected) in [
            (Traffic::All, grpc, None),
            (Traffic::All, json, None),
            (Traffic::Grpc, grpc, None),
            (Traffic::Grpc, json, Some(415)),
            (Traffic::Http, json, None),
            (Traffic::Http, grpc, Some(200)), // The status of the call is a header.
        ] {
            assert_eq!(status(traffic, kind), expected, "{traffic:?} {kind}");
        }
    }

    #[test]
    fn every_check_has_a_path() {
        let names = |path| checks(path).map(|all| all.iter().map(|one| one.name()).collect());
        assert_eq!(names("/livez"), Some(vec!["serializable_read"]));
        assert_eq!(names("/readyz/linearizable_read"), Some(vec!["linearizable_read"]));
        let all = vec!["data_corruption", "serializable_read", "linearizable_read", "non_learner"];
        assert_eq!(names("/readyz"), Some(all));
        for path in ["/livez/linearizable_read", "/readyz/", "/readyz/x", "/health", "/"] {
            assert_eq!(names(path), None, "{path}");
        }
    }

    #[test]
    fn reports_matching_versions() {
        let (minor, _) = API_VERSION.rsplit_once('.').expect("three numbers");
        assert_eq!(CLUSTER_VERSION, format!("{minor}.0"));
        let expected = r#"{"etcdserver":"3.7.4","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
        assert_eq!(version(), expected);
    }
}
