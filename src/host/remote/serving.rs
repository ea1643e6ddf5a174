//! Answers the requests of a [`Remote`](super::Remote), on a host or on a single node.

use std::future::ready;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kontiki_core::GroupId;
use kontiki_driver::codec::{decode, encode};
use kontiki_driver::protocol::Registered;
use kontiki_driver::sessions::client::NoAnswer;
use kontiki_grpc::{CallerLimits, GrpcTransport};
use kontiki_platform::Boxed;
use serde::{Deserialize, Serialize};
use tokio::time::timeout_at;

use super::run::{self, PackedRun};
use crate::app::identity::AppId;
use crate::app::querying::{Queried, QueryCall};
use crate::app::relay::{Attempt, Relay, Relayed, Sender};
use crate::engine::batching::WAIT_MAX;
use crate::engine::reads::Consistency;
use crate::host::HostError;
use crate::host::question::Reply;
use crate::host::search::{self, Search};
use crate::host::shared::Shared;
use crate::host::status::could_not_start;

/// All that a process which is no member can ask. It travels in bincode, so append variants, and never
/// change one.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::host) enum Request {
    Propose { group: GroupId, app: AppId, entry: Bytes },
    Query { group: GroupId, app: AppId, call: QueryCall },
    Absence(GroupId),
    ProposeRun { group: GroupId, app: AppId, run: PackedRun },
}

/// The reason why no host has a replica of a group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(in crate::host) enum Absence {
    NoGroup,
    Lost,
}

/// Serves the callers that are no members. It does not keep the node running.
#[derive(Debug)]
pub(crate) struct CallerService {
    limits: CallerLimits,
    /// Set when the node has started, which is after its peer port has opened.
    node: OnceLock<Served>,
}

#[derive(Debug)]
struct Served {
    root: Weak<dyn Relay>,
    host: Option<Weak<Shared>>,
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        encode(self).expect("a request is plain data")
    }

    /// Returns the number of calls that an encoded request counts as, in the limits of callers.
    fn count_calls(request: &[u8]) -> usize {
        match decode(request) {
            Ok(Self::ProposeRun { run, .. }) => run.len().max(1),
            _ => 1,
        }
    }

    fn group(&self) -> GroupId {
        let (Self::Propose { group, .. }
        | Self::Query { group, .. }
        | Self::Absence(group)
        | Self::ProposeRun { group, .. }) = self;
        *group
    }

    fn reply_if_down(&self, reason: String) -> Reply {
        match self {
            Self::Propose { .. } | Self::ProposeRun { .. } => {
                Reply::Proposed(Attempt::Down(reason), None)
            }
            _ => Reply::Queried(Queried::Failed(format!("the replica is down: {reason}")), None),
        }
    }
}

impl CallerService {
    pub(crate) fn new(limits: CallerLimits) -> Arc<Self> {
        Arc::new(Self { limits, node: OnceLock::new() })
    }

    pub(crate) fn serve_on(self: Arc<Self>, transport: &GrpcTransport) {
        let limits = self.limits;
        let answer = Arc::new(move |request: Bytes| self.on_request(&request));
        transport.serve_callers(limits, Request::count_calls, answer);
    }

    pub(crate) fn on_started(&self, root: Weak<dyn Relay>, host: Option<Weak<Shared>>) {
        self.node.get_or_init(|| Served { root, host });
    }

    fn on_request(self: &Arc<Self>, request: &[u8]) -> Boxed<'static, Bytes> {
        let Ok(request) = decode::<Request>(request) else {
            let reason = "the node does not know this request; upgrade its release of Kontiki";
            return Box::pin(ready(Reply::Invalid(reason.to_owned()).encode()));
        };
        let this = Arc::clone(self);
        Box::pin(async move {
            let absent = || Reply::Refused("the node is starting or stopping".to_owned());
            this.answer(request).await.unwrap_or_else(absent).encode()
        })
    }

    async fn answer(&self, request: Request) -> Option<Reply> {
        let Served { root, host } = self.node.get()?;
        Some(match (request.group(), host) {
            (GroupId::ROOT, _) => answer_with(&*root.upgrade()?, Sender::Outside, request).await,
            (_, Some(host)) => answer_on_host(&host.upgrade()?, Sender::Outside, request).await,
            (_, None) => Reply::Absence(Some(Absence::NoGroup)),
        })
    }
}

pub(in crate::host) async fn answer_on_host(
    shared: &Arc<Shared>,
    sender: Sender,
    request: Request,
) -> Reply {
    if let Request::Absence(group) = request {
        let search = timeout_at(shared.root().link().deadline(), absence(shared, group));
        return Reply::Absence(Box::pin(search).await.ok().flatten());
    }
    match shared.started(request.group()).await {
        Ok(replica) => answer_with(replica.service.relay(), sender, request).await,
        Err(HostError::Failed { reason, .. }) => request.reply_if_down(could_not_start(&reason)),
        Err(error) => Reply::Refused(error.to_string()),
    }
}

async fn answer_with(replica: &dyn Relay, sender: Sender, request: Request) -> Reply {
    let link = replica.session().link();
    if let Some(down) = link.down() {
        return request.reply_if_down(down.reason);
    }
    // Waiting here for a leader would keep one of the caller's places from other groups.
    let leader = || link.leadership().current().leader;
    let is_leaderless = leader().is_none();
    if is_leaderless {
        link.requests.ring(); // A replica with a caller does not wait for its turn to wake.
    }
    match request {
        Request::Propose { .. } | Request::ProposeRun { .. } if is_leaderless => {
            Reply::Proposed(Attempt::Failed(NoAnswer::NoLeader), None)
        }
        Request::Propose { app, entry, .. } => {
            let relayed = Relayed { sender, app, entries: vec![entry], patience: WAIT_MAX };
            let attempt = replica.propose(relayed).await.pop().expect("the entry has a result");
            Reply::Proposed(attempt, leader())
        }
        Request::ProposeRun { app, run, .. } => match run.unpack() {
            Some((entries, patience)) => {
                let attempts = replica.propose(Relayed { sender, app, entries, patience }).await;
                Reply::ProposedRun(run::fitting(attempts), leader())
            }
            None => Reply::Invalid("the lengths of its commands are wrong".to_owned()),
        },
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
pub(super) async fn absence(shared: &Arc<Shared>, group: GroupId) -> Option<Absence> {
    let record = || shared.registry().look(|it| it.get(shared.cluster, group.0));
    let mut known = record().await;
    if known.is_none() {
        known = shared.newest_record(group).await.ok()?;
    }
    let is_nowhere = match &known {
        None => return Some(Absence::NoGroup),
        Some(Registered::Created(founding)) => search::is_lost(shared, group, founding).await?,
        // The first removal of a replica is registered, so silent hosts may have others.
        Some(Registered::Removed(_)) => {
            matches!(search::search(shared, group).await, Search::Nowhere(_))
        }
    };
    // The search has caught up with the root, and with a removal.
    is_nowhere.then_some(match record().await {
        None | Some(Registered::Removed(_)) => Absence::NoGroup,
        Some(Registered::Created(_)) => Absence::Lost,
    })
}
