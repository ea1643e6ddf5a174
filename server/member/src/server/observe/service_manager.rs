//! Reports the state of the node to a service manager such as systemd; see sd_notify(3).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::sleep;

/// The time that a starting node asks for while it is busy, and the interval at which it asks.
const EXTENSION: Duration = Duration::from_secs(60);
const EXTENSION_INTERVAL: Duration = Duration::from_secs(10);

/// The service manager of this process. Without one, the methods do nothing. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ServiceManager {
    is_listening: Arc<AtomicBool>,
}

impl ServiceManager {
    /// Returns the manager that `NOTIFY_SOCKET` names.
    pub(crate) fn from_environment() -> Self {
        let exists = std::env::var_os("NOTIFY_SOCKET").is_some_and(|name| !name.is_empty());
        Self { is_listening: Arc::new(exists.into()) }
    }

    pub(crate) fn exists(&self) -> bool {
        self.is_listening.load(Ordering::Relaxed)
    }

    /// Shows a line of text in the status of the service.
    pub(crate) fn status(&self, text: &str) {
        self.send(text, None);
    }

    /// Runs a step of the start, which the manager does not interrupt however long it takes.
    pub(crate) async fn busy<T>(&self, text: &str, step: impl Future<Output = T>) -> T {
        let extend = async {
            loop {
                self.send(text, Some(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros())));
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
        self.send("serving clients", Some("READY=1"));
    }

    /// Announces the end of the process. Later reports are dropped.
    pub(crate) fn stopping(&self) {
        self.send("stopping", Some("STOPPING=1"));
        self.is_listening.store(false, Ordering::Relaxed);
    }

    #[cfg(target_os = "linux")]
    fn send(&self, status: &str, assignment: Option<&str>) {
        use libsystemd::daemon::{NotifyState, notify};

        let mut states = vec![NotifyState::Status(status.to_owned())];
        states.extend(assignment.map(|it| NotifyState::Other(it.to_owned())));
        if self.exists()
            && let Err(error) = notify(false, &states)
        {
            tracing::warn!(%error, "cannot notify the service manager; check NOTIFY_SOCKET");
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn send(&self, _status: &str, _assignment: Option<&str>) {}
}
