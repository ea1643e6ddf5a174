//! A server node: the Raft engine, the store, and the etcd v3 services for clients.
//!
//! ```text
//!   HTTP ─▶ front ─▶ services ─▶ Backend ─▶ Node::propose ─▶ log ─▶ Machine
//!             └▶ gateway ─┘           └────▶ Node::read ─▶ StoreReader ─▶ Store
//! ```
//! The lessor tracks the leases in the store, and revokes expired ones through the log.

mod api;
mod error;
mod net;
mod node;
mod observe;
mod routing;

use std::convert::Infallible;
use std::fs::{DirBuilder, File};
use std::future::Future;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use kontiki::kontiki_storage::{self, Wal};
use kontiki::{NodeId, StartError, StopReason};
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch as channel;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::body::Body;
use tower::{Layer, Service};

use crate::config::{ConfigError, ServeConfig};
use crate::proto::etcdserverpb::auth_server::{self, AuthServer};
use crate::proto::etcdserverpb::cluster_server::{self, ClusterServer};
use crate::proto::etcdserverpb::kv_server::{self, KvServer};
use crate::proto::etcdserverpb::lease_server::{self, LeaseServer};
use crate::proto::etcdserverpb::maintenance_server::{self, MaintenanceServer};
use crate::proto::etcdserverpb::watch_server::{self, WatchServer};
use crate::proto::kontiki::admin_server::{self, AdminServer};
use crate::proto::v3electionpb::election_server::{self, ElectionServer};
use crate::proto::v3lockpb::lock_server::{self, LockServer};
use crate::store::{StoreError, StoreReader};
use api::auth::Logins;
use api::watch::Hub;
use net::connection::Connections;
use net::tls::{self, Security};
use net::{limits, listener};
use node::backend::Backend;
use node::bootstrap::{Origin, alone_warning};
use node::corruption::Checks;
use node::lessor::Lessor;
use node::machine::Machine;
use node::rebuild::Storage;
use node::{compactor, corruption, engine, publish, rebuild};
use observe::audit::{AuditFile, AuditLog};
use observe::metrics::Metrics;
use observe::trace::TraceFile;
use routing::call_layer::{CallLayer, CountedBody};
use routing::front::Front;
use routing::rebuild_gate::RebuildGate;
use routing::services::{Named, Services};

pub use error::ServeError;

/// Shutdown timeouts: for clients to reconnect elsewhere before the node transfers its leadership,
/// and for calls in flight after the node has stopped.
const CLIENTS_LEAVE_MAX: Duration = Duration::from_millis(250);
const CLIENTS_END_MAX: Duration = Duration::from_secs(1);

/// The services offered to clients.
const SERVICES: &[&str] = &[
    kv_server::SERVICE_NAME,
    lease_server::SERVICE_NAME,
    cluster_server::SERVICE_NAME,
    maintenance_server::SERVICE_NAME,
    watch_server::SERVICE_NAME,
    lock_server::SERVICE_NAME,
    election_server::SERVICE_NAME,
    auth_server::SERVICE_NAME,
    admin_server::SERVICE_NAME,
    "grpc.health.v1.Health",
];

/// Runs a node until `stop`, or until it fails.
///
/// A member of a cluster whose store is damaged sets it aside and rebuilds it. If it meets the damage
/// while it runs, it first stops and starts again within this call.
///
/// # Errors
/// Fails if the node cannot start or stops by itself; see [`ServeError`].
pub async fn run(config: ServeConfig, stop: impl Future<Output = ()>) -> Result<(), ServeError> {
    let (config, mut stop) = (Arc::new(config), pin!(stop));
    let mut ended = run_once(Arc::clone(&config), stop.as_mut(), None).await?;
    while let Ended::Damaged(damage) = ended {
        ended = run_once(Arc::clone(&config), stop.as_mut(), Some(damage)).await?;
    }
    Ok(())
}

/// The reason why a node has stopped without an error.
enum Ended {
    Requested,
    /// The store is damaged. The next start decides whether it can be rebuilt.
    Damaged(StoreError),
}

/// Starts the node, and runs it until it stops. `damage` has ended its previous run.
async fn run_once(
    config: Arc<ServeConfig>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
    damage: Option<StoreError>,
) -> Result<Ended, ServeError> {
    let data_dir = config.data_dir.display().to_string();
    make_data_dir(&config.data_dir)
        .map_err(|error| ServeError::DataDir { path: data_dir.clone(), error })?;
    let security = Security::load(&config)?;
    let listeners = listener::for_clients(&config, security.as_ref()).await?;
    let pages = listener::for_metrics(&config, security.as_ref()).await?;
    let access = tls::access(&config)?;
    // Check the log before opening the store: it identifies the owner of the directory, and its
    // lock excludes other processes.
    let path = config.data_dir.join("store");
    check_log(&config, &path)?;
    let logins = Arc::new(Logins::new(&config).map_err(ServeError::AuthToken)?);
    let origin = Origin::find(&config).await?;
    let trace = TraceFile::open(config.trace.as_deref())?;
    let audit_file = config.audit.as_ref().map(AuditFile::open).transpose()?;
    let audit = audit_file.as_ref().map(AuditFile::log);
    let mut builder = engine::builder(&config, &origin);
    if let Some(trace) = &trace {
        builder = builder.trace(trace.sink());
    }
    if config.is_restored && damage.is_none() {
        builder = builder.restored();
    }
    let sources = rebuild::sources(&path);
    if !sources.is_empty() {
        builder = builder.join(sources);
    }
    let opened = builder.open().await?;
    let (id, cluster_id) = (origin.id(), opened.cluster_id());
    let (_running, stopped) = tokio::sync::oneshot::channel();
    let storage = tokio::task::spawn_blocking({
        let (config, path) = (Arc::clone(&config), path.clone());
        move || rebuild::open(&config, &path, id, opened, damage, stopped)
    });
    let Storage { opened, store, reader, is_rebuilding } = tokio::select! {
        // This can take long, and can be interrupted like by a crash.
        () = &mut stop => return Ok(Ended::Requested),
        storage = storage => storage.map_err(|panic| ServeError::Serve(panic.to_string()))??,
    };
    check_name(&config, id, &reader)?;
    for repair in &opened.recovered().repairs {
        tracing::warn!("{repair}");
    }
    let (lessor, lease_requests) = Lessor::new(reader.clone(), config.lease_checkpoint_interval);
    let checks = Arc::new(Checks::new(is_rebuilding));
    let machine = Machine { store, lessor: lessor.clone(), checks: Arc::clone(&checks) };
    // The admin service of the peer port would bypass users and roles.
    let node = opened.start_without_admin(machine)?;
    if let Some(warning) = alone_warning(&config, &node.membership().current().membership) {
        tracing::warn!("{warning}");
    }
    let metrics = Arc::new(Metrics::new(SERVICES, config.metrics, &reader));
    let hub = Hub::new(reader.clone());
    let hub_task = tokio::spawn(Arc::clone(&hub).run());
    let backend = Backend {
        id,
        cluster_id,
        node: node.clone(),
        reader: reader.clone(),
        hub: Arc::clone(&hub),
        config: Arc::clone(&config),
        lessor,
        access,
        logins,
        metrics,
        checks,
    };

    let (stop_clients, clients_stopped) = channel::channel(());
    let connections =
        Connections::new(limits::connections_max(open_files_max()), &backend.config, audit.clone());
    let front = Front::new(backend.clone(), audit.clone());
    let page = tower::service_fn({
        let front = front.clone();
        move |request| front.clone().page(request)
    });
    let mut pages = tokio::spawn(connections.clone().serve(pages, page, clients_stopped.clone()));
    let services = services(backend.clone(), front, audit).await;
    let publish_task = tokio::spawn(publish::publish(backend.clone()));
    let lessor_task = tokio::spawn(Lessor::run(backend.clone(), lease_requests));
    let compactor_task = tokio::spawn(compactor::run(backend.clone()));
    let corruption_task = tokio::spawn(corruption::run(backend.clone()));
    let rebuild_task = tokio::spawn(rebuild::complete(backend.clone(), path));
    let mut served = tokio::spawn(async move {
        corruption::check_at_start(&backend).await?;
        tracing::info!(name = config.name, %id, cluster = format!("{cluster_id:x}"),
            clients = %list(&config.listen_client_urls), peers = %list(&config.listen_peer_urls),
            data_dir, "serving");
        connections.serve(listeners, services, clients_stopped).await;
        Ok(())
    });

    let failed = |error: StoreError| ServeError::Stopped(StopReason::Storage(error.to_string()));
    let stopped = node.stopped();
    tokio::pin!(stopped);
    let outcome = tokio::select! {
        () = stop => Ok(()),
        error = reader.failed() => Err(failed(error)),
        reason = &mut stopped => Err(ServeError::Stopped(reason)),
        served = &mut served => Err(match served {
            Ok(Ok(())) => ServeError::Serve("the server stopped".to_owned()),
            Ok(Err(error)) => error,
            Err(panic) => ServeError::Serve(panic.to_string()),
        }),
    };
    publish_task.abort();
    compactor_task.abort();
    corruption_task.abort();
    rebuild_task.abort();
    reader.stop_defragmenting();
    // Disconnect clients before the node stops accepting requests, so that they have reconnected to
    // other members by then. Calls in flight are still served.
    stop_clients.send_replace(());
    hub.end();
    drain(&mut served, CLIENTS_LEAVE_MAX).await;
    let reason = node.shutdown().await;
    // Stopping the node fails the remaining calls. Give clients time to read their responses.
    drain(&mut served, CLIENTS_END_MAX).await;
    served.abort();
    pages.abort();
    // The next run binds the same addresses.
    drain(&mut served, CLIENTS_END_MAX).await;
    drain(&mut pages, CLIENTS_END_MAX).await;
    hub_task.abort();
    lessor_task.abort();
    drop((trace, audit_file)); // Completes the files.
    match (reader.failure(), outcome, reason) {
        (Some(error), Err(_), _) if error.is_damage() => Ok(Ended::Damaged(error)),
        (Some(error), ..) => Err(failed(error)),
        (None, Ok(()), StopReason::Shutdown) => Ok(Ended::Requested),
        (None, Ok(()), reason) => Err(ServeError::Stopped(reason)),
        (None, Err(error), _) => Err(error),
    }
}

/// Creates the data directory with access for this user only. An existing one keeps its mode, as in
/// etcd, because the access of others may be intended.
fn make_data_dir(path: &Path) -> io::Result<()> {
    let path = &std::path::absolute(path)?;
    let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.is_dir()).collect();
    for dir in missing.into_iter().rev() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        // Otherwise a power cut could remove the directory, with the votes in it.
        File::open(dir.parent().unwrap_or(dir))?.sync_all()?;
    }
    let mode = path.metadata()?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        tracing::warn!(path = %path.display(), mode = format!("{mode:o}"), "other users can access \
            the data directory; to prevent that: chmod 700");
    }
    Ok(())
}

/// Waits until all clients have disconnected, for at most `time_max`.
async fn drain<T>(served: &mut JoinHandle<T>, time_max: Duration) {
    if !served.is_finished() {
        // Ignore the outcome: the node is stopping.
        drop(timeout(time_max, served).await);
    }
}

/// Checks that a node without a log is configured to create a cluster or to join one, and that its
/// certificates can be loaded.
///
/// # Errors
/// Fails if the settings are inconsistent, if a certificate or the data directory cannot be read,
/// or if it contains the data of etcd.
pub fn check_initial(config: &ServeConfig) -> Result<(), ServeError> {
    if let Some(tls) = &config.peer_tls {
        tls.check().map_err(|error| ConfigError::Tls(error.to_string()))?;
    }
    if !has_log(config)? {
        if config.data_dir.join("member").is_dir() {
            return Err(ServeError::EtcdData { dir: config.data_dir.display().to_string() });
        }
        config.initial_id()?;
    }
    Ok(())
}

fn has_log(config: &ServeConfig) -> Result<bool, ServeError> {
    Wal::exists(&log_dir(config), &kontiki_storage::Options::default())
        .map_err(|error| StartError::Storage(error.to_string()).into())
}

/// Detects a lost log: the log is always created before the store.
fn check_log(config: &ServeConfig, store: &Path) -> Result<(), ServeError> {
    if !has_log(config)? && rebuild::has_store(store) {
        let (store, log) = (store.display().to_string(), log_dir(config).display().to_string());
        return Err(ServeError::LogLost { store, log });
    }
    Ok(())
}

/// Checks that the data directory belongs to the configured node name. The node takes its id from
/// the log, so a wrong directory would make it act as another member.
fn check_name(config: &ServeConfig, id: NodeId, reader: &StoreReader) -> Result<(), ServeError> {
    let members = reader.members();
    match members.get(&id.get()).filter(|member| member.name != config.name) {
        None => Ok(()),
        Some(other) => Err(ServeError::OtherName {
            dir: config.data_dir.display().to_string(),
            found: other.name.clone(),
            name: config.name.clone(),
        }),
    }
}

fn log_dir(config: &ServeConfig) -> PathBuf {
    config.data_dir.join("raft")
}

/// Returns the limit of open files of this process, or `None` without a limit.
fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Returns the service for all requests of clients.
async fn services(
    backend: Backend,
    front: Front,
    audit: Option<AuditLog>,
) -> impl Service<Request<Body>, Response = Response<CountedBody>, Error = Infallible, Future: Send>
+ Clone
+ Send
+ 'static {
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_service_status("", tonic_health::ServingStatus::Serving).await;
    let message_bytes_max = backend.message_bytes_max();
    let calls = CallLayer { metrics: Arc::clone(&backend.metrics.calls), audit };
    let checks = Arc::clone(&backend.checks);
    let services = [
        Named::new(
            KvServer::new(backend.clone())
                .max_decoding_message_size(message_bytes_max)
                .max_encoding_message_size(usize::MAX),
        ),
        Named::new(LeaseServer::new(backend.clone())),
        Named::new(ClusterServer::new(backend.clone())),
        Named::new(MaintenanceServer::new(backend.clone())),
        Named::new(
            WatchServer::new(backend.clone())
                .max_decoding_message_size(message_bytes_max)
                .max_encoding_message_size(usize::MAX),
        ),
        Named::new(LockServer::new(backend.clone())),
        Named::new(ElectionServer::new(backend.clone())),
        Named::new(AuthServer::new(backend.clone())),
        Named::new(AdminServer::new(backend)),
        Named::new(health_service),
    ];
    let inner = Services::new(services, message_bytes_max);
    front.layer(calls.layer(RebuildGate { inner, checks }))
}

fn list(urls: &[impl ToString]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
