//! The process in which a [`Remote`](super::Remote) lives, and its way to the replicas. That
//! process is either a host, which uses its own connections and its copy of the root (the group of
//! all hosts), or a caller *outside* the cluster, which has a transport of its own.
//!
//! The *format* of the root says which kinds of entries and requests all hosts can read. A caller
//! outside polls a random node for it until it is the newest one. It assumes format 3 until the
//! first reply, and never lowers the format that it has learnt.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use kontiki_core::{GroupId, Membership, NodeId};
use kontiki_driver::codec::decode;
use kontiki_driver::protocol::FormatNumber;
use kontiki_grpc::internal::calls::{CallError, CallerTransport};
use kontiki_platform::{Boxed, Platform};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::serving;
use super::shares::{Permit, Shares, bytes_of_calls};
use crate::app::Serving;
use crate::engine::link::deadline;
use crate::error::NotExecuted;
use crate::handle::sessions::Route;
use crate::host::cluster::{Cluster, NoReply};
use crate::host::messages::{Absence, Reply, Request, Rpc};
use crate::host::replicas::LocalHost;
use crate::sync::lock;

/// The pause between two looks at the format of the root, while it is unknown.
const FORMAT_PAUSE: Duration = Duration::from_millis(2);

pub(in crate::host) enum Origin {
    Host(Arc<OnHost>),
    Outside(Arc<Outside>),
}

/// The state that all remotes of a host share.
pub(in crate::host) struct OnHost {
    local: Arc<LocalHost>,
    shares: Shares,
}

impl OnHost {
    pub(in crate::host) fn new(local: Arc<LocalHost>) -> Arc<Self> {
        Arc::new(Self { local, shares: Shares::default() })
    }
}

/// The connections and settings of a process that is no member.
pub(in crate::host) struct Outside {
    pub(super) transport: CallerTransport,
    pub(super) platform: Platform,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) call_timeout: Duration,
    pub(super) election_timeout: Duration,
    /// The format of the root, up to format 5. `None` until a node has answered.
    pub(super) format: Mutex<Option<FormatNumber>>,
    pub(super) shares: Shares,
}

impl Origin {
    /// Returns the cluster if this process is one of its hosts.
    pub(super) fn host(&self) -> Option<&Cluster> {
        if let Self::Host(host) = self { Some(&host.local.cluster) } else { None }
    }

    pub(super) fn runtime(&self) -> &tokio::runtime::Handle {
        match self {
            Self::Host(host) => &host.local.cluster.root().link().runtime,
            Self::Outside(outside) => &outside.runtime,
        }
    }

    pub(super) fn spawn(&self, task: Boxed<'static, ()>) {
        match self {
            Self::Host(host) => host.local.cluster.root().link().spawn(task),
            Self::Outside(outside) => {
                let _runtime = outside.runtime.enter();
                outside.platform.spawn(task);
            }
        }
    }

    /// Returns whether no replica would take an entry of this size. Only a host knows that.
    pub(super) fn is_too_large(&self, bytes: usize) -> bool {
        self.host().is_some_and(|host| bytes > host.root().link().entry_bytes_max)
    }

    pub(super) fn call_timeout(&self) -> Duration {
        match self {
            Self::Host(host) => host.local.cluster.root().link().call_timeout,
            Self::Outside(outside) => outside.call_timeout,
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        deadline(self.call_timeout())
    }

    pub(super) fn election_timeout(&self) -> Duration {
        match self {
            Self::Host(host) => host.local.cluster.election_timeout,
            Self::Outside(outside) => outside.election_timeout,
        }
    }

    pub(super) async fn pause(&self) {
        sleep(self.election_timeout() / 50).await;
    }

    pub(super) fn serving(&self) -> Serving {
        Serving::elsewhere(self.format())
    }

    /// Returns the format of the root, as far as it is known here.
    pub(super) fn format(&self) -> FormatNumber {
        match self {
            Self::Host(host) => host.local.cluster.registry().format(),
            // A group serves callers from format 3 on.
            Self::Outside(outside) => lock(&outside.format).unwrap_or(FormatNumber::THREE),
        }
    }

    /// Waits until the format of the root is known.
    pub(super) async fn wait_for_format(&self, deadline: Instant) -> Result<(), NotExecuted> {
        let outside = match self {
            Self::Host(host) => {
                host.local.cluster.registry().wait_for_format(deadline).await;
                return Ok(());
            }
            Self::Outside(outside) => outside,
        };
        while lock(&outside.format).is_none() {
            if let Some(reason) = self.refusal() {
                return Err(NotExecuted::Refused(reason));
            }
            if Instant::now() >= deadline {
                return Err(self
                    .mismatch()
                    .map_or(NotExecuted::Unavailable, NotExecuted::Unreachable));
            }
            sleep(FORMAT_PAUSE).await;
        }
        Ok(())
    }

    pub(super) fn has_stopped(&self) -> bool {
        matches!(self, Self::Host(host) if host.local.has_stopped())
    }

    /// Returns the reason why the nodes refuse this process, if they do.
    pub(super) fn refusal(&self) -> Option<String> {
        if let Self::Outside(outside) = self { outside.transport.refusal() } else { None }
    }

    /// Says how the TLS of a caller that is no member differs from that of the nodes.
    pub(super) fn mismatch(&self) -> Option<String> {
        if let Self::Outside(outside) = self { outside.transport.mismatch() } else { None }
    }

    /// Says why a caller that is no member has never reached a running host. A lost connection may come back.
    pub(super) fn obstacle(&self, host: NodeId) -> Option<String> {
        let Self::Outside(outside) = self else { return None };
        let obstacles = outside.transport.obstacles().join("; ");
        (!outside.transport.has_reached(host)).then(|| {
            format!(
                "host {host:#} has the group, and other hosts reach it ({obstacles}); a caller must reach \
                 every member at its address in the membership, not only a load balancer"
            )
        })
    }

    pub(super) fn members(&self) -> Arc<Membership> {
        match self {
            Self::Host(host) => host.local.cluster.hosts(),
            Self::Outside(outside) => outside.transport.members(),
        }
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        match self {
            Self::Host(host) => host.local.cluster.is_reachable(node),
            Self::Outside(outside) => outside.transport.is_reachable(node),
        }
    }

    /// Waits for the right to send a proposal.
    pub(super) async fn permit(
        &self,
        node: NodeId,
        request: &Request,
        deadline: Instant,
    ) -> Result<Permit, Elapsed> {
        let bytes = request.entry_bytes();
        let (shares, bytes) = match self {
            Self::Host(host) => (&host.shares, bytes),
            // A node limits the commands of a caller too, and refuses those beyond that limit.
            Self::Outside(outside) => (&outside.shares, bytes.max(bytes_of_calls(request.calls()))),
        };
        timeout_at(deadline, shares.acquire(node, request.group(), bytes)).await
    }

    /// Sends a request, without a timeout. After an error, it may have been delivered.
    pub(super) async fn ask(&self, node: NodeId, request: Request) -> Result<Reply, NoReply> {
        match (self, request) {
            // Hosts of earlier releases know only this form.
            (Self::Host(host), Request::Propose { group, app, entry }) => {
                host.local.cluster.ask(node, Rpc::Propose { group, app, entry }).await
            }
            (Self::Host(host), request) => host.local.cluster.ask(node, Rpc::Remote(request)).await,
            (Self::Outside(outside), request) => outside.ask(node, &request).await,
        }
    }

    /// Returns the reason why no host has a replica, if waiting does not help.
    pub(super) async fn absence(&self, group: GroupId, deadline: Instant) -> Option<Absence> {
        if let Some(cluster) = self.host() {
            return timeout_at(deadline, serving::absence(cluster, group)).await.ok()?;
        }
        // A node that is cut off from the root cannot tell, so each attempt asks any one, briefly.
        let Self::Outside(outside) = self else { return None };
        let node = outside.any_node()?;
        let deadline = deadline.min(Instant::now() + self.election_timeout());
        match timeout_at(deadline, self.ask(node, Request::Absence(group))).await {
            Ok(Ok(Reply::Absence(absence))) => absence,
            _ => None,
        }
    }
}

impl Outside {
    /// Asks for the format of the root, until that is the newest one or the caller is dropped.
    pub(super) async fn learn_format(caller: Weak<Self>) {
        while let Some(this) = caller.upgrade() {
            let pause = match *lock(&this.format) {
                Some(FormatNumber::NEWEST) => return,
                Some(_) => this.election_timeout,
                None => this.election_timeout / 50,
            };
            drop(this);
            sleep(pause).await;
            let Some(this) = caller.upgrade() else { return };
            this.ask_for_format(this.election_timeout).await;
        }
    }

    pub(super) async fn ask_for_format(&self, time_max: Duration) {
        let asking = async {
            let node = self.any_node()?;
            let reply = match self.ask(node, &Request::FormatNumber).await.ok()? {
                Reply::Invalid(_) => self.ask(node, &Request::Format).await.ok()?,
                reply => reply,
            };
            match reply {
                Reply::FormatNumber(number) => number.map(FormatNumber),
                Reply::Format(Some(true)) => Some(FormatNumber::FOUR),
                // The earlier request came with format 4.
                Reply::Format(Some(false)) | Reply::Invalid(_) => Some(FormatNumber::THREE),
                _ => None,
            }
        };
        let answer = timeout(time_max, asking).await.ok().flatten();
        let mut known = lock(&self.format);
        *known = answer.map(|it| it.clamp(FormatNumber::THREE, FormatNumber::NEWEST)).max(*known);
    }

    fn any_node(&self) -> Option<NodeId> {
        let members = self.transport.members();
        let nodes = members.members().iter().map(|member| member.id);
        nodes
            .filter(|id| self.transport.is_reachable(*id))
            .min_by_key(|_| kontiki_platform::random())
    }

    async fn ask(&self, node: NodeId, request: &Request) -> Result<Reply, NoReply> {
        match self.transport.call(node, request.encode()).await {
            Ok(reply) => Ok(decode(&reply)?),
            Err(CallError::Busy) => Ok(Reply::Busy),
            Err(error @ CallError::NotSent) => Ok(Reply::Refused(error.to_string())),
            Err(error @ CallError::TooLarge(_)) => Ok(Reply::Invalid(format!(
                "{error}; make it smaller, or raise CallerLimits::call_bytes"
            ))),
            Err(error @ CallError::Lost) => Err(NoReply::Connection(error.to_string())),
        }
    }
}
