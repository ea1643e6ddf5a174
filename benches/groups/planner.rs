//! The time of one round of placement for 100 hosts, from the surveys to the steps and the status.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki_core::{Founding, GroupId, Index, Membership, NodeId, Term};
use kontiki_driver::host::planner::{
    Candidate, GroupView, Observer, ReplicaReport, Rules, Survey, first_hosts, plan,
};
use kontiki_driver::protocol::Directives;

fn hosts() -> impl Iterator<Item = NodeId> {
    (1..=100).filter_map(NodeId::new)
}

/// The zones differ in size, so most moves that would balance the hosts are tried in vain.
fn zone(host: NodeId) -> &'static str {
    ["a", "b", "b", "c", "c", "c"][host.get() as usize % 6]
}

pub fn measure() {
    for count in [10_000, 100_000] {
        let groups: Vec<_> = (1..=count).map(GroupId).collect();
        let directives = Directives {
            zones: hosts().map(|id| (id.get(), zone(id).to_owned())).collect(),
            movable: (1..=count).collect(),
            ..Directives::default()
        };
        let membership = Arc::new(Membership::new(hosts()).expect("there are hosts"));
        let root = GroupView {
            id: GroupId::ROOT,
            is_movable: false,
            leader: hosts().next(),
            index: Index::ZERO,
            membership,
            failing: Vec::new(),
            down: Vec::new(),
            stuck: None,
            broken: None,
        };
        let surveys = surveys(&groups);

        let began = Instant::now();
        let mut observer = Observer::new(Duration::from_secs(300), Duration::from_secs(1));
        let view = observer.view(kontiki_core::Instant(0), surveys, root, &directives, &groups);
        let viewed = began.elapsed();
        let steps = plan(&view, Rules { replicas: 3, moves_max: 32 });
        let planned = began.elapsed() - viewed;
        black_box(view.status(&steps, false));
        let whole = began.elapsed();
        println!(
            "{count} groups: {} steps are planned in {planned:.1?}, of {whole:.1?} for the round",
            steps.len()
        );
    }
}

fn surveys(groups: &[GroupId]) -> BTreeMap<NodeId, Survey> {
    let empty = Survey { live: hosts().collect(), has_room: true, ..Survey::default() };
    let mut surveys: BTreeMap<_, _> = hosts().map(|id| (id, empty.clone())).collect();
    for &group in groups {
        let members = first_hosts(
            group,
            hosts().map(|id| Candidate { id, zone: Some(zone(id)) }).collect(),
            3,
        );
        let membership = Founding::new("", members.clone()).expect("valid").membership(group);
        for &member in &members {
            surveys.entry(member).or_default().replicas.push(ReplicaReport {
                group,
                member,
                is_sound: true,
                is_leader: member == members[0],
                term: Term(1),
                index: Index::ZERO,
                membership: Some(membership.encode().into()),
                missing_hosts: Vec::new(),
            });
        }
    }
    surveys
}
