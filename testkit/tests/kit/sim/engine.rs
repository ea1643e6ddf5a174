//! The search of the whole engine. `.ci/fresh` runs many more seeds.

use std::process::Command;

use kontiki_testkit::mutations;

fn assert_passes_twice(seeds: &str, flags: &[&str]) {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-testkit"));
    search.args(["engine", "--twice", "--seeds", seeds]).args(flags);
    let output = search.output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.starts_with(format!("{seeds} runs passed").as_bytes()), "{output:?}");
}

#[test]
#[ignore = "slow: runs a whole seed of the search twice"]
fn a_seed_of_the_whole_engine_passes_and_repeats_exactly() {
    assert_passes_twice("1", &[]);
}

#[test]
#[ignore = "slow: runs whole seeds of the search twice"]
fn a_seed_of_each_preset_passes_and_repeats_exactly() {
    for preset in ["--placement", "--beginnings", "--growth", "--runs", "--tables"] {
        assert_passes_twice("1", &[preset]);
    }
}

#[test]
#[ignore = "slow: searches the whole engine"]
fn following_the_advice_of_a_failed_start_helps() {
    assert_passes_twice("1", &["--episode", "unwanted_node"]);
    // In this seed, a node asks to be replaced until the survivor has dropped its member.
    assert_passes_twice("1", &["--episode", "lost_majority", "--first", "25"]);
}

#[test]
#[ignore = "slow: searches the whole engine"]
fn cut_batches_get_true_outcomes() {
    assert_passes_twice("1", &["--episode", "cut_batches", "--first", "33"]);
}

#[test]
fn each_mutation_names_an_episode_that_exists() {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-testkit"));
    let output = search.args(["engine", "--episode", "nothing"]).output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    let known: Vec<_> = error.split([' ', ',', ']']).collect();
    for episode in mutations::all().iter().filter_map(|edit| mutations::episode(edit.name)) {
        assert!(known.contains(&episode), "{episode} is not in: {error}");
    }
}
