//! The layout of a store's directory, and the catalog that names its current tables.
//!
//! ```text
//! version  lock          "FJL" 3; the lock
//! seal                   see seal.rs
//! keyspaces/0            the catalog:  'n' id:8 -> name
//! keyspaces/<id>         a table, see manifest.rs
//! ```
//! A store of 0.1 also has an empty file `0.jnl` and rows `'c' id:8 setting`, which nothing reads.
//!
//! A restore writes a new *generation* of tables, and then replaces all rows of the catalog in one
//! atomic step. Directories that the catalog does not name are leftovers, except for a received
//! snapshot that the log has recorded. Older releases listed several generations at once, of which
//! the newest one with a mark is the current one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kontiki::Index;

use super::directory::{self, Directory, number_of};
use super::manifest::{Depth, Manifest};
use super::seal::Seal;
use super::settings::Lookups;
use super::table::Table;
use crate::store::error::{At, StoreError};
use crate::store::model::format::MARK;
use crate::store::model::mark::decode_mark;

/// The names of the three tables, in the order of all arrays here.
pub(super) const TABLES: [(&str, Lookups); 3] =
    [("keys", Lookups::Searched), ("revisions", Lookups::Known), ("index", Lookups::Known)];

const CATALOG_ID: u64 = 0;
const VERSION: &[u8] = b"FJL\x03";

/// The ids of the three tables of one generation.
#[derive(Clone, Copy)]
pub(super) struct Generation {
    pub number: u64,
    pub ids: [u64; 3],
}

impl Generation {
    /// Returns the next generation. Its ids are consecutive, so it can be found without the catalog.
    fn next(self, keys: u64) -> Self {
        Self { number: self.number + 1, ids: [0, 1, 2].map(|at| keys.saturating_add(at)) }
    }
}

/// The catalog of an open store.
pub(super) struct Catalog {
    pub table: Arc<Table>,
    next_id: AtomicU64,
}

impl Catalog {
    /// Opens the catalog of a verified store, and deletes all tables except the current ones: those
    /// that were `received`, or else those that it has `named` so far.
    pub fn open(
        directory: &Arc<Directory>,
        named: Generation,
        received: Option<Generation>,
    ) -> Result<Self, StoreError> {
        let current = received.unwrap_or(named);
        let path = table_path(&directory.path, CATALOG_ID);
        tidy(&path)?;
        let table = Table::open(directory, &path, CATALOG_ID, Lookups::Searched)?;
        let rows = table.view().range(..).collect::<Result<Vec<_>, _>>()?;
        let is_current = |id: &u64| *id == CATALOG_ID || current.ids.contains(id);
        let listed: Vec<u64> = rows.iter().filter_map(|(key, _)| id_in(key)).collect();
        let mut leftovers = table_ids(&directory.path)?;
        let highest = listed.iter().chain(&leftovers).max().copied().unwrap_or(CATALOG_ID);
        let catalog = Self { table, next_id: AtomicU64::new(highest + 1) };
        leftovers.retain(|id| !is_current(id));
        if leftovers.iter().any(|id| listed.contains(id)) {
            // A partly deleted table would look damaged as long as it is listed.
            catalog.replace(current)?;
        }
        for id in leftovers {
            directory::remove(&table_path(&directory.path, id))?;
        }
        current.ids.iter().try_for_each(|id| tidy(&table_path(&directory.path, *id)))?;
        Ok(catalog)
    }

    /// Returns unused ids for the generation after `current`.
    pub fn next(&self, current: Generation) -> Generation {
        current.next(self.next_id.fetch_add(TABLES.len() as u64, Ordering::Relaxed))
    }

    /// Makes `new` the only generation, atomically and durably.
    ///
    /// # Errors
    /// After an error, either generation may be the current one.
    pub fn replace(&self, new: Generation) -> Result<(), StoreError> {
        let before = self.table.view().range(..).collect::<Result<Vec<_>, _>>()?;
        let mut rows: BTreeMap<_, _> = before.iter().map(|(key, _)| (key.to_vec(), None)).collect();
        for (at, (table, _)) in TABLES.into_iter().enumerate() {
            rows.insert(row(b'n', new.ids[at]), Some(name(table, new.number).into_bytes()));
        }
        self.table.write(rows, 0)?;
        self.table.release_views();
        // The catalog is tiny, so this keeps it in one file.
        self.table.rewrite(|| Ok(()))
    }
}

/// Creates a store with empty tables and without a mark, in an empty directory.
pub(super) fn create(directory: &Arc<Directory>) -> Result<Generation, StoreError> {
    let (path, first) = (&directory.path, Generation { number: 0, ids: [1, 2, 3] });
    let open = |id, lookups| Table::open(directory, &table_path(path, id), id, lookups);
    let mut names = Vec::new();
    for (id, (name, lookups)) in first.ids.into_iter().zip(TABLES) {
        open(id, lookups)?;
        names.push((row(b'n', id), Some(name.as_bytes())));
    }
    open(CATALOG_ID, Lookups::Searched)?.write(names, 0)?;
    directory::sync_parent(&table_path(path, CATALOG_ID))?;
    let version = path.join("version");
    let mut file = File::create(&version).at(&version)?;
    file.write_all(VERSION).and_then(|()| file.sync_all()).at(&version)?;
    directory::sync(path)?;
    Ok(first)
}

/// Verifies the store in `path`, and returns its current tables. Changes nothing.
pub fn verify(path: &Path, depth: Depth) -> Result<Generation, StoreError> {
    let version = path.join("version");
    if fs::read(&version).at(&version)? != VERSION {
        return Err(StoreError::damaged(&version, "it names no format that this release knows"));
    }
    let seal = Seal::read(path)?;
    let verify_table = |id| {
        let manifest = Manifest::verify(&table_path(path, id), depth)?;
        seal.check(id, manifest.version, &table_path(path, id)).map(|()| manifest.levels.runs())
    };
    let catalog = verify_table(CATALOG_ID)?;
    let mut ids = BTreeMap::new();
    for id in table_ids(path)? {
        ids.extend(catalog.get(&row(b'n', id))?.map(|name| (name.to_vec(), id)));
    }
    let mut numbers: Vec<u64> = ids.keys().filter_map(|name| generation_of(name)).collect();
    numbers.sort_unstable();
    numbers.dedup();
    let missing = |table| {
        StoreError::damaged(&path.join("keyspaces"), format!("the table {table} is missing"))
    };
    for number in numbers.into_iter().rev() {
        let id = |table| ids.get(name(table, number).as_bytes()).copied().ok_or(table);
        let [keys, revisions, index] = TABLES.map(|(table, _)| id(table));
        let Ok(keys) = keys else { continue };
        if verify_table(keys)?.get(MARK)?.is_some() {
            let ids = [keys, revisions.map_err(missing)?, index.map_err(missing)?];
            ids[1..].iter().try_for_each(|id| verify_table(*id).map(drop))?;
            return Ok(Generation { number, ids });
        }
    }
    Err(missing("keys"))
}

/// Returns the verified tables of the snapshot at `snapshot`, if they were received completely and are
/// newer than the `current` ones. The mark is written last, so tables with a mark are complete.
pub(super) fn find_received(
    path: &Path,
    current: Generation,
    snapshot: Index,
) -> Result<Option<Generation>, StoreError> {
    let verify_table = |id| Manifest::verify(&table_path(path, id), Depth::Metadata);
    let applied = |keys| -> Result<_, StoreError> {
        let mark = verify_table(keys)?.levels.runs().get(MARK)?;
        mark.map(|row| Ok(decode_mark(&row)?.0.applied)).transpose()
    };
    let mut others = table_ids(path)?;
    others.retain(|id| *id != CATALOG_ID && !current.ids.contains(id));
    if others.is_empty() || applied(current.ids[0])? >= Some(snapshot) {
        return Ok(None);
    }
    for generation in others.into_iter().map(|id| current.next(id)) {
        let is_wanted = || -> Result<_, StoreError> {
            let [keys, rest @ ..] = generation.ids;
            let is_wanted = applied(keys)? == Some(snapshot);
            rest.into_iter().filter(|_| is_wanted).try_for_each(|id| verify_table(id).map(drop))?;
            Ok(is_wanted)
        };
        match is_wanted() {
            Ok(true) => return Ok(Some(generation)),
            Err(error) if !error.is_damage() => return Err(error),
            // A leftover may be partly written or partly deleted.
            Ok(false) | Err(_) => {}
        }
    }
    Ok(None)
}

/// Returns the directory of a table.
pub(super) fn table_path(store: &Path, id: u64) -> PathBuf {
    store.join("keyspaces").join(id.to_string())
}

fn table_ids(store: &Path) -> Result<Vec<u64>, StoreError> {
    let paths = directory::list(&store.join("keyspaces"))?;
    Ok(paths.iter().filter_map(|path| number_of(path)).collect())
}

/// Completes what a kill has interrupted in the directory of a table: deletes the temporary copies
/// of `current`, and makes its last change durable.
fn tidy(table: &Path) -> Result<(), StoreError> {
    for path in directory::list(table)? {
        if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".tmp")) {
            fs::remove_file(&path).at(&path)?;
        }
    }
    directory::sync(table)
}

fn name(table: &str, generation: u64) -> String {
    match generation {
        0 => table.to_owned(),
        _ => format!("{table}.{generation}"),
    }
}

fn generation_of(name: &[u8]) -> Option<u64> {
    str::from_utf8(name).ok()?.split_once('.').map_or(Some(0), |(_, number)| number.parse().ok())
}

fn row(kind: u8, id: u64) -> Vec<u8> {
    [&[kind][..], &id.to_be_bytes()].concat()
}

fn id_in(row: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(row.get(1..9)?.try_into().ok()?))
}
