//! Typed, ordered key-value tables: the part of an app's state that stays on disk.
//!
//! ```text
//!   Tables ──▶ Rows: recent writes, in memory ──▶ Database: saves all replicas at once ──▶ Store
//! ```
//! | module | job |
//! |---|---|
//! | `key` | encodes keys, so that their bytes have their order |
//! | `rows` | the rows of one replica, and the undoing of a command |
//! | `prefetch` | reads the rows of a batch in parallel |
//! | `scan` | merges recent and stored rows |
//! | `vacant` | the ranges without rows, over which scans jump |
//! | `stream` | the rows in a snapshot |
//! | `snapshots` | receives a snapshot into the database |
//! | `database` | saves, loads and deletes the states of a process |
//!
//! Serde sees only the totals of the tables. They include a sum over all rows, so replicas compare
//! their rows by comparing their states.

pub(crate) mod database;
pub(crate) mod key;
mod prefetch;
pub(crate) mod rows;
mod scan;
mod snapshots;
pub(crate) mod stream;
mod vacant;

use kontiki_values::codec::Codec;
use kontiki_values::codec::CodecError;
use kontiki_values::round_trip::append_checked;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::outcome::Rejected;
pub use key::{AsKey, Key, KeyRange};
use kontiki_values::codec::{Encoding, OWN_VALUE_ADVICE};
pub use prefetch::Prefetch;
use rows::{Blob, HASH_BYTES, Rows};

/// The largest encoded key.
pub const KEY_BYTES_MAX: usize = 4 << 10;
/// The largest encoded value.
pub const VALUE_BYTES_MAX: usize = 8 << 20;
/// The most that one command may write. Each write counts with its key, its new value, its old
/// value, and 512 bytes.
pub const COMMAND_BYTES_MAX: usize = 64 << 20;
/// The initial capacity of the buffer for a row. The tables keep only a copy.
const USUAL_ROW_BYTES: usize = 512;
/// The number of keys that the removal of a range reads at a time.
const REMOVAL_ROWS: u64 = 256;

/// The name of a table, with the types of its keys and values. A table exists while it has rows.
#[doc(alias("column family", "bucket", "keyspace"))]
pub struct Table<K, V> {
    name: &'static str,
    types: PhantomData<fn() -> (K, V)>,
}

/// Ordered tables on disk. Keep this in the state, and return it from
/// [`App::disk_tables`](crate::App::disk_tables).
///
/// ```
/// # use kontiki_driver::tables::{Table, Tables};
/// const SIZES: Table<String, u64> = Table::new("sizes");
///
/// let mut tables = Tables::default();
/// tables.insert(SIZES, "a.txt", &12);
/// tables.insert(SIZES, "b.txt", &34);
/// assert_eq!(tables.get(SIZES, "a.txt"), Some(12));
/// assert_eq!(tables.range(SIZES, "b"..).next(), Some(("b.txt".to_owned(), 34)));
/// ```
/// Tables that belong to no node, as here, keep their rows in memory. A clone of a node's tables
/// serves only as part of a [cheap copy](crate::App::cheap_copy), and has no rows.
///
/// No method returns an error, so `apply` cannot take a failed disk for a failed command. If a row
/// cannot be read or decoded, the call unwinds, and the replica stops.
#[doc(alias("storage engine", "key-value store", "on-disk state machine"))]
pub struct Tables {
    totals: Totals,
    owner: RowsOwner,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Totals {
    /// The [sum](rows::Size::compared) over all rows.
    contents: u64,
    by_name: BTreeMap<String, Total>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Total {
    rows: u64,
    key_type: u64,
}

/// The owner of the rows that belong to the totals.
enum RowsOwner {
    /// No replica knows these rows.
    Own(Arc<Rows>),
    Replica(Arc<Rows>),
    /// The totals were cloned or decoded.
    Nowhere,
}

impl<K: Key, V> Table<K, V> {
    /// Names a table. The name is stored with each row, so keep it short.
    ///
    /// # Panics
    /// The name has more than 64 bytes.
    pub const fn new(name: &'static str) -> Self {
        assert!(name.len() <= 64, "the name of a table has at most 64 bytes");
        Self { name, types: PhantomData }
    }

    /// Returns the bytes before each key.
    fn prefix(self) -> Vec<u8> {
        let mut prefix = Vec::with_capacity(64);
        prefix.push(self.name.len() as u8);
        prefix.extend_from_slice(self.name.as_bytes());
        prefix
    }
}

impl Tables {
    /// Returns the value of a key.
    pub fn get<K: Key, V: DeserializeOwned>(
        &self,
        table: Table<K, V>,
        key: impl AsKey<K>,
    ) -> Option<V> {
        let row = self.rows().get(&key.after(self.prefix(table)))?;
        Some(self.decode(table, &row))
    }

    /// Sets the value of a key, and returns the previous one.
    ///
    /// # Panics
    /// The value would lose data in a round trip through its encoding, or the [key](KEY_BYTES_MAX),
    /// the [value](VALUE_BYTES_MAX) or the [command](COMMAND_BYTES_MAX) is too large. As with any
    /// panic, the command is rejected and has no effect. The caller's [`Rejected`] names the limit.
    #[doc(alias("put", "upsert"))]
    pub fn insert<K: Key, V: Serialize + DeserializeOwned>(
        &mut self,
        table: Table<K, V>,
        key: impl AsKey<K>,
        value: &V,
    ) -> Option<V> {
        let name = table.name;
        let key = key.after(self.prefix(table));
        let mut row = self
            .encode(value)
            .unwrap_or_else(|error| panic!("cannot store a value in the table `{name}`: {error}"));
        for (part, bytes, max, limit) in [
            ("key", key.len() - 1 - name.len(), KEY_BYTES_MAX, Rejected::KeyTooLarge),
            ("value", row.len() - HASH_BYTES, VALUE_BYTES_MAX, Rejected::ValueTooLarge),
        ] {
            if bytes > max {
                self.rows().on_exceeded(limit);
                panic!("a {part} for the table `{name}` has {bytes} bytes; use at most {max}");
            }
        }
        let hash = rows::data_sum(&key, &row);
        row[..HASH_BYTES].copy_from_slice(&hash.to_le_bytes());
        self.write(table, &key, Some(&row))
    }

    /// Removes a key, and returns its value.
    ///
    /// # Panics
    /// The [command](COMMAND_BYTES_MAX) is too large.
    #[doc(alias = "delete")]
    pub fn remove<K: Key, V: DeserializeOwned>(
        &mut self,
        table: Table<K, V>,
        key: impl AsKey<K>,
    ) -> Option<V> {
        self.write(table, &key.after(self.prefix(table)), None)
    }

    /// Removes the first rows in a range of keys, at most `count_max`, and returns their number. To
    /// empty a large range, repeat that in later commands until the result is below `count_max`.
    ///
    /// # Panics
    /// The [command](COMMAND_BYTES_MAX) is too large. Each removed row counts as a write.
    #[doc(alias("delete_range", "clear", "truncate"))]
    pub fn remove_range<K: Key, V>(
        &mut self,
        table: Table<K, V>,
        range: impl KeyRange<K>,
        count_max: u64,
    ) -> u64 {
        let mut keys = range.within(&self.prefix(table));
        let mut count = 0;
        while count < count_max {
            // Rows must not be written during a scan.
            let rows = self.rows();
            let found =
                rows.scan(keys.clone()).take((count_max - count).min(REMOVAL_ROWS) as usize);
            let batch: Vec<_> = found.map(|next| rows.or_unwind(next).0).collect();
            let Some(last) = batch.last() else { break };
            keys.start = vacant::after(last);
            for key in &batch {
                self.write_row(table, key, None);
            }
            count += batch.len() as u64;
        }
        count
    }

    /// Returns the rows in a range of keys, in ascending order. They are read as the iterator
    /// advances, from either end. A range that ends before its start is empty.
    #[doc(alias("scan", "cursor"))]
    pub fn range<K: Key, V: DeserializeOwned, R: KeyRange<K>>(
        &self,
        table: Table<K, V>,
        range: R,
    ) -> impl DoubleEndedIterator<Item = (K, V)> + use<'_, K, V, R> {
        let rows = self.rows();
        let prefix = self.prefix(table);
        rows.scan(range.within(&prefix)).map(move |next| {
            let (key, row) = rows.or_unwind(next);
            let key =
                K::decode(&mut &key[prefix.len()..]).expect("the type of the keys was checked");
            (key, self.decode(table, &row))
        })
    }

    /// Returns the number of rows in a table, without reading them.
    pub fn count<K, V>(&self, table: Table<K, V>) -> u64 {
        self.totals.by_name.get(table.name).map_or(0, |total| total.rows)
    }

    /// Hands the rows of an initial state to its replica.
    pub(crate) fn adopt(&mut self) -> Option<Arc<Rows>> {
        let rows = match &self.owner {
            RowsOwner::Own(rows) => Arc::clone(rows),
            RowsOwner::Replica(_) | RowsOwner::Nowhere => Arc::default(),
        };
        self.attach(&rows).then_some(rows)
    }

    /// Connects the totals with the rows of a replica. Returns whether they belong together.
    pub(crate) fn attach(&mut self, rows: &Arc<Rows>) -> bool {
        if matches!(&self.owner, RowsOwner::Replica(own) if Arc::ptr_eq(own, rows)) {
            return true;
        }
        self.owner = RowsOwner::Replica(Arc::clone(rows));
        self.sum() == rows.size().compared
    }

    /// Leaves only the totals, also if serde has filled in a default.
    pub(crate) fn detach(&mut self) {
        self.owner = RowsOwner::Nowhere;
    }

    pub(crate) fn sum(&self) -> u64 {
        self.totals.contents
    }

    /// Begins the sum anew, with a number that follows from the sizes of the tables alone.
    pub(crate) fn restart_sum(&mut self) {
        let hash = |sum: u64, (name, total): (&String, &Total)| {
            sum.wrapping_add(xxh3_64_with_seed(name.as_bytes(), total.rows))
        };
        self.totals.contents = self.totals.by_name.iter().fold(0, hash);
        self.rows().set_compared(self.totals.contents);
    }

    /// Returns the row with this value, after room for its hash.
    fn encode<V: Serialize + DeserializeOwned>(&self, value: &V) -> Result<Vec<u8>, CodecError> {
        let mut row = Vec::with_capacity(USUAL_ROW_BYTES);
        row.resize(HASH_BYTES, 0);
        match append_checked(value, &mut row) {
            Ok(()) => Ok(row),
            Err(_) if self.rows().is_lenient.load(Relaxed) => {
                Encoding::MessagePack.decode::<V>(&row[HASH_BYTES..]).map(|_| row)
            }
            Err(error) => Err(error),
        }
    }

    fn rows(&self) -> &Arc<Rows> {
        match &self.owner {
            RowsOwner::Own(rows) | RowsOwner::Replica(rows) => rows,
            RowsOwner::Nowhere => panic!("a copy of a node's tables has no rows; use the original"),
        }
    }

    /// Returns the bytes before each key of a table, whose stored keys must have this type.
    fn prefix<K: Key, V>(&self, table @ Table { name, .. }: Table<K, V>) -> Vec<u8> {
        if self.totals.by_name.get(name).is_some_and(|total| total.key_type != K::TYPE) {
            self.rows().unwind(format!(
                "the keys of the table `{name}` have another type than {}; start the release that \
                 wrote them, and give a table with other keys another name",
                std::any::type_name::<K>()
            ));
        }
        table.prefix()
    }

    fn write<K: Key, V: DeserializeOwned>(
        &mut self,
        table: Table<K, V>,
        key: &[u8],
        row: Option<&[u8]>,
    ) -> Option<V> {
        let old = self.write_row(table, key, row)?;
        Some(self.decode(table, &old))
    }

    /// Writes or removes a row, and returns the previous one.
    fn write_row<K: Key, V>(
        &mut self,
        table: Table<K, V>,
        key: &[u8],
        row: Option<&[u8]>,
    ) -> Option<Blob> {
        let old = self.rows().write(key, row);
        self.totals.contents = self.rows().size().compared;
        if row.is_some() != old.is_some() {
            let rows = self.count(table) + u64::from(row.is_some()) - u64::from(old.is_some());
            match rows {
                0 => self.totals.by_name.remove(table.name),
                _ => self
                    .totals
                    .by_name
                    .insert(table.name.to_owned(), Total { rows, key_type: K::TYPE }),
            };
        }
        old
    }

    fn decode<K, V: DeserializeOwned>(&self, Table { name, .. }: Table<K, V>, row: &[u8]) -> V {
        Encoding::MessagePack.decode(&row[HASH_BYTES..]).unwrap_or_else(|error| {
            self.rows().unwind(format!(
                "cannot read a row of the table `{name}` ({error}); {OWN_VALUE_ADVICE}; otherwise start the \
                 release that wrote it, or give new fields a default"
            ))
        })
    }
}

impl Default for Tables {
    fn default() -> Self {
        Self { totals: Totals::default(), owner: RowsOwner::Own(Arc::default()) }
    }
}

impl Clone for Tables {
    fn clone(&self) -> Self {
        let owner = match &self.owner {
            RowsOwner::Own(rows) => RowsOwner::Own(Arc::new(rows.copy())),
            RowsOwner::Replica(_) | RowsOwner::Nowhere => RowsOwner::Nowhere,
        };
        Self { totals: self.totals.clone(), owner }
    }
}

/// Fails unless a node stores the rows, because they would be lost.
impl Serialize for Tables {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.owner {
            RowsOwner::Replica(_) | RowsOwner::Nowhere => self.totals.serialize(serializer),
            RowsOwner::Own(_) => Err(serde::ser::Error::custom(
                "no node stores these tables; keep one `Tables` in the state, and return it from `App::disk_tables`",
            )),
        }
    }
}

impl<'de> Deserialize<'de> for Tables {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { totals: Totals::deserialize(deserializer)?, owner: RowsOwner::Nowhere })
    }
}

impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.totals.by_name.iter().map(|(name, it)| (name, it.rows))).finish()
    }
}

impl<K, V> Clone for Table<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Table<K, V> {}

impl<K, V> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.name).finish()
    }
}
