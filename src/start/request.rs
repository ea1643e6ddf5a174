//! The joining node's side of the join RPC: asks a group to add or replace this node, and handles
//! the call back with which the leader verifies its address.
//!
//! The node listens before it asks, so that a node which cannot listen never becomes a member. It
//! asks the members in turn, and follows a redirect to the leader. If the call back to the address
//! in its settings fails, it offers the address that the group has stored. A granted request does
//! not admit the node yet: the start continues only once a member's discovery reply lists it.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Incarnation, NodeId};
use kontiki_driver::life::{Claim, Need, Refusal, Request, unused_id};
use kontiki_grpc::internal::Found;
use kontiki_grpc::{Discovered, GrpcTransport, Identity, Inbound};
use tokio::sync::mpsc;

use super::listen::{address_in, bind_as};
use super::plan::{Plan, check_reachable};
use super::servers::Servers;
use super::settings::JoinAs;
use crate::admission::asking::ask;
use crate::error::{StartError, StartErrorKind as Kind};
use crate::host::CallerService;

/// The join requests of one start.
pub(super) struct Requester<'a> {
    plan: &'a Plan,
    applicant: Option<Applicant>,
    /// True once the group has told the node to wait.
    has_waited: bool,
}

/// The outcome of one request. The node is admitted only once a member's discovery reply shows it.
pub(super) struct RequestOutcome {
    /// The error of the start, in case the node is not admitted in time.
    pub(super) error: StartError,
    /// The time for which the group has told the node to wait.
    pub(super) retry_after: Duration,
}

impl<'a> Requester<'a> {
    pub(super) fn new(plan: &'a Plan) -> Self {
        Self { plan, applicant: None, has_waited: false }
    }

    /// Sends the request once. `id` is the generation of this node that the members know.
    pub(super) async fn send(
        &mut self,
        members: &[Found],
        id: NodeId,
        need: Need,
    ) -> Result<RequestOutcome, StartError> {
        let plan = self.plan;
        let group = &members[0].group;
        let next =
            unused_id(&group.membership, id).filter(|_| need != Need::Membership).unwrap_or(id);
        // Fail before the members change if the certificate names an earlier generation.
        plan.transport(next)?;
        let (node, claim) = match (need, plan.settings.joins_as) {
            (Need::Replacement, _) => (id, Claim::LostDisk),
            (_, Some(JoinAs::Voter)) => (next, Claim::NewVoter),
            _ => (next, Claim::NewLearner),
        };
        let stored = address_in(&group.membership, id);
        let address = self.given_address().or(stored);
        let request = Request {
            id: plan.intent.id,
            address: address.unwrap_or_default().to_owned(),
            claim,
            metadata: plan.settings.own_metadata().unwrap_or_default().to_owned(),
        };
        let applicant = self.listen(node, group).await?;
        let mut outcome = applicant.ask_any(members, &request).await;
        // The settings may be older than the stored address.
        let may_help = |stored: &&str| match &outcome {
            Err((_, Refusal::NotCalledBack(called))) => called != stored,
            Err((_, Refusal::Undecided { .. })) => claim == Claim::LostDisk,
            _ => false,
        };
        if let Some(stored) = stored.filter(may_help) {
            let request = Request { address: stored.to_owned(), ..request };
            outcome = applicant.ask_any(members, &request).await.or(outcome);
        }
        let (cause, retry_after) = match outcome {
            Ok(()) => ("wait until the members have its entry".to_owned(), Duration::ZERO),
            Err((member, refusal)) => {
                (format!("node {member:#} says: {refusal}"), refusal.retry_after())
            }
        };
        if !retry_after.is_zero() && !std::mem::replace(&mut self.has_waited, true) {
            tracing::warn!(obstacle = cause, "waiting for the group to add this node");
        }
        Ok(RequestOutcome { error: self.error(node, need, &cause).for_now(), retry_after })
    }

    /// Asks the group to record this node's address if the member `id` was announced with another,
    /// for example by a machine that is gone. A refusal does not stop the start, because both
    /// addresses may lead here.
    pub(super) async fn claim_address(
        &mut self,
        members: &[Found],
        id: NodeId,
    ) -> Result<(), StartError> {
        let Discovered { membership, joined, .. } = &members[0].group;
        let differs =
            self.given_address().is_some_and(|given| Some(given) != address_in(membership, id));
        let may_ask = self.plan.intent.auto_joins || self.plan.intent.rejoins;
        if differs && may_ask && membership.is_learner(id) && !joined.contains(&id) {
            self.send(members, id, Need::Membership).await?;
        }
        Ok(())
    }

    /// Frees the addresses of the node.
    pub(super) async fn end(&mut self) {
        if let Some(Applicant { transport, servers }) = self.applicant.take() {
            transport.shutdown();
            servers.close().await;
        }
    }

    /// Listens as the member `node`. A node that cannot listen must not become a member.
    async fn listen(&mut self, node: NodeId, group: &Discovered) -> Result<&Applicant, StartError> {
        let fits = |applicant: &mut Applicant| {
            let identity = applicant.transport.identity();
            identity.node == node && identity.cluster == group.cluster
        };
        if let Some(applicant) = self.applicant.take_if(fits) {
            return Ok(self.applicant.insert(applicant));
        }
        self.end().await;
        Ok(self.applicant.insert(Applicant::start(self.plan, node, group).await?))
    }

    fn given_address(&self) -> Option<&'a str> {
        let settings = &self.plan.settings;
        settings.given_address().filter(|_| check_reachable(settings).is_ok())
    }

    fn error(&self, id: NodeId, need: Need, cause: &str) -> StartError {
        match need {
            Need::Replacement => Kind::DiskLost.error(format!(
                "member {id:#} has joined with another disk, {} is empty, and no leader has replaced \
                 the member; {cause}; then start this node again with its empty directory",
                self.plan.settings.data_dir.display()
            )),
            Need::Return => Kind::Removed.error(format!(
                "the group has not added node {id:#}; {cause}; its last generation was removed, \
             and removed ids cannot be used again; add this node with another id and an empty directory, \
             or let this node ask again for its next generation"
            )),
            Need::Membership => Kind::NotMember.error(format!(
                "the group has not added node {id:#}; {cause}; then let this node ask again"
            )),
        }
    }
}

/// A temporary transport without a log, for the join request and its call back. It drops all Raft
/// messages.
struct Applicant {
    transport: GrpcTransport,
    servers: Servers,
}

impl Applicant {
    async fn start(plan: &Plan, node: NodeId, group: &Discovered) -> Result<Self, StartError> {
        let has_lost_disk = group.joined.contains(&node);
        if has_lost_disk {
            tracing::warn!(node = %node.display(), "this member has lost its disk; waiting for the leader to replace it");
        }
        let listeners = bind_as(&plan.settings, node, &group.membership).await?;
        let incarnation = Incarnation::new(kontiki_platform::random() | 1).expect("an odd number");
        let identity = Identity { cluster: group.cluster, node, incarnation };
        let (control, bulk, events) = (mpsc::channel(1).0, mpsc::channel(1).0, mpsc::channel(1).0);
        let inbound = Inbound { control, bulk, events, snapshots: None };
        let transport =
            GrpcTransport::start(identity, plan.transport(node)?, &BTreeMap::new(), inbound);
        let transport = transport.map_err(|error| Kind::Transport.error(error))?;
        let open = listeners.iter().filter(|listener| !listener.is_encrypted);
        transport.limit_plaintext(open.map(|listener| listener.address.clone()).collect());
        transport.wait_for_peers();
        let awaited = if has_lost_disk { "replace its lost disk" } else { "add it" };
        transport.refuse_operators(format!(
            "this node waits for its group to {awaited}; see its log, or ask another member"
        ));
        // Without this, callers would hear that the node never serves them, and give up.
        if let Some(limits) = plan.settings.caller_limits {
            CallerService::new(limits).serve_on(&transport);
        }
        plan.settings.port.iter().for_each(|port| transport.mount(port));
        let servers = Servers::start(&transport, listeners);
        Ok(Self { transport, servers })
    }

    /// Asks the members in turn, until one grants the request, or the leader has decided.
    async fn ask_any(&self, members: &[Found], request: &Request) -> Result<(), (NodeId, Refusal)> {
        let mut outcome = Ok(());
        for found in members {
            outcome = self.ask(found, request).await;
            match &outcome {
                Err((member, refusal))
                    if *member == found.group.node
                        && !matches!(refusal, Refusal::NotCalledBack(_)) => {}
                _ => break,
            }
        }
        outcome
    }

    /// Asks a member, and follows its redirect to the leader. The error names the node that has
    /// refused.
    async fn ask(&self, found: &Found, request: &Request) -> Result<(), (NodeId, Refusal)> {
        let mut member = found.group.node;
        let mut outcome = ask(&self.transport, &found.address(), request).await;
        if let Err(Refusal::NotLeader { leader, address }) = outcome {
            member = leader;
            outcome = ask(&self.transport, &address, request).await;
        }
        outcome.map_err(|refusal| (member, refusal))
    }
}
