//! Runs the fuzz targets without a fuzzer: on the seed inputs, on past regressions, and on small
//! mutations of both.

use std::fs;
use std::path::{Path, PathBuf};

use kontiki_searches::fuzz::{TARGETS, Target, mutated};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// The number of mutations of each input.
const COPIES: u64 = 5;

fn inputs(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz");
    let folders = ["seeds", "regressions"].map(|kind| fuzz.join(kind).join(target));
    let files = folders.iter().filter_map(|folder| fs::read_dir(folder).ok()).flatten();
    let read = |file: std::io::Result<fs::DirEntry>| {
        let path = file.expect("the directory is readable").path();
        let bytes = fs::read(&path).expect("the file is readable");
        (path, bytes)
    };
    let mut inputs: Vec<_> = files.map(read).collect();
    inputs.sort();
    inputs
}

fn run(name: &str) {
    let found = TARGETS.iter().find(|(target, _)| *target == name);
    let target: Target = found.expect("the target exists").1;
    let inputs = inputs(name);
    assert!(inputs.len() >= 20, "too few seed inputs for {name}");
    for (number, (path, bytes)) in (0..).zip(&inputs) {
        eprintln!("{}", path.display());
        target(bytes);
        let mut random = Pcg64Mcg::seed_from_u64(number);
        for copy in 0..COPIES {
            eprintln!("  mutation {copy}");
            target(&mutated(bytes, &mut random));
        }
    }
}

#[test]
fn core_events() {
    run("core_events");
}

#[test]
fn decoders() {
    run("decoders");
}

#[test]
fn membership() {
    run("membership");
}

#[test]
fn values() {
    run("values");
    for seed in 0..1500 {
        eprintln!("seed {seed}");
        kontiki_searches::fuzz::values::run(&Pcg64Mcg::seed_from_u64(seed).random::<[u8; 64]>());
    }
}

#[test]
fn wal_bytes() {
    run("wal_bytes");
}

#[test]
fn wal_mutated() {
    run("wal_mutated");
}
