//! Checks the URLs of a node, and compares them by their meaning.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use super::declare::Given;
use super::{ConfigError, HttpUrl, ServerUrl, UrlList};

/// A URL of a server: an [`HttpUrl`] for members, or a [`ServerUrl`] for clients.
pub(super) trait Url: Clone + PartialEq + Into<ServerUrl> {}

impl<U: Clone + PartialEq + Into<ServerUrl>> Url for U {}

/// The URLs for one kind of traffic: those to listen on, and those announced to others.
pub(super) struct Urls<U> {
    pub(super) listen: Vec<U>,
    pub(super) advertise: Vec<U>,
}

impl<U: Url> Urls<U> {
    pub(super) fn resolve(
        listen: Given<UrlList<U>>,
        advertise: Given<UrlList<U>>,
    ) -> Result<Self, ConfigError> {
        let listen_name = listen.setting;
        let advertise_name = advertise.setting;
        let UrlList(listen) = listen.value();
        check_listen(listen_name, &listen)?;
        let advertise = match advertise.given {
            Some(UrlList(urls)) => urls,
            None => match unspecified(&listen) {
                None => listen.clone(),
                Some(url) => {
                    let setting = advertise_name;
                    return Err(ConfigError::AdvertiseMissing { listen_name, url, setting });
                }
            },
        };
        check_urls(advertise_name, &advertise)?;
        Ok(Self { listen, advertise })
    }

    /// Rejects advertised URLs with a wildcard address, which others cannot connect to. etcd
    /// accepts them for clients, because clients can keep using the endpoint that they were
    /// configured with.
    pub(super) fn check_advertised(&self, setting: &'static str) -> Result<(), ConfigError> {
        match unspecified(&self.advertise) {
            None => Ok(()),
            Some(url) => Err(ConfigError::AdvertiseWildcard { setting, url }),
        }
    }
}

/// Returns the first URL with a wildcard address.
fn unspecified(urls: &[impl Url]) -> Option<ServerUrl> {
    let mut urls = urls.iter().cloned().map(Into::into);
    urls.find(|url: &ServerUrl| url.http().is_some_and(HttpUrl::is_unspecified))
}

/// Returns the URLs to listen on, or none if the setting is missing.
pub(super) fn listen_urls(urls: Given<UrlList<ServerUrl>>) -> Result<Vec<ServerUrl>, ConfigError> {
    let Given { setting, given, .. } = urls;
    // As in etcd, an empty list is the default.
    let Some(UrlList(urls)) = given.filter(|urls| !urls.0.is_empty()) else {
        return Ok(Vec::new());
    };
    check_listen(setting, &urls)?;
    Ok(urls)
}

fn check_listen(setting: &'static str, urls: &[impl Url]) -> Result<(), ConfigError> {
    check_urls(setting, urls)?;
    let mut urls = urls.iter().cloned().map(Into::into);
    let is_name = |url: &ServerUrl| url.http().is_some_and(|url| url.bind_address().is_none());
    match urls.find(is_name) {
        None => Ok(()),
        Some(url) => Err(ConfigError::ListenOnHostName { setting, url }),
    }
}

fn check_urls(setting: &'static str, urls: &[impl Url]) -> Result<(), ConfigError> {
    if urls.is_empty() {
        return Err(ConfigError::Empty { setting });
    }
    for (at, url) in urls.iter().enumerate() {
        if urls[..at].contains(url) {
            return Err(ConfigError::DuplicateUrl { setting, url: url.clone().into() });
        }
    }
    Ok(())
}

pub(super) fn check_ports_differ(
    client: &[ServerUrl],
    peer: &[HttpUrl],
) -> Result<(), ConfigError> {
    for url in client.iter().filter_map(ServerUrl::http) {
        let conflicts = |other: &&HttpUrl| {
            let has_wildcard = url.is_unspecified() || other.is_unspecified();
            url.port() == other.port()
                && url.port() != 0
                && (has_wildcard || url.bind_address() == other.bind_address())
        };
        if let Some(other) = peer.iter().find(conflicts) {
            return Err(ConfigError::PortShared { client: url.clone(), peer: other.clone() });
        }
    }
    Ok(())
}

/// Checks that no port serves both `all` requests and only HTTP requests.
pub(super) fn check_http_urls(http: &[ServerUrl], all: &[ServerUrl]) -> Result<(), ConfigError> {
    let is_shared = |url: &&ServerUrl| {
        url.http().is_none_or(|url| url.port() != 0)
            && all.iter().any(|other| bound_address(other, []) == bound_address(url, []))
    };
    match http.iter().find(is_shared) {
        None => Ok(()),
        Some(url) => Err(ConfigError::SharedHttpUrl { url: url.clone() }),
    }
}

/// Returns the socket address or the path that a listen URL binds. URLs with the same one share a
/// listener.
///
/// As in etcd, `0.0.0.0` covers IPv6 too, unless one of the `others` has that port on an IPv6 address.
pub fn bound_address<'a>(
    url: &ServerUrl,
    others: impl IntoIterator<Item = &'a ServerUrl>,
) -> String {
    let (url, address) = match url {
        ServerUrl::Http(url) => (url, url.bind_address()),
        ServerUrl::Unix(url) => return url.path().display().to_string(),
    };
    let Some(address) = address else { return url.authority() };
    let mut others = others.into_iter().filter_map(|other| other.http()?.bind_address());
    let is_taken =
        others.any(|it| it.port() == url.port() && it.is_ipv6() && !it.ip().is_unspecified());
    match url.is_unspecified() && !is_taken {
        true => SocketAddr::from((Ipv6Addr::UNSPECIFIED, url.port())).to_string(),
        false => address.to_string(),
    }
}

/// Returns whether two lists name the same endpoints, in any order. As in etcd, hosts that are
/// written differently are resolved, so this function may block.
pub fn are_same(these: &[HttpUrl], those: &[HttpUrl]) -> bool {
    let covers = |all: &[HttpUrl], wanted: &[HttpUrl]| {
        wanted.iter().all(|url| all.contains(url) || all.iter().any(|other| is_alias(url, other)))
    };
    these.len() == those.len() && covers(these, those) && covers(those, these)
}

/// Returns whether two URLs differ only in their hosts, which have an address in common.
fn is_alias(this: &HttpUrl, that: &HttpUrl) -> bool {
    let addresses = |url: &HttpUrl| -> Vec<IpAddr> {
        let found = (url.host(), url.port()).to_socket_addrs().into_iter().flatten();
        found.map(|address| address.ip().to_canonical()).collect()
    };
    this.is_https() == that.is_https() && this.port() == that.port() && {
        let known = addresses(this);
        addresses(that).iter().any(|address| known.contains(address))
    }
}
