//! Access control of the HTTP API for web pages.
//!
//! Any web page can make its visitor's browser send requests, even to a store on the visitor's own
//! machine. The browser names the page's origin in them, so an origin needs permission (`--cors`).
//! Other programs send no origin, or, as some libraries for WebSockets do, that of the node.
//!
//! | request | etcd's default | here |
//! |---|---|---|
//! | without `Origin` | served | served |
//! | with an `Origin` that is allowed | served | served |
//! | with this node as `Origin`, named by an IP address, by `localhost` or over TLS | served | served |
//! | with another `Origin` | served; the page cannot read the response | refused |
//!
//! DNS rebinding does not help an attacker: the host name that points to this machine is part of
//! the page's origin. As in etcd, `--host-whitelist` refuses requests to other host names,
//! except over TLS, where the certificate names the host.

use std::net::IpAddr;

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use tonic::body::Body;

use super::page;
use crate::config::{ANY, ServeConfig};
use crate::server::net::tls::Encrypted;

/// The origins and hosts that are allowed.
pub(crate) struct Access {
    origins: Vec<String>,
    hosts: Vec<String>,
}

/// The result for an accepted request. Holds the value of `Access-Control-Allow-Origin` for the
/// response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Allowed(Option<HeaderValue>);

/// The reason for rejecting a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Denied {
    #[error("the host {0:?} is not in --host-whitelist; add it, or use a listed one")]
    Host(String),
    #[error("pages of {0} may not use this store; pass --cors={0} to allow it")]
    Origin(String),
}

impl Access {
    pub(crate) fn new(config: &ServeConfig) -> Self {
        Self { origins: config.cors.clone(), hosts: config.host_whitelist.clone() }
    }

    /// Checks the host and the origin of a request.
    pub(crate) fn check<B>(&self, request: &Request<B>) -> Result<Allowed, Denied> {
        let host = host(request);
        let is_encrypted = request.extensions().get::<Encrypted>().is_some();
        if !is_encrypted && !is_listed(&self.hosts, host) {
            return Err(Denied::Host(host.to_owned()));
        }
        let Some(origin) = request.headers().get(header::ORIGIN) else { return Ok(Allowed(None)) };
        let name = String::from_utf8_lossy(origin.as_bytes());
        if !is_listed(&self.origins, &name) {
            // Without TLS, any other name could have been pointed at this machine by its owner.
            let is_fixed = is_encrypted || host == "localhost" || host.parse::<IpAddr>().is_ok();
            let scheme = if is_encrypted { "https://" } else { "http://" };
            let is_own = is_fixed && name.strip_prefix(scheme) == Some(authority(request));
            return if is_own { Ok(Allowed(None)) } else { Err(Denied::Origin(name.into_owned())) };
        }
        let is_any = self.origins.iter().any(|allowed| allowed == ANY);
        Ok(Allowed(Some(if is_any { HeaderValue::from_static(ANY) } else { origin.clone() })))
    }
}

fn is_listed(allowed: &[String], name: &str) -> bool {
    allowed.iter().any(|allowed| allowed == ANY || allowed.eq_ignore_ascii_case(name))
}

/// Returns the host name and the port in a request.
fn authority<B>(request: &Request<B>) -> &str {
    let header = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    request.uri().authority().map(|it| it.as_str()).or(header).unwrap_or_default()
}

/// Returns the host name in a request, without the port.
fn host<B>(request: &Request<B>) -> &str {
    let host = authority(request);
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        Some(_) | None => host,
    };
    name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name)
}

impl Allowed {
    /// Returns true if the request of a page is served only because all pages are.
    pub(crate) fn is_any_page(&self) -> bool {
        self.0.as_ref().is_some_and(|origin| origin == ANY)
    }

    /// Adds the headers that let a page read the response.
    pub(crate) fn add_headers(self, headers: &mut HeaderMap) {
        let Some(origin) = self.0 else { return };
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
            (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
            (header::VARY, "origin"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
    }
}

impl Denied {
    pub(crate) fn page(&self) -> Response<Body> {
        let status = match self {
            Self::Host(_) => StatusCode::MISDIRECTED_REQUEST,
            Self::Origin(_) => StatusCode::FORBIDDEN,
        };
        page::error(status, &self.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(origins: &[&str], hosts: &[&str]) -> Access {
        let words = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect();
        Access { origins: words(origins), hosts: words(hosts) }
    }

    fn request(host: &str, origin: Option<&str>) -> Request<()> {
        let mut request = Request::post("/v3/kv/put").header("host", host);
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        request.body(()).expect("a request")
    }

    #[test]
    fn only_requests_with_an_origin_need_permission() {
        const UI: &str = "https://ui.example.com";
        let allowed = |origin: &'static str| Ok(Allowed(Some(HeaderValue::from_static(origin))));
        let denied = |origin: &str| Err(Denied::Origin(origin.to_owned()));
        for (origins, origin, expected) in [
            (&[][..], None, Ok(Allowed(None))),
            (&[], Some(UI), denied(UI)),
            (&[], Some("null"), denied("null")),
            // DNS rebinding: the page's own host name points to this store.
            (&[], Some("http://store:2379"), denied("http://store:2379")),
            (&[UI], None, Ok(Allowed(None))),
            (&[UI], Some(UI), allowed(UI)),
            (&[UI], Some("http://ui.example.com"), denied("http://ui.example.com")),
            (&[UI], Some("https://ui.example.com.evil"), denied("https://ui.example.com.evil")),
            (&["*"], Some(UI), allowed("*")),
        ] {
            let found = access(origins, &["*"]).check(&request("store:2379", origin));
            assert_eq!(found, expected, "{origins:?} {origin:?}");
        }
    }

    #[test]
    fn the_node_is_an_allowed_origin_under_names_that_cannot_be_rebound() {
        for (host, origin, is_encrypted, is_allowed) in [
            ("127.0.0.1:2379", "http://127.0.0.1:2379", false, true),
            ("[::1]:2379", "http://[::1]:2379", false, true),
            ("localhost:2379", "http://localhost:2379", false, true),
            ("store:2379", "https://store:2379", true, true),
            ("store:2379", "http://store:2379", true, false),
            ("store:2379", "https://store:2379", false, false),
            ("127.0.0.1:2379", "http://127.0.0.1:8080", false, false),
            ("127.0.0.1:2379", "http://127.0.0.1", false, false),
        ] {
            let mut request = request(host, Some(origin));
            if is_encrypted {
                request.extensions_mut().insert(Encrypted);
            }
            assert_eq!(access(&[], &["*"]).check(&request).is_ok(), is_allowed, "{host} {origin}");
        }
    }

    #[test]
    fn rejects_hosts_outside_the_whitelist() {
        for (hosts, host, is_allowed) in [
            (&["*"][..], "anything", true),
            (&["store", "::1"], "store:2379", true),
            (&["store", "::1"], "STORE", true),
            (&["store", "::1"], "[::1]:2379", true),
            (&["store", "::1"], "evil.example:2379", false),
            (&["store", "::1"], "", false),
        ] {
            let found = access(&[], hosts).check(&request(host, None));
            assert_eq!(found.is_ok(), is_allowed, "{hosts:?} {host:?}");
        }
        let by_http_2 = Request::post("http://evil.example:2379/v3/kv/put").body(()).expect("one");
        let found = access(&[], &["store"]).check(&by_http_2);
        assert_eq!(found, Err(Denied::Host("evil.example".to_owned())));
    }
}
