//! Random updates of rows that are not cached, on one node, without and with `App::PREFETCH`. Needs Linux.
//!
//! ```text
//!   cargo bench --bench prefetch -- DIR [ROWS]       5 million rows by default
//! ```
//! The first run fills `DIR`. For a disk whose reads take 0.5 ms, put this before a second run:
//!
//! ```text
//!   strace -f -qq --seccomp-bpf -o /dev/null -e trace=pread64 -e inject=pread64:delay_exit=500
//! ```

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kontiki::tables::Prefetch;
use kontiki::{App, Context, Node, Table, Tables};
use kontiki_storage::{Access, Options};
use serde::{Deserialize, Serialize};

const ROWS: Table<u64, Bytes> = Table::new("rows");
const IN_FLIGHT: usize = 256;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);

#[derive(Default, Serialize, Deserialize)]
struct Store<const HAS_HINT: bool>(Tables);

impl<const HAS_HINT: bool> App for Store<HAS_HINT> {
    const PREFETCH: Option<fn(&u64, &mut Prefetch)> =
        if HAS_HINT { Some(|key, rows| rows.add(ROWS, *key)) } else { None };
    type Command = u64;
    type Response = ();

    fn apply(&mut self, context: &Context, key: u64) {
        self.0.insert(ROWS, key, &vec![context.index.0 as u8; 256].into());
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.0)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let Some(dir) = arguments.next() else {
        println!("skipped: name a directory, as in `cargo bench --bench prefetch -- DIR`");
        return Ok(());
    };
    let rows = arguments.next().map_or(Ok(5_000_000), |rows| rows.parse())?.max(1);
    let mut plain = Vec::new();
    let mut hinted = Vec::new();
    for _ in 0..ROUNDS {
        plain.push(round::<false>(Path::new(&dir), rows).await?);
        hinted.push(round::<true>(Path::new(&dir), rows).await?);
    }
    for (name, mut rounds) in [("without", plain), ("with", hinted)] {
        let [rate, cpu] = [0, 1].map(|figure| {
            rounds.sort_by(|one, other| one[figure].total_cmp(&other[figure]));
            rounds[ROUNDS / 2][figure]
        });
        println!("{name} the hint: {rate:.0} rows per second, {cpu:.0} µs of CPU time each");
    }
    Ok(())
}

/// Returns the rows per second, and the microseconds of CPU time for each.
async fn round<const HAS_HINT: bool>(dir: &Path, rows: u64) -> Result<[f64; 2], Box<dyn Error>> {
    let builder = Node::builder(1).members([(1, "127.0.0.1:23901")]).data_dir(dir);
    let node =
        builder.call_timeout(Duration::from_secs(60)).start(Store::<HAS_HINT>::default()).await?;
    let write =
        async |keys: Vec<u64>| node.execute_many(keys).await.into_iter().collect::<Result<(), _>>();
    for first in (node.read(|store| store.0.count(ROWS)).await?..rows).step_by(10_000) {
        write((first..rows.min(first + 10_000)).collect()).await?;
    }
    node.snapshot().await?;
    let file = Options::default().disk.open(&dir.join("tables.db"), Access::Read)?;
    file.uncache(file.len()?);

    let start = Instant::now();
    let cpu_before = cpu_micros()?;
    let mut written = 0.0;
    while start.elapsed() < ROUND {
        write((0..IN_FLIGHT).map(|_| kontiki_platform::random() % rows).collect()).await?;
        written += IN_FLIGHT as f64;
    }
    let figures = [written / start.elapsed().as_secs_f64(), (cpu_micros()? - cpu_before) / written];
    node.shutdown().await;
    Ok(figures)
}

/// Returns the user and system time of this process, which Linux counts in ticks of 10 ms.
fn cpu_micros() -> Result<f64, Box<dyn Error>> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let ticks = stat.split(' ').skip(13).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? * 10_000.0)
}
