//! Decides from the reports of one check whether the data of this member is right.

use std::collections::{BTreeMap, BTreeSet};

use crate::proto::kontiki::HashReport;

/// The result of a check for one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority of the voters has the same data.
    Confirmed,
    /// A majority of the voters has other data.
    Outvoted,
    /// A voter has other data, and neither side has a majority so far.
    Disputed,
    /// Too few voters have reported, and none of them differs.
    Open,
}

/// Compares the report `own` with the others. Members of different releases are not compared.
///
/// `reports` may contain a report from an earlier run of this member, which does not count.
pub(super) fn judge(
    own: &HashReport,
    reports: &BTreeMap<u64, HashReport>,
    voters: &BTreeSet<u64>,
) -> Verdict {
    let others = reports.values().filter(|other| other.member != own.member);
    let mut votes = BTreeMap::<u32, usize>::new();
    for report in others.chain([own]) {
        if report.version == own.version && voters.contains(&report.member) {
            *votes.entry(report.hash).or_default() += 1;
        }
    }
    match votes.iter().find(|(_, count)| **count > voters.len() / 2) {
        Some((hash, _)) if *hash == own.hash => Verdict::Confirmed,
        Some(_) => Verdict::Outvoted,
        None if votes.keys().any(|hash| *hash != own.hash) => Verdict::Disputed,
        None => Verdict::Open,
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::*;
    use super::*;

    /// Judges the first of some `(member, hash, release)` in a cluster with the voters 1 to `voters`.
    fn verdict(voters: u64, reports: &[(u64, u32, &str)]) -> Verdict {
        let report = |&(member, hash, version): &(u64, u32, &str)| HashReport {
            check: 7,
            member,
            hash,
            version: version.to_owned(),
        };
        let in_log = reports.iter().map(|fields| (fields.0, report(fields))).collect();
        judge(&report(&reports[0]), &in_log, &(1..=voters).collect())
    }

    #[test]
    fn a_majority_of_the_voters_decides() {
        assert_eq!(verdict(1, &[(1, 5, "a")]), Confirmed);
        assert_eq!(verdict(3, &[(1, 5, "a"), (2, 6, "a"), (3, 5, "a")]), Confirmed);
        assert_eq!(verdict(3, &[(2, 6, "a"), (1, 5, "a"), (3, 5, "a")]), Outvoted);
        assert_eq!(verdict(4, &[(2, 6, "a"), (1, 5, "a"), (3, 5, "a")]), Disputed);
    }

    #[test]
    fn a_learner_is_judged_but_has_no_vote() {
        assert_eq!(verdict(1, &[(9, 6, "a"), (1, 5, "a")]), Outvoted);
        assert_eq!(verdict(1, &[(1, 5, "a"), (8, 6, "a"), (9, 6, "a")]), Confirmed);
        assert_eq!(verdict(3, &[(1, 5, "a"), (8, 6, "a"), (9, 6, "a")]), Open);
    }

    #[test]
    fn nobody_is_outvoted_without_a_majority() {
        assert_eq!(verdict(2, &[(1, 5, "a"), (2, 6, "a")]), Disputed);
        assert_eq!(verdict(3, &[(1, 5, "a"), (2, 6, "a"), (3, 7, "a")]), Disputed);
        assert_eq!(verdict(5, &[(1, 5, "a"), (2, 5, "a")]), Open);
    }

    #[test]
    fn another_release_does_not_count() {
        assert_eq!(verdict(3, &[(2, 6, "b"), (1, 5, "a"), (3, 5, "a")]), Open);
        assert_eq!(verdict(3, &[(1, 5, "a"), (2, 6, "b"), (3, 5, "a")]), Confirmed);
    }

    #[test]
    fn a_report_from_before_a_rebuild_does_not_count() {
        assert_eq!(verdict(3, &[(1, 5, "a"), (1, 6, "a"), (2, 5, "a")]), Confirmed);
        assert_eq!(verdict(3, &[(1, 5, "a"), (1, 6, "a")]), Open);
    }
}
