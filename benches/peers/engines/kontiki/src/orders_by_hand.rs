//! The [orders](crate::orders) on a plain state machine with bincode. It has no sessions, encodes no
//! responses, and checks nothing.

use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use engines_load::Error;
use engines_orders::Order;
use kontiki::codec::{decode, encode};
use kontiki::machine::{Entry, Payload, StateMachine};
use kontiki::{Builder, Index};

use crate::orders::Shop;
use crate::{Counting, Proposing};

pub async fn start(builder: Builder) -> Result<Proposing<Option<Order>>, Error> {
    let count = Arc::<AtomicU64>::default();
    let machine =
        Machine { shop: Shop::default(), count: Arc::clone(&count), applied: Index::ZERO };
    let command = |address: Bytes| encode(&Shop::command(address)).expect("an order is encodable");
    Ok(Proposing { node: builder.start_machine(machine).await?, count, command })
}

struct Machine {
    shop: Shop,
    count: Arc<AtomicU64>,
    applied: Index,
}

impl StateMachine for Machine {
    type Response = Option<Order>;
    type Error = io::Error;

    fn applied(&self) -> Index {
        self.applied
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<Option<Order>>) -> io::Result<()> {
        for entry in entries {
            if let Payload::Command(command) = &entry.payload {
                responses.push(self.shop.0.run(decode(command).map_err(io::Error::other)?));
            }
            self.applied = entry.index;
        }
        self.count.store(self.shop.count(), Relaxed);
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(encode(&self.shop).map_err(io::Error::other)?)))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        state.read_to_end(&mut bytes)?;
        self.shop = decode(&bytes).map_err(io::Error::other)?;
        self.count.store(self.shop.count(), Relaxed);
        self.applied = applied;
        Ok(())
    }
}
