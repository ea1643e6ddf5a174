//! Undo support for a single log: reads the log as it was before a repair, from its quarantined
//! segments. A read error may be transient, so a later start may find the lost entries there.
//! `repair/undo.rs` has the design.

use std::collections::BTreeMap;

use crate::disk::{Access, list_dir};
use crate::error::OpenError;
use crate::files::meta::{Meta, SyncMark};
use crate::files::segment::number_in;
use crate::files::store::Store;
use crate::format::state::State;
use crate::logs::single::map::Map;
use crate::repair::single::repair::parse_quarantine_name;
use crate::repair::single::replay::Replay;

/// Replays the segments that this repair has quarantined, and the ones before them.
pub(crate) fn read(store: &Store, repair: u64) -> Result<(State, Map), OpenError> {
    let files = list_dir(&*store.disk, &store.dir)?;
    // Find the version of each segment at the time of this repair. It is in the quarantine file of
    // the first repair that has replaced it since, or else still has its own name.
    let mut versions = BTreeMap::new();
    for file in &files {
        let (name, until) = parse_quarantine_name(file).unwrap_or((file, u64::MAX));
        if let Some(number) = number_in(name).filter(|_| until >= repair) {
            versions.insert((number, until), (name.to_owned(), file.clone()));
        }
    }
    let newest = versions.keys().rfind(|(_, until)| *until == repair);
    let mut first = newest.map_or(0, |(number, _)| number + 1);
    let mut renamed = BTreeMap::new();
    while first > 0
        && let Some((_, (name, file))) = versions.range((first - 1, 0)..(first, 0)).next()
    {
        renamed.insert(name.clone(), file.clone());
        first -= 1;
    }

    // The meta file describes the start and the end of the repaired log.
    let meta = Meta { first_segment: 0, synced: SyncMark::default(), ..store.meta.clone() };
    let names: Vec<_> = renamed.keys().cloned().collect();
    let mut replay =
        Replay::new(&*store.disk, &store.dir, &meta, Access::Read).starting_with(first);
    replay.renamed = renamed;
    replay.run(&names)?;
    Ok((replay.state, replay.map))
}
