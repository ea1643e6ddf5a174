//! A service in which each command replaces the value of a random row, in tables or in memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use engines_load::Error;
use kontiki::{App, Builder, Context, Node, Table, Tables};
use serde::{Deserialize, Serialize};

use crate::Counting;

const ROWS: Table<u64, Bytes> = Table::new("rows");
const VALUE_BYTES: u64 = 256;

#[derive(Default, Serialize, Deserialize)]
pub struct Rows {
    tables: Option<Tables>,
    /// Left out of snapshots and comparisons, so that tables are compared with the best case.
    #[serde(skip)]
    map: BTreeMap<u64, Box<[u8]>>,
    filled: u64,
    rows: u64,
    bytes: u64,
}

impl App for Rows {
    /// A value. The empty one adds some of the first rows.
    type Command = Bytes;
    type Response = u64;

    fn apply(&mut self, context: &Context, value: Bytes) -> u64 {
        if value.is_empty() {
            for key in self.filled..self.rows.min(self.filled + 1000) {
                self.put(key, &first_value(key));
                self.filled += 1;
            }
        } else {
            self.put(scramble(context.index.0) % self.rows, &value);
            self.bytes += value.len() as u64;
        }
        self.bytes
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut()
    }
}

impl Counting for Rows {
    fn command(bytes: Bytes) -> Bytes {
        bytes
    }

    fn count(&self) -> u64 {
        self.bytes
    }
}

impl Rows {
    /// Returns once this node has all rows.
    pub async fn start(
        builder: Builder,
        tables: Option<Tables>,
        rows: u64,
    ) -> Result<Node<Self>, Error> {
        let node = builder.start(Self { tables, rows, ..Self::default() }).await?;
        while node.read(|it| it.filled).await != Ok(rows) {
            drop(node.execute(Bytes::new()).await); // The driver limits the time of the start.
        }
        Ok(node)
    }

    fn put(&mut self, key: u64, value: &Bytes) {
        match &mut self.tables {
            Some(tables) => drop(tables.insert(ROWS, key, value)),
            None => drop(self.map.insert(key, value[..].into())),
        }
    }
}

/// Returns the value with which a row is filled. It cannot be compressed.
pub fn first_value(key: u64) -> Bytes {
    let words = (0..VALUE_BYTES / 8).map(|word| scramble(key << 8 | word).to_le_bytes());
    words.collect::<Vec<_>>().into_flattened().into()
}

pub fn scramble(number: u64) -> u64 {
    let product = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product ^ product >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
