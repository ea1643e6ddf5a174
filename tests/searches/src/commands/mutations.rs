//! `mutations`: puts faults into a copy of the source code, and lets the harnesses search for each
//! (see [`kontiki_searches::mutations`]). If none of them finds a fault, the harnesses are too weak.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs, io};

use clap::Args;
use kontiki_searches::mutations::{self, VARIABLE};

mod search;
mod searchers;

/// Stands for the source code without a mutation.
const NONE: &str = "none";

/// Files and directories that are not part of the source code.
const NOT_COPIED: &[&str] = &[".git", "artifacts", "corpus", "target"];

/// Puts faults into the code, one at a time, and reports which harness finds each, and how soon.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Searches for these mutations only; `none` stands for the code as it is.
    #[arg(long)]
    only: Vec<String>,
    /// Runs these harnesses only.
    #[arg(long)]
    harness: Vec<String>,
    /// The largest number of seeds for each harness.
    #[arg(long, default_value_t = 20_000)]
    seeds_max: u64,
    /// The largest number of states for the model checker.
    #[arg(long, default_value_t = 5_000_000)]
    states_max: u64,
    /// The number of threads; by default one for each core.
    #[arg(long)]
    jobs: Option<u64>,
    /// Lets the harnesses take turns, and stops at the first that finds a mutation.
    #[arg(long)]
    smoke: bool,
}

pub(crate) fn run(arguments: &Arguments) -> super::Outcome {
    // The build with the switches is called once for each mutation, with the same arguments.
    if let Ok(name) = env::var(VARIABLE) {
        return Ok(search::run(&name, arguments));
    }
    let all = mutations::all();
    let names: BTreeSet<&str> = all.iter().map(|mutation| mutation.name).collect();
    let mut names: Vec<&str> = names.into_iter().chain([NONE]).collect();
    if let Some(other) = arguments.only.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("unknown mutation {other}; known are {}", names.join(", ")));
    }
    names.retain(|&name| arguments.only.is_empty() || arguments.only.iter().any(|it| it == name));

    let mut wrong = Vec::new();
    for &name in &names {
        if let Some(test) = mutations::test(name)
            && !fails(name, test)?
        {
            wrong.push(name);
        }
    }
    let searched = Vec::from_iter(names.iter().filter(|name| mutations::test(name).is_none()));
    let testkit = if searched.is_empty() { PathBuf::new() } else { build()? };
    search::print_heading(arguments);
    for &name in searched {
        let mut search = Command::new(&testkit);
        search.args(env::args_os().skip(1)).env(VARIABLE, name);
        if !search.status().map_err(|error| format!("cannot run {search:?}: {error}"))?.success() {
            wrong.push(name);
        }
    }
    println!("{} of {} as expected", names.len() - wrong.len(), names.len());
    if wrong.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    Err(format!("not as expected: {}", wrong.join(", ")))
}

/// Returns whether `cargo test` with these arguments fails in a copy of the source code that has the mutation.
fn fails(name: &str, test: &str) -> Result<bool, String> {
    let root = root();
    let copy = copy_with(&root, "tested", &mutations::sources_with(&root, name)?)?;
    // In the directory of the checkout, cargo would take the mutated crates for those of the checkout.
    let target = root.join("target/mutations/tests");
    let passes = |last: &[&str]| {
        let mut cargo = cargo();
        cargo.args(["test", "--locked", "--target-dir"]).arg(&target);
        let output = cargo.args(test.split(' ')).args(last).current_dir(&copy).output();
        output
            .map(|output| output.status.success())
            .map_err(|error| format!("cannot run {cargo:?}: {error}"))
    };
    if !passes(&["--no-run"])? {
        return Err(format!(
            "the source code with the mutation {name} in {copy:?} does not compile"
        ));
    }
    let is_found = !passes(&["--", "--include-ignored"])?;
    println!("{name:<31} cargo test {test} {}", if is_found { "fails" } else { "passes" });
    Ok(is_found)
}

/// Builds this program from a copy of the source code with a switch for each mutation.
fn build() -> Result<PathBuf, String> {
    let root = root();
    let copy = copy_with(&root, "source", &mutations::sources(&root)?)?;
    let target = root.join("target/mutations/build");
    let mut cargo = cargo();
    cargo.args(["build", "--release", "--locked"]);
    cargo.args(["--package", "kontiki-searches", "--target-dir"]);
    // A thin LTO takes longer than it saves. The switches cause warnings.
    cargo.arg(&target).env("CARGO_PROFILE_RELEASE_LTO", "off").env("RUSTFLAGS", "--allow=warnings");
    let built = cargo.current_dir(&copy).status();
    if !built.map_err(|error| format!("cannot run {cargo:?}: {error}"))?.success() {
        return Err(format!("the source code with the mutations in {copy:?} does not compile"));
    }
    Ok(target.join("release/kontiki-searches"))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn cargo() -> Command {
    Command::new(env::var_os("CARGO").unwrap_or("cargo".into()))
}

/// Copies the source code into a directory of this name, with another text in the `changed` files.
fn copy_with(
    root: &Path,
    name: &str,
    changed: &BTreeMap<PathBuf, String>,
) -> Result<PathBuf, String> {
    let copy = root.join("target/mutations").join(name);
    mirror(root, &copy, changed)
        .map_err(|error| format!("cannot copy the source code to {copy:?}: {error}"))?;
    Ok(copy)
}

/// Makes `to` a copy of `from` in which `changed` files have another text. Does not touch files
/// that are equal already, so that cargo does not compile them again.
fn mirror(from: &Path, to: &Path, changed: &BTreeMap<PathBuf, String>) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for old in fs::read_dir(to)? {
        let old = old?;
        if from.join(old.file_name()).exists() {
            continue;
        }
        if old.file_type()?.is_dir() {
            fs::remove_dir_all(old.path())?;
        } else {
            fs::remove_file(old.path())?;
        }
    }
    for entry in fs::read_dir(from)? {
        let (entry, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let to = to.join(&name);
        if NOT_COPIED.iter().any(|other| name == *other) {
            continue;
        }
        if entry.is_dir() {
            mirror(&entry, &to, changed)?;
            continue;
        }
        let text = match changed.get(&entry) {
            Some(text) => text.clone().into_bytes(),
            None => fs::read(&entry)?,
        };
        if fs::read(&to).ok().as_ref() != Some(&text) {
            fs::write(&to, text)?;
        }
    }
    Ok(())
}
