//! Automatic membership changes: a member's handler for the join and rejoin requests of other
//! nodes, and the failure detector on which it relies.
//!
//! The pure function [`admit`] decides. This module gathers its inputs, calls the node back if the
//! decision needs its address verified, and proposes the changes.
//!
//! Each member measures for how long the others have had no connection to it. Time without a leader
//! does not count. The measurement also starts again while a skipped command is undecided, or an
//! `App` replays its log: a silent member may have executed such a command, so no timer may remove
//! it.

pub(crate) mod asking;
mod wire;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use kontiki_core::{Change, ChangeError, ChangeSet, Membership, NodeId, Transport};
use kontiki_driver::life::{
    Admission, Certificate, Claim, Liveness, Policy, Refusal, Request, admit, current_id, unused_id,
};
use kontiki_grpc::GrpcTransport;
use kontiki_grpc::internal::{Credentials, JoinRequest};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::engine::link::Link;
use crate::error::ChangeMembershipError;
use crate::peers::AskError;
use crate::status::Members;

/// The interval at which the connections to the other members are polled.
const WATCH_PAUSE: Duration = Duration::from_millis(250);

/// Registers the handler for join requests. Returns its background tasks, which must run until the
/// node stops. `address` is the address of this node.
pub(crate) fn serve<R: Send + 'static>(
    transport: &Arc<GrpcTransport>,
    link: Link<R>,
    policy: Policy,
    address: Option<String>,
) -> impl Future<Output = ()> + Send + use<R> {
    let service = Arc::new(Admissions {
        link,
        transport: Arc::downgrade(transport),
        policy,
        silences: Mutex::default(),
    });
    let answering = Arc::clone(&service);
    transport.serve_joins(Box::new(move |node, credentials, request| {
        let service = Arc::clone(&answering);
        Box::pin(async move { wire::response(service.answer(node, credentials, request).await) })
    }));
    async move {
        let keeping = async {
            let address = address.filter(|_| policy.rejoins)?;
            asking::keep_membership(&service.link, &service.transport, address).await
        };
        tokio::join!(service.measure_silences(), keeping);
    }
}

struct Admissions<R> {
    link: Link<R>,
    transport: Weak<GrpcTransport>,
    policy: Policy,
    /// The time for which each member has had no connection to this one.
    silences: Mutex<BTreeMap<NodeId, Duration>>,
}

impl<R: Send + 'static> Admissions<R> {
    async fn answer(
        &self,
        node: NodeId,
        credentials: Option<Credentials>,
        request: JoinRequest,
    ) -> Result<(), Refusal> {
        let session = request.session;
        self.grant(&wire::read_request(node, request)?, node, session, credentials).await
    }

    /// Grants the request of the process that identifies itself as `node`.
    async fn grant(
        &self,
        request: &Request,
        node: NodeId,
        session: u64,
        credentials: Option<Credentials>,
    ) -> Result<(), Refusal> {
        let Members { index, membership } = self.link.members.borrow().clone();
        let old = membership.member(current_id(&membership, request.id));
        let certificate = match (credentials, old) {
            (None, _) => Certificate::Absent,
            (Some(shown), Some(old)) if shown.are_of_member_at(&old.address) => {
                Certificate::OfMember
            }
            (Some(_), _) => Certificate::OfOtherHost,
        };
        let policy = Policy { certificate, ..self.policy };
        let mut liveness = self.liveness(&membership)?;
        if policy.replaces_after.is_some()
            && request.claim == Claim::NewVoter
            && liveness.silences.is_empty()
        {
            liveness.silences = self.probe(&membership, liveness.own).await;
        }
        let Admission { changes, call_back } = admit(&membership, request, &liveness, policy)?;
        if changes.is_empty() {
            return Ok(());
        }
        // The transport has checked the certificate for `node` only.
        let meant = match request.claim {
            Claim::KeptDisk(_) => Some(request.id),
            _ => old.map(|old| old.id).or_else(|| unused_id(&membership, request.id)),
        };
        if meant != Some(node) {
            return Err(Refusal::Changing);
        }
        let is_at_old_address = old.is_some_and(|old| call_back.as_ref() == Some(&old.address));
        if let Some(address) = &call_back {
            let calling = self.transport()?.call_back(node, session, address);
            if !calling.await {
                return Err(Refusal::NotCalledBack(address.clone()));
            }
        }
        // The leader checks all preconditions of a plain addition again. It therefore needs no
        // expected index, and many additions can queue.
        let is_plain = call_back.is_none() && policy.replaces_after.is_none();
        let set = ChangeSet { changes, expected: (!is_plain).then_some(index), force: false };
        let removed = set.changes.iter().find_map(|change| match change {
            Change::Remove(id) => Some(format!("{id:#}")),
            _ => None,
        });
        let changed = if is_at_old_address && request.claim == Claim::LostDisk {
            // A host that replies with an empty disk has no replicas, so the host rules have
            // nothing to protect.
            self.link.request_change(&set, self.link.deadline()).await
        } else {
            self.link.change_membership(set).await
        };
        changed.map_err(refusal)?;
        let Request { id, address, .. } = request;
        match removed {
            Some(old) => {
                tracing::warn!(node = %id.display(), address, old, "a node takes the place of a member")
            }
            None => {
                tracing::info!(node = %id.display(), address, "a node has asked to join, and was added")
            }
        }
        Ok(())
    }

    fn liveness(&self, group: &Membership) -> Result<Liveness, Refusal> {
        let leader = self.link.leadership().current().leader.ok_or(Refusal::NoLeader)?;
        let transport = self.transport()?;
        let own = transport.identity().node;
        let measured = self.silences.lock();
        let others = group.members().iter().map(|member| member.id).filter(|id| *id != own);
        let silent = others.filter(|id| !transport.is_reachable(*id));
        let silences =
            silent.map(|id| (id, measured.get(&id).copied().unwrap_or_default())).collect();
        Ok(Liveness { own, leader, silences })
    }

    /// Pings the voters, and returns those that do not reply. A machine may have lost its power so
    /// recently that its connections still look open.
    async fn probe(&self, group: &Membership, own: NodeId) -> BTreeMap<NodeId, Duration> {
        let probes = group.voters().filter(|id| *id != own).map(|id| async move {
            let answer =
                timeout(2 * self.link.election_timeout, self.link.rpcs.ask_for_time(id)).await;
            let is_silent = matches!(answer, Err(_) | Ok(Err(AskError::Unreachable { .. })));
            is_silent.then_some((id, Duration::ZERO))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Measures for how long each member has been unreachable.
    ///
    /// Every member measures, so that a new leader need not start from zero. Time without a leader
    /// does not count, because this node may be the one that is unreachable. A pause of this
    /// process does not count either.
    async fn measure_silences(&self) {
        while self.policy.rejoins || self.policy.replaces_after.is_some() {
            sleep(WATCH_PAUSE).await;
            let group = self.link.members.borrow().membership.clone();
            if self.may_await_members() {
                self.silences.lock().clear();
            } else if let Ok(Liveness { mut silences, .. }) = self.liveness(&group) {
                let mut measured = self.silences.lock();
                for (_, silence) in silences.iter_mut().filter(|(id, _)| measured.contains_key(id))
                {
                    *silence += WATCH_PAUSE;
                }
                *measured = silences;
            }
        }
    }

    /// Returns whether this node has skipped a command, or may still do so in its replay. A silent member may
    /// have acknowledged that command, so no timer may remove it.
    fn may_await_members(&self) -> bool {
        let status = self.link.status.lock();
        status.app.as_ref().is_some_and(|app| app.has_open_skip || status.replay_target.is_some())
    }

    fn transport(&self) -> Result<Arc<GrpcTransport>, Refusal> {
        self.transport.upgrade().ok_or_else(|| refusal(ChangeMembershipError::Stopped))
    }
}

fn refusal(error: ChangeMembershipError) -> Refusal {
    use ChangeError::{DuplicateMember, InProgress, NotExpected, TooEarly};
    match error {
        ChangeMembershipError::NotLeader { leader: None } => Refusal::NoLeader,
        ChangeMembershipError::Refused(
            DuplicateMember(_) | InProgress | NotExpected { .. } | TooEarly,
        ) => Refusal::Changing,
        other => Refusal::Failed(other.to_string()),
    }
}
