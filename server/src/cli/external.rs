//! The commands `kontiki bench` and `kontiki torture`, which run programs of their own.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::Args;

use super::Failure;

/// A program that is installed separately.
pub(super) struct Program {
    name: &'static str,
    /// The directory of its package in the repository.
    package: &'static str,
}

pub(super) const BENCH: Program = Program { name: "kontiki-bench", package: "benches/store" };
pub(super) const TORTURE: Program = Program { name: "kontiki-torture", package: "tests/torture" };

#[derive(Args)]
#[command(disable_help_flag = true, disable_version_flag = true)]
pub(super) struct ExternalArgs {
    /// Arguments of the program; --help lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

impl Program {
    /// Replaces this process with the program, so that signals and the exit code are the program's.
    /// The program is the one beside this binary, or else the one in `PATH`.
    pub(super) fn run(&self, args: ExternalArgs) -> Result<ExitCode, Failure> {
        let Self { name, package } = self;
        let beside = std::env::current_exe().ok().map(|own| own.with_file_name(name));
        let path = beside.filter(|path| path.is_file()).unwrap_or_else(|| PathBuf::from(name));
        let error = Command::new(&path).args(args.args).exec();
        Err(Failure::new(match error.kind() {
            ErrorKind::NotFound => format!(
                "cannot find {name} beside this program or in PATH; install it from a clone of \
                 Kontiki: cargo install --locked --profile dist --path {package}"
            ),
            _ => format!("cannot run {}: {error}; install it again", path.display()),
        }))
    }
}
