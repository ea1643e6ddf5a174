//! The list of releases, with their test data and their binaries.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kontiki_harness::Program;
use tempfile::TempDir;

use crate::kit::{self, Node, Serve, until, web};

/// A released commit.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub(crate) commit: String,
}

impl Release {
    /// Returns all releases, oldest first.
    pub(crate) fn all() -> Vec<Self> {
        let list = read(&directory().join("list"));
        let commits = list.lines().filter(|line| !line.starts_with('#'));
        commits.map(|commit| Self { commit: commit.to_owned() }).collect()
    }

    pub(crate) fn newest() -> Self {
        Self::all().pop().expect("the list has a release")
    }

    /// Returns true for the first release, which had neither users nor `App`.
    pub(crate) fn is_first(&self) -> bool {
        self.commit == "e115928"
    }

    /// Returns true for the releases from the first one with `Host` on. They also have timers, versions, and
    /// backups of an `App`.
    pub(crate) fn has_hosts(&self) -> bool {
        !self.is_first() && self.commit != "6570a09"
    }

    /// Returns true for the releases from the first one with `Tables` on.
    pub(crate) fn has_tables(&self) -> bool {
        self.has_hosts() && self.commit != "33db866"
    }

    /// Returns true for the releases from the first one with idempotency keys on.
    pub(crate) fn has_keys(&self) -> bool {
        self.has_tables() && !["0e990a9", "55c627f"].contains(&self.commit.as_str())
    }

    /// Returns the path of a file of the test data.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        let commit = &self.commit;
        let path = directory().join("data").join(commit).join(name);
        assert!(path.exists(), "{} is missing; run tests/releases/record {commit}", path.display());
        path
    }

    /// Returns the lines of a file of the test data.
    pub(crate) fn lines(&self, name: &str) -> Vec<String> {
        let lines: Vec<_> = read(&self.file(name)).lines().map(str::to_owned).collect();
        assert!(!lines.is_empty(), "{name} of {} is empty", self.commit);
        lines
    }

    /// Unpacks an archive of the test data into a new directory.
    pub(crate) fn unpack(&self, name: &str) -> TempDir {
        println!("{name} of {}", self.commit);
        let dir = tempfile::tempdir().expect("a directory");
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(self.file(&format!("{name}.tar.gz"))).arg("-C").arg(dir.path());
        assert!(tar.status().expect("tar is installed").success(), "cannot unpack {name}");
        dir
    }

    /// Returns the path of the release's `kontiki`. The first call builds it, which takes minutes.
    pub(crate) fn binary(&self) -> PathBuf {
        let mut build = Command::new(directory().join("build"));
        // Build scripts run again when they see the variables that cargo sets for a test.
        for (name, _) in std::env::vars_os() {
            let is_for_test = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
                .iter()
                .any(|prefix| name.to_string_lossy().starts_with(prefix));
            if is_for_test {
                build.env_remove(name);
            }
        }
        let built = build.arg(&self.commit).stderr(Stdio::inherit()).output().expect("it runs");
        assert!(built.status.success(), "cannot build {}; see the messages above", self.commit);
        Path::new(String::from_utf8_lossy(&built.stdout).trim_end()).join("kontiki")
    }
}

/// Starts today's binary as a single node on `dir/node`, and waits until it is healthy. `.ci/arm` names
/// another build of that binary.
pub(crate) async fn serve(dir: &Path) -> Node {
    let other = std::env::var_os("KONTIKI_TEST_STORE").map(|path| Program::Kontiki(path.into()));
    let serve = Serve::new(other.unwrap_or_else(kit::program), dir, "node");
    let node = Serve { name: "recorded".to_owned(), ..serve }.start();
    until("the node is healthy", async || {
        let log = node.log();
        assert!(!log.contains("error: "), "the node does not start:\n{log}");
        web::get(node.serve.client_port, "/health").ok().filter(|(status, _)| *status == 200)
    })
    .await;
    node
}

pub(crate) fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Asserts that `state` has each line of the file `acknowledged` at the position with which that line begins,
/// and that it has no command twice.
#[track_caller]
pub(crate) fn assert_acknowledged(acknowledged: &Path, state: &[String]) {
    let lines = read(acknowledged);
    assert!(!lines.is_empty(), "{} is empty", acknowledged.display());
    for line in lines.lines() {
        let position = line.split(' ').next().and_then(|word| word.parse::<usize>().ok());
        let found = state.get(position.expect("a position")).map(String::as_str);
        assert_eq!(found, Some(line), "{}", acknowledged.display());
    }
    let mut names = BTreeSet::new();
    for line in state {
        assert!(names.insert(name_in(line)), "{line} was executed twice");
    }
}

/// Returns the name of the command that wrote a line.
pub(crate) fn name_in(line: &str) -> &str {
    line.split(' ').nth(1).expect("a name")
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases")
}
