//! Builds the node programs of the chosen systems.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::Error;
use crate::plan::System;
use crate::process::Process;

/// Returns the directory of the workspace, `benches/peers`.
pub fn workspace() -> PathBuf {
    // Prefer the value of `cargo run`, because two checkouts can share one build directory.
    let package = std::env::var_os("CARGO_MANIFEST_DIR");
    package.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from).join("../..")
}

/// Returns the directory of the programs, within the build directory of the driver.
pub fn output() -> Result<PathBuf, Error> {
    let driver = std::env::current_exe()?;
    Ok(driver.ancestors().nth(2).ok_or("the driver is in no build directory")?.join("engines"))
}

/// Fails unless `dir` has the program of each system.
pub fn check(systems: &BTreeSet<System>, dir: &Path) -> Result<(), Error> {
    let Some(system) = systems.iter().find(|it| !dir.join(it.program()).is_file()) else {
        return Ok(());
    };
    Err(format!(
        "cannot find {}, the node program of {}; leave out --programs to build it, or choose other \
         --systems",
        dir.join(system.program()).display(),
        system.name()
    )
    .into())
}

pub fn build(systems: &BTreeSet<System>, output: &Path) -> Result<(), Error> {
    let (go, rust): (Vec<System>, _) = systems.iter().partition(|system| system.is_go());
    if !go.is_empty() {
        if Command::new("go").arg("version").output().is_err() {
            return Err(
                "cannot find `go`, which builds dragonboat and hashicorp/raft; install Go \
                        1.25 or later, or pass --systems execute,propose,openraft,limit"
                    .into(),
            );
        }
        let mut command = Command::new("go");
        command.args(["build", "-buildvcs=false", "-o"]).arg(output.join(""));
        command.args(go.iter().map(|system| format!("./{}", system.program())));
        run(command.current_dir(workspace().join("engines/go")))?;
    }
    if !rust.is_empty() {
        // The packages are always the same, so that the features of their dependencies are too.
        let mut command = Command::new("cargo");
        command.args([
            "build",
            "--profile",
            "engines",
            "--workspace",
            "--exclude",
            "kontiki-peers",
        ]);
        command.args(rust.iter().flat_map(|system| ["--bin", system.program()]));
        // `cargo run` has set these for the driver. A change of them would rebuild `ring`.
        for (name, _) in std::env::vars_os() {
            let has = |prefix: &str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
            if has("CARGO_PKG_") || has("CARGO_MANIFEST_") {
                command.env_remove(name);
            }
        }
        command.arg("--target-dir").arg(output.parent().expect("it has a name"));
        run(command.current_dir(workspace()))?;
    }
    Ok(())
}

fn run(command: &mut Command) -> Result<(), Error> {
    let program = command.get_program().display().to_string();
    eprintln!("building with {program}");
    let status = Process::start(command.stdin(Stdio::null()))?.wait()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("`{program} build` failed: {status}").into())
    }
}
