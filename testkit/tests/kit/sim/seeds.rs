//! Runs whole clusters under the faults of a few seeds.

use kontiki_core::{Change, NewMember};
use kontiki_testkit::sim::{self, Action, Faults, Mark, Plan, Settings, StateMedium};

fn plan(seed: u64) -> Plan {
    let mut plan = sim::plan(seed, &Faults::all(), None);
    plan.settings.fault_phase_ms = plan.settings.fault_phase_ms.min(6000);
    plan.actions.retain(|(at, _)| *at <= 6000);
    plan
}

#[test]
fn a_few_seeds_cause_no_violation() {
    let (mut committed, mut restarts) = (0, 0);
    for seed in 1..=12 {
        let plan = plan(seed);
        let report = sim::run(&plan).unwrap_or_else(|violation| panic!("{violation}\n{plan}"));
        committed += report.committed;
        restarts += report.restarts;
    }
    assert!(committed > 500 && restarts > 50, "{committed} entries, {restarts} restarts");
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in [3, 5, 8] {
        let plan = plan(seed);
        let (first, second) = (sim::run_with_timeline(&plan), sim::run_with_timeline(&plan));
        assert_eq!(first, second);
        assert!(first.1.len() > 50, "the timeline has entries");
    }
}

#[test]
fn plans_round_trip_through_text() {
    for seed in 1..=200 {
        let plan = sim::plan(seed, &Faults::all(), None);
        assert_eq!(plan.to_string().parse::<Plan>(), Ok(plan));
    }
}

#[test]
fn any_subset_of_the_actions_is_a_valid_plan() {
    let plan = plan(9);
    for keep in 0..4 {
        let mut part = plan.clone();
        let mut number = 0;
        part.actions.retain(|_| {
            number += 1;
            number % 4 == keep
        });
        sim::run(&part).unwrap_or_else(|violation| panic!("{violation}\n{part}"));
    }
}

#[test]
fn a_cluster_without_faults_answers_all_calls() {
    let plan = Plan { seed: 1, nodes: 3, settings: Default::default(), actions: Vec::new() };
    let report = sim::run(&plan).expect("a run without faults succeeds");
    assert_eq!((report.restarts, report.elections), (0, 1));
    assert!(report.answered > 50 && report.reads > 50, "{report:?}");
    assert!(report.compared > 10, "{report:?}");
}

#[test]
fn rejects_a_node_with_a_replaced_disk() {
    let node = |number| kontiki_testkit::internal::cluster::node(number);
    let wiped = (1..=3).map(|number| (4000, Action::Wipe(node(number)))).collect();
    let plan = Plan { seed: 1, nodes: 3, settings: Default::default(), actions: wiped };
    let report = sim::run(&plan).expect("two of three nodes work");
    assert_eq!(
        report.marks.get(&Mark::WipedRefused),
        Some(&1),
        "only a minority may be wiped: {report:?}"
    );
}

#[test]
fn a_durable_state_machine_builds_snapshots_only_for_peers() {
    let settings = Settings {
        state: StateMedium::Disk,
        snapshot_entries: 10,
        fault_phase_ms: 6000,
        ..Settings::default()
    };
    let node = kontiki_testkit::internal::cluster::node;
    let actions = vec![
        (2000, Action::PowerCut(node(1))),
        (2500, Action::Restart(node(1))),
        (3000, Action::PowerCut(node(2))),
        (3500, Action::Restart(node(2))),
    ];
    let mut plan = Plan { seed: 1, nodes: 3, settings, actions };
    let reached = |plan: &Plan, mark| {
        let report = sim::run(plan).unwrap_or_else(|violation| panic!("{violation}\n{plan}"));
        report.marks.get(&mark).copied().unwrap_or_default()
    };
    assert_eq!(reached(&plan, Mark::StateResumed), 2, "both nodes resume from their own state");
    assert!(reached(&plan, Mark::TruncatedWithoutSnapshot) > 3);
    assert_eq!(reached(&plan, Mark::BuiltForPeer), 0);

    let new = NewMember { id: node(4), address: String::new() };
    plan.actions.push((4000, Action::New(node(4))));
    plan.actions.push((4000, Action::Change(vec![Change::AddVoter(new)])));
    assert!(
        reached(&plan, Mark::BuiltForPeer) >= 1,
        "the new node needs a snapshot because the log was truncated"
    );
}

/// N1 loses its disk while it is one of two voters. The leader does not check its quorum, so it
/// stays leader.
#[test]
fn commits_nothing_without_a_quorum() {
    let node = kontiki_testkit::internal::cluster::node;
    let settings = Settings { check_quorum: false, fault_phase_ms: 6000, ..Settings::default() };
    let actions = vec![
        (2000, Action::Transfer(Some(node(2)))),
        (3000, Action::Change(vec![Change::Demote(node(3))])),
        (4000, Action::Wipe(node(1))),
    ];
    let plan = (0..3).map(|seed| Plan {
        seed,
        nodes: 3,
        settings: settings.clone(),
        actions: actions.clone(),
    });
    let reports = plan.map(|plan| sim::run(&plan).unwrap_or_else(|it| panic!("{it}\n{plan}")));
    assert_eq!(
        reports.filter(|report| report.has_lost_quorum).count(),
        1,
        "only one of the seeds may damage N1"
    );
}

/// N1 and N2 have entries that N3 lacks. N2 is restored from a copy, and left alone with N3.
#[test]
fn a_restored_node_and_a_stale_one_elect_no_leader() {
    for (restore, how) in [("restore N2", "and knows it"), ("restore-secretly N2", "unknowingly")] {
        let actions = [
            (3000, "copy N2"),
            (3000, "cut N3"),
            (6500, restore),
            (6500, "heal"),
            (6500, "cut N1"),
        ];
        let actions = actions.map(|(at, action)| (at, action.parse().expect("valid"))).into();
        let settings = Settings { fault_phase_ms: 12_000, ..Settings::default() };
        let plan = Plan { seed: 1, nodes: 3, settings, actions };
        let (report, timeline) = sim::run_with_timeline(&plan);
        report.unwrap_or_else(|violation| panic!("{violation}\n{plan}"));
        let since = timeline.iter().skip_while(|line| !line.contains("N2 is restored"));
        let alone: Vec<_> = since.take_while(|line| !line.contains("are repaired")).collect();
        assert!(alone[0].ends_with(how), "{alone:#?}");
        assert!(!alone.iter().any(|line| line.contains("is leader")), "{alone:#?}");
    }
}

/// The learner N3 answers before the restored N2 has synced its vote for itself.
#[test]
fn the_only_voter_shows_that_it_has_lost_entries_of_a_learner() {
    let actions = [(3000, "change N1=learner N3=learner"), (6000, "copy N2"), (9000, "restore N2")];
    let actions = actions.map(|(at, action)| (at, action.parse().expect("valid"))).into();
    let settings = Settings { fault_phase_ms: 10_000, sync_us: 60_000, ..Settings::default() };
    let plan = Plan { seed: 1, nodes: 3, settings, actions };
    let report = sim::run(&plan).unwrap_or_else(|violation| panic!("{violation}\n{plan}"));
    assert!(report.has_lost_quorum);
}

/// These seeds choose a node for a restore that becomes the only voter: before its disk is copied, and
/// between the copy and the restore.
#[test]
fn a_generated_plan_does_not_restore_the_only_voter() {
    for seed in [3_230_802_404, 1_590_325_794] {
        let plan = sim::plan(seed, &Faults::all(), Some(3));
        sim::run(&plan).unwrap_or_else(|violation| panic!("{violation}\n{plan}"));
    }
}

/// At the last action, N1 grants a read, stops because of its disk, and starts again.
#[test]
fn a_read_is_not_served_by_a_later_run_of_its_node() {
    let text = "\
        seed 3132501910 nodes 1 pre_vote=false forward=false clock_error_ppm=500 \
        retention_ms=3000 retention_bytes=100 segment_bytes=4096 latency_us=20000 \
        sync_us=150000 apply_us=0 clients=6 think_ms=50 keys=4 session_ms=8000 \
        fault_phase_ms=80
        78ms stall N1
        196ms calm
        355ms pause N1
        600ms fail N1 write 2
        634ms calm
        838ms calm
        870ms pause N1
        1097ms fail N1 write 2
        1215ms resume N1
        1463ms restart N1
        1511ms fail N1 read 4
        1905ms calm
        2366ms fail N1 read 3
        2467ms pause N1
        2564ms calm";
    let plan: Plan = text.parse().expect("a plan");
    let (report, timeline) = sim::run_with_timeline(&plan);
    report.unwrap_or_else(|violation| panic!("{violation}"));
    for event in ["N1 stops", "N1 starts"] {
        assert!(timeline.iter().any(|line| line.contains("2.564s") && line.contains(event)));
    }
}
