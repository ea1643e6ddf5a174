//! The process in which a [`Remote`](super::Remote) lives, and its way to the replicas. That
//! process is either a host, which uses its own connections and its copy of the root (the group of
//! all hosts), or a caller *outside* the cluster, which has a transport of its own.

use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{GroupId, Membership, NodeId};
use kontiki_driver::codec::decode;
use kontiki_grpc::internal::calls::{CallError, CallerTransport};
use tokio::time::{Instant, timeout_at};

use super::serving;
use super::shares::{Permit, Shares, bytes_of_calls};
use crate::error::NotExecuted;
use crate::handle::sessions::Home;
use crate::host::cluster::{Cluster, NoReply};
use crate::host::messages::{Absence, Reply, Request, Rpc};
use crate::host::replicas::LocalHost;

/// The pause between two looks at a state of the connections, while a caller waits for its first reply.
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(2);
/// The pause before all hosts are asked again is an election timeout divided by this number.
pub(super) const PAUSE_DIVISOR: u32 = 50;

/// The state that all remotes of a host or of a caller share.
pub(in crate::host) struct Origin {
    pub(super) home: Home,
    pub(super) election_timeout: Duration,
    shares: Shares,
    place: Place,
}

enum Place {
    Host(Arc<LocalHost>),
    Outside(CallerTransport),
}

impl Origin {
    pub(in crate::host) fn on_host(local: Arc<LocalHost>) -> Arc<Self> {
        let home = local.cluster.root().sender.home.clone();
        let election_timeout = local.cluster.election_timeout;
        Arc::new(Self {
            home,
            election_timeout,
            shares: Shares::default(),
            place: Place::Host(local),
        })
    }

    pub(super) fn outside(
        transport: CallerTransport,
        home: Home,
        election_timeout: Duration,
    ) -> Arc<Self> {
        let place = Place::Outside(transport);
        Arc::new(Self { home, election_timeout, shares: Shares::default(), place })
    }

    /// Returns the cluster if this process is one of its hosts.
    pub(super) fn host(&self) -> Option<&Cluster> {
        if let Place::Host(local) = &self.place { Some(&local.cluster) } else { None }
    }

    /// Returns the size above which no replica would take an entry. Only a host knows it.
    pub(super) fn entry_bytes_max(&self) -> usize {
        self.host().map_or(usize::MAX, |host| host.root().link().entry_bytes_max)
    }

    pub(super) fn has_stopped(&self) -> bool {
        matches!(&self.place, Place::Host(local) if local.has_stopped())
    }

    /// Returns the reason why the nodes refuse a caller outside, or why its TLS does not match theirs.
    pub(super) fn refusal(&self) -> Option<NotExecuted> {
        let Place::Outside(transport) = &self.place else { return None };
        let mismatch = || transport.mismatch().map(NotExecuted::Unreachable);
        transport.refusal().map(NotExecuted::Refused).or_else(mismatch)
    }

    /// Says why a caller outside has never reached a running host. A lost connection may come back.
    pub(super) fn never_reached(&self, host: NodeId) -> Option<String> {
        let Place::Outside(transport) = &self.place else { return None };
        let causes = transport.obstacles().join("; ");
        (!transport.has_reached(host)).then(|| {
            format!(
                "host {host:#} has the group, and other hosts reach it ({causes}); a caller must reach \
                 every member at its address in the membership, not only a load balancer"
            )
        })
    }

    pub(super) fn members(&self) -> Arc<Membership> {
        match &self.place {
            Place::Host(local) => local.cluster.hosts(),
            Place::Outside(transport) => transport.members(),
        }
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        match &self.place {
            Place::Host(local) => local.cluster.is_reachable(node),
            Place::Outside(transport) => transport.is_reachable(node),
        }
    }

    /// Waits for the right to send a proposal.
    pub(super) async fn permit(&self, node: NodeId, request: &Request) -> Permit {
        // A node limits the commands of a caller outside too, and refuses those beyond that limit.
        let calls = if self.host().is_some() { 0 } else { request.calls() };
        self.shares
            .acquire(node, request.group(), request.entry_bytes().max(bytes_of_calls(calls)))
            .await
    }

    /// Sends a request, without a timeout. After an error, it may have been delivered.
    pub(super) async fn ask(&self, node: NodeId, request: Request) -> Result<Reply, NoReply> {
        let reply = match &self.place {
            Place::Host(local) => return local.cluster.ask(node, Rpc::Remote(request)).await,
            Place::Outside(transport) => transport.call(node, request.encode()).await,
        };
        match reply {
            Ok(reply) => Ok(decode(&reply)?),
            Err(CallError::Busy) => Ok(Reply::Busy),
            Err(error @ CallError::NotSent) => Ok(Reply::Refused(error.to_string())),
            Err(error @ CallError::TooLarge(_)) => Ok(Reply::Invalid(format!(
                "{error}; make it smaller, or raise CallerLimits::call_bytes"
            ))),
            Err(error @ CallError::Lost) => Err(NoReply::Connection(error.to_string())),
        }
    }

    /// Returns the reason why no host has a replica, if waiting does not help.
    pub(super) async fn absence(&self, group: GroupId, deadline: Instant) -> Option<Absence> {
        if let Some(cluster) = self.host() {
            return timeout_at(deadline, serving::absence(cluster, group)).await.ok()?;
        }
        // A node that is cut off from the root cannot tell, so each attempt asks any one, briefly.
        let deadline = deadline.min(Instant::now() + self.election_timeout);
        match timeout_at(deadline, self.ask(self.any_node()?, Request::Absence(group))).await {
            Ok(Ok(Reply::Absence(absence))) => absence,
            _ => None,
        }
    }

    fn any_node(&self) -> Option<NodeId> {
        let members = self.members();
        let nodes = members.members().iter().map(|member| member.id);
        nodes.filter(|id| self.is_reachable(*id)).min_by_key(|_| kontiki_platform::random())
    }
}
