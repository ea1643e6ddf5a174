//! Reports the state of the node to a service manager such as systemd; see sd_notify(3).

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::sleep;

/// The time that a starting node asks for while it is busy, and the interval at which it asks.
const EXTENSION: Duration = Duration::from_secs(60);
const EXTENSION_INTERVAL: Duration = Duration::from_secs(10);

/// The service manager of this process. Without one, the methods do nothing. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ServiceManager(Option<Arc<Link>>);

struct Link {
    socket: UnixDatagram,
    address: SocketAddr,
    is_stopping: AtomicBool,
}

impl ServiceManager {
    /// Returns the manager that `NOTIFY_SOCKET` names.
    pub(crate) fn from_environment() -> Self {
        let name = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty());
        let link = name.and_then(|name| Link::to(&name).inspect_err(warn).ok());
        Self(link.map(Arc::new))
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.is_some()
    }

    /// Shows a line of text in the status of the service.
    pub(crate) fn status(&self, text: &str) {
        self.send(&format!("STATUS={text}"));
    }

    /// Runs a step of the start, which the manager does not interrupt however long it takes.
    pub(crate) async fn busy<T>(&self, text: &str, step: impl Future<Output = T>) -> T {
        let extend = async {
            loop {
                self.send(&format!("STATUS={text}\nEXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
                sleep(EXTENSION_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            never = extend => never,
            output = step => output,
        }
    }

    pub(crate) fn ready(&self) {
        self.send("READY=1\nSTATUS=serving clients");
    }

    /// Announces the end of the process. Later reports are dropped.
    pub(crate) fn stopping(&self) {
        self.send("STOPPING=1\nSTATUS=stopping");
        self.0.iter().for_each(|link| link.is_stopping.store(true, Ordering::Relaxed));
    }

    fn send(&self, message: &str) {
        if let Some(link) = &self.0
            && !link.is_stopping.load(Ordering::Relaxed)
            && let Err(error) = link.socket.send_to_addr(message.as_bytes(), &link.address)
        {
            warn(&error);
        }
    }
}

impl Link {
    fn to(name: &OsStr) -> io::Result<Self> {
        let address = match name.as_encoded_bytes() {
            #[cfg(target_os = "linux")]
            [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
            _ => SocketAddr::from_pathname(name)?,
        };
        let socket = UnixDatagram::unbound()?;
        // Messages wait for a busy manager, but not so long that the node loses its leadership.
        socket.set_write_timeout(Some(Duration::from_millis(100)))?;
        Ok(Self { socket, address, is_stopping: AtomicBool::new(false) })
    }
}

fn warn(error: &io::Error) {
    tracing::warn!(%error, "cannot notify the service manager; check NOTIFY_SOCKET");
}
