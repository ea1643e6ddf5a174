//! Builds the node programs of the chosen systems.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::Error;
use crate::process::Process;
use crate::systems::{Language, System};

const JVM_FLAGS: &[&str] = &[
    "-Xms1g",
    "-Xmx1g",
    "-XX:+UseParallelGC",
    "-XX:-UsePerfData",
    "-Xlog:disable",
    "--add-opens=java.base/jdk.internal.misc=ALL-UNNAMED",
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/java.util.zip=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
    "--enable-native-access=ALL-UNNAMED",
    "--sun-misc-unsafe-memory-access=allow",
    "-Djava.net.preferIPv4Stack=true",
    "-Dagrona.disable.bounds.checks=true",
    "-Dio.netty.tryReflectionSetAccessible=true",
    "-Dio.netty.leakDetection.level=disabled",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];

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

/// Returns the command that starts a node. Aeron keeps its buffers in the directory `buffers`.
pub fn command(system: System, dir: &Path, buffers: &Path) -> Command {
    let Some(class) = system.program().strip_suffix(".class") else {
        return Command::new(dir.join(system.program()));
    };
    let mut command = Command::new("java");
    command.args(JVM_FLAGS).arg(format!("-Daeron.dir={}", buffers.display()));
    command.arg("-cp").arg(format!("{0}:{0}/jars/*", dir.display())).arg(class);
    command
}

/// Returns a command that runs another with each sync delayed by 10 ms. The node stays the direct child.
pub fn with_slow_syncs(node: &Command) -> Command {
    let mut command = Command::new("strace");
    command.args([
        "-D",
        "-f",
        "-qq",
        "--seccomp-bpf",
        "-o",
        "/dev/null",
        "-e",
        "trace=fdatasync,fsync",
    ]);
    command.args(["-e", "inject=fdatasync,fsync:delay_exit=10000"]);
    command.arg(node.get_program()).args(node.get_args());
    command
}

pub fn build(systems: &BTreeSet<System>, output: &Path, earlier: &str) -> Result<(), Error> {
    for language in [Language::Go, Language::Java, Language::EarlierRust, Language::Rust] {
        let chosen = systems.iter().filter(|it| it.language() == language);
        let programs: Vec<_> = chosen.map(|it| it.program()).collect();
        match language {
            _ if programs.is_empty() => {}
            Language::Go => build_go(&programs, output)?,
            Language::Java => build_java(&programs, output)?,
            Language::EarlierRust => build_earlier(earlier, output)?,
            Language::Rust => build_rust(&workspace(), &programs, &[], output)?,
        }
    }
    Ok(())
}

/// Fails unless the tool is installed.
fn tool(name: &str, package: &str, systems: &str) -> Result<Command, Error> {
    match Command::new(name).arg("--help").output() {
        Ok(_) => Ok(Command::new(name)),
        Err(_) => Err(format!(
            "cannot find `{name}`; install {package}, or pass --systems without {systems}"
        )
        .into()),
    }
}

fn build_go(programs: &[&str], output: &Path) -> Result<(), Error> {
    let mut command = tool("go", "Go 1.27 or later", "dragonboat and hashicorp")?;
    command.args(["build", "-buildvcs=false", "-o"]).arg(output.join(""));
    command.args(programs.iter().map(|program| format!("./{program}")));
    run(command.current_dir(workspace().join("engines/go")))
}

fn build_java(programs: &[&str], output: &Path) -> Result<(), Error> {
    let sources = workspace().join("engines/java");
    let jars = output.join("jars");
    let mut maven = tool("mvn", "Maven 3.10 or later", "jraft and aeron")?;
    maven.args(["--quiet", "--batch-mode", "dependency:copy-dependencies"]);
    run(maven.arg(format!("-DoutputDirectory={}", jars.display())).current_dir(&sources))?;

    let mut javac = tool("javac", "a JDK of version 25 or later", "jraft and aeron")?;
    javac.args(["-proc:none", "-Xlint", "-Werror", "-sourcepath", "."]);
    javac.arg("-cp").arg(jars.join("*")).arg("-d").arg(output);
    javac.args(programs.iter().map(|program| Path::new(program).with_extension("java")));
    run(javac.current_dir(&sources))
}

/// Builds today's node program with the crates of an earlier commit. This replaces today's program in
/// `output`, so build that afterwards.
fn build_earlier(commit: &str, output: &Path) -> Result<(), Error> {
    let tree = output.join("earlier").join(resolve(commit)?);
    let peers = tree.join("benches/peers");
    if !peers.join("engines").is_symlink() {
        let archive = tree.with_extension("tar");
        fs::create_dir_all(&tree)?;
        let mut git = Command::new("git");
        git.arg("-C").arg(workspace().join("../..")).args(["archive", "--output"]);
        run(git.arg(&archive).arg(commit))?;
        let mut tar = Command::new("tar");
        run(tar
            .arg("-xf")
            .arg(&archive)
            .arg("--exclude=benches/peers/engines")
            .current_dir(&tree))?;
        fs::remove_file(archive)?;
        symlink(workspace().join("engines"), peers.join("engines"))?;
    }
    for file in ["Cargo.toml", "Cargo.lock"] {
        fs::copy(workspace().join(file), peers.join(file))?;
    }
    let program = System::Execute.program();
    build_rust(&peers, &[program], &["--no-default-features"], output)?;
    fs::copy(output.join(program), output.join(System::Earlier.program()))?;
    Ok(())
}

/// Returns the full hash of a commit.
fn resolve(commit: &str) -> Result<String, Error> {
    let mut git = tool("git", "git", "earlier and earlier-many")?;
    git.args(["rev-parse", "--quiet", "--verify", "--end-of-options"]);
    let found = git.arg(format!("{commit}^{{commit}}")).current_dir(workspace()).output()?;
    if !found.status.success() {
        let advice = "check --earlier, or run: git fetch --unshallow";
        return Err(format!("this clone has no commit {commit}; {advice}").into());
    }
    Ok(String::from_utf8(found.stdout)?.trim().to_owned())
}

fn build_rust(
    workspace: &Path,
    programs: &[&str],
    flags: &[&str],
    output: &Path,
) -> Result<(), Error> {
    // The packages are always the same, so that the features of their dependencies are too.
    let mut command = Command::new("cargo");
    command.args(["build", "--profile", "engines", "--workspace", "--exclude", "kontiki-peers"]);
    command.args(programs.iter().flat_map(|program| ["--bin", program])).args(flags);
    // `cargo run` has set these for the driver. A change of them would rebuild `ring`.
    for (name, _) in std::env::vars_os() {
        let has = |prefix: &str| name.as_encoded_bytes().starts_with(prefix.as_bytes());
        if has("CARGO_PKG_") || has("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command.arg("--target-dir").arg(output.parent().expect("it has a name"));
    run(command.current_dir(workspace))
}

fn run(command: &mut Command) -> Result<(), Error> {
    let program = command.get_program().display().to_string();
    eprintln!("building with {program}");
    let status = Process::start(command.stdin(Stdio::null()).stdout(std::io::stderr()))?.wait()?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("the build with {program} failed: {status}").into())
    }
}
