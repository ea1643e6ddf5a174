//! A service with ordinary types: a command places an order with five lines, and the response is the
//! stored order. The state keeps few orders, so snapshots cost little.
//!
//! `go/orders` is the same service in Go.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::{Deserialize, Serialize};

const ORDERS_MAX: u64 = 1000;

#[derive(Default, Serialize, Deserialize)]
pub struct Shop {
    orders: HashMap<u64, Order>,
    address_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    Place(Order),
    Cancel { order_id: u64 },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    order_id: u64,
    customer_id: u64,
    created_at_ms: u64,
    currency: String,
    shipping_address: String,
    is_gift: bool,
    status: Status,
    lines: Vec<Line>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Status {
    Placed,
    Confirmed { total_cents: u64 },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Line {
    product_id: u64,
    quantity: u32,
    price_cents: u64,
    discount_percent: Option<u8>,
}

impl Shop {
    pub fn run(&mut self, command: Command) -> Option<Order> {
        match command {
            Command::Cancel { order_id } => self.orders.remove(&(order_id % ORDERS_MAX)),
            Command::Place(mut order) => {
                let total_cents = order.lines.iter().map(|line| line.price_cents).sum();
                order.status = Status::Confirmed { total_cents };
                self.address_bytes += order.shipping_address.len() as u64;
                self.orders.insert(order.order_id % ORDERS_MAX, order.clone());
                Some(order)
            }
        }
    }

    /// Returns the bytes of the addresses of all orders that were placed.
    pub fn address_bytes(&self) -> u64 {
        self.address_bytes
    }
}

impl Command {
    /// Returns a command that places a new order, with an address of this length.
    pub fn place(address_bytes: usize) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let order_id = NEXT_ID.fetch_add(1, Relaxed);
        let line = |number: u32| Line {
            product_id: order_id * 7 + u64::from(number),
            quantity: 1 + number,
            price_cents: 1999 + u64::from(number),
            discount_percent: (number == 2).then_some(10),
        };
        Self::Place(Order {
            order_id,
            customer_id: order_id * 31 % 100_000,
            created_at_ms: 1_800_000_000_000 + order_id,
            currency: "EUR".into(),
            shipping_address: "x".repeat(address_bytes),
            is_gift: order_id.is_multiple_of(9),
            status: Status::Placed,
            lines: (0..5).map(line).collect(),
        })
    }
}
