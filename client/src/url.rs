//! URLs of servers and endpoints.
//!
//! | form | meaning |
//! |---|---|
//! | `http://host:port`, `https://host:port` | TCP, without and with TLS |
//! | `unix:///path`, `unixs:///path` | a Unix socket, without and with TLS |
//! | `host:port`, for endpoints only | TCP, with TLS if the client has TLS settings |

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::str::FromStr;

/// A URL of the form `http://host:port` or `https://host:port`. The host is not empty; an IPv6
/// address has no brackets here. Parsing normalizes the case, a trailing slash and the form of an
/// IPv6 address. Port 0 lets a server choose a free port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HttpUrl {
    is_https: bool,
    host: String,
    port: u16,
}

/// A URL of the form `unix:///path` or `unixs:///path`. As in etcd, `unix://name` is a relative
/// path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixUrl {
    is_unixs: bool,
    path: String,
}

/// A URL at which a server listens for clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServerUrl {
    /// A TCP port.
    Http(HttpUrl),
    /// A Unix socket.
    Unix(UnixUrl),
}

/// The URL of a client endpoint, or `host:port` without a scheme.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientUrl {
    url: ServerUrl,
    has_scheme: bool,
}

/// The reason why a URL is invalid. Each variant holds the rejected text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The scheme is missing or unknown.
    #[error("{0}: write it as http://HOST:PORT or https://HOST:PORT")]
    Scheme(String),
    /// The host is missing or invalid.
    #[error("{0}: the host is missing; write it as http://HOST:PORT")]
    Host(String),
    /// The port is missing or not a number, or it is zero in an endpoint.
    #[error("{0}: the port is missing or not between 1 and 65535; write it as http://HOST:PORT")]
    Port(String),
    /// There is a path, query or user name.
    #[error("{0}: the URL has text after its port; write it as http://HOST:PORT")]
    Path(String),
    /// The URL of a Unix socket has no path.
    #[error("{0}: the path of the socket is missing; write it as unix:///PATH")]
    Socket(String),
}

impl HttpUrl {
    /// Creates `http://host:port`. The host is a name or an address without brackets.
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self { is_https: false, host: host.into(), port }
    }

    /// Creates `http://localhost:port`.
    pub fn localhost(port: u16) -> Self {
        Self::new("localhost", port)
    }

    /// Returns this URL with the scheme `https`.
    #[must_use]
    pub fn with_tls(self) -> Self {
        Self { is_https: true, ..self }
    }

    /// Returns this URL with another port.
    #[must_use]
    pub fn with_port(self, port: u16) -> Self {
        Self { port, ..self }
    }

    /// Returns whether the scheme is `https`.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// Returns the host: a name, or an address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the address to listen on, or `None` if the host is a name other than `localhost`: a
    /// name may resolve to several addresses.
    pub fn bind_address(&self) -> Option<SocketAddr> {
        let host = match self.host.as_str() {
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            host => host.parse().ok()?,
        };
        Some(SocketAddr::new(host, self.port))
    }

    /// Returns `true` for `0.0.0.0` and `::`. Servers can listen on them, but clients cannot
    /// connect.
    pub fn is_unspecified(&self) -> bool {
        self.host.parse().is_ok_and(|host: IpAddr| host.is_unspecified())
    }

    /// Returns `host:port`, with brackets around an IPv6 address.
    pub fn authority(&self) -> String {
        match self.host.parse::<Ipv6Addr>() {
            Ok(host) => format!("[{host}]:{}", self.port),
            Err(_) => format!("{}:{}", self.host, self.port),
        }
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.authority())
    }
}

impl FromStr for HttpUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let refuse = |why: fn(String) -> UrlError| Err(why(text.to_owned()));
        let lower_case = text.to_ascii_lowercase();
        let (is_https, rest) = match lower_case.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some(_) | None => return refuse(UrlError::Scheme),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#', '@']) {
            return refuse(UrlError::Path);
        }
        let Some((host, port)) = rest.rsplit_once(':') else {
            return refuse(if rest.is_empty() { UrlError::Host } else { UrlError::Port });
        };
        let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = match bracketed.map(str::parse::<Ipv6Addr>) {
            Some(Ok(address)) => address.to_string(),
            None if !host.contains([':', '[', ']']) && !host.is_empty() => host.to_owned(),
            _ => return refuse(UrlError::Host),
        };
        if host.contains(|c: char| c.is_whitespace() || c.is_control()) {
            return refuse(UrlError::Host);
        }
        match port.parse() {
            Ok(number) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
                Ok(Self { is_https, host, port: number })
            }
            _ => refuse(UrlError::Port),
        }
    }
}

impl UnixUrl {
    /// Returns the path of the socket.
    pub fn path(&self) -> &Path {
        Path::new(&self.path)
    }
}

impl fmt::Display for UnixUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_unixs { "unixs" } else { "unix" };
        write!(f, "{scheme}://{}", self.path)
    }
}

impl ServerUrl {
    /// Returns whether connections use TLS.
    pub fn has_tls(&self) -> bool {
        match self {
            Self::Http(url) => url.is_https,
            Self::Unix(url) => url.is_unixs,
        }
    }

    /// Returns the URL of a TCP port.
    pub fn http(&self) -> Option<&HttpUrl> {
        match self {
            Self::Http(url) => Some(url),
            Self::Unix(_) => None,
        }
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(url) => url.fmt(f),
            Self::Unix(url) => url.fmt(f),
        }
    }
}

impl FromStr for ServerUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let (is_unixs, rest) = match text.split_once(':') {
            Some(("unix", rest)) => (false, rest),
            Some(("unixs", rest)) => (true, rest),
            Some(_) | None => return text.parse().map(Self::Http),
        };
        match rest.strip_prefix("//").unwrap_or(rest) {
            "" => Err(UrlError::Socket(text.to_owned())),
            path => Ok(Self::Unix(UnixUrl { is_unixs, path: path.to_owned() })),
        }
    }
}

impl From<HttpUrl> for ServerUrl {
    fn from(url: HttpUrl) -> Self {
        Self::Http(url)
    }
}

impl ClientUrl {
    /// Returns the URL. Without a scheme, it is an `http` URL.
    pub fn url(&self) -> &ServerUrl {
        &self.url
    }

    /// Returns the URL. Without a scheme, it is an `https` URL.
    pub fn url_with_tls(&self) -> ServerUrl {
        match &self.url {
            ServerUrl::Http(url) if !self.has_scheme => url.clone().with_tls().into(),
            url => url.clone(),
        }
    }
}

impl<U: Into<ServerUrl>> From<U> for ClientUrl {
    fn from(url: U) -> Self {
        Self { url: url.into(), has_scheme: true }
    }
}

impl FromStr for ClientUrl {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        let has_scheme = ["://", "unix:", "unixs:"].iter().any(|scheme| text.contains(scheme));
        let url = if has_scheme { text.parse() } else { format!("http://{text}").parse() };
        match url? {
            ServerUrl::Http(HttpUrl { port: 0, .. }) => Err(UrlError::Port(text.to_owned())),
            url => Ok(Self { url, has_scheme }),
        }
    }
}

/// Formats the endpoint as it was written: with its scheme, or as `host:port`.
impl fmt::Display for ClientUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.url {
            ServerUrl::Http(url) if !self.has_scheme => f.write_str(&url.authority()),
            url => url.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scheme_of_an_endpoint_may_be_omitted() {
        let bare: ClientUrl = "node1:2379".parse().expect("valid");
        assert_eq!(bare.to_string(), "node1:2379");
        assert_eq!(bare.url_with_tls().to_string(), "https://node1:2379");
        for text in ["http://node1:2379", "https://node1:2379", "unix:///run/kontiki"] {
            let url: ClientUrl = text.parse().expect(text);
            assert_eq!(url.to_string(), text);
            assert_eq!(url.url_with_tls().to_string(), text);
        }
        assert!("127.0.0.1".parse::<ClientUrl>().is_err());
        assert!("127.0.0.1:0".parse::<ClientUrl>().is_err());
    }

    #[test]
    fn valid_urls_survive_a_round_trip() {
        for (text, host, port, shown) in [
            ("http://localhost:2379", "localhost", 2379, "http://localhost:2379"),
            ("https://10.0.0.1:1", "10.0.0.1", 1, "https://10.0.0.1:1"),
            ("http://[::1]:65535", "::1", 65535, "http://[::1]:65535"),
            ("HTTP://[0:0::0A]:0", "::a", 0, "http://[::a]:0"),
            ("http://Node-1.Example:80/", "node-1.example", 80, "http://node-1.example:80"),
        ] {
            let url: HttpUrl = text.parse().expect(text);
            assert_eq!((url.host(), url.port()), (host, port), "{text}");
            assert_eq!(url.to_string(), shown);
            assert_eq!(url.is_https(), text.starts_with("https"));
            assert_eq!(shown.parse(), Ok(url));
        }
    }

    #[test]
    fn invalid_urls_are_rejected_with_the_reason() {
        type Why = fn(String) -> UrlError;
        let table: [(&str, Why); 15] = [
            ("localhost:2379", UrlError::Scheme),
            ("", UrlError::Scheme),
            ("unix://socket:1", UrlError::Scheme),
            ("ftp://localhost:2379", UrlError::Scheme),
            ("http://", UrlError::Host),
            ("http://:2379", UrlError::Host),
            ("http://::1:2379", UrlError::Host),
            ("http://[::1:2379", UrlError::Host),
            ("http://[a]:2379", UrlError::Host),
            ("http://a b:2379", UrlError::Host),
            ("http://localhost", UrlError::Port),
            ("http://localhost:", UrlError::Port),
            ("http://localhost:+80", UrlError::Port),
            ("https://localhost:65536", UrlError::Port),
            ("http://localhost:2379/path", UrlError::Path),
        ];
        for (text, why) in table {
            assert_eq!(text.parse::<HttpUrl>(), Err(why(text.to_owned())), "{text}");
        }
    }

    #[test]
    fn sockets_have_absolute_or_relative_paths() {
        for (text, path, shown) in [
            ("unix:///run/kontiki", "/run/kontiki", "unix:///run/kontiki"),
            ("unixs:/run/kontiki", "/run/kontiki", "unixs:///run/kontiki"),
            ("unix://localhost:2379", "localhost:2379", "unix://localhost:2379"),
        ] {
            let url: ServerUrl = text.parse().expect(text);
            let ServerUrl::Unix(socket) = &url else { panic!("{text}") };
            assert_eq!((socket.path(), url.to_string()), (Path::new(path), shown.to_owned()));
        }
        assert_eq!("unix://".parse::<ServerUrl>(), Err(UrlError::Socket("unix://".to_owned())));
        assert!("ftp://localhost:1".parse::<ServerUrl>().is_err());
    }

    #[test]
    fn only_addresses_and_localhost_can_be_bound() {
        let bind = |text: &str| text.parse::<HttpUrl>().ok().and_then(|url| url.bind_address());
        assert_eq!(bind("http://localhost:7"), Some(([127, 0, 0, 1], 7).into()));
        assert_eq!(bind("http://[::]:7"), Some((Ipv6Addr::UNSPECIFIED, 7).into()));
        assert_eq!(bind("http://node1:7"), None);
    }
}
