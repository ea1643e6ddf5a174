//! The command `kontiki snapshot`: saves a backup of a running node, checks it, and restores it as
//! a new cluster.

mod embedded;
mod pipes;

use std::ffi::OsString;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::backup::{self, Backup, Continuation, ImportedHistory, Restoration};
use crate::config::{InitialCluster, MemberList, Settings, UrlList};
use crate::proto::etcdserverpb::SnapshotResponse;
use clap::{Args, Subcommand};
use kontiki_client::{Client, ClientError, ErrorStatus};
use serde_json::json;
use tempfile::NamedTempFile;
use tonic::Streaming;

use super::embedded::of_store;
use super::failure::print_warning;
use super::status::size;
use super::{Align, Connect, Failure, Table, block_on, show, stray_syntax};

#[derive(Subcommand)]
pub(super) enum SnapshotCommand {
    /// Save the state of a running node to a file, atomically
    Save(SaveArgs),
    /// Verify a backup file and print a summary
    Status(StatusArgs),
    /// Create the data directory of one member of a new cluster from a backup file; for a backup of all
    /// groups of embedded hosts, pass only --data-dir
    Restore(RestoreArgs),
    /// Copy one group from a backup of all groups into a file of its own, for Host::restore
    Extract(ExtractArgs),
    /// Copy a backup with low revisions, for clients that cannot handle more than 14 digits
    ///
    /// The copy has the same keys, values, leases and users, and its revisions have the same order. But
    /// revisions and fencing tokens go back. So stop all clients before the backup, and reset the
    /// revisions and tokens that they have stored before they use the restored copy.
    Renumber(RenumberArgs),
}

#[derive(Args)]
pub(super) struct RenumberArgs {
    /// Backup of the store, or - for standard input
    file: PathBuf,
    /// File to write; it must not exist
    output: PathBuf,
}

#[derive(Args)]
pub(super) struct ExtractArgs {
    /// Backup of all groups, or - for standard input
    file: PathBuf,
    /// Id of the group, in decimal
    group: u64,
    /// File to write; it must not exist
    output: PathBuf,
}

#[derive(Args)]
pub(super) struct SaveArgs {
    /// Backup file to write, or - for standard output; an existing file is replaced
    file: PathBuf,
    /// For embedded hosts: save all groups at one point in time, which is the default
    #[arg(long)]
    all_groups: bool,
    /// For embedded hosts: save only the root group, and no data of any other group
    #[arg(long, conflicts_with = "all_groups")]
    root_only: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct StatusArgs {
    /// Backup file, or - for standard input
    file: PathBuf,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(super) struct RestoreArgs {
    /// Backup file, or - for standard input
    file: PathBuf,
    /// Name of this member, unique in the new cluster [default: default]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Data directory to fill; it must be missing or empty [default: ${name}.kontiki]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Members of the new cluster as NAME=URL,NAME=URL; identical on every member [default: this
    /// member only]
    #[arg(long, value_name = "MEMBERS")]
    initial_cluster: Option<MemberList>,
    /// Token that no earlier cluster has used; identical on every member, and required if there are
    /// several
    #[arg(long, value_name = "TEXT")]
    initial_cluster_token: Option<String>,
    /// URLs of this member that peers connect to, comma-separated [default: http://localhost:2380]
    #[arg(long, value_name = "URLS")]
    initial_advertise_peer_urls: Option<UrlList>,
    /// Number to add to the revision; must exceed the writes of the old cluster since the backup
    /// [default: continue at a number that grows with the time, or 0 for a complete import]
    #[arg(long, value_name = "N")]
    bump_revision: Option<u64>,
    /// Keep old revisions readable; watchers may miss writes that followed the backup
    #[arg(long)]
    keep_history: bool,
    /// Mark old revisions as compacted; that is the default whenever the revision is raised, and
    /// raises that of a complete import too
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    mark_compacted: Option<bool>,
    /// Has no effect, because the file is always verified; accepted for etcd's scripts
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    skip_hash_check: Option<bool>,
    /// Has no effect, because the log is in the data directory; accepted for etcd's scripts
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<OsString>,
}

pub(super) fn run(command: SnapshotCommand) -> Result<ExitCode, Failure> {
    match command {
        SnapshotCommand::Save(args) if args.file == Path::new(pipes::STANDARD) => {
            block_on(pipes::save(&args))?
        }
        SnapshotCommand::Save(args) => {
            block_on(save(&SaveArgs { file: follow_link(args.file), ..args }))?
        }
        SnapshotCommand::Extract(args) => pipes::with_file(&args.file.clone(), |file| {
            embedded::extract(&ExtractArgs { file: file.into(), ..args })
        }),
        SnapshotCommand::Renumber(args) => {
            pipes::with_file(&args.file, |file| renumber(file, &args.output))
        }
        SnapshotCommand::Status(args) => {
            pipes::with_file(&args.file, |file| status(&StatusArgs { file: file.into(), ..args }))
        }
        SnapshotCommand::Restore(args) => pipes::with_file(&args.file.clone(), |file| {
            restore(RestoreArgs { file: file.into(), ..args })
        }),
    }
}

async fn save(args: &SaveArgs) -> Result<ExitCode, Failure> {
    let client = args.connect.client()?;
    let mut part = begin_backup(&args.file)?;
    let Some(chunks) = of_store(client.snapshot().await)? else {
        drop(part);
        return embedded::save(args).await;
    };
    receive(&client, chunks, async |bytes| part.write_all(bytes)).await?;
    let backup = finish_backup(part, &args.file)?;
    let bytes = backup.bytes().map_err(Failure::new)?;
    let text = format!(
        "Snapshot saved at {}: revision {}, {} keys, {}\n",
        args.file.display(),
        backup.status.revision,
        backup.status.keys,
        size(bytes)
    );
    show(text.as_bytes())
}

/// Writes a backup into a temporary file, verifies it, and renames it to `path`.
pub(super) fn write_backup(
    path: &Path,
    write: impl FnOnce(&mut File) -> Result<(), Failure>,
) -> Result<Backup, Failure> {
    let mut part = begin_backup(path)?;
    write(part.as_file_mut())?;
    finish_backup(part, path)
}

fn begin_backup(path: &Path) -> Result<NamedTempFile, Failure> {
    if path.symlink_metadata().is_ok_and(|metadata| !metadata.is_file()) {
        // Renaming would replace a device, or a link to nothing.
        let path = path.display();
        return Err(Failure::usage(format!("{path} is not a regular file; choose another name")));
    }
    temporary_file_beside(path, ".part")
}

/// Returns the file that `path` links to, or else `path`. Replacing the link would leave the backup
/// on another disk than intended.
pub(super) fn follow_link(path: PathBuf) -> PathBuf {
    let is_link_to_file = path.is_symlink() && path.is_file();
    is_link_to_file.then(|| path.canonicalize().ok()).flatten().unwrap_or(path)
}

fn finish_backup(part: NamedTempFile, path: &Path) -> Result<Backup, Failure> {
    let failed = |what: &str, error: std::io::Error| {
        Failure::new(format!("cannot {what} {}: {error}", path.display()))
    };
    part.as_file().sync_all().map_err(|error| failed("sync", error))?;
    let backup = Backup::open(part.path()).map_err(Failure::new)?;
    part.persist(path).map_err(|error| failed("write", error.error))?;
    let synced = File::open(dir_of(path)).and_then(|dir| dir.sync_all());
    synced.map_err(|error| failed("sync", error))?;
    Ok(backup)
}

/// Creates a temporary file with the name of `path` and a suffix. It replaces the one that an
/// interrupted command has left. It is readable only by its owner, because it contains all data of a
/// store.
pub(super) fn temporary_file_beside(path: &Path, suffix: &str) -> Result<NamedTempFile, Failure> {
    let failed = |error| Failure::new(format!("cannot write {}: {error}", path.display()));
    let name = path.file_name().unwrap_or_default();
    let mut builder = tempfile::Builder::new();
    builder.prefix(name).suffix(suffix).rand_bytes(0);
    let mut left = path.as_os_str().to_owned();
    left.push(suffix);
    match std::fs::remove_file(left) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(error)),
        Ok(()) | Err(_) => builder.tempfile_in(dir_of(path)).map_err(failed),
    }
}

fn dir_of(path: &Path) -> &Path {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        Some(_) | None => Path::new("."),
    }
}

/// Downloads the snapshot of a running node. It may also be an etcd, whose snapshots have another
/// format.
pub(super) async fn fetch(client: &Client, file: &mut impl Write) -> Result<(), Failure> {
    receive(client, client.snapshot().await?, async |bytes| file.write_all(bytes)).await
}

async fn receive(
    client: &Client,
    mut chunks: Streaming<SnapshotResponse>,
    mut write: impl AsyncFnMut(&[u8]) -> std::io::Result<()>,
) -> Result<(), Failure> {
    let mut has_begun = false;
    loop {
        let chunk = tokio::time::timeout(client.timeouts().command, chunks.message()).await;
        let chunk = chunk.map_err(|_| incomplete("timed out waiting for data"))?;
        match chunk {
            // The server has refused the request.
            Err(status) if !has_begun => {
                return Err(ClientError::Refused(ErrorStatus(status)).into());
            }
            Err(status) => return Err(incomplete(status.message())),
            Ok(None) => return Ok(()),
            Ok(Some(chunk)) => {
                has_begun = true;
                let written = write(&chunk.blob).await;
                written
                    .map_err(|error| Failure::new(format!("cannot write the snapshot: {error}")))?;
            }
        }
    }
}

fn incomplete(reason: impl std::fmt::Display) -> Failure {
    Failure::new(format!("the snapshot is incomplete: {reason}; try again"))
}

fn status(args: &StatusArgs) -> Result<ExitCode, Failure> {
    if let Some(backup) = embedded::verify(&args.file)? {
        let groups = embedded::archive(&args.file)?.map(|it| it.groups());
        return match args.json {
            true => show(format!("{:#}\n", embedded::status_json(&backup, groups)).as_bytes()),
            false => show(embedded::status_table(&backup, groups).boxed().as_bytes()),
        };
    }
    let backup = Backup::open(&args.file).map_err(Failure::new)?;
    let (status, bytes) = (backup.status, backup.bytes().map_err(Failure::new)?);
    if args.json {
        let status = json!({
            "format": status.format,
            "hash": format!("{:08x}", status.hash),
            "revision": status.revision,
            "compacted": status.compacted,
            "keys": status.keys,
            "changes": status.changes,
            "size": bytes,
        });
        return show(format!("{status:#}\n").as_bytes());
    }
    let mut table = Table::new([
        ("HASH", Align::Left),
        ("REVISION", Align::Right),
        ("COMPACTED", Align::Right),
        ("TOTAL KEYS", Align::Right),
        ("CHANGES", Align::Right),
        ("TOTAL SIZE", Align::Right),
    ]);
    table.row([
        format!("{:08x}", status.hash),
        status.revision.to_string(),
        status.compacted.to_string(),
        status.keys.to_string(),
        status.changes.to_string(),
        size(bytes),
    ]);
    show(table.boxed().as_bytes())
}

fn renumber(file: &Path, output: &Path) -> Result<ExitCode, Failure> {
    let name = output.display();
    if output == Path::new(pipes::STANDARD) {
        return Err(Failure::usage("the copy cannot go to standard output; name a file"));
    }
    if output.exists() {
        return Err(Failure::usage(format!("{name} already exists; choose another name")));
    }
    let mut backup = Backup::open(file).map_err(Failure::new)?;
    let failed = |error| Failure::new(format!("cannot write {name}: {error}"));
    let copy = write_backup(output, |copy| backup.renumber(copy).map_err(failed))?;
    let text = format!(
        "Copied to {name}: revision {} instead of {}, {} keys\n\
         Before you restore it, stop all clients, and reset the revisions and fencing tokens that they have stored.\n",
        copy.status.revision, backup.status.revision, copy.status.keys,
    );
    show(text.as_bytes())
}

/// Handles the flags that etcd's scripts pass. `--mark-compacted=false` is etcd's default, and so means ours.
fn etcd_flags(args: &RestoreArgs) -> Result<ImportedHistory, Failure> {
    if args.skip_hash_check == Some(true) {
        print_warning("--skip-hash-check has no effect; the backup is always verified");
    }
    if args.wal_dir.as_ref().is_some_and(|dir| !dir.is_empty()) {
        print_warning("--wal-dir has no effect; the log is in DATA-DIR/raft");
    }
    match args.mark_compacted {
        Some(true) if args.keep_history => Err(Failure::usage(
            "--mark-compacted contradicts --keep-history; pass only one of them",
        )),
        Some(true) if args.bump_revision == Some(0) => Err(Failure::usage(
            "--mark-compacted cannot tell watchers of lost writes unless the revision is raised; \
             leave out --bump-revision 0",
        )),
        Some(true) => Ok(ImportedHistory::Compacted),
        Some(false) | None => Ok(ImportedHistory::Kept),
    }
}

fn restore(args: RestoreArgs) -> Result<ExitCode, Failure> {
    stray_syntax::check(args.data_dir.as_deref(), args.name.as_deref())?;
    let history = etcd_flags(&args)?;
    if let Some(archive) = embedded::archive(&args.file)? {
        return embedded::stage(&args, &archive);
    }
    if embedded::verify(&args.file)?.is_some() {
        return Err(Failure::usage(format!(
            "{} is a backup of an embedded group, not of the store; start each founder of the new \
             group with Builder::found_from_backup and this file. A file of snapshot save --root-only \
             lacks the other groups of the hosts",
            args.file.display()
        )));
    }
    let has_token = args.initial_cluster_token.is_some();
    let settings = Settings {
        name: args.name,
        data_dir: args.data_dir,
        initial_cluster: args.initial_cluster,
        initial_cluster_token: args.initial_cluster_token,
        initial_advertise_peer_urls: args.initial_advertise_peer_urls,
        ..Settings::default()
    };
    let cluster = InitialCluster::resolve(&settings)?;
    let member_id = cluster.id()?;
    if cluster.members.len() > 1 && !has_token {
        return Err(Failure::usage(
            "a cluster of several members needs --initial-cluster-token; choose a text that no \
             earlier cluster has used, and pass it for each member",
        ));
    }
    let InitialCluster { name, data_dir, members, .. } = cluster;
    let RestoreArgs { bump_revision, keep_history, .. } = args;
    let wanted = Restoration { data_dir, member_id, members, bump_revision, keep_history };
    let restored = backup::restore_with(&args.file, &wanted, history).map_err(Failure::new)?;
    let old = restored.status.revision;
    let raised = if restored.revision == old {
        String::new()
    } else {
        format!(" raised to {}", restored.revision)
    };
    let later = if matches!(Continuation::read(&wanted.data_dir), Ok(Some(_))) {
        "At its first start, the cluster derives a higher revision from the time of day, so check the \
         clocks.\n"
    } else {
        ""
    };
    let text = format!(
        "Restored member {member_id} of cluster {:x} in {}: {} keys, revision {old}{raised}\n\
         Start it with kontiki serve --name={} --data-dir={} and its URLs. Restore all other \
         members from the same file.\n{later}",
        restored.cluster_id,
        wanted.data_dir.display(),
        restored.status.keys,
        name,
        wanted.data_dir.display(),
    );
    show(text.as_bytes())
}
