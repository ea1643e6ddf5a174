//! Answers the requests of a [`Remote`](super::Remote), on a host or on a single node.
//!
//! The replica on this node handles the request, and its reply names the leader. A replica that
//! knows no leader refuses all but stale queries at once, because a request that waited would keep
//! its part of the connection from other groups. The caller then tries another host.
//!
//! A caller that finds no replica asks for the reason. A registered group is reported as removed or
//! lost only if every host says that it has no replica.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use kontiki_core::GroupId;
use kontiki_driver::codec::decode;
use kontiki_driver::protocol::Registered;
use kontiki_driver::sessions::queue::{NoAnswer, Proposal};
use kontiki_grpc::{CallerLimits, GrpcTransport};
use kontiki_platform::Boxed;
use tokio::time::{timeout, timeout_at};

use crate::app::Service;
use crate::app::querying::Queried;
use crate::app::relay::{Attempt, Relay, Sender};
use crate::engine::link::deadline;
use crate::engine::reads::Consistency;
use crate::host::cluster::Cluster;
use crate::host::error::HostError;
use crate::host::groups::locating::locate;
use crate::host::groups::search::{self, Search};
use crate::host::groups::status::could_not_start;
use crate::host::messages::{Absence, Reply, Request, run};
use crate::host::replicas::LocalHost;

/// Serves the callers that are no members. It does not keep the node running.
#[derive(Debug)]
pub(crate) struct CallerService {
    limits: CallerLimits,
    /// The root, and its host if it has one. Set when the node has started, after its peer port has opened.
    node: OnceLock<(Weak<Service>, Option<Weak<LocalHost>>)>,
}

impl CallerService {
    pub(crate) fn new(limits: CallerLimits) -> Arc<Self> {
        Arc::new(Self { limits, node: OnceLock::new() })
    }

    pub(crate) fn serve_on(self: Arc<Self>, transport: &GrpcTransport) {
        let limits = self.limits;
        let answer = move |bytes: Bytes| -> Boxed<'static, Bytes> {
            let request = decode(&bytes).ok();
            let this = Arc::clone(&self);
            let absent = || Reply::Refused("the node is starting or stopping".to_owned());
            Box::pin(async move { this.answer(request).await.unwrap_or_else(absent).encode() })
        };
        transport.serve_callers(limits, Request::count_calls, Arc::new(answer));
    }

    pub(crate) fn on_started(&self, root: &Arc<Service>, host: Option<&Arc<LocalHost>>) {
        self.node.get_or_init(|| (Arc::downgrade(root), host.map(Arc::downgrade)));
    }

    /// `request` is `None` if it cannot be decoded.
    async fn answer(&self, request: Option<Request>) -> Option<Reply> {
        let Some(request) = request else {
            let reason = "the node does not know this request; upgrade its release of Kontiki";
            return Some(Reply::Invalid(reason.to_owned()));
        };
        let (root, host) = self.node.get()?;
        Some(match (request.group(), host) {
            (GroupId::ROOT, _) => answer_with(&*root.upgrade()?, Sender::Outside, request).await,
            (_, Some(host)) => answer_on_host(&*host.upgrade()?, Sender::Outside, request).await,
            (_, None) => Reply::Absence(Some(Absence::NoGroup)),
        })
    }
}

pub(in crate::host) async fn answer_on_host(
    local: &LocalHost,
    sender: Sender,
    request: Request,
) -> Reply {
    if let Request::Absence(group) = request {
        let cluster = &local.cluster;
        let search = timeout_at(cluster.root().link().deadline(), async {
            if matches!(sender, Sender::Outside)
                // The caller waits for one election timeout.
                && let Ok(Some(located)) = timeout(cluster.election_timeout / 2, locate(cluster, group)).await
            {
                return Some(Absence::Elsewhere(located.report.member.host()));
            }
            absence(cluster, group).await
        });
        return Reply::Absence(Box::pin(search).await.ok().flatten());
    }
    match local.started(request.group()).await {
        Ok(_) if local.table.is_remnant(request.group()) => {
            Reply::Refused(HostError::NoGroup(request.group()).to_string())
        }
        Ok(replica) => answer_with(&*replica.service, sender, request).await,
        Err(HostError::Failed { reason, .. }) => request.reply_if_down(could_not_start(&reason)),
        Err(error) => Reply::Refused(error.to_string()),
    }
}

async fn answer_with(replica: &dyn Relay, sender: Sender, request: Request) -> Reply {
    let link = replica.session().link();
    if let Some(down) = link.down() {
        return request.reply_if_down(down.reason);
    }
    let leader = || link.leadership().current().leader;
    let is_leaderless = leader().is_none();
    if is_leaderless {
        link.requests.wake(); // A replica with a caller does not wait for its turn to wake.
    }
    match request {
        Request::Propose { .. } if is_leaderless => {
            Reply::NotProposed(Attempt::Failed(NoAnswer::NoLeader))
        }
        Request::Propose { app, run, time_left_ms, backlog_max, .. } => {
            let Some((entries, linger)) = run.unpack() else {
                return Reply::Invalid("the lengths of its commands are wrong".to_owned());
            };
            let deadline =
                deadline(link.call_timeout.min(Duration::from_millis(time_left_ms.into())));
            let proposal = Proposal { entries, linger, backlog_max, ..Proposal::default() };
            let (attempts, times) = replica.propose(sender, app, proposal, deadline).await;
            Reply::Proposed(run::fitting(attempts), leader(), times)
        }
        Request::Query { call, .. }
            if is_leaderless && !matches!(call.consistency, Consistency::Stale { .. }) =>
        {
            Reply::Queried(Queried::Failed("no leader is known".to_owned()), None)
        }
        Request::Query { app, call, .. } => {
            Reply::Queried(replica.query(sender, app, call).await, leader())
        }
        Request::Absence(_) => Reply::Absence(None),
    }
}

/// Returns the reason why no host has a replica, if waiting does not help.
pub(in crate::host) async fn absence(cluster: &Cluster, group: GroupId) -> Option<Absence> {
    let record = || cluster.registry().look(|it| it.get(cluster.id, group.0));
    let mut known = record().await;
    if known.is_none() {
        known = cluster.newest_record(group).await.ok()?;
    }
    let is_nowhere = match &known {
        None => return Some(Absence::NoGroup),
        Some(Registered::Created(founding)) => search::is_lost(cluster, group, founding).await?,
        // The first removal of a replica is registered, so silent hosts may have others.
        Some(Registered::Removed(_)) => {
            matches!(search::search(cluster, group).await, Search::Nowhere(_))
        }
    };
    // The search has caught up with the root, and with a removal.
    is_nowhere.then_some(match record().await {
        None | Some(Registered::Removed(_)) => Absence::NoGroup,
        Some(Registered::Created(_)) => Absence::Lost,
    })
}
