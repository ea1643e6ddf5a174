//! The [orders](engines_orders) as an `App`.

use bytes::Bytes;
use engines_orders::{Command, Order};
use kontiki::{App, Context};
use serde::{Deserialize, Serialize};

use crate::Counting;

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Shop(pub engines_orders::Shop);

impl App for Shop {
    type Command = Command;
    type Response = Option<Order>;

    fn apply(&mut self, _: &Context, command: Command) -> Option<Order> {
        self.0.run(command)
    }
}

impl Counting for Shop {
    fn command(address: Bytes) -> Command {
        Command::place(address.len())
    }

    fn count(&self) -> u64 {
        self.0.address_bytes()
    }
}
