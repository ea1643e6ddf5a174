//! cargo run --example to_disk
//!
//! Two ways into tables. Release 2 of a service moves the map of release 1 to disk while it serves.
//! And a new group is founded from the database of a service that has used another library.

use std::collections::HashMap;
use std::error::Error;
use std::path::Path;

use kontiki::tables::Import;
use kontiki::{App, Context, Node, Table, Tables};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

mod release_1 {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    pub struct Stock {
        counts: HashMap<String, u64>,
    }

    #[derive(Serialize, Deserialize)]
    pub enum Command {
        Add(String, u64),
    }

    impl App for Stock {
        type Command = Command;
        type Response = u64;

        fn apply(&mut self, _: &Context, Command::Add(item, amount): Command) -> u64 {
            let count = self.counts.entry(item).or_default();
            *count += amount;
            *count
        }
    }
}

const COUNTS: Table<String, u64> = Table::new("counts");

#[derive(Default, Serialize, Deserialize)]
struct Stock {
    /// The items that are not on disk yet. Release 3 can remove this field.
    counts: HashMap<String, u64>,
    #[serde(default)]
    tables: Tables,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Add(String, u64),
    /// Moves these items to disk, and responds with the number of those that are left. The caller chooses
    /// them, because each replica iterates over a `HashMap` in another order.
    Move(Vec<String>),
}

impl App for Stock {
    const VERSION: u32 = 2;
    type Command = Command;
    type Response = u64;

    fn apply(&mut self, context: &Context, command: Command) -> u64 {
        match command {
            Command::Add(item, amount) => {
                let old = self.counts.remove(&item).or_else(|| self.tables.get(COUNTS, &item));
                let count = old.unwrap_or(0) + amount;
                match context.version() {
                    1 => self.counts.insert(item, count),
                    _ => self.tables.insert(COUNTS, item, &count),
                };
                count
            }
            Command::Move(items) => {
                for (item, count) in items.iter().filter_map(|item| self.counts.remove_entry(item))
                {
                    self.tables.insert(COUNTS, item, &count);
                }
                self.counts.len() as u64
            }
        }
    }

    fn version_of(command: &Command) -> u32 {
        if let Command::Move(_) = command { 2 } else { 1 }
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

async fn upgrade(data: &Path) -> Result<Node<Stock>, Box<dyn Error>> {
    let old = Node::builder(1).data_dir(data).start(release_1::Stock::default()).await?;
    old.execute(release_1::Command::Add("rope".into(), 30)).await?;
    old.shutdown().await;

    let node = Node::builder(1).data_dir(data).start(Stock::default()).await?;
    node.activate_version(2).await?;
    let some_items = |stock: &Stock| stock.counts.keys().take(1000).cloned().collect();
    while node.execute(Command::Move(node.read(some_items).await?)).await? > 0 {}
    Ok(node)
}

async fn import(old: &Connection, data: &Path) -> Result<Node<Stock>, Box<dyn Error>> {
    let file = data.with_extension("backup");
    let mut query = old.prepare("SELECT item, count FROM stock")?;
    let rows = query.query_map([], |row| <(String, u64)>::try_from(row))?;

    let mut import = Import::begin(&file, Stock::default())?;
    for row in rows {
        let (item, count) = row?;
        import.change(|stock| stock.tables.insert(COUNTS, item, &count))?;
    }
    import.finish()?;
    let node =
        Node::builder(1).data_dir(data).found_from_backup(&file).start(Stock::default()).await?;
    Ok(node)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let old = Connection::open(dir.path().join("old.sqlite"))?;
    old.execute_batch("CREATE TABLE stock (item, count); INSERT INTO stock VALUES ('logs', 9)")?;

    let upgraded = upgrade(&dir.path().join("upgraded")).await?;
    let imported = import(&old, &dir.path().join("imported")).await?;
    for (way, node) in [("upgraded", upgraded), ("imported", imported)] {
        node.execute(Command::Add("sail".into(), 1)).await?;
        let rows: Vec<_> = node.read(|stock| stock.tables.range(COUNTS, ..).collect()).await?;
        println!("{way}: {rows:?}");
        node.shutdown().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_testkit::simulation::Outcome::Executed;
    use kontiki_testkit::simulation::{Search, Simulation};

    use super::*;

    fn stock() -> Simulation<Stock> {
        Simulation::new(Stock::default)
    }

    #[test]
    fn a_rolling_upgrade_and_a_rollback_lose_no_command() {
        let old = || Simulation::new(release_1::Stock::default);
        let add = || Command::Add("rope".into(), 1);
        let mut group = old().start().as_release::<Stock>();
        for node in 1..=3 {
            group.restart_as(node, stock());
            assert_eq!(group.execute(node, add()), Executed(node));
            assert_eq!(group.snapshot(node), Executed(()));
            group.restart_as(node, old());
            group.assert_converged();
            group.restart_as(node, stock());
        }
        for item in 0..20 {
            assert_eq!(group.execute(1, Command::Add(item.to_string(), 1)), Executed(1));
        }
        assert_eq!(group.activate_version(1, 2), Executed(()));
        let items = ["rope", "7", "7", "unknown"].map(String::from).into();
        assert_eq!(group.execute(1, Command::Move(items)), Executed(19));
        assert_eq!(group.execute(2, add()), Executed(4));
        group.assert_converged();
        assert_eq!(group.state(3, |stock| stock.tables.get(COUNTS, "rope")), Some(4));
    }

    #[test]
    fn the_tables_survive_random_faults() {
        Search::new(stock, |dice| Command::Add(dice.below(5).to_string(), 1)).seeds(1..=5).run();
    }
}
