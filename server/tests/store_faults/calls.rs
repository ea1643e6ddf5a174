//! Fails or records the system calls of a child process, with the library in `calls.c`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use rustix::io::Errno;

static LIBRARY: LazyLock<PathBuf> = LazyLock::new(|| {
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join("libstore_faults.so");
    // Another run of this test may be using the library.
    let new = library.with_extension(std::process::id().to_string());
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/store_faults/calls.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&new).args([source, "-ldl"]);
    assert!(compiler.status().expect("a C compiler").success(), "{compiler:?}");
    std::fs::rename(new, &library).expect("renamed");
    library
});

/// A fault of the calls on the files in one directory.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fault {
    /// The number of the first call that fails. For ENOSPC, only calls that need space count.
    pub(crate) at: usize,
    /// The number of calls that fail.
    pub(crate) count: u32,
    /// Their error, or `None` to kill the process.
    pub(crate) error: Option<Errno>,
    /// If set, only the calls of threads with this text in their name count.
    pub(crate) thread: Option<&'static str>,
    /// If set, only the calls with this name count.
    pub(crate) call: Option<&'static str>,
}

impl Fault {
    /// Draws a fault of one of the calls in `trace`: a kill, or an error that ends or stays.
    pub(crate) fn random(random: &mut Pcg64Mcg, trace: &Trace) -> Self {
        let error = [None, Some(Errno::IO), Some(Errno::NOSPC)][random.random_range(0..3)];
        let calls = if error == Some(Errno::NOSPC) { trace.needing_space() } else { trace.0.len() };
        let count = [1, 1, 3, u32::MAX][random.random_range(0..4)];
        Self { at: random.random_range(1..=calls), count, error, ..Self::default() }
    }

    /// Injects the fault into the calls of `command` on `dir` and below it.
    pub(crate) fn inject(self, command: &mut Command, dir: &Path) {
        command.env("LD_PRELOAD", &*LIBRARY).env("FAULT_DIR", dir);
        command.env("FAULT_AT", self.at.to_string()).env("FAULT_COUNT", self.count.to_string());
        command.env("FAULT_ERRNO", self.error.map_or(0, Errno::raw_os_error).to_string());
        command.envs(self.thread.map(|thread| ("FAULT_THREAD", thread)));
        command.envs(self.call.map(|call| ("FAULT_CALL", call)));
    }
}

/// The calls of a process, each with its name and its path.
pub(crate) struct Trace(pub(crate) Vec<(String, PathBuf)>);

impl Trace {
    /// Lets `command` write its calls on `dir` and below it to `file`.
    pub(crate) fn record(command: &mut Command, dir: &Path, file: &Path) {
        Fault::default().inject(command, dir);
        command.env("FAULT_TRACE", file);
    }

    pub(crate) fn read(file: &Path) -> Self {
        let text = std::fs::read_to_string(file).expect("a trace");
        let calls = text.lines().filter_map(|line| line.split_once(' '));
        Self(calls.map(|(name, path)| (name.to_owned(), path.into())).collect())
    }

    /// Returns the number of calls that can fail for lack of space.
    pub(crate) fn needing_space(&self) -> usize {
        let names = ["create", "mkdir", "rename", "sync", "truncate", "write"];
        self.0.iter().filter(|(name, _)| names.contains(&name.as_str())).count()
    }

    /// Returns the new directories that a power cut could remove, because their parent was not
    /// synced afterwards.
    pub(crate) fn unsynced_directories(&self) -> Vec<&Path> {
        let mut unsynced: Vec<&Path> = Vec::new();
        for (name, path) in &self.0 {
            match name.as_str() {
                "mkdir" => unsynced.push(path),
                "sync" => unsynced.retain(|new| new.parent() != Some(path)),
                _ => {}
            }
        }
        unsynced
    }
}
