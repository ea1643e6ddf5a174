//! Programs and rights that a test needs, and that a machine may lack.

use std::fmt::Display;
use std::io::Write;
use std::path::PathBuf;

/// Reports that the current test leaves out some or all of its checks, and why.
///
/// # Panics
/// Panics if the variable `CI` is set and not empty, because CI must run every check.
#[track_caller]
pub fn skip(reason: impl Display) {
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(!is_ci, "cannot skip a test while CI is set: {reason}");
    let thread = std::thread::current();
    // The test runner would hide the output of `eprintln!`, because the test passes.
    let _ = writeln!(std::io::stderr(), "skipped {}: {reason}", thread.name().unwrap_or("a test"));
}

/// Returns the path of a program in `PATH`.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(program)).find(|file| file.is_file())
}
