//! The sockets and tasks of the transport, on a real or a simulated machine.
//!
//! If a DNS name may stand for any member, each retry begins with the next of its addresses
//! (round-robin DNS), so that one silent member cannot block all attempts.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::{GaiResolver, Name};
use kontiki_platform::{Listener, Platform, Socket};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::codegen::{BoxFuture, Service, StdError};

use super::accept::{Connections, listen};
use super::{Expected, address};

/// Listens on `host:port` of the current platform; see [`listen`].
pub async fn listen_on_platform(address: &str) -> io::Result<Box<dyn Listener>> {
    match Platform::current().simulated() {
        Some(process) => {
            let (host, port) = address.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
            process.listen(&format!("{}:{port}", process.resolve(host).await?))
        }
        None => Ok(Box::new(Connections::from(listen(address).await?))),
    }
}

/// The runtime and the platform on which a transport was started. Any thread may use them.
#[derive(Clone, Debug)]
pub(crate) struct Runtime {
    tokio: Handle,
    platform: Platform,
    /// The last name that was dialled for any member, and the rotation of its addresses.
    last_turn: Arc<Mutex<(Uri, u64)>>,
}

impl Runtime {
    pub(crate) fn current() -> Self {
        Self { tokio: Handle::current(), platform: Platform::current(), last_turn: Arc::default() }
    }

    /// Returns a random turn for a new name, and then the next one for each retry.
    fn next_turn(&self, address: &Uri) -> u64 {
        let mut last = self.last_turn.lock();
        let turn = if last.0 == *address { last.1.wrapping_add(1) } else { self.platform.random() };
        *last = (address.clone(), turn);
        turn
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let _entered = self.tokio.enter();
        self.platform.spawn(future)
    }

    /// Opens a connection. The time for resolving a name does not count towards `max_wait`.
    pub(crate) async fn connect(
        &self,
        address: &Uri,
        expected: Expected,
        max_wait: Duration,
    ) -> Result<Box<dyn Socket>, StdError> {
        if let Some(process) = self.platform.simulated() {
            let port = address.port_u16().unwrap_or_default();
            let host = process.resolve(address::host(address)).await?;
            return Ok(timeout(max_wait, process.connect(&host, port)).await??);
        }
        let mut connector = HttpConnector::new_with_resolver(Resolver {
            turn: if matches!(expected, Expected::Node(_)) { 0 } else { self.next_turn(address) },
        });
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(max_wait));
        connector.enforce_http(false);
        Ok(Box::new(connector.call(address.clone()).await?.into_inner()))
    }
}

/// Round-robin DNS: rotates the addresses of a name. A name that stands for any member may have one
/// address for each, and the first member may accept connections without answering.
#[derive(Clone)]
struct Resolver {
    turn: u64,
}

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let turn = self.turn;
        let found = GaiResolver::new().call(name);
        Box::pin(async move { Ok(rotated(found.await?.collect(), turn).into_iter()) })
    }
}

/// Keeps the preferred family of addresses in front.
fn rotated(mut addresses: Vec<SocketAddr>, turn: u64) -> Vec<SocketAddr> {
    let mut families = addresses.chunk_by_mut(|first, second| first.is_ipv4() == second.is_ipv4());
    if let Some(preferred) = families.next() {
        preferred.rotate_left((turn % preferred.len() as u64) as usize);
    }
    addresses
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Runtime {
    fn execute(&self, future: F) {
        self.spawn(future);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_retry_of_a_name_has_the_next_turn() {
        let (runtime, name) = (Runtime::current(), Uri::from_static("http://nodes.test:1"));
        let first = runtime.next_turn(&name);
        assert_eq!(runtime.next_turn(&name), first.wrapping_add(1));
    }

    #[test]
    fn each_address_of_the_preferred_family_comes_first_in_turn() {
        let all = ["10.0.0.1:1", "10.0.0.2:2", "[::1]:3"].map(|text| text.parse().expect("valid"));
        let ports = |turn| Vec::from_iter(rotated(all.to_vec(), turn).iter().map(SocketAddr::port));
        assert_eq!([0, 1, 2].map(ports), [[1, 2, 3], [2, 1, 3], [1, 2, 3]]);
    }
}
