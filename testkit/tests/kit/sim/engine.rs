//! The search of the whole engine. `.ci/fresh` runs many more seeds.

use std::process::Command;

fn assert_passes_twice(seeds: &str, flags: &[&str]) {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-testkit"));
    search.args(["engine", "--twice", "--seeds", seeds]).args(flags);
    let output = search.output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(format!("{seeds} runs passed").as_bytes()), "{output:?}");
}

#[test]
#[ignore = "slow: runs a whole seed of the search twice"]
fn seeds_of_the_whole_engine_pass_and_repeat_exactly() {
    assert_passes_twice("2", &[]);
}

#[test]
#[ignore = "slow: runs a whole seed of the search twice"]
fn a_seed_with_placement_passes_and_repeats_exactly() {
    assert_passes_twice("1", &["--placement"]);
}

#[test]
#[ignore = "slow: runs a whole seed of the search twice"]
fn seeds_of_beginnings_pass_and_repeat_exactly() {
    assert_passes_twice("2", &["--beginnings"]);
}

#[test]
fn seeds_of_cut_runs_pass_and_repeat_exactly() {
    assert_passes_twice("2", &["--runs"]);
}

#[test]
#[ignore = "slow: runs a whole seed of the search twice"]
fn large_tables_survive_their_merges_and_transfers_and_their_seeds_repeat() {
    assert_passes_twice("1", &["--tables"]);
}
