//! The read-only status page on the client port.
//!
//! | path | content | needs |
//! |---|---|---|
//! | `/ui`, `/ui/FILE` | the files in `ui/`, which contain no data | |
//! | `/ui/state` | the state of the cluster as JSON | a user, and a known host name |
//! | `/ui/login` | the gateway's `/v3/auth/authenticate` | a known host name |
//!
//! With DNS rebinding, the host name of a foreign page points to this node, and its GET requests
//! have no origin. So only requests with a host name that no stranger can own get data. Unlike the
//! gateway, the page also accepts the names in the settings as its own origin.

mod members;
mod state;

use std::net::IpAddr;

use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use tonic::body::Body;
use tonic::{Code, Status};

use super::page::{self, JSON, page};
use crate::config::ANY;
use crate::proto::kontiki::InspectRequest;
use crate::server::api::Api;
use crate::server::net::tls::Encrypted;
use crate::server::observe::audit::AuditLog;
use crate::store::{AuthError, Caller};

const STATE: &str = "/ui/state";
const LOGIN: &str = "/ui/login";

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The path, the content type and the text of each file.
const FILES: [(&str, &str, &str); 7] = [
    ("/ui", "text/html; charset=utf-8", include_str!("ui/index.html")),
    ("/ui/style.css", "text/css; charset=utf-8", include_str!("ui/style.css")),
    ("/ui/icon.svg", "image/svg+xml", include_str!("ui/icon.svg")),
    ("/ui/main.js", SCRIPT, include_str!("ui/main.js")),
    ("/ui/view.js", SCRIPT, include_str!("ui/view.js")),
    ("/ui/chart.js", SCRIPT, include_str!("ui/chart.js")),
    ("/ui/format.js", SCRIPT, include_str!("ui/format.js")),
];

/// Allows only these files, and makes the browser refuse to parse any text as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

/// Returns true if a path belongs to these pages.
pub(super) fn has(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

/// Prepares a request of the page for the check of origins, and directs its login to the gateway.
/// Returns other requests unchanged.
pub(super) fn admit(api: &Api, mut request: Request<Body>) -> Request<Body> {
    if !has(request.uri().path()) {
        return request;
    }
    let origin = request.headers().get(header::ORIGIN);
    let origin = origin.and_then(|origin| Uri::try_from(origin.as_bytes()).ok());
    if origin.is_some_and(|origin| origin.authority() == authority(&request).as_ref()) {
        request.headers_mut().remove(header::ORIGIN);
    }
    if request.uri().path() == LOGIN && has_known_host(api, &request) {
        let mut parts = request.uri().clone().into_parts();
        parts.path_and_query = "/v3/auth/authenticate".parse().ok();
        *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    }
    request
}

/// Responds to a request whose origin has been checked.
pub(super) async fn answer(
    api: &Api,
    audit: Option<&AuditLog>,
    request: Request<Body>,
) -> Response<Body> {
    let mut response = match request.uri().path() {
        STATE | LOGIN if !has_known_host(api, &request) => page::error(
            StatusCode::MISDIRECTED_REQUEST,
            "this member does not know the host name of this page; use its IP address, a name in \
             --advertise-client-urls or --host-whitelist, or https",
        ),
        _ if request.method() != Method::GET => page::method_not_allowed(),
        STATE => answer_state(api, audit, request).await,
        "/ui/" => redirect("../ui"),
        path => match FILES.iter().find(|(file, ..)| *file == path) {
            Some((_, kind, text)) => page(kind, *text),
            None => page::not_found(),
        },
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Responds to [`STATE`], which the audit log and the limits of users count as a read.
async fn answer_state(
    api: &Api,
    audit: Option<&AuditLog>,
    mut request: Request<Body>,
) -> Response<Body> {
    let audited = audit.map(|log| log.begin(&mut request));
    let request = tonic::Request::from_http(request.map(|_| InspectRequest {}));
    let state = match user(api, &request).await {
        Ok(caller) => state::read(api, caller).await,
        Err(status) => Err(status),
    };
    if let Some(mut audited) = audited {
        audited.end(state.as_ref().err().unwrap_or(&Status::ok("")));
    }
    match state {
        Ok(state) => page(JSON, state.to_string()),
        Err(status) => refusal(&status),
    }
}

/// Returns the caller, if that is any user.
async fn user(api: &Api, request: &tonic::Request<InspectRequest>) -> Result<Caller, Status> {
    // An incomplete store may lack the users that protect it.
    if let Some(refusal) = api.checks.refusal() {
        return Err(Status::unavailable(refusal));
    }
    let caller = api.caller(request).await?;
    match api.reader.auth().access(&caller) {
        Ok(_) => Ok(caller),
        Err(AuthError::PermissionDenied) if !request.metadata().contains_key("authorization") => {
            Err(Status::permission_denied("the common name of your certificate is not a user"))
        }
        Err(error) => Err(Status::unauthenticated(error.to_string())),
    }
}

fn refusal(status: &Status) -> Response<Body> {
    let code = match status.code() {
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    page::error(code, status.message().trim_start_matches("etcdserver: "))
}

fn redirect(to: &'static str) -> Response<Body> {
    let mut response = page::error(StatusCode::TEMPORARY_REDIRECT, to);
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(to));
    response
}

/// Returns true unless the host name in a request could be that of a foreign page.
fn has_known_host(api: &Api, request: &Request<Body>) -> bool {
    // Over TLS, the browser has checked the name against the certificate.
    if request.extensions().get::<Encrypted>().is_some() {
        return true;
    }
    let Some(authority) = authority(request) else { return false };
    let host = authority.host().trim_matches(['[', ']']);
    let is_host = |name: &str| name != ANY && name.eq_ignore_ascii_case(host);
    let advertised = api.config.advertise_client_urls.iter();
    let mut advertised = advertised.filter_map(|url| url.to_string().parse::<Uri>().ok());
    host.parse::<IpAddr>().is_ok()
        || is_host("localhost")
        || api.config.host_whitelist.iter().any(|name| is_host(name))
        || advertised.any(|url| url.host().is_some_and(is_host))
}

/// Returns the host and the port to which a request was sent.
fn authority(request: &Request<Body>) -> Option<Authority> {
    let host = || Authority::try_from(request.headers().get(header::HOST)?.as_bytes()).ok();
    request.uri().authority().cloned().or_else(host)
}
