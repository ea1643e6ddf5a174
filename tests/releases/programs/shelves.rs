//! A host with tables, whose data directory and backup are test data. `tests/releases/record` runs this
//! program with the crates of a release, and the tests open both with today's crates.
//!
//! Recorded files depend on these types and commands, so do not change them.

use kontiki::{App, Builder, Context, GroupId, Host, Node, StartError, Table, Tables};
use serde::{Deserialize, Serialize};

pub(crate) const GROUP: GroupId = GroupId(1);
const COUNTS: Table<String, u64> = Table::new("counts");

/// The number of each item.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Shelves {
    tables: Tables,
}

impl App for Shelves {
    type Command = (String, u64);
    /// The new number.
    type Response = u64;

    fn apply(&mut self, _: &Context, (item, amount): Self::Command) -> u64 {
        let count = self.tables.get(COUNTS, &item).unwrap_or(0) + amount;
        self.tables.insert(COUNTS, item, &count);
        count
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

pub(crate) async fn start(builder: Builder) -> Result<Host<Shelves>, StartError> {
    let builder = builder.segment_bytes(1 << 20);
    builder.start_host(Shelves::default(), |group| group.start(Shelves::default())).await
}

/// Writes the directory `host` and the file `backup`.
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let host = start(Node::builder(1).data_dir("host")).await?;
    host.root().execute(("bolts".into(), 7)).await?;
    host.create(GROUP, [1], "shelves").await?;
    let node = host.open::<Shelves>(GROUP).await?;
    node.execute(("nuts".into(), 30)).await?;
    node.snapshot().await?;
    node.execute(("nuts".into(), 12)).await?;
    host.backup("backup").await?;
    host.shutdown().await;
    Ok(())
}
