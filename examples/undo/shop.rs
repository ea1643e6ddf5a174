//! A shop whose orders get their ids from a counter, and expire unless they are paid.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::{App, Context, TimerId, Timers};
use serde::{Deserialize, Serialize};

pub type Orders = BTreeMap<u64, Order>;

#[derive(Default, Serialize, Deserialize)]
pub struct Shop {
    pub orders: Orders,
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
                self.orders.insert(id, Order { customer, time_to_pay, expiry: Some(expiry) });
                return Some(id);
            }
            Command::Pay(id) => {
                self.timers.cancel(self.orders.get_mut(&id)?.expiry.take()?);
                return Some(id);
            }
            Command::Expire(id) => drop(self.orders.remove(&id)),
            Command::Purge(prefix) => {
                let purged =
                    self.orders.extract_if(.., |_, order| order.customer.starts_with(&prefix));
                for timer in purged.filter_map(|(_, order)| order.expiry) {
                    self.timers.cancel(timer);
                }
            }
            Command::PutBack(orders) => self.put_back(context, orders),
        }
        None
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

impl Shop {
    fn put_back(&mut self, context: &Context, orders: Orders) {
        for (id, order) in orders {
            // An order that exists is newer than the lost one.
            self.orders.entry(id).or_insert_with(|| {
                // The old timer is gone, and the customer could not pay meanwhile.
                let due = context.time + order.time_to_pay;
                let expiry = order.expiry.map(|_| self.timers.schedule(due, Command::Expire(id)));
                Order { expiry, ..order }
            });
        }
    }
}
