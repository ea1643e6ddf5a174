//! Runs the targets of this crate without a fuzzer: on the seeds, on earlier findings, and on small
//! mutations of both. From the root of the repository:
//! `cargo test --manifest-path fuzz/Cargo.toml --lib`.

use std::fs;
use std::path::Path;

use kontiki_searches::fuzz::{Target, mutated};
use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;

/// The number of mutations of each file.
const MUTATIONS: usize = 5;

fn run(name: &str, target: Target) {
    let mut count = 0;
    for kind in ["seeds", "regressions"] {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(kind).join(name);
        for file in fs::read_dir(folder).into_iter().flatten() {
            let path = file.expect("cannot list the folder").path();
            let bytes = fs::read(&path).expect("cannot read the file");
            eprintln!("{}", path.display());
            target(&bytes);
            let mut random = Pcg64Mcg::seed_from_u64(count);
            (0..MUTATIONS).for_each(|_| target(&mutated(&bytes, &mut random)));
            count += 1;
        }
    }
    assert!(count >= 20, "only {count} seeds and regressions for {name}; expected at least 20");
}

#[cfg(feature = "kv")]
#[test]
fn kv_store() {
    run("kv_store", crate::kv_store::run);
}

#[cfg(feature = "grpc")]
#[test]
fn peer_messages() {
    run("peer_messages", crate::peer_messages::run);
}
