//! Assembles the service of the client port.
//!
//! ```text
//!   front ─▶ call layer (metrics, audit log) ─▶ gate ─▶ services, by name
//! ```

use std::convert::Infallible;
use std::sync::Arc;

use http::{Request, Response};
use tonic::Code;
use tonic::body::Body;
use tower::{Layer, Service};

use super::call_layer::{CallLayer, CountedBody};
use super::front::Front;
use super::gate::Gate;
use super::gateway::is_client_streaming;
use super::services::{Named, Services};
use crate::proto::etcdserverpb::auth_server::{self, AuthServer};
use crate::proto::etcdserverpb::cluster_server::{self, ClusterServer};
use crate::proto::etcdserverpb::kv_server::{self, KvServer};
use crate::proto::etcdserverpb::lease_server::{self, LeaseServer};
use crate::proto::etcdserverpb::maintenance_server::{self, MaintenanceServer};
use crate::proto::etcdserverpb::watch_server::{self, WatchServer};
use crate::proto::kontiki::admin_server::{self, AdminServer};
use crate::proto::v3electionpb::election_server::{self, ElectionServer};
use crate::proto::v3lockpb::lock_server::{self, LockServer};
use crate::server::api::Api;
use crate::server::net::client::Peer;
use crate::server::net::connection::{AuditRefusal, Hooks};
use crate::server::observe::audit::AuditLog;

/// The services offered to clients.
pub(crate) const SERVICES: &[&str] = &[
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

/// Returns the service for all requests of clients.
pub(crate) async fn for_clients(
    api: Api,
    front: Front,
    audit: Option<AuditLog>,
) -> impl Service<Request<Body>, Response = Response<CountedBody>, Error = Infallible, Future: Send>
+ Clone
+ Send
+ 'static {
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_service_status("", tonic_health::ServingStatus::Serving).await;
    let message_bytes_max = api.message_bytes_max();
    let calls = CallLayer { metrics: Arc::clone(&api.metrics.calls), audit };
    let services = [
        Named::new(
            KvServer::new(api.clone())
                .max_decoding_message_size(message_bytes_max)
                .max_encoding_message_size(usize::MAX),
        ),
        Named::new(LeaseServer::new(api.clone())),
        Named::new(ClusterServer::new(api.clone())),
        Named::new(MaintenanceServer::new(api.clone())),
        Named::new(
            WatchServer::new(api.clone())
                .max_decoding_message_size(message_bytes_max)
                .max_encoding_message_size(usize::MAX),
        ),
        Named::new(LockServer::new(api.clone())),
        Named::new(ElectionServer::new(api.clone())),
        Named::new(AuthServer::new(api.clone())),
        Named::new(AdminServer::new(api.clone())),
        Named::new(health_service),
    ];
    let inner = Services::new(services, message_bytes_max);
    front.layer(calls.layer(Gate { inner, api: Arc::new(api) }))
}

/// Returns the hooks for the connections of clients.
pub(crate) fn hooks(audit: Option<AuditLog>) -> Hooks {
    let refuse = |audit: AuditLog| -> AuditRefusal {
        Arc::new(move |peer: &Peer, error: &str| audit.refuse(peer, Code::Unauthenticated, error))
    };
    Hooks { is_client_streaming, audit_refusal: audit.map(refuse) }
}
