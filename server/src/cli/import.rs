//! The command `kontiki import`: copies a running etcd, or a file of it, into a backup file.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use kontiki_client::Client;
use tokio::task::JoinSet;

use super::snapshot::{fetch, follow_link, temporary_file_beside, write_backup};
use super::{Connect, Failure, block_on, print, show};
use crate::backup::{Backup, Origin, Sealed};
use crate::import::{EtcdFile, EtcdFileError};
use crate::proto::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest};

/// The exit code if etcd has accepted writes after the copied revision.
const BEHIND: u8 = 3;
/// The maximum number of concurrent requests for the remaining time of leases.
const LEASE_REQUESTS_MAX: usize = 64;
/// The name of the backup if only its directory is given.
const BACKUP_NAME: &str = "etcd.backup";
/// The limits of a copy from the database of a stopped etcd.
const WITHOUT_LOG: &str = "\
    This is the database of one member, without a hash to verify it. Its log (member/wal) was not \
    read: if etcd did not stop cleanly, the last acknowledged writes may be missing, and more if \
    this member lagged behind. Import from each member, and keep the highest revision.\n";
/// The consequence of importing a file.
const RAISED: &str = "\
    etcd may have accepted later writes, so a restore raises the revision and compacts the history.\n";

#[derive(Args)]
#[command(
    after_help = "Exit codes: 0 everything was copied, 1 failure, 2 invalid arguments, 3 etcd has \
    accepted writes after the copied revision"
)]
pub(super) struct ImportArgs {
    /// Backup file to write for kontiki snapshot restore, or a directory for etcd.backup; an
    /// existing file is replaced
    file: PathBuf,
    /// Read a file of etcdctl snapshot save, or the data directory or member/snap/db of a stopped
    /// etcd, instead of a running etcd
    #[arg(long, value_name = "SNAPSHOT")]
    from_file: Option<PathBuf>,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(mut args: ImportArgs) -> Result<ExitCode, Failure> {
    args.file = follow_link(file_in(&args.file, BACKUP_NAME));
    let Some(path) = &args.from_file else { return block_on(copy_running(&args))? };
    let path = file_in(path, "member/snap/db");
    let failed = |error| Failure::new(format!("cannot import {}: {error}", path.display()));
    let etcd = EtcdFile::open(&path).map_err(failed)?;
    if args.file.canonicalize().is_ok_and(|file| path.canonicalize().is_ok_and(|it| it == file)) {
        let path = path.display();
        return Err(Failure::usage(format!(
            "the backup would replace {path}; choose another name"
        )));
    }
    // No file shows whether etcd has accepted later writes.
    let backup = write(&args, &etcd, Origin::Cluster)?;
    let limits = format!("{}{RAISED}", if etcd.is_verified() { "" } else { WITHOUT_LOG });
    show(summary(&args, &etcd, &backup, &limits).as_bytes())
}

/// Returns `path`, or the file `name` in it if it is a directory.
fn file_in(path: &Path, name: &str) -> PathBuf {
    if path.is_dir() { path.join(name) } else { path.to_owned() }
}

/// Copies a running etcd, and compares the copy with it.
async fn copy_running(args: &ImportArgs) -> Result<ExitCode, Failure> {
    let client = args.connect.client()?;
    let mut downloaded = temporary_file_beside(&args.file, ".etcd.part")?;
    fetch(&client, downloaded.as_file_mut()).await?;
    let failed = |error| Failure::new(format!("cannot import the snapshot of etcd: {error}"));
    let mut etcd = EtcdFile::open(downloaded.path()).map_err(failed)?;
    if !etcd.is_verified() {
        return Err(failed(EtcdFileError::NoHash));
    }
    let is_compared = compare_hash(&client, &etcd).await?;
    read_lease_times(&client, &mut etcd).await?;
    let copied = etcd.state.revision;
    let is_complete = newest_revision(&client).await? == copied;
    let backup = write(args, &etcd, if is_complete { Origin::Import } else { Origin::Cluster })?;

    let text = summary(
        args,
        &etcd,
        &backup,
        match is_compared {
            true => "The hash of the copy is that of etcd.\n",
            false => {
                "The hash was not compared: etcd is empty, or was compacted in the meantime.\n"
            }
        },
    );
    let newest = newest_revision(&client).await?;
    print(text.as_bytes())?;
    if newest == copied {
        return Ok(ExitCode::SUCCESS);
    }
    Err(Failure::new(format!(
        "etcd has accepted writes after revision {copied}, and is at revision {newest} now; before \
         you switch, stop all writers and import again"
    ))
    .with_code(BEHIND))
}

async fn newest_revision(client: &Client) -> Result<i64, Failure> {
    // A linearizable read returns the newest revision of the cluster.
    let any_key = RangeRequest { limit: 1, keys_only: true, ..RangeRequest::key("\0") };
    Ok(client.range(any_key).await?.header.unwrap_or_default().revision)
}

fn write(args: &ImportArgs, etcd: &EtcdFile, origin: Origin) -> Result<Backup, Failure> {
    write_backup(&args.file, |file| {
        let snapshot = etcd.snapshot().map_err(Failure::new)?;
        let copied = io::copy(&mut Sealed::new(snapshot, origin), file);
        let failed = |error| Failure::new(format!("cannot write {}: {error}", args.file.display()));
        copied.map(drop).map_err(failed)
    })
}

/// Compares the hash of the copy with that of etcd. Returns false if etcd cannot compute it for the
/// copied revision.
async fn compare_hash(client: &Client, etcd: &EtcdFile) -> Result<bool, Failure> {
    let Some(hash) = etcd.hash else { return Ok(false) };
    let (revision, compacted) = (etcd.state.revision, etcd.state.compacted);
    // Zero is the newest revision. Try it first: for a compacted revision, etcd may return a hash
    // that it has computed before the compaction.
    for requested in [0, revision] {
        let Ok(found) = client.hash_kv(requested).await else { continue };
        let newest = found.header.unwrap_or_default().revision;
        let is_of_copy = if requested == 0 { newest == revision } else { true };
        if is_of_copy && found.compact_revision == compacted {
            return match found.hash == hash {
                true => Ok(true),
                false => Err(Failure::new(format!(
                    "the copy differs from etcd at revision {revision}: its hash is {hash:08x}, not \
                     {:08x}; try another member of etcd with --endpoints",
                    found.hash
                ))),
            };
        }
    }
    Ok(false)
}

/// Replaces the remaining time of the leases by the current one, which only the leader knows.
async fn read_lease_times(client: &Client, etcd: &mut EtcdFile) -> Result<(), Failure> {
    let mut ids: Vec<i64> = etcd.state.leases.keys().copied().collect();
    let mut requests = JoinSet::new();
    loop {
        while requests.len() < LEASE_REQUESTS_MAX
            && let Some(id) = ids.pop()
        {
            let client = client.clone();
            let request = LeaseTimeToLiveRequest { id, keys: false };
            requests.spawn(async move { (id, client.lease_time_to_live(request).await) });
        }
        let Some(answered) = requests.join_next().await else { return Ok(()) };
        let (id, answer) = answered.map_err(Failure::new)?;
        // A lease that has expired in the meantime expires in the new cluster too.
        let remaining = answer?.ttl.max(1);
        if let Some(lease) = etcd.state.leases.get_mut(&id) {
            lease.remaining = remaining.min(lease.ttl);
        }
    }
}

/// Returns what was copied. `comparison` tells how far the copy was verified, or is empty.
fn summary(args: &ImportArgs, etcd: &EtcdFile, backup: &Backup, comparison: &str) -> String {
    let (file, status) = (args.file.display(), backup.status);
    let history = match status.compacted {
        ..=0 => "the whole history".to_owned(),
        compacted => format!("the history since revision {compacted}"),
    };
    let auth = &etcd.state.auth;
    let (users, roles) = (auth.users.len(), auth.roles.len());
    format!(
        "Copied to {file}: revision {}, with {history}\n\
         keys: {}\nversions and deletions: {}\nleases: {}\nusers: {users}, roles: {roles}\n\
         {comparison}\
         Create each member of the new cluster with kontiki snapshot restore {file}\n",
        status.revision,
        status.keys,
        status.changes,
        etcd.state.leases.len(),
    )
}
