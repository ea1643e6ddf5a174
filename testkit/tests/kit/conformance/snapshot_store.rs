//! The snapshot store passes its suite, and faulty stores fail it.

use kontiki_testkit::conformance::snapshot_store;
use kontiki_testkit::conformance::wal::WalOnSimDisk;

use crate::conformance::faulty::snapshots::{Fault, Faulty, VIOLATIONS};

#[test]
fn file_snapshot_store_passes() {
    let checked = snapshot_store::check(&WalOnSimDisk);
    let figures = checked.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(figures.power_cuts > 150, "{figures}");
    assert!(figures.skipped.is_empty(), "{figures}");
}

#[test]
fn correct_in_memory_store_passes() {
    let checked = snapshot_store::check(&Faulty(Fault::None));
    let figures = checked.unwrap_or_else(|violation| panic!("{violation}"));
    assert!(figures.skipped.is_empty(), "{figures}");
}

#[test]
#[ignore = "slow: runs the suite for each fault"]
fn faulty_stores_violate_the_expected_rules() {
    crate::conformance::faulty::assert_violations(VIOLATIONS, |fault| {
        snapshot_store::check(&Faulty(fault)).map(drop).map_err(|it| it.to_string())
    });
}
