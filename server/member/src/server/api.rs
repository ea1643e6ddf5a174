//! The services of etcd's API, and `kontiki.Admin`.
//!
//! [`Api`] implements each of them. A method validates its request, identifies the caller, and
//! proposes or reads through the [`Backend`].

pub(super) mod admin;
pub(super) mod admin_wire;
pub(super) mod auth;
pub(super) mod cluster;
pub(super) mod election;
pub(super) mod kv;
pub(super) mod large;
pub(super) mod lease;
pub(super) mod lock;
pub(super) mod maintenance;
pub(super) mod overview;
pub(super) mod questions;
pub(super) mod streams;
pub(super) mod time;
pub(super) mod wait_queue;
pub(super) mod watch;

use std::ops::Deref;
use std::sync::Arc;

use tokio::task::JoinSet;

use super::node::backend::Backend;
use super::node::clock::ClusterClock;
use super::node::corruption::Checks;
use super::node::lessor::Lessor;
use super::node::replica::Replica;
use auth::Logins;
use lease::LeaseQueries;
use overview::Overview;
use watch::Hub;

/// The backend, with the state that the services keep beside it. Clones share them.
#[derive(Clone)]
pub(crate) struct Api {
    backend: Backend,
    pub(crate) checks: Arc<Checks>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) overview: Arc<Overview>,
    clock: Arc<ClusterClock>,
    lessor: Lessor,
    lease_queries: Arc<LeaseQueries>,
    logins: Arc<Logins>,
}

impl Api {
    /// Starts the tasks behind watches, leases, tokens and the overview. They end when the returned
    /// set is dropped.
    pub(crate) fn start(replica: Replica, logins: Logins) -> (Self, JoinSet<()>) {
        let Replica { backend, lessor, checks, .. } = replica;
        let hub = Hub::new(backend.reader.clone());
        let (lease_queries, lease_requests) = LeaseQueries::new();
        let lease_queries = Arc::new(lease_queries);
        let api = Self {
            backend,
            checks,
            hub,
            overview: Arc::default(),
            clock: Arc::default(),
            lessor,
            lease_queries,
            logins: Arc::new(logins),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&api.hub).run());
        tasks.spawn(api.lessor.clone().run(api.backend.clone()));
        tasks.spawn(api.clone().serve_leases(lease_requests));
        tasks.spawn(api.clone().answer_questions());
        tasks.spawn(api.clone().follow_time());
        tasks.spawn(api.clone().keep_overview());
        (api, tasks)
    }
}

impl Deref for Api {
    type Target = Backend;

    fn deref(&self) -> &Backend {
        &self.backend
    }
}
