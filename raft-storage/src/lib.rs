//! The write-ahead log (WAL) and the snapshot files of a Kontiki node.
//!
//! [`Wal`] implements [`LogStore`](kontiki_core::LogStore) of `kontiki-core` with blocking file
//! I/O. The crate does not use tokio, the network or the wall clock, and does not depend on the
//! engine.
//!
//! ```
//! use kontiki_core::{Entries, Entry, Index, LogReader, LogStore, Membership, NodeId, Payload};
//! use kontiki_core::{Term, Ticket, Write};
//! use kontiki_storage::{Identity, Options, Wal};
//!
//! let dir = tempfile::tempdir()?;
//! let node_id = NodeId::new(1).ok_or("a node id is not zero")?;
//! let identity = Identity { cluster_id: 7, node_id, incarnation: 0x5eed };
//! let members = Membership::new([node_id]).ok_or("a cluster has voters")?;
//!
//! let (mut wal, _) = Wal::create(dir.path(), identity, &members, &Options::default())?;
//! let payload = Payload::Command("a command".into());
//! let entries = Entries::from(Entry { index: Index(1), term: Term(1), payload });
//! let ticket = Ticket(1);
//! let (truncate, hard_state, snapshot, knowledge) = Default::default();
//! wal.persist(&[Write { ticket, truncate, entries, hard_state, snapshot, knowledge }])?;
//! // Entry 1 is durable from here on.
//! wal.close()?;
//!
//! let (wal, recovered) = Wal::open(dir.path(), identity.owner(), &Options::default())?;
//! assert_eq!(recovered.log.last_index(), Index(1));
//! let mut found = Vec::new();
//! wal.reader().read(Index(1), Index(1), 4096, &mut found)?;
//! assert_eq!(found[0].payload, Payload::Command("a command".into()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Guarantees
//!
//! The crate relies on these properties of the disk: data survives a power cut once `fdatasync` has
//! returned, a 512-byte sector is written completely or not at all, and bit rot never produces a
//! valid CRC-32C.
//!
//! - A write acknowledged by [`persist`](kontiki_core::LogStore::persist) survives any crash. Each
//!   call costs one write and one `fdatasync`, no matter how many writes it is given (group
//!   commit).
//! - A call that was not acknowledged is recovered completely or not at all. Truncated entries
//!   never reappear: replay processes all records in the order in which they were written.
//! - `{term, vote, commit}` is one record, so a vote is never recovered without its term.
//! - A change to any durable byte is detected and never mistaken for a torn write. The module
//!   comment of `repair/single/replay.rs` explains how recovery tells the two apart, and names the
//!   one exception. `repair/tail.rs` erases a torn write.
//! - After the first failed write or sync, every later call fails with the same error.
//! - A full disk loses no acknowledged write. Space is allocated ahead, so the error usually occurs
//!   before a batch is written. A copy-on-write file system, such as btrfs, ZFS or APFS, also needs new
//!   space to overwrite, so a full disk can tear a batch there. [`Wal::open`] removes that batch like any
//!   other incomplete last write, and needs free space to do so.
//!
//! # Layers
//!
//! Each layer is a private module, and uses only the layers below it.
//!
//! | layer | responsibility |
//! |---|---|
//! | `applied` | [`AppliedState`]: feeds a state in memory from the log and the snapshots, for an event loop of your own |
//! | `retained` | reads a log or a backup without changing it, for the tools that debug a service |
//! | `backup` | writes and restores backups, and starts a new cluster from the log of one member |
//! | `wal` | [`Wal`] and its reader: creates, opens, writes and inspects a log of either format |
//! | `repair` | replays a log when it is opened, repairs damage, and scrubs |
//! | `logs` | encodes batches and indexes entries: `single` for one group, `shared` for many |
//! | `snapshots` | writes, reads and removes snapshot files |
//! | `files` | the open directory: its lock, meta files, segments and preallocated space |
//! | `format` | checksums, sectors, frames and the state of a log, without I/O |
//! | `error`, `options` | the errors of the public calls; the identity and the settings |
//! | `disk` | the [`Disk`] trait, and the file system of the operating system |
//!
//! A write passes through the layers in this order:
//!
//! 1. `wal` receives the call of [`persist`](kontiki_core::LogStore::persist). It refuses the call if
//!    an earlier write has failed, and otherwise passes it to the writer of the log's format.
//! 2. `logs` checks that the writes fit the log, and encodes them as one batch. If the batch does not
//!    fit the newest segment, it starts another segment in space that `files` has preallocated.
//! 3. `format` divides the batch into sectors, and gives each a checksum for its position.
//! 4. `files` appends the sectors to the segment, with one write and one sync of the `disk`.
//! 5. `logs` adds the entries to its index. Readers see them from then on, and `persist` returns.
//!
//! # Syncs
//!
//! A batch takes one sync. A call that starts or removes a segment waits for more:
//!
//! | further syncs | log of one group | log with [groups](#groups) |
//! |---|---|---|
//! | to start a segment | 6 | 9 |
//! | to remove segments | 4 | 1 for each |
//!
//! These numbers hold with [`Preparation::Inline`], for segments of up to 1 MiB. They include one sync for
//! each MiB that is preallocated, and those of the directory after a removal. By default, a background thread
//! does both, and a call preallocates only if that thread is behind. After a large compaction, a log with
//! groups also writes batches of copies.
//!
//! # Files
//!
//! ```text
//!   LOCK                                    flock: one owner at a time
//!   meta.0  meta.1  meta.2                  three copies of the identity, the sync mark and the
//!                                           state of a repair
//!   0000000000000001-0000000000000001.wal   segment 1, first index 1 (both hexadecimal)
//!   0000000000000002-00000000000003e9.wal   segment 2, first index 1001
//!   next.tmp                                preallocated, zero-filled space for the next segment
//!   00000000000003e8-0000000000000002.snap  a snapshot up to index 1000, term 2
//!   *.past                                  earlier snapshots, from which a replay begins
//!   *.snap.tmp  *.part                      snapshots being built and being received
//!   *.damaged                               quarantined files; needed until the repair is complete
//!   *.undo                                  describes the logs before an incomplete repair
//! ```
//!
//! All numbers are little-endian. Every file except `LOCK` starts with a 16-byte preamble that is
//! the same in all future formats, so an older version can report that a file is too new:
//!
//! ```text
//!   0                8        12       16
//!   | magic          | format | check  |         check: CRC-32C of the bytes 0..12; format: 1
//! ```
//!
//! The header of a segment states the file's length. A segment is zero-filled and synced before it
//! gets its final name. Sector 0 holds the header. The batches follow, each starting on a new
//! sector:
//!
//! ```text
//!   sector 0   1        2        3        4        5
//!   +--------+--------+--------+--------+--------+--------+--------+
//!   | header | batch 1         | batch 2| batch 3         | zeros..|
//!   +--------+--------+--------+--------+--------+--------+--------+
//!            /          \
//!   +-------+------+-------+--------------------------+
//!   | check | tag  | stamp | 504 bytes of records     |   each sector: see format/sector.rs
//!   +-------+------+-------+--------------------------+
//!   0       4      6       8                        512
//!
//!   the records of a batch, across all of its sectors: see format/frame.rs
//!   +-----------+--------+--------+- -+------------+-------+--------+
//!   | truncate? | entry  | entry  |   | hard state?| mark? | commit |  all but commit may repeat
//!   +-----------+--------+--------+- -+------------+-------+--------+
//!                   \
//!   +--------+---------+---------+------+------+-------+-------+------+---------
//!   | header | payload | payload | kind | form | group | index | term | payload
//!   | check  | length  | check   |      |      |       |       |      |
//!   +--------+---------+---------+------+------+-------+-------+------+---------
//!   0        4         8         12     13     14      16      24     32
//! ```
//!
//! One record can hold many consecutive commands, as a run: see [`kontiki_core::run`].
//!
//! The segment header is described in `files/segment.rs`, the meta file in `files/meta.rs`, and
//! snapshots in `snapshots.rs`.
//!
//! # Groups
//!
//! A host writes all of its groups to one log with [`Wal::persist_groups`], still with one write and
//! one sync for each batch. [`Wal::saved_groups`] returns them after a restart, and [`GroupFiles`]
//! provides their readers and snapshots. The first write of a group other than the root group
//! converts the directory to format 3:
//!
//! ```text
//!   LOCK  meta.0  meta.1  meta.2  next.tmp  as above, and so are the snapshots of the root
//!   catalog.0  catalog.1                    two copies of the state of every group: its vote, the
//!                                           terms of its log, its memberships, its tombstone
//!   0000000000000002.seg                    segment 2: entries of all groups, and changes of state
//!   groups/0000000000000007-0000000000000001/   the snapshots of member 1 of group 7
//! ```
//!
//! - After every write, the segments take at most twice the [live bytes](GroupFiles::live_bytes)
//!   plus two segments. A segment has [`Options::segment_bytes`], or the size of the catalog or of
//!   one batch if that is larger. `next.tmp` takes up to one more.
//! - An idle log writes nothing. A replica without a snapshot has no file of its own.
//! - Memory holds the encoded state of each replica, and 12 bytes for each of its entries.
//! - Damage loses entries only in the groups whose records it hits, and never loses a vote or a
//!   tombstone. Opening fails if both catalogs are lost. It also fails if the log was not closed
//!   cleanly and its end is damaged. That means damage in the last batch, or damage of more than a
//!   page in the block (64 KiB or 1 MiB) that was being filled.
//!
//! The module comment of `logs/shared.rs` explains the design, and the files in `logs/shared/` the
//! layouts.
//!
//! # Snapshots
//!
//! A snapshot is published first and then marked in the log
//! ([`SnapshotMark`](kontiki_core::SnapshotMark)). Once the mark is durable, older snapshots are
//! removed, and so are segments that contain no entry after the mark's base, oldest first. After a
//! crash the log therefore always names a snapshot that exists.
//!
//! # Damage
//!
//! A log that is damaged before its end is repaired when it is opened, and gets the lost entries
//! from its peers (protocol-aware recovery); see [`Wal::open`]. The module comment of `repair.rs`
//! explains why a repair forgets no vote and loses no acknowledged entry. [`Wal::scrubber`] finds
//! damage early, while other members still have the data. When a majority of a cluster is
//! permanently lost, [`force_new_cluster`] starts a new cluster from one member's log. When all
//! members are lost, [`Wal::restore`] starts a new cluster from a [`Backup`].

mod applied;
mod backup;
mod disk;
mod error;
mod files;
mod format;
#[doc(hidden)]
pub mod internal;
mod logs;
mod options;
mod repair;
mod retained;
mod snapshots;
mod wal;

pub use applied::{AppliedState, ApplyError, MemoryState};
pub use backup::recover::{Forced, force_new_cluster, recover_once};
pub use backup::restore::Restore;
pub use backup::successor::{TERM_JUMP_MIN, is_successor};
pub use backup::{Backup, BackupError, BackupWriter};
pub use disk::{Access, Disk, DiskError, DiskFile, DiskLock, RealDisk};
pub use error::{CreateError, Damage, OpenError, RecoverError, SnapshotError, WalError};
pub use files::meter::{WriteCounts, WriteMeter};
pub use logs::shared::files::{GroupFiles, GroupReader};
pub use options::{Identity, OnDamage, Options, OptionsError, Owner, Preparation, StateKept};
pub use repair::scrub::{Scrubbed, Scrubber};
pub use snapshots::{SnapshotFile, Snapshots};
pub use wal::Wal;
pub use wal::groups::SavedGroups;
pub use wal::inspect::report::{
    EntryReport, HardStateReport, LogReport, MetaCopyReport, Report, SegmentReport, Verdict,
};
pub use wal::inspect::{inspect, inspect_on, verify, verify_on};
pub use wal::reader::WalReader;
pub use wal::recovered::Recovered;
