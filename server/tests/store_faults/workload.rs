//! A fixed log for a store, and the states that are right after each of its batches.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use kontiki::machine::{Entry, Payload};
use kontiki::{Index, Term};
use kontiki_server::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest,
};
use kontiki_server::proto::kontiki::command::Action;
use kontiki_server::store::{Caller, Failure, Options, Store, StoreReader, encode};
use prost::Message;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

pub(crate) const BATCHES: u64 = 24;
const BATCH_ENTRIES: u64 = 8;
const KEYS: u32 = 24;

/// Returns options with which the store flushes only on request, and caches no blocks.
pub(crate) fn options() -> Options {
    Options { flush_interval: Duration::from_secs(3600), cache_bytes: 1, ..Options::default() }
}

/// Returns the index of the last entry after this many batches.
pub(crate) fn index_after(batches: u64) -> Index {
    Index(batches * BATCH_ENTRIES)
}

/// Returns the number of batches that a store has applied.
pub(crate) fn batches_of(store: &Store) -> u64 {
    store.applied().0 / BATCH_ENTRIES
}

/// Returns the entries of a batch, counted from 0.
pub(crate) fn batch(number: u64) -> Vec<Entry> {
    let mut random = Pcg64Mcg::seed_from_u64(number);
    let entry = |index: u64| {
        let key = key(random.random_range(0..KEYS));
        let action = match (index % 50, random.random_range(0..8)) {
            (0, _) => {
                Action::Compact(CompactionRequest { revision: index as i64 / 2, physical: false })
            }
            (_, 0) => Action::DeleteRange(DeleteRangeRequest { key, ..Default::default() }),
            (_, size) => {
                // Long values are stored in another table than short ones.
                let value = format!("{index:04}").repeat(if size == 1 { 300 } else { 4 }).into();
                Action::Put(PutRequest { key, value, ..Default::default() })
            }
        };
        let payload = Payload::Command(encode(&Caller::Anonymous, action));
        Entry { index: Index(index), term: Term(1), payload }
    };
    (index_after(number).0 + 1..=index_after(number + 1).0).map(entry).collect()
}

/// Returns a checksum of the history, and of the keys at the newest and at the oldest revision.
pub(crate) fn digest(reader: &StoreReader) -> Result<u32, Failure> {
    let mut digest = reader.hash(None)?.hash;
    let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let oldest = RangeRequest { revision: reader.compacted().max(1), ..all.clone() };
    let single = (0..KEYS).step_by(5).map(|at| RangeRequest { key: key(at), ..Default::default() });
    for request in [all, oldest].into_iter().chain(single) {
        let response = reader.range(&Caller::Anonymous, &request)?;
        digest = crc_fast::crc32_iscsi(
            &[&u32::to_le_bytes(digest)[..], &response.encode_to_vec()].concat(),
        );
    }
    Ok(digest)
}

/// Applies the log to a store that keeps it in memory. Returns the digest after each number of
/// batches, and writes the snapshots to `dir`, with that number as their name.
pub(crate) fn reference(dir: &Path) -> Vec<u32> {
    let (mut store, reader) = Store::open(&dir.join("reference"), &options()).expect("a store");
    let state = |number: u64| {
        if number > 0 {
            store.apply(&batch(number - 1), &mut Vec::new()).expect("applied");
        }
        let mut snapshot = Vec::new();
        store.snapshot().expect("a snapshot").read_to_end(&mut snapshot).expect("read");
        std::fs::write(dir.join(number.to_string()), snapshot).expect("written");
        digest(&reader).expect("a digest")
    };
    (0..=BATCHES).map(state).collect()
}

fn key(number: u32) -> bytes::Bytes {
    format!("k{number:02}").into()
}
