//! Checks of the architecture: which crate may depend on which, which APIs each crate must not
//! use, the order of the layers, and the tests of the guarantees.

mod guarantees;
mod layers;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{Dependency, DependencyKind, Metadata, MetadataCommand};

/// The crates of this workspace, and the workspace crates that each may depend on.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("kontiki-core", &[]),
    ("kontiki-values", &[]),
    ("kontiki-driver", &["kontiki-core", "kontiki-values"]),
    ("kontiki-storage", &["kontiki-core"]),
    ("kontiki-tls", &[]),
    ("kontiki-platform", &["kontiki-storage"]),
    ("kontiki-grpc", &["kontiki-core", "kontiki-platform", "kontiki-tls"]),
    (
        "kontiki",
        &[
            "kontiki-core",
            "kontiki-driver",
            "kontiki-storage",
            "kontiki-grpc",
            "kontiki-platform",
            "kontiki-tls",
        ],
    ),
    (
        "kontiki-testkit",
        &["kontiki", "kontiki-core", "kontiki-driver", "kontiki-platform", "kontiki-storage"],
    ),
    (
        "kontiki-searches",
        &[
            "kontiki",
            "kontiki-core",
            "kontiki-driver",
            "kontiki-platform",
            "kontiki-storage",
            "kontiki-testkit",
            "kontiki-values",
        ],
    ),
    ("kontiki-play", &["kontiki-core", "kontiki-driver", "kontiki-testkit"]),
    ("kontiki-harness", &["kontiki-client"]),
    ("kontiki-benchkit", &["kontiki-core"]),
    ("kontiki-bench", &["kontiki-client", "kontiki-harness", "kontiki-server"]),
    ("kontiki-client", &["kontiki-tls"]),
    ("kontiki-store", &["kontiki", "kontiki-client"]),
    ("kontiki-member", &["kontiki", "kontiki-client", "kontiki-store", "kontiki-tls"]),
    (
        "kontiki-server",
        &["kontiki", "kontiki-client", "kontiki-member", "kontiki-store", "kontiki-tls"],
    ),
    (
        "kontiki-torture",
        &["kontiki-client", "kontiki-harness", "kontiki-server", "kontiki-testkit"],
    ),
    ("kontiki-examples", &[]),
    ("kontiki-generated-tests", &[]),
    ("kontiki-protocol-tests", &[]),
    ("kontiki-service-tests", &["kontiki"]),
    ("kv", &["kontiki"]),
    ("own-loop", &["kontiki-core", "kontiki-grpc", "kontiki-storage"]),
];

/// Additional workspace crates that a crate's tests and benchmarks may depend on. All may use
/// `kontiki-harness`.
const TEST_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("kontiki", &["kontiki-testkit", "kontiki-benchkit"]),
    ("kontiki-driver", &["kontiki-values"]),
    ("kontiki-protocol-tests", &["kontiki-core", "kontiki-testkit"]),
    ("kontiki-storage", &["kontiki-searches", "kontiki-testkit"]),
    ("kontiki-grpc", &["kontiki-testkit"]),
    ("kontiki-client", &["kontiki-client", "kontiki-server", "kontiki-torture"]),
    ("kontiki-server", &["kontiki-driver", "kontiki-testkit", "kontiki-torture"]),
    (
        "kontiki-examples",
        &["kontiki", "kontiki-client", "kontiki-core", "kontiki-driver", "kontiki-testkit"],
    ),
];

/// External crates that a workspace crate must not depend on.
const FORBIDDEN_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("kontiki-core", &["tokio", "prost", "tonic", "getrandom", "tracing"]),
    ("kontiki-driver", &["tokio", "prost", "tonic", "rand"]),
    ("kontiki-storage", &["tokio", "prost", "tonic"]),
    ("kontiki-testkit", &["tonic", "getrandom"]),
    ("kontiki-grpc", &["rand"]),
    ("kontiki", &["prost", "rand", "tonic"]),
    ("kontiki-client", &["clap", "rusqlite"]),
];

/// Paths that must not occur in the source code of a directory.
const FORBIDDEN_PATHS: &[(&str, &[&str])] = &[
    ("raft-core/src", &["std::time", "std::thread", "std::fs", "std::net", "rand::random"]),
    ("raft-driver/src", &["SystemTime::now", "std::thread", "std::fs", "std::net", "Instant::now"]),
    ("raft-storage/src", &["tokio", "std::net", "SystemTime"]),
    ("raft-grpc/src", &["std::fs"]),
    ("src", &["prost::", "tonic::", "std::fs", "std::net"]),
    ("testkit/src", &["SystemTime::now", "Instant::now", "std::net", "rand::random", "rand::rng"]),
    (
        "tests/searches/src",
        &["SystemTime::now", "Instant::now", "std::net", "rand::random", "rand::rng"],
    ),
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn metadata() -> Metadata {
    let manifest = root().join("Cargo.toml");
    let mut command = MetadataCommand::new();
    command.manifest_path(manifest).no_deps().other_options(vec!["--offline".into()]);
    command.exec().expect("cargo metadata succeeds")
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let metadata = metadata();
    let workspace: BTreeSet<&str> = DEPENDENCIES.iter().map(|(name, _)| *name).collect();
    let allowed: BTreeMap<&str, &[&str]> = DEPENDENCIES.iter().copied().collect();
    let for_tests: BTreeMap<&str, &[&str]> = TEST_DEPENDENCIES.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in &metadata.packages {
        let name = package.name.as_str();
        let Some(allowed) = allowed.get(name) else {
            wrong.push(format!("{name} is missing in DEPENDENCIES"));
            continue;
        };
        for dependency in &package.dependencies {
            let target = dependency.name.as_str();
            let is_test_dependency = dependency.kind == DependencyKind::Development
                && (target == "kontiki-harness"
                    || for_tests.get(name).is_some_and(|targets| targets.contains(&target)));
            if workspace.contains(target) && !allowed.contains(&target) && !is_test_dependency {
                wrong.push(format!("{name} must not depend on {target}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(metadata.packages.len(), DEPENDENCIES.len(), "DEPENDENCIES has an unknown crate");
}

#[test]
fn crates_do_not_use_forbidden_apis() {
    let forbidden: BTreeMap<&str, &[&str]> = FORBIDDEN_DEPENDENCIES.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in &metadata().packages {
        for dependency in &package.dependencies {
            let (name, target) = (package.name.as_str(), dependency.name.as_str());
            let is_normal = dependency.kind == DependencyKind::Normal;
            if is_normal && forbidden.get(name).is_some_and(|crates| crates.contains(&target)) {
                wrong.push(format!("{name} must not depend on {target}"));
            }
        }
    }
    for (dir, paths) in FORBIDDEN_PATHS {
        let mut files = sources(&root().join(dir));
        // A search has to read the clock in order to find a service that does.
        files.retain(|file| !file.ends_with("testkit/src/simulation/wall_clock.rs"));
        for file in files {
            let text = fs::read_to_string(&file).expect("source files are UTF-8");
            // Tokio's clock is paused in the kit.
            let has_virtual_time = text
                .lines()
                .any(|it| it.starts_with("use tokio::time::") && it.contains("Instant"));
            let text = if has_virtual_time { text.replace("Instant::now", "") } else { text };
            for (number, line) in text.lines().enumerate() {
                let code = line.split("//").next().unwrap_or_default();
                for path in paths.iter().filter(|path| code.contains(**path)) {
                    wrong.push(format!("{}:{}: {path}", file.display(), number + 1));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Only `raft-driver/src/format.rs` says which format of an `App` has which capability.
#[test]
fn no_other_file_compares_a_format_with_a_constant() {
    let compares = |line: &str| {
        let operators = [" < ", " <= ", " > ", " >= ", " == ", " != "];
        let constants = ["Format::", "Some(Format::"];
        let has = |operator| {
            constants.iter().any(|constant| line.contains(&format!("{operator}{constant}")))
        };
        operators.into_iter().any(has)
    };
    let mut wrong = Vec::new();
    for file in ["src", "raft-driver/src"].iter().flat_map(|dir| sources(&root().join(dir))) {
        let text = fs::read_to_string(&file).expect("source files are UTF-8");
        if !file.ends_with("raft-driver/src/format.rs") && text.lines().any(compares) {
            wrong.push(file);
        }
    }
    assert!(wrong.is_empty(), "call a method of the format in {wrong:?}");
}

/// Checks that `?` can convert each error into `kontiki::Error`.
#[test]
fn the_general_error_takes_every_public_error_of_the_engine() {
    let read = |file| fs::read_to_string(file).expect("source files are UTF-8");
    let code: String = sources(&root().join("src")).iter().map(read).collect();
    let lists = code.split("error_from!(").skip(1).filter_map(|rest| rest.split(");").next());
    let converted: BTreeSet<&str> = lists.flat_map(|list| list.split(',')).map(str::trim).collect();
    let public = code.split("thiserror::Error)]").skip(1).filter_map(|rest| {
        let item = rest.lines().find(|line| line.contains("enum ") || line.contains("struct "))?;
        item.strip_prefix("pub ")?.split([' ', '(', ';']).nth(1)
    });
    let public: Vec<&str> = public.collect();
    assert!(public.contains(&"SnapshotError"), "the search finds no errors: {public:?}");
    let missing: Vec<_> = public.iter().filter(|name| !converted.contains(*name)).collect();
    assert!(missing.is_empty(), "add these to error_from!: {missing:?}");
}

#[test]
fn all_crates_inherit_the_workspace_lints() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest is readable");
    assert!(manifest.contains("unsafe_code = \"forbid\""), "the workspace must forbid unsafe code");
    for package in &metadata().packages {
        if package.name.as_str() == "kontiki-benchkit" {
            continue; // It counts allocations with its own allocator, which needs unsafe code.
        }
        if matches!(package.name.as_str(), "kv" | "own-loop") {
            continue; // Users copy them out of the workspace.
        }
        let text = fs::read_to_string(&package.manifest_path).expect("the manifest is readable");
        assert!(
            text.contains("[lints]\nworkspace = true"),
            "{} must inherit the workspace lints",
            package.name
        );
    }
}

/// The tests build the locked versions, so no manifest may promise that an earlier one works.
#[test]
fn the_published_crates_ask_for_the_locked_versions() {
    let lock = fs::read_to_string(root().join("Cargo.lock")).expect("the lock file is readable");
    let metadata = metadata();
    let published = metadata.packages.iter().filter(|package| package.publish.is_none());
    let mut wrong = BTreeSet::new();
    for dependency in published.flat_map(|package| &package.dependencies) {
        let Dependency { name, req, kind, .. } = dependency;
        let least = req.to_string().replace(['^', '='], "");
        let is_locked = ['"', '+']
            .iter()
            .any(|end| lock.contains(&format!("name = \"{name}\"\nversion = \"{least}{end}")));
        if *kind != DependencyKind::Development && !is_locked {
            wrong.insert(format!("{name} {req}"));
        }
    }
    assert!(wrong.is_empty(), "give these the whole version of Cargo.lock: {wrong:?}");
}

/// Returns all Rust files in `dir` and its subdirectories.
fn sources(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    for entry in entries {
        let path = entry.expect("the directory is readable").path();
        if path.is_dir() {
            found.extend(sources(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found
}
