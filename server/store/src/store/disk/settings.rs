//! The settings of the tables' files. They affect only speed and size.

use lsm_tree::CompressionType;
use lsm_tree::config::BloomConstructionPolicy;
use lsm_tree::table::Writer;

/// The size of the files that merges write. Small files keep merges and deletions short.
const FILE_BYTES: u64 = 8 << 20;
const FILE_BYTES_MIN: u64 = 4 << 10;
const FILTER: BloomConstructionPolicy = BloomConstructionPolicy::BitsPerKey(10.0);

/// The way in which single rows of a table are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Lookups {
    /// The row may not exist.
    Searched,
    /// The row is known to exist, so a Bloom filter would not help.
    Known,
}

/// Returns the size of files for flushes of this size. The sizes of levels and slices follow it.
pub(in crate::store) fn file_bytes(flush_bytes: usize) -> u64 {
    (flush_bytes as u64).clamp(FILE_BYTES_MIN, FILE_BYTES)
}

/// Adds the settings of a table to the writer of one file.
pub(super) fn for_file(writer: Writer, lookups: Lookups, compression: CompressionType) -> Writer {
    // Without partitions, the filter and the index of a large file are blocks of a megabyte. They do
    // not fit into the cache, so each search would read them from the file.
    let writer = writer.use_data_block_compression(compression).use_partitioned_index();
    match lookups {
        Lookups::Searched => writer.use_bloom_policy(FILTER).use_partitioned_filter(),
        Lookups::Known => writer.use_bloom_policy(BloomConstructionPolicy::BitsPerKey(0.0)),
    }
}
