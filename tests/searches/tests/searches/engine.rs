//! The search of the whole engine. `.ci/fresh` runs many more seeds.

use std::fs;
use std::process::Command;

use kontiki_searches::mutations;

/// The families of episodes that have a flag of their own.
const PRESETS: [&str; 5] = ["placement", "beginnings", "growth", "runs", "tables"];
/// The other families, each with some of its kinds. A seed of a whole family would play three episodes.
const FAMILIES: &[(&str, &[&str])] = &[
    ("absences", &["replace_majority", "miss_removal", "miss_activation", "remove_silent"]),
    (
        "overload",
        &["beside_slow", "control_run", "stall_repeatedly", "hasty_beside_patient", "fill_window"],
    ),
    ("advice", &["one_address"]),
    ("calls", &["repeat_keys"]),
    ("clocks", &["preempt"]),
    ("copies", &["run_copy"]),
    ("disks", &["damage", "forget"]),
    ("duties", &["repair"]),
    ("faults", &["upgrade", "outlive_lease"]),
    ("feeds", &["deliver"]),
    ("founders", &["await_founder"]),
    ("groups", &["copy"]),
    ("lasting", &["heal_majority", "hinder_leader", "hinder_favourite"]),
    ("life", &["return_volume"]),
    ("networks", &["relocate", "flip_bits"]),
    ("parts", &["own_log", "own_machine"]),
    (
        "poison",
        &[
            "undo_on_copy",
            "panic_on_some",
            "panic_on_one",
            "late_report",
            "keep_majority",
            "cross_panics",
            "skip_abort",
        ],
    ),
    ("restores", &["restore_hosts", "restore_groups"]),
    ("rollouts", &["panic_on_old", "change_old", "answer_late"]),
    ("sizes", &["large_commands"]),
    ("slowness", &["slow_member"]),
];

fn assert_passes_twice(seeds: &str, flags: &[&str]) {
    assert_passes(seeds, &[&["--twice"], flags].concat());
}

fn assert_passes(seeds: &str, flags: &[&str]) {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-searches"));
    search.args(["engine", "--seeds", seeds]).args(flags);
    let output = search.output().expect("it runs");
    assert!(output.status.success(), "{}with {flags:?}", String::from_utf8_lossy(&output.stderr));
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
    for preset in PRESETS {
        assert_passes_twice("1", &[&format!("--{preset}")]);
    }
}

#[test]
#[ignore = "slow: searches the whole engine"]
fn a_seed_of_each_other_family_passes() {
    for kind in FAMILIES.iter().flat_map(|(_, kinds)| *kinds) {
        assert_passes("1", &["--episode", kind]);
    }
}

/// In every seed, this episode ends with a secret on all nodes, and checks that they refuse plaintext.
#[test]
#[ignore = "slow: searches the whole engine"]
fn a_seed_with_tls_passes_and_repeats_exactly() {
    assert_passes_twice("1", &["--episode", "introduce_secret"]);
}

#[test]
fn each_family_has_a_seed_in_these_tests() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/src/commands/engine/episodes");
    for file in fs::read_dir(dir).expect("it exists") {
        let path = file.expect("it can be read").path();
        let family = path.file_stem().expect("it has a name");
        let mut tested = FAMILIES.iter().map(|(name, _)| *name).chain(PRESETS);
        assert!(tested.any(|name| name == family), "add {family:?} to FAMILIES");
    }
}

#[test]
#[ignore = "slow: searches the whole engine"]
fn following_the_advice_of_a_failed_start_helps() {
    assert_passes_twice("1", &["--episode", "unwanted_node"]);
    // In this seed, the cluster was neither restored nor recovered, which would end the episode at once.
    assert_passes_twice("1", &["--episode", "lost_majority", "--first", "26"]);
}

#[test]
#[ignore = "slow: searches the whole engine"]
fn cut_batches_get_true_outcomes() {
    assert_passes_twice("1", &["--episode", "cut_batches", "--first", "33"]);
}

#[test]
fn each_mutation_names_an_episode_that_exists() {
    let mut search = Command::new(env!("CARGO_BIN_EXE_kontiki-searches"));
    let output = search.args(["engine", "--episode", "nothing"]).output().expect("it runs");
    let error = String::from_utf8_lossy(&output.stderr);
    let known: Vec<_> = error.split([' ', ',', ']']).collect();
    for episode in mutations::all().iter().filter_map(|edit| mutations::episode(edit.name)) {
        assert!(known.contains(&episode), "{episode} is not in: {error}");
    }
}
