//! The command `kontiki recover`: turns a stopped node into a new cluster after the permanent loss
//! of a majority.
//!
//! Without `--accept-that-data-may-be-lost` the command only prints what it would do.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use kontiki::NodeId;
use kontiki::kontiki_storage::{
    self, Forced, Options, Owner, RecoverError, Report, Verdict, force_new_cluster, inspect,
    recover_once,
};

use super::wal::log_dir;
use super::{Failure, print, show};
use crate::backup::recovery;

/// Lets the time of day, from which the new term follows, pass the terms of a recovery a moment ago.
const CLOCK_PAUSE: Duration = Duration::from_millis(300);

#[derive(Args)]
pub(super) struct RecoverArgs {
    /// Make this node the only member of a new cluster
    #[arg(long, required = true)]
    force_new_cluster: bool,
    /// Data directory of the node, which must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Apply the change; without this flag, only print what would change and what may be lost
    #[arg(long)]
    accept_that_data_may_be_lost: bool,
}

pub(super) fn run(args: RecoverArgs) -> Result<ExitCode, Failure> {
    let dir = log_dir(&args.data_dir);
    let report = inspect(&dir).map_err(Failure::new)?;
    if report.has_groups() {
        return Err(Failure::new(format!(
            "{} belongs to a host with several groups, which cannot be recovered; start it, save \
             each group with Host::salvage, and restore those files",
            dir.display()
        )));
    }
    let is_alone = others(&report).is_some_and(|others| others.is_empty());
    if is_alone && report.verdict == Verdict::Clean && report.repair_target.is_none() {
        return Err(Failure::new(RecoverError::Alone { dir }));
    }
    if !args.accept_that_data_may_be_lost {
        print(preview(&args.data_dir, &report).as_bytes())?;
        return Err(Failure::usage(
            "nothing was changed; make sure that the other members can never return, then add \
             --accept-that-data-may-be-lost",
        ));
    }
    // The store persists its state itself, so the log needs no snapshot.
    let state_kept = kontiki_storage::StateKept::Elsewhere;
    let options = Options { state_kept, ..Default::default() };
    if let Some(store) = store_around(&args.data_dir, &dir) {
        let failed = |error| Failure::new(format!("cannot write to {}: {error}", store.display()));
        recovery::mark(&store, report.cluster_id).map_err(failed)?;
    }
    std::thread::sleep(CLOCK_PAUSE);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // The store keeps its log in a subdirectory.
    let forced = match dir == args.data_dir {
        true => recover_embedded(&dir, &report, now, &options)?,
        false => force_new_cluster(&dir, rand::random_range(1..=u64::MAX), now, &options)
            .map_err(Failure::new)?,
    };
    show(outcome(&args.data_dir, &forced).as_bytes())
}

/// Returns the data directory of the store that owns `log`, also if the operator has named the log itself.
fn store_around(data_dir: &Path, log: &Path) -> Option<PathBuf> {
    if data_dir != log {
        return Some(data_dir.to_owned());
    }
    let parent = log.join("..");
    let is_log_of_store = parent.join("raft").canonicalize().ok()? == log.canonicalize().ok()?;
    (is_log_of_store && parent.join("store").is_dir()).then_some(parent)
}

/// Recovers like `Builder::recover`, so that the program accepts the new cluster id.
fn recover_embedded(
    dir: &Path,
    report: &Report,
    now: Duration,
    options: &Options,
) -> Result<Forced, Failure> {
    let node_id = NodeId::new(report.node_id);
    let node_id =
        node_id.ok_or_else(|| Failure::new(RecoverError::NotJoined { dir: dir.into() }))?;
    let forced = recover_once(dir, Owner { cluster_id: report.cluster_id, node_id }, now, options);
    forced
        .map_err(Failure::new)?
        .ok_or_else(|| Failure::new(RecoverError::Alone { dir: dir.into() }))
}

/// Describes what would change and what may be lost.
fn preview(data_dir: &Path, report: &Report) -> String {
    let others: Vec<String> =
        others(report).unwrap_or_default().iter().map(|id| format!("{id:x}")).collect();
    let (commit, last) = (report.hard_state.commit, report.log.last_index);
    let mut text = format!(
        "{} belongs to node {:x} of cluster {:x}.\n\
         This node would become the only member of a new cluster. The new cluster would reject the \
         other members: {}\n",
        data_dir.display(),
        report.node_id,
        report.cluster_id,
        list(&others),
    );
    text += &losses(commit, last, "would become");
    text += "Run kontiki wal inspect on all remaining members first. Recover the one whose last \
             entry has the highest term, and among those the highest index.\n";
    if let Some(repair_target) = report.repair_target {
        text += &format!(
            "This log was damaged and lacks acknowledged entries up to {}. Recover another member. \
             If all logs are damaged, restart the nodes once their disks work. If the damage stays, \
             start one node, save its state with kontiki snapshot save, and restore that backup.\n",
            repair_target.index
        );
    }
    if report.verdict != Verdict::Clean {
        text += &format!("The log is not clean: {}\n", super::wal::verdict_line(report));
    }
    text
}

/// Returns the other members in the newest membership, or `None` if the log has no membership.
fn others(report: &Report) -> Option<BTreeSet<u64>> {
    let newest = report.memberships.last()?;
    let all = newest.voters.iter().chain(&newest.outgoing).chain(&newest.learners);
    Some(all.copied().filter(|id| *id != report.node_id).collect())
}

/// Describes which entries may be lost. `status` completes "they … committed" for entries of unknown
/// outcome.
fn losses(commit: u64, last: u64, status: &str) -> String {
    let uncertain = match last.saturating_sub(commit) {
        0 => String::new(),
        count => format!(
            "Entries {} to {last} ({count}) may be uncommitted; they {status} committed.\n",
            commit + 1
        ),
    };
    format!(
        "The log contains all committed entries up to {commit}.\n{uncertain}Entries after {last} \
         that the other members committed are lost, although they were acknowledged to clients.\n"
    )
}

fn outcome(data_dir: &Path, forced: &Forced) -> String {
    let dropped: Vec<String> = forced.dropped.iter().map(ToString::to_string).collect();
    format!(
        "{} belongs to node {}, the only member of the new cluster {:x} (previously {:x}).\n\
         Removed members: {}\n{}\
         Start the node as before, and add members with kontiki member add. The data directories \
         of the removed members can no longer be used.\n",
        data_dir.display(),
        forced.identity.node_id,
        forced.identity.cluster_id,
        forced.before.cluster_id,
        list(&dropped),
        losses(forced.commit.0, forced.last.index.0, "are now"),
    )
}

fn list(ids: &[String]) -> String {
    if ids.is_empty() { "none".to_owned() } else { ids.join(", ") }
}
