//! Creates a log when a node bootstraps or joins a cluster, detects an existing log, and deletes
//! one.
//!
//! A log is created in this order, each step durable before the next: the directory, the first
//! segment, the copies of the meta file. The log exists once one valid copy does. After an earlier
//! crash the log can be created again in the same directory. Files without a valid copy still count
//! as a log if they contain a batch, because the node may have voted.
//!
//! A log is deleted atomically, by creating a marker file. The next creation removes the log's
//! files, and the marker last.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kontiki_core::{Knowledge, Membership};

use crate::disk::{
    Access, Disk, DiskError, DiskLock, list_dir, list_dir_or_empty, read_stored, remove_file,
    sync_dir,
};
use crate::error::{CreateError, OpenError};
use crate::files::meta::{Copies, Copy, Meta, NAMES, Records, SyncMark};
use crate::files::preallocate::Preallocator;
use crate::files::segment::{CHUNK_BYTES, Header, MAGIC, NEXT_NAME, header_bytes, publish};
use crate::files::store::{Store, lock_dir};
use crate::format::sector::{SECTOR_BYTES, is_zero};
use crate::format::state::State;
use crate::logs::shared::convert::{holds_catalog, remove_leftovers};
use crate::logs::single::SingleLog;
use crate::logs::single::map::Map;
use crate::options::{Identity, Options, OptionsError};
use crate::snapshots::format::Name;
use crate::wal::recovered::Recovered;
use crate::wal::{Wal, Writer, set_aside};

const FIRST_SEGMENT: u64 = 1;
/// The marker of a deleted log.
const DELETED_NAME: &str = "kontiki-deleted";

impl Wal {
    /// Returns whether the directory contains a log or the remains of one. If so,
    /// [`open`](Self::open) it; otherwise [`create`](Self::create) one. The remains of an
    /// interrupted `create` do not count, because that log has never acknowledged a write or a
    /// vote.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn exists(dir: &Path, options: &Options) -> Result<bool, DiskError> {
        let disk = &*options.outage_aware(dir).disk;
        let copies = Copies::read(disk, dir)?;
        let names = list_dir_or_empty(disk, dir)?;
        if is_deleted(&names) || set_aside::target(&names).is_some() {
            return Ok(false);
        }
        if copies.newest().is_some() || copies.newer(dir).is_some() {
            return Ok(true);
        }
        let has_own_files =
            copies.0.iter().any(|copy| *copy != Copy::Missing) || holds_catalog(&names);
        if !has_own_files {
            check_not_foreign(disk, dir, &names)?;
        }
        holds_batches(disk, dir)
    }

    /// Returns the identity of the log in the directory, or `None` if there is no log. Takes no
    /// lock.
    ///
    /// # Errors
    /// Returns an error if the disk fails, the files have a newer format, or no copy of the
    /// identity is readable.
    pub fn identity_in(dir: &Path, options: &Options) -> Result<Option<Identity>, OpenError> {
        if !Self::exists(dir, options)? {
            return Ok(None);
        }
        let copies = Copies::read(&*options.outage_aware(dir).disk, dir)?;
        Ok(Some(copies.usable(dir)?.identity))
    }

    /// Creates an empty log in a directory that contains none. The log is durable when this method
    /// returns. Other files in the directory are left alone.
    ///
    /// # Errors
    /// See [`CreateError`].
    #[doc(alias = "bootstrap")]
    pub fn create(
        dir: &Path,
        identity: Identity,
        membership: &Membership,
        options: &Options,
    ) -> Result<(Self, Recovered), CreateError> {
        let state = State::initial(Arc::new(membership.clone()));
        Ok(EmptyDir::lock(dir, identity, options)?.create_log(membership, state)?)
    }

    /// Returns true if nothing was written since the log was created: no term, vote or entry.
    pub fn is_unused(&self) -> bool {
        matches!(&self.writer, Writer::Single(log) if log.state.batch == 0)
    }

    /// Removes an [unused](Self::is_unused) log, so that another one can be created in its
    /// directory. Only closes a log that was used.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn discard(self) -> Result<(), DiskError> {
        if self.is_unused() { self.delete() } else { Ok(()) }
    }

    /// Deletes the log, with all of its groups and snapshots, so that another one can be created in
    /// its directory. That creation frees the space. **The votes and entries of the log are lost.**
    ///
    /// # Errors
    /// Returns an error if the disk fails. The log is then either complete or deleted.
    pub fn delete(self) -> Result<(), DiskError> {
        let disk = &*self.store.disk;
        let marker = self.store.dir.join(DELETED_NAME);
        let created = disk.create(&marker).and_then(|file| file.sync_data());
        created.map_err(|error| DiskError::new("create", &marker, 0, error))?;
        sync_dir(disk, &self.store.dir)
    }
}

/// A locked directory without a log.
pub(crate) struct EmptyDir<'a> {
    dir: &'a Path,
    identity: Identity,
    options: &'a Options,
    lock: Box<dyn DiskLock>,
}

impl<'a> EmptyDir<'a> {
    /// Creates and locks the directory, and removes the remains of an interrupted attempt.
    pub(crate) fn lock(
        dir: &'a Path,
        identity: Identity,
        options: &'a Options,
    ) -> Result<Self, CreateError> {
        options.validate()?;
        if identity.incarnation == 0 {
            return Err(OptionsError::ZeroIncarnation.into());
        }
        let disk = &options.disk;
        disk.create_dir(dir).map_err(|error| DiskError::new("create", dir, 0, error))?;
        let lock =
            lock_dir(&**disk, dir)?.ok_or_else(|| CreateError::Locked { dir: dir.to_owned() })?;
        if Wal::exists(dir, options)? {
            let found = Copies::read(&**disk, dir)?.newest().map(|meta| meta.identity);
            return Err(CreateError::Exists { dir: dir.to_owned(), identity: found });
        }
        set_aside::finish(&**disk, dir)?;
        remove_remains(&**disk, dir)?;
        Ok(Self { dir, identity, options, lock })
    }

    /// Creates a log that begins in the state `before`.
    pub(crate) fn create_log(
        self,
        founders: &Membership,
        before: State,
    ) -> Result<(Wal, Recovered), DiskError> {
        let Self { dir, identity, options, lock } = self;
        let options = &options.outage_aware(dir);
        let disk = &options.disk;
        let preallocator = Preallocator::new(dir, options)?;
        let founders = Arc::new(founders.clone());
        let number = FIRST_SEGMENT;
        let space = preallocator.take(header_bytes(&before), options.first_bytes())?;
        let header = Header { identity, number, bytes: space.bytes, before };
        let segment = Arc::new(publish(&**disk, dir, space, &header)?);
        let mut knowledge = Knowledge::default();
        knowledge.backup_term = header.before.log.last().term;
        let meta = Meta {
            generation: 1,
            identity,
            synced: SyncMark { batch: 0, segment: number },
            first_segment: number,
            first_cluster_id: identity.cluster_id,
            founders,
            repair_target: None,
            repair: None,
            knowledge: Box::new(knowledge),
            records: Records::Runs,
        };
        meta.write(&**disk, dir)?;
        tracing::info!(dir = %dir.display(), %identity, "created a log");

        let mut map = Map::starting_after(header.before.log.last_index());
        map.add_segment(Arc::clone(&segment));
        let end = segment.start;
        let store = Store::new(dir, options, lock, preallocator, meta, segment, end);
        let wal = Wal::new(store, Writer::Single(Box::new(SingleLog::new(header.before, map))));
        let recovered = Recovered::of(&wal, Vec::new());
        Ok((wal, recovered))
    }
}

/// Fails if the directory has files that are named like segments, but none begins like one.
fn check_not_foreign(disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<(), DiskError> {
    let mut foreign = None;
    for path in names.iter().filter(|name| name.ends_with(".wal")).map(|name| dir.join(name)) {
        let failed = |error| DiskError::new("read", &path, 0, error);
        let mut first = [0; SECTOR_BYTES];
        read_stored(&*disk.open(&path, Access::Read).map_err(failed)?, &mut first, 0)
            .map_err(failed)?;
        if first.starts_with(&MAGIC) {
            return Ok(());
        }
        if !is_zero(&first) {
            foreign = Some(path);
        }
    }
    let reason = "it is the log of another program, which Kontiki cannot read; import that data as a \
                  backup, and give this node a directory of its own";
    foreign.map_or(Ok(()), |path| Err(DiskError::new("use", path, 0, io::Error::other(reason))))
}

/// Returns whether any segment contains batches. A node with such a log may have voted.
pub(crate) fn holds_batches(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
    let names = list_dir_or_empty(disk, dir)?;
    if holds_catalog(&names) {
        return Ok(true);
    }
    let mut chunk = vec![0; CHUNK_BYTES as usize];
    for name in names.iter().filter(|name| name.ends_with(".wal")) {
        let path = dir.join(name);
        let failed = |error| DiskError::new("read", &path, 0, error);
        let file = disk.open(&path, Access::Read).map_err(failed)?;
        let mut offset = match Header::read(&*file) {
            Ok((header, _)) if header.before.batch > 0 => return Ok(true),
            Ok((_, sectors)) => sectors * SECTOR_BYTES as u64,
            Err(_) => SECTOR_BYTES as u64,
        };
        loop {
            let failed = |error| DiskError::new("read", &path, offset, error);
            let read = read_stored(&*file, &mut chunk, offset).map_err(failed)?;
            if !chunk[..read].chunks(SECTOR_BYTES).all(is_zero) {
                return Ok(true);
            }
            if read < chunk.len() {
                break;
            }
            offset += read as u64;
        }
    }
    Ok(false)
}

/// Removes the remains of an interrupted `create`, or of a deleted log.
fn remove_remains(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let names = list_dir(disk, dir)?;
    let is_deleted = is_deleted(&names);
    if is_deleted {
        sync_dir(disk, dir)?; // The process that wrote the marker may have died before its sync.
    }
    remove_leftovers(disk, dir, &names)?;
    for name in names {
        let is_of_log = name.ends_with(".wal") || name == NEXT_NAME || NAMES.contains(&&*name);
        if is_of_log || is_deleted && Name::parse(&name).is_some() {
            remove_file(disk, &dir.join(name))?;
        }
    }
    if is_deleted {
        sync_dir(disk, dir)?;
        remove_file(disk, &dir.join(DELETED_NAME))?;
    }
    sync_dir(disk, dir)
}

fn is_deleted(names: &[String]) -> bool {
    names.iter().any(|name| name == DELETED_NAME)
}
