//! The sockets and tasks of the transport, on a real or a simulated machine.

use std::io;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use kontiki_platform::{Listener, Platform, Socket};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::codegen::{Service, StdError};

use super::accept::{Connections, listen};
use super::address;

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
}

impl Runtime {
    pub(crate) fn current() -> Self {
        Self { tokio: Handle::current(), platform: Platform::current() }
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let _entered = self.tokio.enter();
        self.platform.spawn(future)
    }

    /// Opens a connection. The time for resolving a name does not count towards `patience`.
    pub(crate) async fn connect(
        &self,
        address: &Uri,
        patience: Duration,
    ) -> Result<Box<dyn Socket>, StdError> {
        if let Some(process) = self.platform.simulated() {
            let port = address.port_u16().unwrap_or_default();
            let host = process.resolve(address::host(address)).await?;
            return Ok(timeout(patience, process.connect(&host, port)).await??);
        }
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(patience));
        connector.enforce_http(false);
        Ok(Box::new(connector.call(address.clone()).await?.into_inner()))
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Runtime {
    fn execute(&self, future: F) {
        self.spawn(future);
    }
}
