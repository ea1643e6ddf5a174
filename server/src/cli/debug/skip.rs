//! Marks a command that ends the process of its node, so that the next start skips it.
//!
//! Skipping a command that the group has acknowledged could lose it. So the index must be the one that the
//! node has named itself, twice.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use kontiki::internal::{Aborts, Control, Files, Listed, Named, OWN_LOG_FOLDER};
use kontiki::kontiki_storage::RealDisk;
use kontiki::machine::Payload;
use kontiki::{GroupId, Index};

use super::entries::Printer;
use super::{open, store};
use crate::cli::Failure;
use crate::cli::failure::print_warning;
use crate::output;

#[derive(Args)]
pub(in crate::cli) struct SkipArgs {
    /// Data directory of a node; with a log of your own, the folder kontiki-log-* in it
    dir: PathBuf,
    /// Index of the command, from the node's log messages or from: kontiki debug entries --aborted
    index: u64,
    /// Group of a host
    #[arg(long, value_name = "ID", default_value_t = 0)]
    group: u64,
    /// Accept an index that only another node of the group has named
    #[arg(long)]
    named_elsewhere: bool,
}

pub(super) fn run(args: &SkipArgs, output: &mut dyn Write) -> Result<(), Failure> {
    let (group, index) = (GroupId(args.group), Index(args.index));
    let dir = args.dir.display();
    if args.dir.is_file() || store::owns(&args.dir) {
        return Err(Failure::new(format!(
            "{dir} is not the data directory of an App; correct the path"
        )));
    }
    let files = (!is_of_own_log(&args.dir)).then(|| open(&args.dir)).transpose()?;
    if let Some(files) = &files {
        check_entry(args, files)?;
    }
    let unusable = |error| Failure::new(format!("cannot use {dir}: {error}"));
    let aborts = Aborts::find(Arc::new(RealDisk), &args.dir).map_err(unusable)?;
    match aborts.named(group).filter(|named| named.is_repeated()) {
        Some(named) if named.index == index && named.has_aborted => {}
        Some(named) if named.index == index => print_warning(
            "the node has recorded no abort in this entry; if the node was only stopped during a \
             slow replay, undo this skip, and let the replay finish",
        ),
        None if args.named_elsewhere => {}
        Some(Named { index: named, .. }) => {
            return Err(Failure::new(format!(
                "this node keeps crashing in entry {named}, not in {index}; correct the index"
            )));
        }
        None => {
            return Err(Failure::new(format!(
                "this node has not crashed twice while it replayed entry {index}, and skipping an \
                 acknowledged command can lose it; start the node again, or pass \
                 --named-elsewhere if kontiki debug skip has accepted this index on another node"
            )));
        }
    }
    let file = aborts.skip(group, index).map_err(unusable)?;
    if let Some(files) = &files {
        Printer::new(&args.dir, files, group)?.print(index, index, output)?;
    }
    output::print(format!(
        "The next start skips this entry. To undo that, delete {}.",
        file.display()
    ));
    Ok(())
}

/// Such a folder has the notes, but no log that we could read.
fn is_of_own_log(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.to_string_lossy().starts_with(OWN_LOG_FOLDER))
}

fn check_entry(args: &SkipArgs, files: &Files) -> Result<(), Failure> {
    let index = Index(args.index);
    let retained = files.group(GroupId(args.group)).map_err(Failure::new)?;
    let entries = retained.entries(index, index).map_err(Failure::new)?;
    // A follower may execute an entry, and end, before it has written that entry.
    let is_missing = args.named_elsewhere && index > retained.log.last_index();
    if is_missing {
        print_warning(format!(
            "this node lacks entry {index}, and will skip whichever command gets that index; compare it \
             with the index that the other node has named"
        ));
    }
    if is_missing || entries.iter().any(|entry| is_executable(&entry.payload)) {
        return Ok(());
    }
    Err(Failure::new(format!(
        "{} has no command and no timer in entry {index}; correct the index or the group",
        args.dir.display()
    )))
}

fn is_executable(payload: &Payload) -> bool {
    let Payload::Command(bytes) = payload else { return false };
    matches!(
        Listed::of(bytes).0,
        Listed::Command { .. } | Listed::Control(Control::Fire { .. } | Control::Timer(_))
    )
}
