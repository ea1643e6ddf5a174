//! Backups on standard output, and from a pipe.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::process::ExitCode;

use sha2::{Digest, Sha256};
use tokio::io::AsyncWriteExt;

use super::{SaveArgs, embedded, incomplete, receive};
use crate::backup::HASH_BYTES;
use crate::cli::Failure;
use crate::cli::embedded::of_store;

/// The name for standard input and standard output.
pub(super) const STANDARD: &str = "-";

/// Writes a backup to standard output.
pub(super) async fn save(args: &SaveArgs) -> Result<ExitCode, Failure> {
    if io::stdout().is_terminal() {
        return Err(Failure::usage("standard output is a terminal; redirect it, or name a file"));
    }
    let client = args.connect.client()?;
    let failed = |error| Failure::new(format!("cannot write to standard output: {error}"));
    let Some(chunks) = of_store(client.snapshot().await)? else {
        // The file of an embedded group is verified, and is known to be complete, only at its end.
        let dir = temporary_dir()?;
        let path = dir.path().join("backup");
        embedded::download(args, &path).await?;
        let copied = File::open(path).and_then(|mut file| io::copy(&mut file, &mut io::stdout()));
        return copied
            .and_then(|_| io::Write::flush(&mut io::stdout()))
            .map(|()| ExitCode::SUCCESS)
            .map_err(failed);
    };
    // A slow reader must not block the thread, which answers the pings of the node.
    let mut stdout = tokio::io::stdout();
    let mut hash = Sha256::new();
    let mut end = Vec::new();
    receive(&client, chunks, async |bytes| {
        end.extend_from_slice(bytes);
        hash.update(end.drain(..end.len().saturating_sub(HASH_BYTES as usize)));
        stdout.write_all(bytes).await
    })
    .await?;
    stdout.flush().await.map_err(failed)?;
    if hash.finalize()[..] != end {
        return Err(incomplete("its hash does not match"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Calls `read` with a backup file. A pipe is copied to the temporary directory first, because a backup is
/// verified completely before it is used.
pub(super) fn with_file(
    path: &Path,
    read: impl FnOnce(&Path) -> Result<ExitCode, Failure>,
) -> Result<ExitCode, Failure> {
    let is_standard = path == STANDARD;
    if !is_standard && !path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo()) {
        return read(path);
    }
    if is_standard && io::stdin().is_terminal() {
        return Err(Failure::usage(
            "standard input is a terminal; pipe a backup in, or name a file",
        ));
    }
    let name = if is_standard { "standard input".to_owned() } else { path.display().to_string() };
    let dir = temporary_dir()?;
    let copy = dir.path().join("backup");
    let copied = File::create(&copy).and_then(|mut file| {
        if is_standard {
            io::copy(&mut io::stdin(), &mut file)
        } else {
            io::copy(&mut File::open(path)?, &mut file)
        }
    });
    let len_bytes = copied.map_err(|error| {
        Failure::new(format!("cannot copy {name} to {}: {error}; {ADVICE}", copy.display()))
    })?;
    if len_bytes == 0 {
        return Err(Failure::new(format!("{name} is empty; check the command that writes it")));
    }
    read(&copy).map_err(|failure| failure.replace(&copy.display().to_string(), &name))
}

const ADVICE: &str = "set TMPDIR to a directory with room for the backup";

fn temporary_dir() -> Result<tempfile::TempDir, Failure> {
    let dir = tempfile::tempdir();
    dir.map_err(|error| {
        Failure::new(format!("cannot create a temporary directory: {error}; {ADVICE}"))
    })
}
