//! A new leader completes or discards the membership change of a crashed one (Raft §6), whatever
//! the step at which the leader crashed. No group stays in a joint configuration, and all members
//! agree on the result.
//!
//! ```text
//!   requested ─ learners added ─ joint ─ committed ─ final ─ committed ─ leadership transferred
//!       ✝              ✝           ✝         ✝         ✝         ✝                 ✝
//! ```
//! The crashed leader either restarts or stays down.

use std::time::Duration;

use kontiki_core::{Change, ChangeSet, NewMember, NodeId};
use kontiki_testkit::internal::cluster::{CoreCluster, Dice, Options, node};

const CHANGES: [fn() -> Vec<Change>; 5] = [
    || vec![add(4)],
    || vec![add(4), add(5), Change::Remove(node(2)), Change::Remove(node(3))],
    || vec![add(4), Change::Remove(node(1))],
    || vec![Change::Remove(node(1))],
    || vec![Change::Demote(node(1)), Change::Demote(node(2))],
];

fn add(number: u64) -> Change {
    Change::AddVoter(NewMember { id: node(number), address: String::new() })
}

/// The fate of the crashed leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Restarts,
    StaysDown,
}

/// Crashes the leader `steps` simulation steps after the request, and checks the group afterwards.
fn crash_leader(changes: Vec<Change>, steps: u64, fate: Fate) {
    let mut cluster = CoreCluster::new(Options { seed: steps, ..Options::default() });
    let mut dice = Dice::new(steps);
    cluster.campaign(node(1));
    cluster.run_for(Duration::from_millis(300));
    assert_eq!(cluster.leader(), Some(node(1)), "N1 is elected");
    cluster.add_node(node(4));
    cluster.add_node(node(5));
    let request = cluster.change(node(1), ChangeSet { changes, ..ChangeSet::default() });
    request.expect("N1 is up");
    let limit = cluster.clock() + Duration::from_secs(1);
    for _ in 0..steps {
        cluster.step(limit);
    }
    // There may be no leader during a leadership transfer.
    let crashed = cluster.leader().unwrap_or(node(1));
    cluster.crash(crashed, dice.below(3) as usize);
    cluster.run_for(Duration::from_secs(6));
    if fate == Fate::Restarts || is_needed(&cluster, crashed) {
        cluster.restart(crashed);
    }
    cluster.run_for(Duration::from_secs(6));
    assert_complete(&mut cluster, steps);
}

/// Returns whether the other nodes have no quorum without `crashed`, for example as two of two
/// voters.
fn is_needed(cluster: &CoreCluster, crashed: NodeId) -> bool {
    cluster.leader().is_none_or(|leader| leader == crashed)
}

/// Asserts that the change is complete and that all members agree on it.
fn assert_complete(cluster: &mut CoreCluster, steps: u64) {
    let leader =
        cluster.leader().unwrap_or_else(|| panic!("no leader after a crash at step {steps}"));
    let raft = cluster.member(leader).raft().expect("the leader is up");
    let members = raft.membership().clone();
    assert!(!members.is_joint(), "still joint after a crash at step {steps}: {members:?}");
    assert!(members.is_voter(leader), "the leader {leader:?} is not a voter");
    let commit = raft.commit_index();
    cluster.propose(leader, ["end"]);
    cluster.run_for(Duration::from_millis(500));
    let up = members.members().iter().filter_map(|it| cluster.member(it.id).raft());
    for raft in up {
        assert!(
            raft.commit_index() > commit,
            "{:?} is stuck after a crash at step {steps}",
            raft.id()
        );
        assert_eq!(raft.membership(), &members, "{:?} has another configuration", raft.id());
    }
}

const STEPS: u64 = if cfg!(debug_assertions) { 60 } else { 250 };

#[test]
fn a_new_leader_completes_or_discards_a_membership_change() {
    for changes in CHANGES {
        for steps in 0..STEPS {
            crash_leader(changes(), steps, Fate::StaysDown);
            crash_leader(changes(), steps, Fate::Restarts);
        }
    }
}
