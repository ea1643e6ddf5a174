//! The commands, one file each.

pub(crate) mod check;
pub(crate) mod cuts;
pub(crate) mod diagram;
pub(crate) mod engine;
pub(crate) mod model;
pub(crate) mod mutations;
pub(crate) mod replay;
pub(crate) mod run;
pub(crate) mod storm;

/// The exit code of a command, or the reason why it cannot do its work.
type Outcome = Result<std::process::ExitCode, String>;
