//! Opens the log and the store, and starts the engine on them.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::backend::Backend;
use super::bootstrap::{Origin, alone_warning};
use super::corruption::{self, Checks};
use super::former_cluster::FormerCluster;
use super::lessor::Lessor;
use super::machine::{AppliedTerm, Machine};
use super::readiness::{self, Phase};
use super::rebuild::{self, Storage};
use super::{compactor, data_dir, engine, publish};
use crate::backup::Continuation;
use crate::config::ServeConfig;
use crate::server::ServeError;
use crate::server::observe::metrics::Metrics;
use crate::server::observe::trace::TraceFile;
use crate::store::{StoreError, Transfers};

/// A running engine with its store. Clones share them.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) backend: Backend,
    pub(crate) lessor: Lessor,
    pub(crate) checks: Arc<Checks>,
    pub(crate) former_cluster: FormerCluster,
}

impl Replica {
    /// Starts the node. `damage` has ended its previous run, and `services` are counted in its
    /// metrics. Returns `None` if `stop` ends while the store is being opened.
    pub(crate) async fn start(
        config: Arc<ServeConfig>,
        origin: &Origin,
        trace: Option<&TraceFile>,
        damage: Option<StoreError>,
        services: &[&'static str],
        stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<Self>, ServeError> {
        let path = data_dir::store_dir(&config);
        let mut builder = engine::builder(&config, origin);
        if let Some(trace) = trace {
            builder = builder.trace(trace.sink());
        }
        if config.is_restored {
            builder = builder.rolled_back();
        }
        let sources = rebuild::sources(&config, &path);
        if !sources.is_empty() {
            builder = builder.join(sources);
        }
        let opened = builder.open().await?;
        let (id, cluster_id) = (origin.id(), opened.cluster_id());
        let (_running, stopped) = tokio::sync::oneshot::channel();
        let storage = tokio::task::spawn_blocking({
            let config = Arc::clone(&config);
            move || rebuild::open(&config, &path, id, opened, damage, stopped)
        });
        let Storage { opened, store, reader, condition } = tokio::select! {
            // This can take long, and can be interrupted like by a crash.
            () = stop => return Ok(None),
            storage = storage => storage.map_err(|panic| ServeError::Serve(panic.to_string()))??,
        };
        data_dir::check_name(&config, id, &reader)?;
        for repair in &opened.recovered().repairs {
            tracing::warn!("{repair}");
        }
        let mut former_cluster =
            FormerCluster::new(Arc::clone(&config), opened.recovered(), &reader)?;
        former_cluster.check().await?;
        let lessor = Lessor::new(reader.clone(), config.lease_checkpoint_interval);
        let checks = Arc::new(Checks::new(condition));
        let transfers = Transfers::new(&store, opened.snapshots());
        let snapshots = Arc::new(transfers.clone());
        let log = &opened.recovered().log;
        // The store is ahead of a log that has lost its end, and behind one that is being repaired.
        let term = log.term_at(store.applied().min(log.last_index()));
        let applied_term = AppliedTerm::new(term.unwrap_or_default());
        let machine = Machine {
            store,
            transfers,
            lessor: lessor.clone(),
            checks: checks.clone(),
            applied_term: applied_term.clone(),
        };
        // This starts no admin service on the peer port, which would bypass users and roles.
        let node = opened.start_with_snapshots(machine, snapshots)?;
        if let Err(error) = former_cluster.admit().await {
            node.shutdown().await;
            return Err(error);
        }
        if let Some(warning) = alone_warning(&config, &node.membership().current().membership) {
            tracing::warn!("{warning}");
        }
        let metrics = Arc::new(Metrics::new(services, config.metrics, &reader));
        let phase = watch::Sender::new(Phase::Starting);
        let backend =
            Backend { id, cluster_id, node, reader, config, metrics, applied_term, phase };
        Ok(Some(Self { backend, lessor, checks, former_cluster }))
    }

    /// Starts the tasks that no client waits for. They end when the set is dropped.
    pub(crate) fn spawn_upkeep(&self, restore: Option<Continuation>) -> JoinSet<()> {
        let Self { backend, checks, .. } = self;
        let mut tasks = JoinSet::new();
        tasks.spawn(readiness::follow(backend.clone(), restore));
        tasks.spawn(publish::publish(backend.clone()));
        tasks.spawn(compactor::run(backend.clone()));
        tasks.spawn(corruption::run(backend.clone(), Arc::clone(checks)));
        tasks.spawn(rebuild::complete(backend.clone(), Arc::clone(checks)));
        tasks
    }
}
