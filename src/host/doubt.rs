//! Decides the fate of replicas that may lack entries: damaged and restored ones, and those that
//! were being removed when their host stopped.
//!
//! Such a replica may know only outdated members, because its group may have grown or moved since.
//! Its host therefore asks all other hosts for theirs. If no voter is left that could bring the
//! replica up to date, it is down, and says so.

use std::sync::Arc;

use kontiki_core::{Founding, GroupId, NodeId};
use kontiki_driver::protocol::Registered;
use tokio::time::{sleep, timeout};

use super::HostError;
use super::question::{Question, Reply};
use super::shared::{Running, Shared};
use crate::engine::completion::Completion;
use crate::error::{ChangeMembershipError, ReplicaDown};
use crate::status::Status;
use crate::sync::lock;

/// The first and the longest pause between two searches for one replica, in election timeouts. The
/// members that a replica knows usually help it within the first.
const PAUSE_TIMEOUTS: (u32, u32) = (3, 24);

/// Looks after a replica that has just started, for as long as it is in doubt.
pub(super) fn watch(shared: &Arc<Shared>, replica: &Arc<Running>) {
    let status = replica.link.current_status();
    if !status.is_in_doubt() {
        return;
    }
    let is_alone = match status.members.membership.members() {
        [] => replica.founding.founders() == [status.id],
        members => members.iter().all(|member| member.id == status.id),
    };
    if is_alone && status.repair_target.is_some() {
        judge(replica, &[]);
    }
    let shared = Arc::clone(shared);
    let replica = Arc::clone(replica);
    kontiki_platform::spawn(async move {
        tokio::select! {
            biased;
            _ = replica.link.stopped() => {}
            () = search_while_in_doubt(&shared, &replica) => {}
        }
    });
}

/// Lets a restored host find the groups that it has founded since the copy of its disk.
pub(super) async fn find_lost_groups(shared: Arc<Shared>) -> Result<(), HostError> {
    if !shared.call(|it| it.host.lacks_groups()).await? {
        return Ok(());
    }
    shared.newest_record(GroupId::ROOT).await?;
    let founded = shared.registry().look(|registry| {
        let own = |group| {
            let Registered::Created(founding) = registry.get(shared.cluster, group)? else {
                return None;
            };
            let founding = Founding::decode(&founding)?;
            founding.founders().contains(&shared.id).then_some((GroupId(group), founding))
        };
        registry.created_after(shared.cluster, 0).filter_map(own).collect::<Vec<_>>()
    });
    let founded = founded.await;
    shared.change(|host| host.add_lost_groups(founded)).await
}

/// Lets a restored sole voter resume, and waits until that is durable.
pub(super) async fn accept_loss(shared: &Shared, group: GroupId) -> Result<(), HostError> {
    shared.wait_for_lost_groups().await?;
    loop {
        // The replica is deleted if its group has moved away.
        let replica = shared.started(group).await?;
        let status = replica.link.current_status();
        if !status.is_in_doubt() {
            return shared.change(|_| ()).await;
        }
        let could_resume = is_sole_voter(&status) && status.repair_target.is_none();
        if let Some(down) = replica.link.down().filter(|it| !(it.awaits_repair && could_resume)) {
            return Err(ChangeMembershipError::ReplicaDown(down).into());
        }
        replica.completions.send(Completion::LossAccepted);
        shared.pause().await;
    }
}

async fn search_while_in_doubt(shared: &Shared, replica: &Running) {
    let status = || replica.link.current_status();
    let mut timeouts = if is_sole_voter(&status()) { 0 } else { PAUSE_TIMEOUTS.0 };
    while status().is_in_doubt() {
        sleep(shared.election_timeout * timeouts).await;
        timeouts = (2 * timeouts).clamp(PAUSE_TIMEOUTS.0, PAUSE_TIMEOUTS.1);
        let turn = shared.searching.lock().await;
        if status().is_unaided() {
            let members = members_elsewhere(shared, replica.id.group).await;
            drop(turn);
            replica.completions.send(Completion::AwaitedMembers(members.clone()));
            shared.pause().await;
            judge(replica, &members);
        }
    }
}

/// Marks a replica as down if none of the members on other hosts can help it.
fn judge(replica: &Running, elsewhere: &[NodeId]) {
    let status = replica.link.current_status();
    let is_sole_voter = is_sole_voter(&status);
    let has_all_reports = status.awaited_voters.as_ref().is_none_or(Vec::is_empty);
    let is_stranded = elsewhere.is_empty() || (is_sole_voter && has_all_reports);
    let verdict = match status.repair_target {
        Some(target) => ReplicaDown::damaged(replica.id, target.last.index, status.last),
        None if status.awaited_voters.is_some() => ReplicaDown::restored(replica.id, is_sole_voter),
        None => ReplicaDown::left_behind(replica.id),
    };
    let mut down = lock(&replica.link.down);
    if is_stranded && status.is_unaided() && down.is_none() {
        tracing::error!(group = %verdict.group, reason = verdict.reason, "a replica cannot serve");
        *down = Some(verdict);
    }
}

fn is_sole_voter(status: &Status) -> bool {
    let group = &status.members.membership;
    !group.is_joint() && group.voters().eq([status.id])
}

/// Returns the group's members on the other hosts, once all of those have answered.
async fn members_elsewhere(shared: &Shared, group: GroupId) -> Vec<NodeId> {
    let mut earlier = None;
    let mut logged = None;
    loop {
        match ask_for_members(shared, group).await {
            // A replica may move between two answers, so two rounds must agree.
            Ok(members) if earlier.as_ref() == Some(&members) => return members,
            Ok(members) => earlier = Some(members),
            Err(reason) => {
                if logged.as_ref() != Some(&reason) {
                    tracing::warn!(%group, reason, "a restored or damaged replica waits for all other hosts");
                }
                logged = Some(reason);
                sleep(shared.election_timeout).await;
            }
        }
    }
}

async fn ask_for_members(shared: &Shared, group: GroupId) -> Result<Vec<NodeId>, String> {
    let hosts =
        shared.root().link().newest_members().await.map_err(|_| "the root has no leader")?;
    let mut members = Vec::new();
    for host in hosts.membership.members().iter().map(|it| it.id).filter(|id| *id != shared.id) {
        match timeout(shared.election_timeout, shared.ask(host, Question::Member(group))).await {
            Ok(Ok(Reply::Member(member))) => members.extend(member),
            _ => return Err(format!("host {} does not answer", host.get())),
        }
    }
    Ok(members)
}
