//! The reconciliation loop of the rebalancer. It runs on the leader of the root (the group of all
//! hosts), in rounds:
//!
//! 1. All reachable hosts report their replicas (the `Survey` RPC).
//! 2. A linearizable read shows that this host has led throughout, and yields the operator's
//!    directives, such as drain and pin.
//! 3. The planner returns the *steps*, which are membership changes. The leader of each group
//!    proposes its own.
//!
//! A step is a compare-and-swap on the configuration that the planner has seen, so a late step
//! changes nothing. Each group completes its move by itself, and a new leader of the root finds the
//! move in its first round.
//!
//! A round updates the status, but sends no step, while placement is paused, or unless more than
//! half of the hosts are up: a partition may then have distorted its view.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kontiki_core::{ChangeSet, GroupId, NodeId};
use kontiki_driver::host::planner::{
    GroupView, HostState, Observer, PlacementStatus, PlannedChange, Survey, View, plan,
};
use kontiki_driver::protocol::{Directive, Registered, Registry, encode_value};
use kontiki_driver::threshold::Threshold;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::settings::Placement;
use crate::handle::leading::while_leader;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::groups::search;
use crate::host::messages::{Freshness, Reply, Rpc};
use crate::status::Members;

/// Rounds are an election timeout apart, and one more for this many groups, so that their share of the
/// CPU time does not grow. After a step, they are this many times as frequent.
const GROUPS_PER_TIMEOUT: usize = 3000;
const BUSY_FACTOR: u32 = 16;

/// The most missing groups that are searched in a round, and the pause before one is searched again,
/// in election timeouts.
const SEARCHES_MAX: Threshold = Threshold { usual: 16, shrunk: 1 };
const SEARCH_TIMEOUTS: u32 = 3;

pub(in crate::host) struct Controller {
    pub(in crate::host) settings: Placement,
    /// The status of the last round, while this host leads.
    status: Mutex<Option<Arc<PlacementStatus>>>,
    /// The callers that wait for the next round.
    waiters: Mutex<Vec<oneshot::Sender<Arc<PlacementStatus>>>>,
    is_wanted: Notify,
}

impl Controller {
    pub(in crate::host) fn new(settings: Placement) -> Arc<Self> {
        Arc::new(Self {
            settings,
            status: Mutex::default(),
            waiters: Mutex::default(),
            is_wanted: Notify::new(),
        })
    }

    /// Registers the zone of this host, and runs the rounds whenever it leads the root.
    pub(in crate::host) async fn run(self: Arc<Self>, cluster: Arc<Cluster>) {
        let registering = async {
            while register(&cluster, &self.settings.zone).await.is_err() {
                sleep(10 * cluster.election_timeout).await;
            }
            std::future::pending().await
        };
        let root = cluster.root().link().clone();
        tokio::select! {
            biased;
            _ = while_leader(root, |_| Rounds::new(&cluster, &self).run()) => {}
            () = registering => {}
        }
    }

    pub(in crate::host) fn last_status(&self) -> Option<Arc<PlacementStatus>> {
        self.status.lock().clone()
    }

    async fn next_status(&self) -> Option<Arc<PlacementStatus>> {
        let (waiter, status) = oneshot::channel();
        self.waiters.lock().push(waiter);
        self.is_wanted.notify_one();
        status.await.ok()
    }
}

/// Registers the zone of this host in the root. A host that has lost its disk first inherits the
/// drain of its former id. That is in time, because no replica moves to a host without a zone.
async fn register(cluster: &Cluster, zone: &str) -> Result<(), HostError> {
    cluster.catch_up().await?;
    let host = cluster.this_host.get();
    let inherits_drain = |registry: &Registry| {
        registry.directives(cluster.id).is_some_and(|it| {
            let last_id = it.zones.keys().rfind(|id| cluster.present_id(**id) == host);
            last_id.is_some_and(|id| *id != host && it.draining.contains(id))
        })
    };
    if cluster.registry().look(inherits_drain).await {
        cluster.record(Directive::Drain(host)).await?;
    }
    cluster.record(Directive::Zone { host, zone: zone.to_owned() }).await
}

pub(in crate::host) async fn answer(
    cluster: &Cluster,
    controller: &Controller,
    freshness: Freshness,
) -> Reply {
    let mut leadership = cluster.root().link().leadership();
    let status = match freshness {
        Freshness::Last => controller.last_status(),
        Freshness::Next => tokio::select! {
            biased;
            _ = leadership.wait_for(|now| !now.is_leader()) => None,
            status = controller.next_status() => status,
        },
    };
    let encode = |it: Arc<PlacementStatus>| encode_value(&*it).expect("a status is plain data");
    status.map(encode).map_or(Reply::Busy, |it| Reply::Placement(Some(it.into())))
}

/// The state of the loop during one term as the root's leader.
struct Rounds<'a> {
    cluster: &'a Cluster,
    controller: &'a Controller,
    observer: Arc<Mutex<Observer>>,
    /// The longest pause between two rounds.
    period: Duration,
    /// The groups that no host has reported, with the time of their next search. `None` if they are lost.
    missing: BTreeMap<GroupId, Option<Instant>>,
}

impl<'a> Rounds<'a> {
    fn new(cluster: &'a Cluster, controller: &'a Controller) -> Self {
        let observer = Observer::new(controller.settings.gone_after, cluster.election_timeout);
        Self {
            cluster,
            controller,
            observer: Arc::new(Mutex::new(observer)),
            period: cluster.election_timeout,
            missing: BTreeMap::new(),
        }
    }

    async fn run(mut self) {
        let mut pause = Duration::ZERO;
        loop {
            let has_stepped = self.round().await.unwrap_or(false);
            let least = self.period / BUSY_FACTOR;
            pause = if has_stepped { least } else { (pause * 3 / 2).clamp(least, self.period) };
            sleep(least).await;
            // Start the next round after the pause, or as soon as a caller waits for it.
            let _ = timeout(pause - least, self.controller.is_wanted.notified()).await;
        }
    }

    /// Returns whether a group has taken a step.
    async fn round(&mut self) -> Option<bool> {
        let waiters = mem::take(&mut *self.controller.waiters.lock());
        let (view, steps, mut status) = self.decide(self.survey_hosts().await).await?;
        self.period =
            self.cluster.election_timeout * (1 + view.groups.len() / GROUPS_PER_TIMEOUT) as u32;
        view.add_lost(&mut status, self.find_lost(&view).await);

        let status = Arc::new(status);
        let earlier = self.controller.status.lock().replace(Arc::clone(&status));
        log_gone_hosts(earlier.as_deref(), &status);
        waiters.into_iter().for_each(|waiter| drop(waiter.send(Arc::clone(&status))));
        if status.is_paused || !view.has_majority {
            return None;
        }
        Some(join_all(steps.into_iter().map(|step| self.take(&view, step))).await.contains(&true))
    }

    async fn survey_hosts(&self) -> BTreeMap<NodeId, Survey> {
        let ask = |host| async move {
            match timeout(2 * self.period, self.cluster.ask(host, Rpc::Survey)).await {
                Ok(Ok(Reply::Survey(survey))) => Some((host, survey)),
                _ => None,
            }
        };
        join_all(self.cluster.reachable_hosts().into_iter().map(ask))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn decide(
        &self,
        surveys: BTreeMap<NodeId, Survey>,
    ) -> Option<(View, Vec<PlannedChange>, PlacementStatus)> {
        let cluster = self.cluster;
        let link = cluster.root().link();
        let now = link.clock.now();
        let Members { index, membership } = link.newest_members().await.ok()?;
        let root = GroupView {
            id: GroupId::ROOT,
            is_movable: false,
            leader: Some(cluster.this_host),
            index,
            membership,
            failing: Vec::new(),
            down: Vec::new(),
            stuck: None,
            broken: None,
        };
        let read = |it: &Registry| {
            let registered: Vec<_> = it.created_after(cluster.id, 0).map(GroupId).collect();
            (it.directives(cluster.id).cloned().unwrap_or_default(), registered)
        };
        let (directives, registered) = cluster.registry().look(read).await;
        let observer = Arc::clone(&self.observer);
        let rules = self.controller.settings.rules;
        let planning = link.blocking.run(move || {
            let view = observer.lock().view(now, surveys, root, &directives, &registered);
            let steps = plan(&view, rules);
            let status = view.status(&steps, directives.is_paused);
            (view, steps, status)
        });
        planning.await.ok()
    }

    /// Sends a step to the leader of its group, and returns whether it succeeded in time. The next
    /// round plans a failed step again.
    async fn take(&self, view: &View, step: PlannedChange) -> bool {
        let begun = view.move_in(&step);
        let PlannedChange { group, changes } = step;
        let Some(leader) = group.leader else { return false };
        let set = ChangeSet { changes, expected: Some(group.index), force: false };
        let reply =
            timeout(2 * self.period, self.cluster.ask(leader, Rpc::Step(group.id, set))).await;
        let Ok(Ok(Reply::Done)) = reply else {
            tracing::debug!(group = %group.id, ?reply, "a step of placement failed");
            return false;
        };
        if let Some(new) = group.stuck {
            tracing::warn!(group = %group.id, to = %new.display(), "cancelled a stuck move");
        } else if let Some(it) = begun {
            tracing::info!(group = %it.group, from = it.from.map(shown), to = shown(it.to), reason = %it.reason,
                "moving a replica");
        }
        true
    }

    /// Returns the missing groups that a search has confirmed as lost. A missing group may also be
    /// new, be on a silent host, or have only replicas that cannot start.
    async fn find_lost(&mut self, view: &View) -> Vec<GroupId> {
        let now = Instant::now();
        let later = Some(now + self.cluster.election_timeout * SEARCH_TIMEOUTS);
        let known = |group: &GroupId| (*group, self.missing.get(group).copied().unwrap_or(later));
        self.missing = view.missing.iter().map(known).collect();
        if view.hosts.iter().all(|it| it.state != HostState::Silent) {
            let cluster = self.cluster;
            let mut due: Vec<_> =
                self.missing.iter_mut().filter(|it| it.1.is_some_and(|at| at <= now)).collect();
            due.sort_by_key(|it| *it.1);
            due.truncate(SEARCHES_MAX.get());
            let mut searches = Vec::new();
            for (group, next) in due {
                searches.push(async move {
                    *next = if is_lost(cluster, *group).await { None } else { later }
                });
            }
            join_all(searches).await;
        }
        self.missing.iter().filter(|(_, next)| next.is_none()).map(|(group, _)| *group).collect()
    }
}

impl Drop for Rounds<'_> {
    fn drop(&mut self) {
        *self.controller.status.lock() = None;
    }
}

/// Returns whether a group is lost. Hosts that do not reply are gone by now, so an undecided search
/// counts as a loss.
async fn is_lost(cluster: &Cluster, group: GroupId) -> bool {
    match cluster.registry().look(|it| it.get(cluster.id, group.0)).await {
        Some(Registered::Created(it)) => search::is_lost(cluster, group, &it).await != Some(false),
        _ => false,
    }
}

fn shown(host: u64) -> String {
    NodeId::new(host).map(|host| host.display().to_string()).unwrap_or_default()
}

fn log_gone_hosts(earlier: Option<&PlacementStatus>, now: &PlacementStatus) {
    for host in now.hosts.iter().filter(|it| it.state == HostState::Gone) {
        let mut before = earlier.iter().flat_map(|it| &it.hosts);
        if !before.any(|it| it.id == host.id && it.state == host.state) {
            tracing::warn!(host = shown(host.id), replicas = host.replicas, "a host is gone");
        }
    }
}
