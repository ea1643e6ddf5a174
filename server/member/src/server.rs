//! A server node: the Raft engine, the store, and the etcd v3 services for clients.
//!
//! ```text
//!   routing   finds the service or the page for a request
//!   api       etcd's services
//!   node      the replica: the engine, the store, and their upkeep
//!   observe   metrics, the audit log, the trace, the service manager
//!   net       ports, connections, and limits for clients
//!   error     the reasons why a node does not run
//! ```
//! A layer uses only those below it, which `tests/architecture` checks. This file starts and stops
//! them.

mod api;
mod error;
mod net;
mod node;
mod observe;
mod routing;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use kontiki::StopReason;
use tokio::sync::watch as channel;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::config::ServeConfig;
use crate::store::StoreError;
use api::Api;
use api::auth::Logins;
use net::connection::Connections;
use net::tls::Security;
use net::{limits, listener};
use node::backend::Backend;
use node::bootstrap::Origin;
use node::corruption::Finding;
use node::replica::Replica;
use node::{corruption, data_dir, readiness, rebuild};
use observe::audit::AuditFile;
use observe::service_manager::ServiceManager;
use observe::trace::TraceFile;
use routing::front::Front;
use routing::stack::{self, SERVICES};

pub use error::ServeError;
pub use node::data_dir::check_initial;
pub use node::data_dir::has_log;

/// Shutdown timeouts: for clients to reconnect elsewhere before the node transfers its leadership,
/// and for calls in flight after the node has stopped.
const CLIENTS_LEAVE_MAX: Duration = Duration::from_millis(250);
const CLIENTS_END_MAX: Duration = Duration::from_secs(1);

/// Runs a node until `stop`, or until it fails.
///
/// A member of a cluster whose store is damaged or outvoted sets it aside and rebuilds it. If it meets the damage
/// while it runs, it first stops and starts again within this call.
///
/// # Errors
/// Fails if the node cannot start or stops by itself; see [`ServeError`].
pub async fn run(config: ServeConfig, stop: impl Future<Output = ()>) -> Result<(), ServeError> {
    run_under(&ServiceManager::default(), config, stop).await
}

/// Like [`run`], for a node that is the whole process: reports to its service manager.
pub async fn run_as_service(
    config: ServeConfig,
    stop: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    run_under(&ServiceManager::from_environment(), config, stop).await
}

async fn run_under(
    manager: &ServiceManager,
    config: ServeConfig,
    stop: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let mut config = Arc::new(config);
    let mut stop = pin!(async {
        stop.await;
        manager.stopping();
    });
    let mut damage = None;
    loop {
        match run_once(manager, Arc::clone(&config), stop.as_mut(), damage.take()).await? {
            Ended::Requested => return Ok(()),
            Ended::Damaged(error) => damage = Some(error),
            Ended::Disputed => rebuild::await_closed(&config).await,
        }
        Arc::make_mut(&mut config).is_restored = false;
    }
}

/// The reason why a node has stopped without an error.
enum Ended {
    Requested,
    /// The store is damaged. The next start decides whether it can be rebuilt.
    Damaged(StoreError),
    /// The data differs from that of another voter. The next start refuses clients.
    Disputed,
}

/// Starts the node, and runs it until it stops. `damage` has ended its previous run.
async fn run_once(
    manager: &ServiceManager,
    config: Arc<ServeConfig>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
    damage: Option<StoreError>,
) -> Result<Ended, ServeError> {
    data_dir::create(&config)?;
    let security = Security::load(&config)?;
    let listeners = listener::for_clients(&config, security.as_ref()).await?;
    let pages = listener::for_metrics(&config, security.as_ref()).await?;
    // Check the log before opening the store: it identifies the owner of the directory, and its
    // lock excludes other processes.
    data_dir::check_log(&config)?;
    let restore = data_dir::restore(&config)?;
    let logins = Logins::new(&config).map_err(ServeError::AuthToken)?;
    let origin = Origin::find(&config).await?;
    let trace = TraceFile::open(config.trace.as_deref())?;
    let audit_file = config.audit.as_ref().map(AuditFile::open).transpose()?;
    let audit = audit_file.as_ref().map(AuditFile::log);
    let started = Replica::start(config, &origin, trace.as_ref(), damage, SERVICES, stop.as_mut());
    let started = manager.busy("opening the log and the store", started).await?;
    let Some(replica) = started else { return Ok(Ended::Requested) };
    let upkeep = replica.spawn_upkeep(restore);
    let former_cluster = replica.former_cluster.clone();
    let (api, mut api_tasks) = Api::start(replica, logins);
    if let Some(security) = security {
        api.metrics.security.get_or_init(|| security.clone());
        api_tasks.spawn(kontiki_tls::warn_before_expiry("client", move || security.expiries()));
    }

    let (stop_clients, clients_stopped) = channel::channel(());
    let connections_max = limits::connections_max(limits::open_files_max());
    let connections = Connections::new(connections_max, &api.config, stack::hooks(audit.clone()));
    let front = Front::new(api.clone(), audit.clone());
    let page = tower::service_fn({
        let front = front.clone();
        move |request| front.clone().page(request)
    });
    let mut pages = tokio::spawn(connections.clone().serve(pages, page, clients_stopped.clone()));
    let services = stack::for_clients(api.clone(), front, audit).await;
    let mut served = tokio::spawn({
        let (api, manager) = (api.clone(), manager.clone());
        async move {
            manager.busy("checking the store", corruption::await_first(&api, &api.checks)).await;
            log_serving(&api);
            let mut serving = pin!(connections.serve(listeners, services, clients_stopped));
            tokio::select! {
                () = &mut serving => {}
                () = readiness::announce(&manager, &api, &api.checks) => serving.await,
            }
        }
    });

    let Backend { node, reader, .. } = &*api;
    let failed = |error: StoreError| ServeError::Stopped(StopReason::Storage(error.to_string()));
    let stopped = node.stopped();
    tokio::pin!(stopped);
    let outcome = tokio::select! {
        () = stop => Ok(Ended::Requested),
        finding = corruption::supervise(&api, &api.checks) => match finding {
            Finding::Outvoted => Ok(Ended::Damaged(rebuild::outvoted(&api.config))),
            Finding::OutvotedAgain => Err(ServeError::Corrupt),
            Finding::Disputed => Ok(Ended::Disputed),
        },
        error = reader.failed() => Err(failed(error)),
        error = former_cluster.returned(&api) => Err(error),
        reason = &mut stopped => Err(ServeError::Stopped(reason)),
        served = &mut served => Err(match served {
            Ok(()) => ServeError::Serve("the server stopped".to_owned()),
            Err(panic) => ServeError::Serve(panic.to_string()),
        }),
    };
    drop(upkeep);
    reader.stop_defragmenting();
    // Disconnect clients before the node stops accepting requests, so that they have reconnected to
    // other members by then. Calls in flight are still served.
    stop_clients.send_replace(());
    api.hub.end();
    drain(&mut served, CLIENTS_LEAVE_MAX).await;
    let reason = node.shutdown().await;
    // Stopping the node fails the remaining calls. Give clients time to read their responses.
    drain(&mut served, CLIENTS_END_MAX).await;
    served.abort();
    pages.abort();
    // The next run binds the same addresses.
    drain(&mut served, CLIENTS_END_MAX).await;
    drain(&mut pages, CLIENTS_END_MAX).await;
    drop(api_tasks);
    drop((trace, audit_file)); // Completes the files.
    let failure = match reader.failure() {
        Some(error) => Some(rebuild::examine(&api.config, error).await),
        None => None,
    };
    match (failure, outcome, reason) {
        (Some(error), Err(_), _) if error.is_damage() => Ok(Ended::Damaged(error)),
        (Some(error), ..) => Err(failed(error)),
        (None, Ok(ended), StopReason::Shutdown) => Ok(ended),
        (None, Ok(_), reason) => Err(ServeError::Stopped(reason)),
        (None, Err(error), _) => Err(error),
    }
}

/// Waits until all clients have disconnected, for at most `time_max`.
async fn drain<T>(served: &mut JoinHandle<T>, time_max: Duration) {
    if !served.is_finished() {
        // Ignore the outcome: the node is stopping.
        drop(timeout(time_max, served).await);
    }
}

fn log_serving(Backend { config, id, cluster_id, .. }: &Backend) {
    let data_dir = config.data_dir.display().to_string();
    tracing::info!(name = config.name, %id, cluster = format!("{cluster_id:x}"),
        clients = %list(&config.listen_client_urls), peers = %list(&config.listen_peer_urls),
        data_dir, "serving");
}

fn list(urls: &[impl ToString]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
