//! In-memory implementations with one fault each. The suites must report the rule that the fault
//! violates.

use std::fmt::{Debug, Display};

pub mod log;
pub mod network;
pub mod snapshots;

/// Checks that the suite reports exactly the expected rule for each fault.
pub fn assert_violations<Fault: Copy + Debug, Rule: Display>(
    faults: impl IntoIterator<Item = (Fault, Rule)>,
    check: impl Fn(Fault) -> Result<(), String>,
) {
    let wrong = faults.into_iter().filter_map(|(fault, rule)| match check(fault) {
        Ok(()) => Some(format!("{fault:?} passes")),
        Err(found) if found.starts_with(&format!("violated rule: {rule}\n")) => None,
        Err(found) => Some(format!("{fault:?} should not violate: {found}")),
    });
    let wrong: Vec<String> = wrong.collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
