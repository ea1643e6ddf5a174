//! A URL in the list of a client. Each address of its host is an endpoint, as with a headless service.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex as SyncMutex, MutexGuard};
use tokio::net::lookup_host;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::dial::Dialer;
use crate::endpoint::Endpoint;
use crate::url::ClientUrl;

/// The least time between two look-ups.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(1);
const ENDPOINTS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Name {
    pub(crate) url: ClientUrl,
    dialer: Arc<Dialer>,
    /// Not empty. A single endpoint has no addresses of its own, and resolves the name itself.
    endpoints: SyncMutex<Vec<Arc<Endpoint>>>,
    looked_up_at: Mutex<Option<Instant>>,
}

impl Name {
    pub(crate) fn new(url: ClientUrl, dialer: Arc<Dialer>) -> Self {
        let only = Arc::new(Endpoint::new(url.clone(), Vec::new(), Arc::clone(&dialer)));
        Self { url, dialer, endpoints: vec![only].into(), looked_up_at: Mutex::default() }
    }

    pub(crate) fn endpoints(&self) -> MutexGuard<'_, Vec<Arc<Endpoint>>> {
        self.endpoints.lock()
    }

    /// Returns whether the host is a name, and not an address or a socket.
    pub(crate) fn needs_look_up(&self) -> bool {
        self.url.url().http().is_some_and(|url| url.host().parse::<std::net::IpAddr>().is_err())
    }

    /// Updates the endpoints. Those that remain keep their connections, and all remain after a failure.
    pub(crate) async fn look_up(self: Arc<Self>) {
        let mut looked_up_at = self.looked_up_at.lock().await;
        let is_due = looked_up_at.is_none_or(|at| at.elapsed() >= LOOK_UP_INTERVAL);
        let Some(url) = self.url.url().http().filter(|_| is_due) else { return };
        if let Ok(found) = lookup_host((url.host(), url.port())).await {
            self.set_addresses(&Vec::from_iter(found));
        }
        *looked_up_at = Some(Instant::now());
    }

    pub(crate) fn set_addresses(&self, addresses: &[SocketAddr]) {
        let machines = machines(addresses);
        let mut endpoints = self.endpoints();
        endpoints.retain(|endpoint| machines.contains(&endpoint.addresses));
        for addresses in machines {
            if endpoints.iter().all(|endpoint| endpoint.addresses != addresses) {
                endpoints.push(Arc::new(Endpoint::new(
                    self.url.clone(),
                    addresses,
                    Arc::clone(&self.dialer),
                )));
            }
        }
    }
}

/// Returns the addresses of each endpoint. A machine may have one in each family, so those form pairs.
fn machines(addresses: &[SocketAddr]) -> Vec<Vec<SocketAddr>> {
    let mut families: [Vec<_>; 2] = Default::default();
    for address in addresses {
        families[usize::from(address.is_ipv4() != addresses[0].is_ipv4())].push(*address);
    }
    for family in &mut families {
        family.sort_unstable();
        family.dedup();
    }
    let count = families[0].len().max(families[1].len()).min(ENDPOINTS_MAX);
    if count < 2 {
        return vec![Vec::new()];
    }
    let pair = |number| families.iter().filter_map(|family| family.get(number).copied()).collect();
    let mut machines: Vec<Vec<_>> = (0..count).map(pair).collect();
    // A name server spreads its clients by the address that it puts first.
    let first = machines.iter().position(|machine| machine.contains(&addresses[0]));
    machines.rotate_left(first.unwrap_or_default());
    machines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    #[test]
    fn each_address_of_a_family_is_an_endpoint_that_keeps_its_place() {
        let dialer = Arc::new(Dialer::new(&Options::default()));
        let name = Name::new("store.test:1".parse().expect("valid"), dialer);
        let ports = |addresses: &[&str]| {
            name.set_addresses(&Vec::from_iter(
                addresses.iter().map(|text| text.parse().expect("valid")),
            ));
            let of = |endpoint: &Arc<Endpoint>| {
                Vec::from_iter(endpoint.addresses.iter().map(SocketAddr::port))
            };
            Vec::from_iter(name.endpoints().iter().map(of))
        };
        assert_eq!(ports(&["[::1]:6", "127.0.0.1:1"]), [[0; 0]]);
        assert_eq!(ports(&["10.0.0.2:2", "10.0.0.1:1", "10.0.0.3:3"]), [[2], [3], [1]]);
        assert_eq!(ports(&["10.0.0.4:4", "10.0.0.1:1", "10.0.0.2:2"]), [[2], [1], [4]]);
        assert_eq!(ports(&["10.0.0.1:1", "10.0.0.2:2", "[::7]:7", "[::6]:6"]), [[1, 6], [2, 7]]);
    }
}
