//! The search of the whole engine. `.ci/fresh` runs many more seeds.

use std::process::Command;

#[test]
fn seeds_of_the_whole_engine_pass_and_repeat_exactly() {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-testkit"));
    let output = search.args(["engine", "--seeds", "2", "--twice"]).output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(b"2 runs passed"), "{output:?}");
}

#[test]
fn a_seed_with_placement_passes_and_repeats_exactly() {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-testkit"));
    let output = search
        .args(["engine", "--placement", "--seeds", "1", "--twice"])
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(b"1 runs passed"), "{output:?}");
}
