//! The command `kontiki debug`: prints the history of a node as JSON lines, and skips a command that ends
//! its process. It needs no types of the application, and no running node.

mod entries;
mod json;
mod skip;
mod state;
mod store;

use std::io::{self, BufWriter, ErrorKind, StdoutLock, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use kontiki::GroupId;
use kontiki::internal::Files;

use super::Failure;
use super::wal::log_dir;

#[derive(Subcommand)]
pub(super) enum DebugCommand {
    /// Print the entries in the log of a node, one line of JSON each; the node may run
    ///
    /// Each line has "index", "term" and "kind", on a host also "group". "time" is the replicated clock in
    /// seconds, and entries of the kind "check" have the "date" in UTC.
    ///
    /// A "command" that was retried can appear twice with the same "call", and is executed once. It is
    /// not executed if a later "rejection" names its index. A "timer" executes the first timer in the state,
    /// if that is due. The newest entries are "unconfirmed" until this node has recorded their commit.
    ///
    /// The other kinds are the engine's own. A "session" serves to execute commands once. At a "check", each
    /// replica computes a digest of its state, and sends that in a "report".
    ///
    /// Bytes are printed as text, or else as {"hex": ...}. So are integers above 64 bits. A command
    /// in bincode, or of your own state machine, has only "bytes". The store's requests are printed without passwords and secrets.
    Entries(entries::EntriesArgs),
    /// Print the newest saved state of a node, or the state in a backup, as JSON lines
    ///
    /// The first line of a group has its "state". Each row of its tables follows with "table", "key" and
    /// "value". For a backup of the store, each line is one version of a key, the oldest first.
    State(Selection),
    /// Have a node skip the command that ends its process at each start
    ///
    /// After a restart, the command counts as one that has panicked. Once all members run, the group
    /// rejects it, unless one of them executes it. Run this on each node that crashes. It adds one empty
    /// file to the directory.
    Skip(skip::SkipArgs),
}

#[derive(Args)]
pub(super) struct Selection {
    /// Data directory of a node, or backup file
    path: PathBuf,
    /// Group of a host, where 0 is the root [default: all groups]
    #[arg(long, value_name = "ID")]
    group: Option<u64>,
}

/// The standard output. It keeps its first error, because serde passes on only the text.
struct Output {
    writer: BufWriter<StdoutLock<'static>>,
    error: Option<io::Error>,
}

pub(super) fn run(command: DebugCommand) -> Result<ExitCode, Failure> {
    let mut output = Output { writer: BufWriter::new(io::stdout().lock()), error: None };
    let printed = match command {
        DebugCommand::Entries(args) => entries::print(&args, &mut output),
        DebugCommand::State(selection) => state::print(&selection, &mut output),
        DebugCommand::Skip(args) => skip::run(&args, &mut output),
    };
    drop(output.flush()); // It keeps the error.
    match output.error {
        Some(error) if error.kind() == ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        Some(error) => Err(Failure::new(format!("cannot write to standard output: {error}"))),
        None => printed.map(|()| ExitCode::SUCCESS),
    }
}

impl Selection {
    /// Opens the files, and returns the selected groups.
    fn open(&self) -> Result<(Files, Vec<GroupId>), Failure> {
        let files = open(&self.path)?;
        let groups = self.group.map_or_else(|| files.groups(), |id| vec![GroupId(id)]);
        Ok((files, groups))
    }
}

fn open(path: &Path) -> Result<Files, Failure> {
    Files::open(&log_dir(path)).map_err(Failure::new)
}

/// Returns the beginning of a line about a group. Only the lines of a host name it.
fn line_start(files: &Files, group: GroupId) -> String {
    if files.is_of_host() { format!(r#"{{"group":{},"#, group.0) } else { "{".to_owned() }
}

impl Output {
    fn keep<T>(&mut self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| self.error.get_or_insert(error).kind().into())
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.writer.write_all(bytes);
        self.keep(written).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = self.writer.flush();
        self.keep(flushed)
    }
}
