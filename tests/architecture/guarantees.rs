//! Checks that `cargo test --workspace` has a test for each guarantee, and that the checkers excuse nothing that
//! the fault model does not.

use std::collections::BTreeSet;
use std::fs;

use crate::{root, sources};

const TESTED: [&str; 6] = ["tests", "raft-driver", "raft-storage", "server", "testkit", "client"];

#[test]
fn the_quick_tests_in_the_manual_exist_and_are_not_ignored() {
    let page = fs::read_to_string(root().join("docs/internals/testing.md")).expect("the page");
    let rows = page.lines().skip_while(|line| !line.starts_with("| guarantee |")).skip(2);
    let cells = rows.map_while(|row| row.split(" | ").nth(1));
    let names: Vec<_> = cells.flat_map(|cell| cell.split(", ")).collect();
    assert!(names.len() > 10, "the table has only {names:?}");

    let files = TESTED.iter().flat_map(|dir| sources(&root().join(dir)));
    let code: String = files.map(|path| fs::read_to_string(path).expect("a source file")).collect();
    for name in names {
        let Some((before, _)) = code.split_once(&format!("fn {}(", name.trim_matches('`'))) else {
            panic!("there is no test {name}")
        };
        let mut attributes = before.lines().rev().take_while(|line| !line.is_empty());
        assert!(!attributes.any(|line| line.contains("#[ignore")), "{name} is ignored");
    }
}

#[test]
fn each_excuse_of_a_checker_is_listed_with_an_assumption_of_the_fault_model() {
    let read = |page| fs::read_to_string(root().join(page)).expect("the page");
    let fault_model = read("docs/learn/guarantees.md");
    let list = read("docs/internals/excuses.md");
    let mut listed = BTreeSet::new();
    for row in list.lines().skip_while(|line| !line.starts_with("| excuse |")).skip(2) {
        let [_, name, _, assumption, _] = Vec::from_iter(row.split('|').map(str::trim))[..] else {
            panic!("{row} does not have three cells")
        };
        assert!(fault_model.contains(&format!(". **{assumption}")), "{name}: {assumption}");
        listed.insert(name);
    }

    let files = TESTED.iter().flat_map(|dir| sources(&root().join(dir)));
    let code: String = files.map(|path| fs::read_to_string(path).expect("a source file")).collect();
    let marks =
        code.lines().filter_map(|line| line.trim().strip_prefix("// Excuse: ")?.split_once('.'));
    assert_eq!(BTreeSet::from_iter(marks.map(|(name, _)| name)), listed);
}
