//! The cost of writes to tables, on one node. Each command writes a thousand rows, so nearly all of the
//! time is the database's. Needs Linux, and 10 GB in the temporary directory.
//!
//! ```text
//!   cargo bench --bench table_writes [-- ROWS [WRITES]]      10,000,000 and 4,000,000 by default
//! ```
//! The random writes are measured after as many others. The default is one round of the merges. The file
//! also builds as an example of earlier releases.

use std::fs;
use std::hint::black_box;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kontiki::{App, Context, Node, Table, Tables};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const ROWS: Table<u64, Bytes> = Table::new("rows");
const VALUE_BYTES: usize = 256;
const ROWS_PER_COMMAND: u64 = 1000;
const SMALL_TABLES: [u64; 2] = [10_000, 200_000];

#[derive(Default, Serialize, Deserialize)]
struct Store(Tables);

#[derive(Serialize, Deserialize)]
enum Command {
    Append(Range<u64>),
    /// Replaces some of the first `rows` rows, which follow from the numbers.
    Scatter {
        numbers: Range<u64>,
        rows: u64,
    },
}

impl App for Store {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, context: &Context, command: Command) {
        let value = Bytes::from(context.index.0.to_le_bytes().repeat(VALUE_BYTES / 8));
        let insert = |key| drop(self.0.insert(ROWS, key, &value));
        match command {
            Command::Append(keys) => keys.for_each(insert),
            Command::Scatter { numbers, rows } => {
                numbers.map(|number| scramble(number) % rows).for_each(insert);
            }
        }
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let mut numbers = std::env::args().filter_map(|argument| argument.parse::<u64>().ok());
    let rows = numbers.next().unwrap_or(10_000_000).max(SMALL_TABLES[1]);
    let writes = numbers.next().unwrap_or(rows * 2 / 5).max(ROWS_PER_COMMAND);
    let dir = tempfile::tempdir()?;
    let builder = Node::builder(1).members([(1, "127.80.0.1:7001")]).data_dir(dir.path());
    let node = builder.call_timeout(Duration::from_secs(600)).start(Store::default()).await?;
    let scatter = |rows| move |numbers| Command::Scatter { numbers, rows };

    let mut filled = 0;
    for rows in SMALL_TABLES {
        write(&node, filled..rows, Command::Append).await?;
        filled = rows;
        let cost = write(&node, 0..writes.min(500_000), scatter(rows)).await?;
        println!("random writes to {rows} rows: {cost}");
    }
    println!("ascending keys: {}", write(&node, filled..rows, Command::Append).await?);
    print_file(dir.path(), rows)?;
    write(&node, 0..writes, scatter(rows)).await?;
    let cost = write(&node, writes..2 * writes, scatter(rows)).await?;
    println!("random writes to {rows} rows: {cost}");
    print_file(dir.path(), rows)?;

    let mut times = [Duration::ZERO; 2];
    for round in 0..200 {
        let first = 2 * writes + round * ROWS_PER_COMMAND;
        node.execute(scatter(rows)(first..first + ROWS_PER_COMMAND)).await?;
        let keys = || (0..50).map(|number| scramble(!(first + number)) % rows);
        times[0] +=
            time(&node, |tables| keys().filter_map(|key| tables.get(ROWS, key)).count()).await?;
        let page = |tables: &Tables, key| tables.range(ROWS, key / 2..).take(100).count();
        times[1] += time(&node, |tables| keys().map(|key| page(tables, key)).sum()).await?;
    }
    let [row, page] = times.map(|time| time / (200 * 50));
    println!("reads beside random writes: a row in {row:.1?}, 100 rows in {page:.1?}");

    node.snapshot().await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let before = Usage::now()?;
    for key in 0..20 {
        write(&node, key..key + 1, Command::Append).await?;
    }
    println!("a save of one row: {} KiB", (Usage::now()?.bytes - before.bytes) / 20 / 1024);
    node.shutdown().await;
    Ok(())
}

/// Writes one row for each number, and saves them. Returns the cost of each.
async fn write(
    node: &Node<Store>,
    numbers: Range<u64>,
    command: impl Fn(Range<u64>) -> Command,
) -> Result<String, Failure> {
    let before = Usage::now()?;
    for first in numbers.clone().step_by(ROWS_PER_COMMAND as usize) {
        node.execute(command(first..numbers.end.min(first + ROWS_PER_COMMAND))).await?;
    }
    node.snapshot().await?;
    let after = Usage::now()?;
    let count = (numbers.end - numbers.start).max(1);
    Ok(format!(
        "{:.1?} of CPU time and {} bytes each, {:.0} per second",
        (after.cpu - before.cpu).div_f64(count as f64),
        (after.bytes - before.bytes) / count,
        count as f64 / (after.at - before.at).as_secs_f64()
    ))
}

async fn time(node: &Node<Store>, read: impl Fn(&Tables) -> usize) -> Result<Duration, Failure> {
    let timed = |store: &Store| {
        let began = Instant::now();
        black_box(read(&store.0));
        began.elapsed()
    };
    Ok(node.read(timed).await?)
}

fn print_file(dir: &Path, rows: u64) -> Result<(), Failure> {
    let used = fs::metadata(dir.join("tables.db"))?.blocks() * 512;
    let data = rows * (8 + VALUE_BYTES as u64);
    println!("the file takes {:.2} times the keys and values", used as f64 / data as f64);
    Ok(())
}

/// The CPU time of this process, and the bytes that it has written to files and sockets.
struct Usage {
    at: Instant,
    cpu: Duration,
    bytes: u64,
}

impl Usage {
    fn now() -> Result<Self, Failure> {
        let stat = fs::read_to_string("/proc/self/stat")?;
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        let ticks: u64 =
            fields.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
        let io = fs::read_to_string("/proc/self/io")?;
        let bytes =
            io.lines().find_map(|line| line.strip_prefix("wchar: ")).ok_or("no such line")?;
        Ok(Self {
            at: Instant::now(),
            cpu: Duration::from_millis(10 * ticks),
            bytes: bytes.parse()?,
        })
    }
}

fn scramble(number: u64) -> u64 {
    let product = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product ^ product >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 8
}
