//! The commands `kontiki put`, `get` and `del`, with the flags and output of etcdctl.

use std::io::Read;
use std::process::ExitCode;

use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use crate::proto::mvccpb::KeyValue;
use clap::{Args, ValueEnum};
use kontiki_client::prefix_end;

use super::{Connect, Failure, block_on, show_data};

#[derive(Args)]
pub(super) struct PutArgs {
    /// Key to write
    key: String,
    /// Value to write [default: read from standard input]
    #[arg(allow_hyphen_values = true)]
    value: Option<String>,
    /// Print the previous key-value pair
    #[arg(long)]
    prev_kv: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    range: Range,
    /// Read at this revision; 0 reads the latest
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    rev: i64,
    /// Read consistency: l (linearizable) sees all acknowledged writes, s (serializable) may be
    /// stale
    #[arg(long, value_enum, default_value = "l")]
    consistency: Consistency,
    /// Maximum number of keys to return; 0 returns all
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    limit: i64,
    /// Print only the keys
    #[arg(long)]
    keys_only: bool,
    /// Print only the values
    #[arg(long, conflicts_with = "keys_only")]
    print_value_only: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct DelArgs {
    #[command(flatten)]
    range: Range,
    /// Print the deleted key-value pairs
    #[arg(long)]
    prev_kv: bool,
    #[command(flatten)]
    connect: Connect,
}

/// A single key, or a range of keys.
#[derive(Args)]
pub(super) struct Range {
    /// Key, or first key of the range
    key: String,
    /// End of the range, exclusive
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    range_end: Option<String>,
    /// Select all keys that start with KEY
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,
    /// Select all keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Consistency {
    #[value(name = "l", alias = "linearizable")]
    Linearizable,
    #[value(name = "s", alias = "serializable")]
    Serializable,
}

impl Range {
    /// Returns `key` and `range_end` as the etcd API encodes them.
    pub(super) fn bounds(self) -> (Vec<u8>, Vec<u8>) {
        let key = self.key.into_bytes();
        let end = match self.range_end {
            _ if self.prefix => prefix_end(&key),
            _ if self.from_key => vec![0],
            Some(end) => end.into_bytes(),
            None => Vec::new(),
        };
        // The API rejects an empty key. `\0` is the lowest key, so it starts the range of all keys.
        let is_all_keys = key.is_empty() && end == [0];
        (if is_all_keys { vec![0] } else { key }, end)
    }
}

pub(super) fn put(args: PutArgs) -> Result<ExitCode, Failure> {
    let value = match args.value {
        Some(value) => value.into_bytes(),
        None => {
            let mut value = Vec::new();
            let read = std::io::stdin().read_to_end(&mut value);
            read.map_err(|error| {
                Failure::new(format!("cannot read the value from standard input: {error}"))
            })?;
            value
        }
    };
    let request = PutRequest {
        key: args.key.into(),
        value: value.into(),
        prev_kv: args.prev_kv,
        ..PutRequest::default()
    };
    let response = block_on(args.connect.client()?.put(request))??;
    let mut output = b"OK\n".to_vec();
    push_lines(&mut output, response.prev_kv.iter().flat_map(key_and_value));
    show_data(&output)
}

pub(super) fn get(args: GetArgs) -> Result<ExitCode, Failure> {
    let (key, range_end) = args.range.bounds();
    let request = RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        revision: args.rev,
        serializable: args.consistency == Consistency::Serializable,
        limit: args.limit,
        keys_only: args.keys_only,
        ..RangeRequest::default()
    };
    let response = block_on(args.connect.client()?.range(request))??;
    let mut output = Vec::new();
    let lines = |kv| key_and_value(kv).skip(usize::from(args.print_value_only));
    push_lines(&mut output, response.kvs.iter().flat_map(lines));
    show_data(&output)
}

pub(super) fn del(args: DelArgs) -> Result<ExitCode, Failure> {
    let (key, range_end) = args.range.bounds();
    let request =
        DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: args.prev_kv };
    let response = block_on(args.connect.client()?.delete(request))??;
    let mut output = format!("{}\n", response.deleted).into_bytes();
    push_lines(&mut output, response.prev_kvs.iter().flat_map(key_and_value));
    show_data(&output)
}

fn key_and_value(kv: &KeyValue) -> impl Iterator<Item = &[u8]> {
    [kv.key.as_ref(), kv.value.as_ref()].into_iter()
}

fn push_lines<'a>(output: &mut Vec<u8>, lines: impl Iterator<Item = &'a [u8]>) {
    for line in lines {
        output.extend_from_slice(line);
        output.push(b'\n');
    }
}
