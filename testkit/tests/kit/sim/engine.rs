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
#[ignore = "slow: runs whole seeds of the search twice"]
fn hosts_grow_and_shrink_by_themselves_and_their_seeds_repeat() {
    assert_passes_twice("3", &["--growth"]);
}

#[test]
fn following_the_advice_of_each_error_helps() {
    for seed in ["3", "7", "11", "15", "19"] {
        assert_passes_twice("1", &["--growth", "--first", seed]);
    }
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
