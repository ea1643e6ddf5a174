//! Replaces port 0 in the settings by free ports, before anything is derived from the URLs.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

use crate::cli::Failure;
use crate::config::{CLIENT_PORT, HttpUrl, MemberList, PEER_PORT, ServerUrl, Settings, UrlList};

/// The chosen ports. Keep this value while the node runs.
#[derive(Default)]
pub(super) struct Reserved {
    /// Bound sockets that do not listen. Linux lets the node's listeners share their ports, and
    /// gives them to no other program that asks for a free one.
    sockets: Vec<TcpSocket>,
}

/// Chooses a port for each listen URL with port 0. An advertised URL with port 0 gets the port of
/// the listen URL with its host, or else of the first one.
pub(super) fn choose(settings: &mut Settings) -> Result<Reserved, Failure> {
    let mut members = settings.initial_cluster.iter().flat_map(|MemberList(members)| members);
    let names: Vec<&String> = members.clone().map(|(name, _)| name).collect();
    if let Some((name, url)) = members.find(|(_, url)| url.port() == 0)
        && names.iter().any(|other| *other != name)
    {
        return Err(Failure::usage(format!(
            "initial-cluster has {url} for {name}, but the other members cannot know which port it \
             gets; set a fixed port"
        )));
    }
    let mut reserved = Reserved::default();
    reserved.fill(tcp(&mut settings.listen_client_http_urls))?;
    reserved.fill(tcp(&mut settings.listen_metrics_urls))?;
    let clients = reserved.fill(tcp(&mut settings.listen_client_urls))?;
    announce(tcp(&mut settings.advertise_client_urls), &clients, CLIENT_PORT);
    let peers = reserved.fill(all(&mut settings.listen_peer_urls))?;
    let members = settings.initial_cluster.iter_mut().flat_map(|MemberList(members)| members);
    let own = all(&mut settings.initial_advertise_peer_urls).chain(members.map(|(_, url)| url));
    announce(own, &peers, PEER_PORT);
    if !cfg!(target_os = "linux") {
        reserved.sockets.clear(); // Other systems do not share ports in this way.
    }
    Ok(reserved)
}

impl Reserved {
    /// Chooses the ports of one setting, and returns its URLs. As in etcd, `http` and `https` with
    /// the same host share a port.
    fn fill<'a>(
        &mut self,
        urls: impl Iterator<Item = &'a mut HttpUrl>,
    ) -> Result<Vec<HttpUrl>, Failure> {
        let mut chosen = BTreeMap::new();
        let mut filled = Vec::new();
        for url in urls {
            if let Some(address) = url.bind_address().filter(|address| address.port() == 0) {
                let port = chosen.get(&address).map_or_else(|| self.reserve(address), |it| Ok(*it));
                let port =
                    port.map_err(|error| Failure::new(format!("cannot listen on {url}: {error}")))?;
                chosen.insert(address, port);
                *url = url.clone().with_port(port);
            }
            filled.push(url.clone());
        }
        Ok(filled)
    }

    fn reserve(&mut self, mut address: SocketAddr) -> io::Result<u16> {
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into()); // The system may lack IPv6.
        }
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let port = socket.local_addr()?.port();
        self.sockets.push(socket);
        Ok(port)
    }
}

fn announce<'a>(urls: impl Iterator<Item = &'a mut HttpUrl>, listen: &[HttpUrl], default: u16) {
    for url in urls.filter(|url| url.port() == 0) {
        let same_host = listen.iter().find(|it| it.host() == url.host());
        let port = same_host.or(listen.first()).map_or(default, HttpUrl::port);
        *url = url.clone().with_port(port);
    }
}

fn all<U>(urls: &mut Option<UrlList<U>>) -> impl Iterator<Item = &mut U> {
    urls.iter_mut().flat_map(|UrlList(urls)| urls)
}

fn tcp(urls: &mut Option<UrlList<ServerUrl>>) -> impl Iterator<Item = &mut HttpUrl> {
    all(urls).filter_map(|url| match url {
        ServerUrl::Http(url) => Some(url),
        ServerUrl::Unix(_) => None,
    })
}
