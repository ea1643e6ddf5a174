//! Seeded searches for faults of the disk. After each fault, the data is right or is refused.
//!
//! | search | subject | faults |
//! |---|---|---|
//! | `store::failed_calls` | a store that flushes, merges, defragments and restores | EIO, ENOSPC or a kill at a system call |
//! | `store::damaged_files` | the same, closed or running | a bit flipped; a file missing, cut short or older |
//! | `nodes::failed_calls` | a single node | as above, in its store and its log |
//! | `nodes::damaged_files` | a single node | as above, in its store and its log |
//! | `nodes::damaged_members` | a cluster | a damaged store, which the member must rebuild |
//!
//! `KONTIKI_TEST_SEED` sets the first seed, and `KONTIKI_TEST_ROUNDS` the number of seeds. A seed
//! fixes the workload and the fault. Threads can still change the order of the calls.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod calls;
mod files;
mod node;
mod nodes;
mod store;
mod workload;

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

/// The kind of a correct outcome, or a description of a wrong one.
type Verdict = Result<&'static str, String>;

/// Runs `case` for each seed, and fails at the end if any outcome was wrong.
fn search(name: &str, usual_rounds: u64, mut case: impl FnMut(&mut Pcg64Mcg) -> Verdict) {
    let setting = |name| Some(std::env::var(name).ok()?.parse::<u64>().expect("a number"));
    let first = setting("KONTIKI_TEST_SEED").unwrap_or(1);
    let rounds = setting("KONTIKI_TEST_ROUNDS").unwrap_or(usual_rounds);
    println!("{name}: {rounds} seeds from {first}");
    let mut counts = std::collections::BTreeMap::<_, u64>::new();
    for seed in first..first + rounds {
        let outcome = case(&mut Pcg64Mcg::seed_from_u64(seed)).unwrap_or_else(|wrong| {
            println!(
                "seed {seed}: {wrong}\n  replay: KONTIKI_TEST_SEED={seed} KONTIKI_TEST_ROUNDS=1 \
                 cargo test -p kontiki-server --test store_faults -- --include-ignored {name}"
            );
            "wrong"
        });
        *counts.entry(outcome).or_default() += 1;
    }
    println!("{name}: {counts:?}");
    assert_eq!(counts.get("wrong"), None, "the seeds are listed above");
}

/// Creates a directory, in memory if possible: the searches do not depend on the disk.
fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a directory")
}

/// Checks that an error message is a sentence that names `file`.
fn check_message(message: &str, file: &str) -> Result<(), String> {
    let is_dump = ["Error(", "Os {", "FjallError", "LsmTreeError", "panicked"];
    match message.contains(file) && !is_dump.iter().any(|dump| message.contains(dump)) {
        true => Ok(()),
        false => Err(format!("expected a sentence that names {file}, found: {message}")),
    }
}
