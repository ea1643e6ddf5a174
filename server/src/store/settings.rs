//! The settings of the tables' files. They affect only speed and size.

use std::sync::Arc;

use fjall::KeyspaceCreateOptions;
use lsm_tree::compaction::Leveled;
use lsm_tree::config::{
    BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
    PartitioningPolicy, RestartIntervalPolicy,
};
use lsm_tree::{CompressionType, Config};

/// The size of the files that merges write. Small files keep merges and deletions short.
pub(super) const FILE_BYTES: u64 = 8 << 20;

/// The way in which single rows of a table are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookups {
    /// The row may not exist.
    Searched,
    /// The row is known to exist, so a Bloom filter would not help.
    Known,
}

/// Adds the settings of a table to `config`.
pub(super) fn for_tree(config: Config, lookups: Lookups) -> Config {
    let compression = [CompressionType::None, CompressionType::None, CompressionType::Lz4];
    config
        .data_block_compression_policy(CompressionPolicy::new(compression))
        .data_block_restart_interval_policy(RestartIntervalPolicy::new([10, 16]))
        .filter_block_partitioning_policy(partitions())
        .index_block_partitioning_policy(partitions())
        .filter_policy(filters(lookups))
        .expect_point_read_hits(lookups == Lookups::Known)
}

/// Returns the same settings for the catalog, from which older releases read them.
pub(super) fn for_catalog(lookups: Lookups) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .compaction_strategy(Arc::new(Leveled::default().with_table_target_size(FILE_BYTES)))
        .filter_block_partitioning_policy(partitions())
        .index_block_partitioning_policy(partitions())
        .filter_policy(filters(lookups))
        .expect_point_read_hits(lookups == Lookups::Known)
}

/// Without partitions, the filter and the index of a large table are blocks of a megabyte. They do
/// not fit into the cache, so each search would read them from the file.
fn partitions() -> PartitioningPolicy {
    PartitioningPolicy::all(true)
}

fn filters(lookups: Lookups) -> FilterPolicy {
    match lookups {
        Lookups::Known => FilterPolicy::disabled(),
        Lookups::Searched => FilterPolicy::new([
            FilterPolicyEntry::Bloom(BloomConstructionPolicy::FalsePositiveRate(0.0001)),
            FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0)),
        ]),
    }
}
