//! Opens the store of a node, and rebuilds it if it is missing or damaged. A store that a majority has
//! [outvoted](super::corruption) counts as damaged.
//!
//! ```text
//!   store            the only voter                a member of a cluster
//!   damaged          stops                         renames it to store.damaged, then as below
//!   missing or old   applies its log again, or     applies its log again, or repairs the log
//!                    stops if that is incomplete   from the others if that is incomplete
//! ```
//! Read errors may pass, so a start takes `store.damaged` back if all of it is intact and nothing has
//! replaced it. The engine then takes the log back too.
//!
//! The file `store.rebuilding` exists from before the first change until the rebuilt store is
//! durable. A node that starts with this file refuses clients until it has caught up with a leader,
//! because its store is not the state: it may lack all keys, and the users that protect them.
//! The file lists the peer URLs of the other members, one on each line, because a log that is being
//! repaired has forgotten them.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kontiki::machine::Opened;
use kontiki::{Index, NodeId, kontiki_grpc};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::backend::Backend;
use super::bootstrap;
use super::corruption::{Checks, Condition};
use super::data_dir::{log_dir, rebuild_marker, store_dir, suspect_marker};
use crate::config::{ServeConfig, UrlList};
use crate::server::ServeError;
use crate::store::{self, At, Options, Store, StoreError, StoreReader};

/// The time in which the readers of a failed store are dropped.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(30);
/// The pause after an attempt to catch up has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The time between two warnings that no other member runs.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// An open log with its store.
pub(crate) struct Storage {
    pub(crate) opened: Opened,
    pub(crate) store: Store,
    pub(crate) reader: StoreReader,
    pub(crate) condition: Condition,
}

/// Finds out whether the error that has stopped the store comes from a file that is unreadable.
pub(crate) async fn examine(config: &ServeConfig, error: StoreError) -> StoreError {
    let path = store_dir(config);
    let log = log_dir(config);
    let examining =
        tokio::task::spawn_blocking(move || error.examine(&log, || store::verify(&path)));
    examining.await.unwrap_or_else(|_| StoreError::panicked("verifying the store"))
}

/// Opens the store in `path`. `damage` is the error with which it has failed in this process.
/// Blocks while files are verified, and while it waits for other members until `stopped` closes.
pub(crate) fn open(
    config: &ServeConfig,
    path: &Path,
    id: NodeId,
    mut opened: Opened,
    damage: Option<StoreError>,
    stopped: oneshot::Receiver<Infallible>,
) -> Result<Storage, ServeError> {
    let refuse = |error| ServeError::Store { path: path.display().to_string(), error };
    let is_alone = is_only_voter(&opened, id);
    if damage.is_none() {
        take_back(path, &opened).map_err(refuse)?;
    }
    let found = match damage {
        // Its readers could read or delete the files of a new store.
        Some(damage) if !is_closed_in_time(path) => return Err(refuse(damage)),
        // A merge cannot tell which of its files is damaged.
        Some(damage) if is_alone => {
            Err(store::verify(path).err().filter(StoreError::is_damage).unwrap_or(damage))
        }
        Some(damage) => Err(damage),
        None if store::is_missing_or_empty(path).map_err(refuse)? => Ok(None),
        None => {
            let snapshot = opened.recovered().snapshot.index;
            let found = Store::open_at(path, &Options::default(), snapshot);
            found.map(Some).map_err(|error| error.examine(&log_dir(config), || store::verify(path)))
        }
    };
    let found = match found {
        Err(error) if error.is_damage() && !is_alone => {
            let aside = set_aside(path, &opened).map_err(refuse)?;
            tracing::error!(%error, aside = %aside.display(), "set the damaged store aside");
            None
        }
        found => found.map_err(refuse)?,
    };
    let applied = found.as_ref().map_or(Index::ZERO, |(store, _)| store.applied());
    let is_lost = opened.is_state_lost(applied)?;
    if is_lost && is_alone {
        let base = opened.recovered().log.base().index;
        let reason = format!(
            "it lacks the entries {} to {base}, which are no longer in the log, so the state has \
             been lost",
            applied.next()
        );
        return Err(refuse(StoreError::damaged(path, reason)));
    }
    let recovered = opened.recovered();
    let is_new = recovered.log.last_index() == Index::ZERO && recovered.repair_target.is_none();
    if is_lost || (found.is_none() && !is_new) {
        let source = if is_lost { "the other members" } else { "the log" };
        tracing::warn!(source, "rebuilding the store");
        begin(path, &opened).map_err(refuse)?;
        if is_lost {
            Handle::current().block_on(async {
                tokio::select! {
                    biased;
                    _ = stopped => Err(refuse(StoreError::Closed)),
                    () = wait_for_a_source(config, path) => Ok(()),
                }
            })?;
        }
        if is_lost && recovered.repair_target.is_none() {
            remove_old_logs(&log_dir(config)).map_err(refuse)?;
        }
        opened = opened.repair_lost_state(applied)?;
    }
    let create = || Store::open(path, &Options::default());
    let (store, reader) = found.map_or_else(create, Ok).map_err(refuse)?;
    let is_rebuilding = rebuild_marker(path).try_exists().at(path).map_err(refuse)?;
    let is_suspect = suspect_marker(path).try_exists().at(path).map_err(refuse)?;
    let condition = Condition { is_new, is_rebuilding, is_suspect };
    Ok(Storage { opened, store, reader, condition })
}

/// Returns the damage with which the next start rebuilds a store that a majority has outvoted.
pub(crate) fn outvoted(config: &ServeConfig) -> StoreError {
    StoreError::damaged(&store_dir(config), "a majority of the voters has other data")
}

/// Waits until the store of the last run can be opened again, or for some time.
pub(crate) async fn await_closed(config: &ServeConfig) {
    let path = store_dir(config);
    // Ignore the outcome: the next start reports a store that is in use.
    drop(tokio::task::spawn_blocking(move || is_closed_in_time(&path)).await);
}

/// Ends the rebuild of the store, if there is one, once it has every acknowledged write.
pub(crate) async fn complete(backend: Backend, checks: Arc<Checks>) {
    if !checks.is_rebuilding() {
        return;
    }
    while backend.linearizable().await.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let reader = backend.reader.clone();
    let path = store_dir(&backend.config);
    let end =
        move || reader.flush().and_then(|()| fs::remove_file(rebuild_marker(&path)).at(&path));
    match tokio::task::spawn_blocking(end).await {
        Ok(Ok(())) => {
            checks.on_rebuilt();
            tracing::info!("rebuilt the store");
        }
        // The node is stopping.
        Ok(Err(StoreError::Closed)) | Err(_) => {}
        Ok(Err(error)) => backend.reader.fail(error),
    }
}

/// Returns the peer URLs of the members from which the store in `path` is being rebuilt, if it is.
pub(crate) fn sources(config: &ServeConfig, path: &Path) -> Vec<String> {
    // Without the list, the node still accepts the members that its log or its settings name.
    let text = fs::read_to_string(rebuild_marker(path)).unwrap_or_default();
    let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    // These URLs come from the log, and only the settings can allow plaintext.
    let requires_tls = config.listen_peer_urls.iter().all(|url| url.is_https());
    let scheme = if requires_tls { "https://" } else { "http://" };
    let urls = lines.filter(|line| line.parse::<UrlList>().is_ok());
    urls.map(|urls| urls.replace("http://", scheme)).collect()
}

/// Waits until another member runs. If all members have lost their stores, each thus keeps its log,
/// and an operator can still put copies of the stores back.
async fn wait_for_a_source(config: &ServeConfig, path: &Path) {
    let (sources, transport) = (sources(config, path).join(","), bootstrap::transport(config));
    let mut warn_at = Instant::now();
    while let Err(error) = kontiki_grpc::discover(&sources, &transport).await {
        if warn_at <= Instant::now() {
            warn_at = Instant::now() + WARNING_INTERVAL;
            tracing::warn!(%error, "waiting for another member to rebuild the store from; if all \
                have lost their stores, put copies of them back, or restore a backup");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Returns true if no other member is bound to have the data. A log that is being repaired may have
/// lost the newest members.
fn is_only_voter(opened: &Opened, id: NodeId) -> bool {
    let recovered = opened.recovered();
    let is_alone = recovered.memberships.last().is_some_and(|(_, it)| it.voters().eq([id]));
    is_alone && recovered.repair_target.is_none()
}

/// Waits until the last reader of a failed store is dropped.
fn is_closed_in_time(path: &Path) -> bool {
    let began = Instant::now();
    while store::is_open(path) {
        if began.elapsed() > CLOSE_TIME_MAX {
            return false;
        }
    }
    true
}

/// Renames the store, and returns its new path. Only one damaged store is kept: the last one that
/// was complete.
fn set_aside(path: &Path, opened: &Opened) -> Result<PathBuf, StoreError> {
    let aside = path.with_extension("damaged");
    let is_incomplete = rebuild_marker(path).exists() && aside.exists();
    begin(path, opened)?;
    if is_incomplete {
        store::remove(path)?;
    } else if !store::is_missing_or_empty(path)? {
        store::remove(&aside)?;
        fs::rename(path, &aside).at(path)?;
    }
    store::sync_parent(path).map(|()| aside)
}

/// Undoes [`set_aside`] if that store is intact after all, and no other one has received anything.
fn take_back(path: &Path, opened: &Opened) -> Result<(), StoreError> {
    let aside = path.with_extension("damaged");
    // The files of an outvoted store are intact too.
    if !rebuild_marker(path).exists() || !aside.exists() || suspect_marker(path).exists() {
        return Ok(());
    }
    let is_missing = store::is_missing_or_empty(path)?;
    let has_empty_log = opened.recovered().log.last_index() == Index::ZERO;
    if !(is_missing || has_empty_log) || store::verify(&aside).is_err() {
        return Ok(());
    }
    if !is_missing {
        // The log may have been emptied by a repair of its own, or an operator may have put a copy back.
        let found = Store::open_at(path, &Options::default(), Index::ZERO);
        let is_unused = found.is_ok_and(|(store, _)| store.applied() == Index::ZERO);
        if !is_unused || !is_closed_in_time(path) {
            return Ok(());
        }
    }
    store::remove(path)?;
    fs::rename(&aside, path).at(path)?;
    tracing::warn!(aside = %aside.display(), "took the store back, because it is readable again");
    store::sync_parent(path)
}

/// Deletes the files that completed repairs of the log have set aside, so that they do not add up.
fn remove_old_logs(log: &Path) -> Result<(), StoreError> {
    let mut files = store::list(log)?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "damaged"));
    files.iter().try_for_each(|file| fs::remove_file(file).at(file))
}

/// Records durably that the store is being rebuilt, and from which members.
fn begin(path: &Path, opened: &Opened) -> Result<(), StoreError> {
    let (marker, recovered) = (rebuild_marker(path), opened.recovered());
    if recovered.repair_target.is_some() && marker.exists() {
        return Ok(());
    }
    let members = recovered.memberships.last().map_or(&[][..], |(_, newest)| newest.members());
    let others = members.iter().filter(|member| member.id != recovered.identity.node_id);
    let lines: String = others.map(|member| format!("{}\n", member.address)).collect();
    let mut file = File::create(&marker).at(&marker)?;
    file.write_all(lines.as_bytes()).and_then(|()| file.sync_all()).at(&marker)?;
    store::sync_parent(&marker)
}
