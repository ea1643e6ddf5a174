//! The orders as a user's crate, which `benches/peers/rebuild-time` compiles: the types, an `App`, and one
//! call. Takes a data directory.

// A module instead of the dependency, so that the derives are compiled in this crate.
#[path = "../../orders/src/lib.rs"]
mod orders;

use kontiki::{App, Context, Node};

use crate::orders::{Command, Order, Shop};

impl App for Shop {
    type Command = Command;
    type Response = Option<Order>;

    fn apply(&mut self, _: &Context, command: Command) -> Option<Order> {
        self.run(command)
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::env::args().nth(1).ok_or("expected a data directory")?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let builder = Node::builder(1).members([(1, "127.0.0.1:23901")]).data_dir(dir);
        let node = builder.start(Shop::default()).await?;
        let order = node.execute(Command::place(26)).await?;
        println!("{order:?}, {} bytes", node.read(Shop::address_bytes).await?);
        Ok(())
    })
}
