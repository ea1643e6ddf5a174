//! A server node: the Raft engine, the store, and the etcd v3 services for clients.
//!
//! ```text
//!   HTTP ─▶ front ─▶ services ─▶ Backend ─▶ Node::propose ─▶ log ─▶ Machine
//!             └▶ gateway ─┘           └────▶ Node::read ─▶ StoreReader ─▶ Store
//! ```
//! The lessor tracks the leases in the store, and revokes expired ones through the log.

mod access;
mod admin;
mod audit;
mod auth;
mod authority;
mod backend;
mod backup_stream;
mod budget;
mod call_layer;
mod cluster;
mod compactor;
mod connection;
mod cork;
mod corruption;
mod disk_stream;
mod election;
mod engine;
mod framing;
mod front;
mod gateway;
mod health;
mod identity;
mod kv;
mod lease;
mod lessor;
mod limits;
mod listener;
mod lock;
mod machine;
mod maintenance;
mod members;
mod metrics;
mod origin;
mod page;
mod publish;
mod range_stream;
mod refusal;
mod request_body;
mod security;
mod services;
mod trace;
mod tracking;
mod wait_queue;
mod watch;
mod wire;

use std::convert::Infallible;
use std::fs::DirBuilder;
use std::future::Future;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use kontiki::kontiki_storage::{self, Wal};
use kontiki::{NodeId, StartError, StopReason};
use kontiki_tls::TlsError;
use rustix::process::{Resource, getrlimit};
use tokio::sync::watch as channel;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::body::Body;
use tower::{Layer, Service};

use crate::config::{ConfigError, ServeConfig, ServerUrl};
use crate::proto::etcdserverpb::auth_server::{self, AuthServer};
use crate::proto::etcdserverpb::cluster_server::{self, ClusterServer};
use crate::proto::etcdserverpb::kv_server::{self, KvServer};
use crate::proto::etcdserverpb::lease_server::{self, LeaseServer};
use crate::proto::etcdserverpb::maintenance_server::{self, MaintenanceServer};
use crate::proto::etcdserverpb::watch_server::{self, WatchServer};
use crate::proto::kontiki::admin_server::{self, AdminServer};
use crate::proto::v3electionpb::election_server::{self, ElectionServer};
use crate::proto::v3lockpb::lock_server::{self, LockServer};
use crate::store::{self, Store, StoreError, StoreReader};
use audit::{AuditFile, AuditLog};
use auth::Logins;
use backend::Backend;
use call_layer::{CallLayer, CountedBody};
use connection::Connections;
use corruption::Checks;
use front::Front;
use lessor::Lessor;
use machine::Machine;
use metrics::Metrics;
use origin::{Origin, alone_warning};
use security::Security;
use services::{Named, Services};
use trace::TraceFile;
use watch::Hub;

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

/// The node cannot start, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The data directory cannot be created.
    #[error("cannot create the data directory {path}: {error}; choose another with --data-dir")]
    DataDir {
        /// The directory.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// The data directory belongs to an etcd server, whose files cannot be read.
    #[error(
        "{dir} contains the data of etcd, which Kontiki cannot open; choose another --data-dir, \
         and copy the data with kontiki import"
    )]
    EtcdData {
        /// The directory.
        dir: String,
    },
    /// A client or metrics address cannot be bound.
    #[error(
        "cannot listen on {url} for {purpose}: {error}; stop the process that uses the port, or \
         choose another address with --{setting}"
    )]
    Listen {
        /// The purpose of the address: `clients` or `metrics`.
        purpose: &'static str,
        /// The setting that contains the address.
        setting: &'static str,
        /// The address.
        url: ServerUrl,
        /// The cause.
        error: io::Error,
    },
    /// A certificate for clients cannot be used.
    #[error("{0}; correct the TLS settings for clients, such as --cert-file")]
    Certificate(TlsError),
    /// The certificate of `--auto-tls` cannot be generated.
    #[error("cannot generate a certificate: {0}; set --cert-file and --key-file instead")]
    GenerateCertificate(io::Error),
    /// The log is missing. The node must not vote again, because its previous votes are unknown.
    #[error(
        "the store {store} exists, but its log {log} is missing; this node must not rejoin the \
         cluster without its earlier votes: restore the log, or replace the node by a new member \
         with an empty directory (kontiki member replace)"
    )]
    LogLost {
        /// The directory of the store.
        store: String,
        /// The expected directory of the log.
        log: String,
    },
    /// The settings do not identify this node.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cluster to join does not answer, or does not know this node.
    #[error("{0}")]
    Join(String),
    /// The data directory belongs to another node.
    #[error(
        "{dir} belongs to node {found}, but this node is named {name}: choose another \
         --data-dir, or start with --name={found}"
    )]
    OtherName {
        /// The directory.
        dir: String,
        /// The name of the node that owns the directory.
        found: String,
        /// The name of this node.
        name: String,
    },
    /// The store cannot be opened.
    #[error(
        "cannot open the store in {path}: {error}; if it is corrupt, replace this node by a \
         new member (kontiki member replace), or, if the log is complete, move the store away to \
         rebuild it from the log"
    )]
    Store {
        /// The directory of the store.
        path: String,
        /// The cause.
        error: StoreError,
    },
    /// The data of this node differs from that of a majority.
    #[error(
        "the data of this node is corrupt: it differs from that of the other members; replace this \
         node by a new member (kontiki member replace)"
    )]
    Corrupt,
    /// The members have different data, and no majority has the same.
    #[error(
        "the data of the members differs, and no majority has the same; find out which member is \
         correct, and restore the others from it, or start without --initial-corrupt-check"
    )]
    Diverged,
    /// The keys for tokens cannot be read.
    #[error("{0}; correct --auth-token")]
    AuthToken(String),
    /// The trace file cannot be written.
    #[error("cannot write the trace {path}: {error}; choose another file with --trace")]
    Trace {
        /// The file.
        path: String,
        /// The cause.
        error: io::Error,
    },
    /// The audit log cannot be written.
    #[error("cannot write the audit log {output}: {error}; choose another file with --audit-log")]
    AuditLog {
        /// The file.
        output: String,
        /// The cause.
        error: io::Error,
    },
    /// The engine failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The engine stopped because of an error.
    #[error("the node stopped: {0}")]
    Stopped(StopReason),
    /// The client listeners failed.
    #[error("the client server failed: {0}")]
    Serve(String),
}

/// Runs a node until `stop`, or until it fails.
///
/// # Errors
/// Fails if the node cannot start or stops by itself; see [`ServeError`].
pub async fn run(config: ServeConfig, stop: impl Future<Output = ()>) -> Result<(), ServeError> {
    let data_dir = config.data_dir.display().to_string();
    make_data_dir(&config.data_dir)
        .map_err(|error| ServeError::DataDir { path: data_dir.clone(), error })?;
    let security = Security::load(&config)?;
    let listeners = listener::for_clients(&config, security.as_ref()).await?;
    let pages = listener::for_metrics(&config, security.as_ref()).await?;
    let access = security::access(&config)?;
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
    let opened = builder.open().await?;
    let (store, reader) = Store::open(&path, &store::Options::default())
        .map_err(|error| ServeError::Store { path: path.display().to_string(), error })?;
    let (id, cluster_id) = (origin.id(), opened.cluster_id());
    check_name(&config, id, &reader)?;
    for repair in &opened.recovered().repairs {
        tracing::warn!("{repair}");
    }
    let (lessor, lease_requests) = Lessor::new(reader.clone(), config.lease_checkpoint_interval);
    let checks = Arc::new(Checks::new());
    let machine = Machine { store, lessor: lessor.clone(), checks: Arc::clone(&checks) };
    let (node, meters) = opened.start_metered(machine)?;
    if let Some(warning) = alone_warning(&config, &node.membership().current().membership) {
        tracing::warn!("{warning}");
    }
    let metrics = Arc::new(Metrics::new(SERVICES, config.metrics, meters, &reader));
    let config = Arc::new(config);
    let hub = Hub::new(reader.clone());
    let hub_task = tokio::spawn(Arc::clone(&hub).run());
    let backend = Backend {
        id,
        cluster_id,
        node: node.clone(),
        reader,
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
    tokio::spawn(connections.clone().serve(pages, page, clients_stopped.clone()));
    let services = services(backend.clone(), front, audit).await;
    let publish_task = tokio::spawn(publish::publish(backend.clone()));
    let lessor_task = tokio::spawn(Lessor::run(backend.clone(), lease_requests));
    let compactor_task = tokio::spawn(compactor::run(backend.clone()));
    let corruption_task = tokio::spawn(corruption::run(backend.clone()));
    let mut served = tokio::spawn(async move {
        corruption::check_at_start(&backend).await?;
        tracing::info!(name = config.name, %id, cluster = format!("{cluster_id:x}"),
            clients = %list(&config.listen_client_urls), peers = %list(&config.listen_peer_urls),
            data_dir, "serving");
        connections.serve(listeners, services, clients_stopped).await;
        Ok(())
    });

    let stopped = node.stopped();
    tokio::pin!(stopped);
    let outcome = tokio::select! {
        () = stop => Ok(()),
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
    // Disconnect clients before the node stops accepting requests, so that they have reconnected to
    // other members by then. Calls in flight are still served.
    stop_clients.send_replace(());
    hub.end();
    drain(&mut served, CLIENTS_LEAVE_MAX).await;
    let reason = node.shutdown().await;
    // Stopping the node fails the remaining calls. Give clients time to read their responses.
    drain(&mut served, CLIENTS_END_MAX).await;
    served.abort();
    hub_task.abort();
    lessor_task.abort();
    drop((trace, audit_file)); // Completes the files.
    match (outcome, reason) {
        (Ok(()), StopReason::Shutdown) => Ok(()),
        (Ok(()), reason) => Err(ServeError::Stopped(reason)),
        (failed, _) => failed,
    }
}

/// Creates the data directory with access for this user only. An existing one keeps its mode, as in
/// etcd, because the access of others may be intended.
fn make_data_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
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
    if !has_log(config)? && store.exists() {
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
    front.layer(calls.layer(Services::new(services, message_bytes_max)))
}

fn list(urls: &[impl ToString]) -> String {
    urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
