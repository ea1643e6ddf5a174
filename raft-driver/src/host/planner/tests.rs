use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::{Founding, GroupId, Index, Instant, NodeId, Term};

use super::*;
use crate::app::protocol::Directives;
use crate::host::placement::plan_priority;

const RULES: Rules = Rules { replicas: 3, moves_max: 32 };

fn id(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

/// Returns a host for each letter, which is its zone. All groups are on the first three.
fn view(zones: &str, groups: u64) -> View {
    let host = |(number, zone): (u64, char)| HostView {
        id: id(number),
        zone: zone.into(),
        state: HostState::Up,
        is_draining: false,
        has_room: true,
        stored: 0,
    };
    let founding = Founding::new("", [1, 2, 3].map(id)).expect("valid");
    let group = |number| GroupView {
        id: GroupId(number),
        is_movable: true,
        leader: Some(id(1)),
        index: Index::ZERO,
        membership: Arc::new(founding.membership(GroupId(number))),
        failing: Vec::new(),
        down: Vec::new(),
        stuck: None,
        broken: None,
    };
    View {
        hosts: (1..).zip(zones.chars()).map(host).collect(),
        root: group(0),
        groups: (1..=groups).map(group).collect(),
        missing: Vec::new(),
        has_majority: true,
        is_calm: true,
        avoided: BTreeSet::new(),
    }
}

/// Takes all steps, of which some stay in flight for a round. Returns the reasons of the moves.
fn settle(view: &mut View) -> Vec<MoveReason> {
    let mut reasons = Vec::new();
    for round in 0..1000 {
        let mut steps = plan(view, RULES);
        steps.retain(|it| it.group.id != GroupId::ROOT);
        if steps.is_empty() && !view.groups.iter().any(GroupView::is_changing) {
            return reasons;
        }
        for step in steps {
            reasons.extend(view.move_in(&step).map(|it| it.reason));
            let changed = step.group.membership.changed(&step.changes, |_| true).expect("valid");
            view.groups[step.group.id.0 as usize - 1].membership = Arc::new(changed);
        }
        assert!(view.groups.iter().filter(|it| it.is_changing()).count() <= RULES.moves_max);
        for group in view.groups.iter_mut().skip(round % 2).step_by(2) {
            if let Some(moved) = group.membership.promoted(|_| true).and_then(|it| it.after_joint())
            {
                group.membership = Arc::new(moved);
            }
        }
        view.groups.iter_mut().for_each(|it| it.leader = it.preferred_leader().map(NodeId::host));
    }
    panic!("the planner does not come to rest");
}

fn replicas(view: &View) -> Vec<u64> {
    view.status(&[], false).hosts.iter().map(|it| it.replicas).collect()
}

#[test]
fn three_hosts_become_five_with_the_least_number_of_moves() {
    let mut view = view("aaaaa", 500);
    assert_eq!(settle(&mut view), [MoveReason::Balance; 600]);
    assert!(view.status(&[], false).hosts.iter().all(|it| (it.replicas, it.leaders) == (300, 100)));
}

#[test]
fn zones_come_before_balance() {
    let mut view = view("aaabbc", 60);
    let reasons = settle(&mut view);
    assert_eq!(reasons.iter().filter(|it| **it == MoveReason::Zones).count(), 120);
    assert!(reasons.len() <= 125, "{reasons:?}");
    assert_eq!(replicas(&view), [20, 20, 20, 30, 30, 60]);
    view.hosts[3].state = HostState::Gone;
    assert_eq!(settle(&mut view), [MoveReason::Repair; 30]);
    assert_eq!(replicas(&view), [20, 20, 20, 0, 60, 60]);
}

#[test]
fn only_a_repair_touches_a_group_with_a_failing_member() {
    let mut view = view("aaaab", 10);
    view.groups.iter_mut().for_each(|it| it.failing = vec![id(3)]);
    view.hosts[1].is_draining = true;
    assert_eq!(settle(&mut view), []);
    view.hosts[2].state = HostState::Gone;
    assert_eq!(settle(&mut view), [MoveReason::Repair; 10]);
}

#[test]
fn balancing_needs_calm_and_leaves_the_choices_of_the_application() {
    let mut view = View { is_calm: false, ..view("aaaaa", 20) };
    assert_eq!(settle(&mut view), []);
    view.is_calm = true;
    for group in &mut view.groups {
        let changes = plan_priority(&group.membership, id(1), CHOSEN_PRIORITY);
        group.membership = Arc::new(group.membership.changed(&changes, |_| true).expect("valid"));
        group.is_movable = group.id.0 > 15;
    }
    settle(&mut view);
    assert_eq!(replicas(&view), [20, 15, 15, 5, 5]);
    assert!(view.groups.iter().all(|it| it.leader == Some(id(1))));
}

/// Makes all other hosts learners of the root.
fn add_learners(view: &mut View) {
    let learners = view.hosts[3..].iter().map(|host| NewMember { id: host.id, address: "".into() });
    let changes: Vec<_> = learners.map(Change::AddLearner).collect();
    view.root.membership =
        Arc::new(view.root.membership.changed(&changes, |_| true).expect("valid"));
}

fn root_changes(view: &View) -> Vec<Change> {
    let steps = plan(view, RULES).into_iter().filter(|step| step.group.id == GroupId::ROOT);
    steps.flat_map(|step| step.changes).collect()
}

#[test]
fn the_votes_in_the_root_spread_over_the_zones_and_its_leader_keeps_its_own() {
    let mut view = view("aabbc", 0);
    view.root.is_movable = false;
    add_learners(&mut view);
    let changes = root_changes(&view);
    assert_eq!(changes, [Change::Promote(id(5)), Change::Demote(id(2))]);
    let status = view.status(&plan(&view, RULES), false);
    assert_eq!(status.at_risk, [GroupId::ROOT]);
    assert_eq!(status.moves[0].reason, MoveReason::Zones);
    assert_eq!(root_changes(&View { is_calm: false, ..view.clone() }), []);

    let joint = view.root.membership.changed(&changes, |_| true).expect("valid");
    view.root.membership = Arc::new(joint.after_joint().expect("the voters change"));
    assert_eq!(root_changes(&view), []);
    assert_eq!(view.status(&[], false).at_risk, []);
}

#[test]
fn a_drain_does_not_end_while_a_learner_could_take_the_vote_in_the_root() {
    let mut view = view("aaaa", 0);
    add_learners(&mut view);
    view.hosts[2].is_draining = true;
    let drained = |view: &View, is_paused| {
        let host = view.status(&plan(view, RULES), is_paused).hosts.swap_remove(2);
        (host.is_drained, host.obstacle)
    };
    assert_eq!(drained(&view, true), (false, Some("placement is paused; resume it".to_owned())));
    view.hosts[1].state = HostState::Silent;
    assert_eq!(root_changes(&view), [], "the silent voter may need the learner");
    assert_eq!(drained(&view, false), (false, None));
    view.hosts[1].state = HostState::Up;
    view.hosts[3].state = HostState::Silent;
    assert_eq!(drained(&view, false), (false, None), "the learner may be restarting");

    let mut moving = view.clone();
    let exchange = [Change::Promote(id(4)), Change::Demote(id(3))];
    let joint = view.root.membership.changed(&exchange, |_| true).expect("valid");
    moving.root.membership = Arc::new(joint);
    assert_eq!(drained(&moving, false), (false, None), "the move may be reverted");

    view.hosts[3].state = HostState::Gone;
    assert_eq!(drained(&view, false), (true, None), "no learner is left");
    assert_eq!(drained(&view, true), (true, None));
}

#[test]
fn a_group_is_at_risk_if_one_zone_has_its_majority() {
    let mut view = view("aab", 1);
    assert_eq!(view.status(&[], false).at_risk, [GroupId::ROOT, GroupId(1)]);
    view.hosts.iter_mut().for_each(|host| host.zone.clear());
    assert_eq!(view.status(&[], false).at_risk, [], "no host names a zone");
}

/// Moves the replica of the first group from host 3 to host 4, where it is then down.
fn fail_on_host_four(view: &mut View) {
    let group = &mut view.groups[0];
    let changes = replacement(on_host(&group.membership, 3).expect("a founder"), id(4));
    let moving = group.membership.changed(&changes, |_| true).expect("valid");
    let moved = moving.promoted(|_| true).and_then(|joint| joint.after_joint());
    group.membership = Arc::new(moved.expect("the learner is ready"));
    group.failing = vec![id(4)];
    group.down = vec![id(4)];
}

#[test]
fn a_host_on_which_a_replica_is_down_takes_only_repairs() {
    let mut view = view("aaaa", 4);
    fail_on_host_four(&mut view);
    view.hosts[2].is_draining = true;
    assert_eq!(settle(&mut view), []);
    assert_eq!(view.status(&[], false).hosts[2].obstacle, None, "the replica may recover");
    view.groups[0].broken = Some(id(4));
    let obstacle = view.status(&[], false).hosts[2].obstacle.clone().expect("the drain is blocked");
    assert!(obstacle.starts_with("group 2 finds only hosts with replicas that are down"));
    view.hosts[2].state = HostState::Gone;
    assert_eq!(settle(&mut view), [MoveReason::Repair; 3]);
}

#[test]
fn a_drain_does_not_end_while_a_moved_replica_is_down() {
    let mut view = view("aaaa", 1);
    fail_on_host_four(&mut view);
    view.hosts[2].is_draining = true;
    let drained = |view: &View| view.status(&[], false).hosts.swap_remove(2);
    assert_eq!((drained(&view).is_drained, drained(&view).obstacle), (false, None));
    view.groups[0].broken = Some(id(4));
    let obstacle = drained(&view).obstacle.expect("no host is left for the repair");
    assert!(obstacle.starts_with("group 1 has moved, but a replica is down"), "{obstacle}");
    view.groups[0].down.clear();
    assert!(drained(&view).is_drained);
}

#[test]
fn a_new_group_takes_all_zones_and_silent_hosts_last() {
    let zones = [Some("a"), Some("a"), Some("a"), Some("b"), None];
    let candidates: Vec<_> =
        (1..).zip(zones).map(|(at, zone)| Candidate { id: id(at), zone }).collect();
    let mut counts = [0; 5];
    for host in (1..=300).flat_map(|group| first_hosts(GroupId(group), candidates.clone(), 3)) {
        counts[host.get() as usize - 1] += 1;
    }
    assert!(matches!(counts, [170..230, 170..230, 170..230, 300, 0]), "{counts:?}");
}

#[test]
fn the_host_of_a_failed_move_is_avoided_until_it_is_gone() {
    let View { mut root, groups, .. } = view("aaaa", 1);
    let hosts = Founding::new("", [1, 2, 3, 4].map(id)).expect("valid");
    root.membership = Arc::new(hosts.membership(GroupId::ROOT));
    let before = &groups[0].membership;
    let changes = replacement(before.member(id(3)).expect("a founder"), id(4));
    let moving = before.changed(&changes, |_| true).expect("valid");
    let survey = |host| {
        let report = ReplicaReport {
            group: GroupId(1),
            member: host,
            is_sound: true,
            is_leader: host == id(1),
            term: Term(1),
            index: Index(1),
            membership: Some(moving.encode().into()),
            missing_hosts: vec![4],
        };
        let live = [1, 2, 3].map(id).into();
        (host, Survey { live, replicas: vec![report], ..Survey::default() })
    };
    let surveys = BTreeMap::from([1, 2, 3].map(id).map(survey));
    let directives = Directives { movable: [1].into(), ..Directives::default() };
    let mut observer = Observer::new(Duration::from_secs(20), Duration::from_secs(1));
    let mut avoided_after = |seconds| {
        let now = Instant(0) + Duration::from_secs(seconds);
        let view = observer.view(now, surveys.clone(), root.clone(), &directives, &[]);
        Vec::from_iter(view.avoided)
    };
    assert_eq!(avoided_after(0), []);
    assert_eq!(avoided_after(10), [(GroupId(1), id(4))]);
    assert_eq!(avoided_after(20), []);
}
