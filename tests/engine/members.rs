//! Membership changes.

use kontiki::membership::{
    Change, ChangeError, ChangeMembershipError, ChangeSet, MemberState, NewMember,
};
use kontiki::{Index, NodeId, StopReason};
use tokio::time::timeout;

use crate::kit::site::Site;
use crate::kit::{ELECTION, Group, LIMIT, command, eventually, id, propose_many, simulate};

fn new_member(id: NodeId) -> NewMember {
    NewMember { id, address: String::new() }
}

fn votes(group: &Group, id: NodeId) -> bool {
    let votes = |node: &kontiki::machine::Handle<usize>| {
        let members = node.status().members.membership;
        members.member(id).is_some_and(|member| member.state == MemberState::VOTER)
    };
    group.iter().all(votes)
}

#[tokio::test(start_paused = true)]
async fn a_new_voter_starts_as_a_learner_and_is_promoted() {
    let mut group = Group::with(3, |config| {
        config.snapshot_entries = 50;
        config.raft.log_retention_bytes = 700;
    });
    let leader = group.leader().await.clone();
    propose_many(&leader, 200).await;
    eventually("the log is truncated", || leader.status().base.0 > 100).await;
    let new = group.join(4);
    let mut watch = leader.membership();
    let index = leader.change_membership(Change::AddVoter(new_member(new)).into()).await;
    let index = index.expect("added, as a learner at first");
    assert!(timeout(LIMIT, watch.changed()).await.expect("in time").is_some());
    eventually("it becomes a voter", || votes(&group, new)).await;
    assert!(watch.current().index > index, "the promotion is a separate entry");
    group.all_apply(200).await;

    eventually("the promotion is committed", || {
        let status = leader.status();
        status.committed >= status.members.index
    })
    .await;
    let four = leader.status().members;
    let stale = ChangeSet { expected: Some(index), ..Change::Remove(new).into() };
    let refused = leader.change_membership(stale).await.expect_err("somebody was faster");
    let in_force = four.index;
    let expected = ChangeMembershipError::Refused(ChangeError::NotExpected { in_force });
    assert_eq!(refused, expected);
    assert_eq!(leader.status().members, four, "the membership is unchanged");
}

#[tokio::test(start_paused = true)]
async fn any_node_changes_the_members_or_returns_the_reason() {
    let group = Group::new(3);
    let leader = group.leader().await;
    leader.propose(command("x")).await.expect("an entry of its own term is committed");
    let follower = &group[group.followers().await[0]];
    for (change, reason) in [
        (Change::Remove(id(9)), ChangeError::UnknownMember(id(9))),
        (Change::AddVoter(new_member(id(1))), ChangeError::DuplicateMember(id(1))),
        (Change::Promote(id(2)), ChangeError::NotLearner(id(2))),
    ] {
        for node in [leader, follower] {
            let refused = node.change_membership(change.clone().into()).await;
            assert_eq!(refused, Err(ChangeMembershipError::Refused(reason)));
        }
    }
    let describe = Change::SetMetadata(id(1), "zone=a".into());
    let index = follower.change_membership(describe.into()).await.expect("changed");
    let members = leader.membership().current();
    let member = members.membership.member(id(1)).expect("a member");
    assert_eq!((members.index, member.metadata.as_str()), (index, "zone=a"));
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_end_of_an_election() {
    let group = Group::new(3);
    let lost = group.leader().await.status().id;
    let follower = &group[group.followers().await[0]];
    group.isolate(lost);
    let prefer = Change::SetPriority(follower.status().id, 1);
    let index =
        follower.change_membership(prefer.into()).await.expect("changed by the next leader");
    assert!(index > Index(2), "{index} is not after the first entry of the next leader");
}

#[tokio::test(start_paused = true)]
async fn a_removed_member_stops_and_the_others_continue() {
    let mut group = Group::new(4);
    let leader = group.leader().await.clone();
    leader.propose(command("a")).await.expect("committed");
    let gone = group.followers().await[0];
    group.isolate(gone); // It misses the entry, so the transport has to tell it.
    leader.change_membership(Change::Remove(gone).into()).await.expect("removed");
    tokio::time::sleep(ELECTION * 10).await;
    group.heal();
    let reason = timeout(LIMIT, group[gone].stopped()).await.expect("it learns of it");
    assert_eq!(reason, StopReason::Removed);
    group.restart(gone).await.expect("starts");
    assert_eq!(timeout(LIMIT, group[gone].stopped()).await, Ok(StopReason::Removed));
    leader.propose(command("b")).await.expect("committed");

    // The leader can remove itself. It transfers the leadership.
    let own = leader.status().id;
    let removed = timeout(LIMIT, leader.change_membership(Change::Remove(own).into())).await;
    removed.expect("ends").expect("removed");
    let reason = timeout(LIMIT, leader.stopped()).await.expect("stops");
    assert_eq!(reason, StopReason::Removed);
    let next = group.successor(own).await;
    next.propose(command("c")).await.expect("committed by the remaining two");
    assert_eq!(next.status().members.membership.voters().len(), 2);
}

#[test]
fn nodes_that_remove_themselves_at_once_get_their_answers_before_the_timeout() {
    for founders in [3, 4, 5] {
        simulate(async {
            let nodes = Site::new(founders).establish("a", |builder| builder).await;
            let remove = |number: u64| {
                nodes[number as usize - 1].node.change_membership(Change::Remove(id(number)).into())
            };
            let calls = async { tokio::join!(remove(1), remove(2), remove(3)) };
            let results = <[_; 3]>::from(timeout(10 * ELECTION, calls).await.expect("in time"));
            let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
            let last_voter = ChangeMembershipError::Refused(ChangeError::NoVoterLeft);
            assert_eq!(errors, Vec::from_iter((founders == 3).then_some(last_voter)));
        });
    }
}
