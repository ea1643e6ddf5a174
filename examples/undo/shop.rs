//! A shop whose orders get their ids from a counter, and expire unless they are paid.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{App, Context, Table, Tables, TimerId, Timers};
use serde::{Deserialize, Serialize};

pub type Orders = BTreeMap<u64, Order>;

pub const ORDERS: Table<u64, Order> = Table::new("orders");

#[derive(Default, Serialize, Deserialize)]
pub struct Shop {
    pub tables: Tables,
    last_id: u64,
    timers: Timers<Command>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Order {
    pub customer: String,
    time_to_pay: Duration,
    /// `None` once the order is paid.
    pub expiry: Option<TimerId>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    Place {
        customer: String,
        time_to_pay: Duration,
    },
    Pay(u64),
    Expire(u64),
    /// Removes the orders of the customers with this prefix.
    Purge(String),
    /// Adds lost orders under their old ids. A running service gets such a command with a new version.
    PutBack(Orders),
}

impl App for Shop {
    type Command = Command;
    /// The order that was placed or paid.
    type Response = Option<u64>;

    fn apply(&mut self, context: &Context, command: Command) -> Option<u64> {
        match command {
            Command::Place { customer, time_to_pay } => {
                self.last_id += 1;
                let id = self.last_id;
                let expiry = self.timers.schedule(context.time + time_to_pay, Command::Expire(id));
                let order = Order { customer, time_to_pay, expiry: Some(expiry) };
                self.tables.insert(ORDERS, id, &order);
                return Some(id);
            }
            Command::Pay(id) => {
                let mut order = self.tables.get(ORDERS, id)?;
                self.timers.cancel(order.expiry.take()?);
                self.tables.insert(ORDERS, id, &order);
                return Some(id);
            }
            Command::Expire(id) => drop(self.tables.remove(ORDERS, id)),
            Command::Purge(prefix) => {
                for (id, order) in self.orders() {
                    if order.customer.starts_with(&prefix) {
                        self.tables.remove(ORDERS, id);
                        order.expiry.and_then(|timer| self.timers.cancel(timer));
                    }
                }
            }
            Command::PutBack(orders) => self.put_back(context, orders),
        }
        None
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

impl Shop {
    /// Copies the rows. A clone of the tables would have none.
    pub fn orders(&self) -> Orders {
        self.tables.range(ORDERS, ..).collect()
    }

    fn put_back(&mut self, context: &Context, orders: Orders) {
        for (id, order) in orders {
            // An order that exists is newer than the lost one.
            if self.tables.get(ORDERS, id).is_none() {
                // The old timer is gone, and the customer could not pay meanwhile.
                let due = context.time + order.time_to_pay;
                let expiry = order.expiry.map(|_| self.timers.schedule(due, Command::Expire(id)));
                self.tables.insert(ORDERS, id, &Order { expiry, ..order });
            }
        }
    }
}
