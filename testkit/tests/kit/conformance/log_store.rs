//! The write-ahead log passes the suite for log stores, and faulty stores fail it.

use kontiki_testkit::conformance::log_store::{self, Rule};
use kontiki_testkit::conformance::wal::WalOnSimDisk;

use crate::conformance::faulty::log::{Fault, Faulty, VIOLATIONS};

#[test]
fn write_ahead_log_passes() {
    let checked = log_store::check(&WalOnSimDisk, 0..2);
    let figures = checked.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(figures.power_cuts > 1000, "{figures}");
    // The log reports its incarnation when it opens, and does not expect one.
    assert_eq!(figures.skipped.into_iter().collect::<Vec<_>>(), [Rule::Identity]);
}

#[test]
fn correct_in_memory_log_passes() {
    let checked = log_store::check(&Faulty(Fault::None), 0..5);
    let figures = checked.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(figures.skipped.is_empty(), "{figures}");
}

#[test]
fn faulty_logs_violate_the_expected_rules() {
    crate::conformance::faulty::assert_violations(VIOLATIONS, |fault| {
        log_store::check(&Faulty(fault), 0..5).map(drop).map_err(|it| it.to_string())
    });
}
