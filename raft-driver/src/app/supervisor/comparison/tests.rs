use kontiki_values::survey::Survey;

use super::*;

#[test]
fn findings_still_name_hosts_after_the_state_was_replaced() {
    let mut comparison = Comparison { naming: Naming::Hosts, ..Comparison::default() };
    comparison.identify(1);
    comparison.reset(Index(5));
    comparison.force(Index(7), 2);
    let (Standing::Diverged(divergence), _) = comparison.result() else {
        panic!("the state of another member was forced");
    };
    assert_eq!(divergence.finding, "entry 7 forced the group to take the state of host 2");
}

fn survey(state: u64) -> Survey {
    Survey::of(&state, 1, &Default::default()).expect("encodable")
}

/// Returns node 1, whose state 1 differs from the others' at check 5. It has reported the state 0
/// on check 6, whose digest is pending.
fn replaying() -> Comparison {
    let roster = || Roster { voters: vec![1, 2, 3], learners: Vec::new() };
    let report = || Digests::new(survey(0).digest, Index::ZERO);
    let mut comparison = Comparison::default();
    comparison.identify(1);
    comparison.on_check(Index(5), roster(), OwnDigest::Taken(survey(1)));
    comparison.on_check(Index(6), roster(), OwnDigest::Pending);
    comparison.on_report(Index(5), 2, report());
    comparison.on_report(Index(5), 3, report());
    comparison.on_report(Index(6), 1, report());
    comparison
}

#[test]
fn the_check_of_a_dispute_outlasts_any_number_of_checks_without_votes() {
    let roster = || Roster { voters: vec![1, 2, 3], learners: Vec::new() };
    let report = || Digests::new(survey(0).digest, Index::ZERO);
    let mut comparison = Comparison::default();
    comparison.identify(1);
    for index in (1..100).map(Index) {
        comparison.on_check(index, roster(), OwnDigest::Taken(survey(1)));
        comparison.on_report(Index(1), 2, report());
    }
    assert_eq!(comparison.checks.len(), CHECKS_MAX.get());
    assert_eq!(comparison.dispute().map(|dispute| dispute.check), Some(1));
    comparison.on_report(Index(1), 3, report());
    assert_eq!(remedy(&comparison), Some(Remedy::Repair));
}

#[test]
fn a_check_with_all_reports_leaves_only_its_result() {
    let roster = Roster { voters: vec![1, 2, 3], learners: Vec::new() };
    let mut comparison = Comparison::default();
    comparison.identify(1);
    comparison.on_check(Index(5), roster, OwnDigest::Taken(survey(0)));
    for node in 1..=3 {
        comparison.on_report(Index(5), node, Digests::default());
    }
    assert_eq!(comparison.checks.capacity(), 0);
    assert_eq!(*comparison.result(), (Standing::Sound, Index(5)));
    assert_eq!(comparison.reporters(), [1, 2, 3]);
}

#[test]
fn a_replay_that_differs_from_its_previous_run_is_repaired_only_if_that_run_was_outvoted() {
    let roster = || Roster { voters: vec![1, 2, 3], learners: Vec::new() };
    let report = |state| Digests::new(survey(state).digest, Index::ZERO);
    for (first_report, expected) in [(0, Remedy::Release), (1, Remedy::Repair)] {
        let mut comparison = Comparison::default();
        comparison.identify(1);
        for index in [Index(5), Index(6)] {
            comparison.on_check(index, roster(), OwnDigest::Taken(survey(0)));
        }
        for (check, node, state) in [(5, 1, first_report), (5, 2, 0), (5, 3, 0), (6, 1, 1)] {
            comparison.on_report(Index(check), node, report(state));
        }
        assert_eq!(remedy(&comparison), Some(expected));
    }
}

fn remedy(comparison: &Comparison) -> Option<Remedy> {
    match &comparison.result().0 {
        Standing::Sound => panic!("a majority differs"),
        Standing::Disputed(_) => None,
        Standing::Diverged(divergence) => Some(divergence.remedy),
    }
}

#[test]
fn no_repair_begins_before_the_own_report_is_compared() {
    assert_eq!(remedy(&replaying()), None);
    for (state, expected) in [(0, Remedy::Repair), (1, Remedy::Release)] {
        let mut comparison = replaying();
        comparison.on_digest(Index(6), OwnDigest::Taken(survey(state)));
        assert_eq!(remedy(&comparison), Some(expected));
    }
}

#[test]
fn a_digest_that_never_comes_does_not_prevent_the_repair() {
    let mut comparison = replaying();
    comparison.skip_pending();
    assert_eq!(remedy(&comparison), Some(Remedy::Repair));
}
