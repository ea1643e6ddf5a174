//! A service in which each command reads a random row of a table, changes it, and writes it back.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use engines_load::{Error, Program};
#[cfg(feature = "today")]
use kontiki::tables::Prefetch;
use kontiki::{App, Builder, Context, Node, Table, Tables};
use serde::{Deserialize, Serialize};

use crate::rows::{first_value, scramble};
use crate::{Counting, Executing, slow_reads};

const ROWS: Table<u64, Bytes> = Table::new("rows");
const FILL_ROWS_MAX: usize = 1000;

/// The number of rows from which the callers choose.
static ROW_COUNT: AtomicU64 = AtomicU64::new(0);

#[derive(Default, Serialize, Deserialize)]
pub struct Updates<const HAS_HINT: bool> {
    tables: Tables,
    filled: u64,
    bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Command {
    /// Adds some rows, up to this number.
    Fill(u64),
    /// Flips the bits of a row that are set in the mask.
    Flip { key: u64, mask: Bytes },
}

impl<const HAS_HINT: bool> App for Updates<HAS_HINT> {
    #[cfg(feature = "today")]
    const PREFETCH: Option<fn(&Command, &mut Prefetch)> = if HAS_HINT { Some(hint) } else { None };

    type Command = Command;
    type Response = u64;

    fn apply(&mut self, _: &Context, command: Command) -> u64 {
        match command {
            Command::Fill(rows) => {
                for key in (self.filled..rows).take(FILL_ROWS_MAX) {
                    self.tables.insert(ROWS, key, &first_value(key));
                    self.filled += 1;
                }
            }
            Command::Flip { key, mask } => {
                let mut row = Vec::from(self.tables.get(ROWS, key).expect("every row exists"));
                row.iter_mut().zip(&mask).for_each(|(byte, bits)| *byte ^= bits);
                self.tables.insert(ROWS, key, &row.into());
                self.bytes += mask.len() as u64;
            }
        }
        self.bytes
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

impl<const HAS_HINT: bool> Counting for Updates<HAS_HINT> {
    fn command(mask: Bytes) -> Command {
        static CALLS: AtomicU64 = AtomicU64::new(0);
        let random = scramble(CALLS.fetch_add(1, Relaxed)) >> 20;
        Command::Flip { key: random % ROW_COUNT.load(Relaxed), mask }
    }

    fn count(&self) -> u64 {
        self.bytes
    }
}

impl<const HAS_HINT: bool> Updates<HAS_HINT> {
    /// Writes the rows at full speed, and then answers the driver.
    pub fn serve(program: &Program, builder: Builder, rows: u64) -> Result<(), Error> {
        let node = program.runtime.block_on(Self::start(builder, rows))?;
        if program.variant.starts_with("slow-") {
            slow_reads::begin()?;
        }
        program.serve(&[Executing::<1, _>(node)])
    }

    /// Returns once this node has all rows on its disk.
    async fn start(builder: Builder, rows: u64) -> Result<Node<Self>, Error> {
        ROW_COUNT.store(rows, Relaxed);
        let node = builder.start(Self::default()).await?;
        while node.read(|state| state.filled).await != Ok(rows) {
            drop(node.execute(Command::Fill(rows)).await); // The driver limits the time of the start.
        }
        node.snapshot().await?;
        Ok(node)
    }
}

#[cfg(feature = "today")]
fn hint(command: &Command, rows: &mut Prefetch) {
    if let Command::Flip { key, .. } = command {
        rows.add(ROWS, *key);
    }
}
