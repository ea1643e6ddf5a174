//! A service with an outbox, and its consumer. It also moves its numbers through a few rows of a table.

use std::sync::Arc;
use std::time::Duration;

use kontiki::outbox::{Consumer, ConsumerError, Outbox, OutboxFull, Page, Position};
use kontiki::status::FencingToken;
use kontiki::{App, Context, Table, Tables};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The kind of its groups.
pub(crate) const KIND: &str = "feed";
pub(crate) const CAPACITY: u64 = 8;
/// The newest numbers. The table is emptied whenever it has this many.
const RECENT: Table<u64, u64> = Table::new("recent");
const RECENT_MAX: usize = 10;

#[derive(Serialize, Deserialize)]
pub(crate) struct Feed {
    pub(crate) numbers: Vec<u64>,
    pub(crate) outbox: Outbox<u64>,
    tables: Tables,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Add(u64),
    Delivered(Position),
}

/// The consumer, which outlives all machines.
#[derive(Clone, Default)]
pub(crate) struct Mirror(Arc<Mutex<Mirrored>>);

#[derive(Default)]
pub(crate) struct Mirrored {
    pub(crate) position: Option<Position>,
    pub(crate) numbers: Vec<u64>,
    pub(crate) rebuilds: u64,
    pub(crate) is_down: bool,
    token: u64,
}

impl Feed {
    pub(crate) fn new() -> Self {
        let outbox = Outbox::with_capacity(CAPACITY);
        Self { numbers: Vec::new(), outbox, tables: Tables::default() }
    }

    /// Writes a row where earlier scans have found only tombstones.
    fn add_row(&mut self, number: u64) {
        let count = self.numbers.len() % RECENT_MAX;
        if count == 0 {
            self.tables.remove_range(RECENT, .., u64::MAX);
        }
        let rows = self.tables.range(RECENT, ..).map(|(_, number)| number);
        assert!(rows.eq(self.numbers[self.numbers.len() - count..].iter().copied()), "wrong rows");
        self.tables.insert(RECENT, count as u64, &number);
    }
}

impl App for Feed {
    type Command = Command;
    type Response = Result<(), OutboxFull>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        match command {
            Command::Add(number) => {
                self.outbox.push(context, number)?;
                self.add_row(number);
                self.numbers.push(number);
            }
            Command::Delivered(position) => self.outbox.acknowledge(position),
        }
        Ok(())
    }

    fn uses_key(_: &Context, response: &Self::Response) -> bool {
        response.is_ok()
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

impl Mirror {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Mirrored> {
        self.0.lock()
    }

    /// Delays a call and its reply, so that faults fall between them.
    async fn call<T>(
        &self,
        token: FencingToken,
        transaction: impl FnOnce(&mut Mirrored) -> Option<T>,
    ) -> Result<T, ConsumerError> {
        sleep(Duration::from_millis(10)).await;
        let result = match &mut *self.lock() {
            mirrored if mirrored.is_down || token.0 < mirrored.token => None,
            mirrored => {
                mirrored.token = token.0;
                transaction(mirrored)
            }
        };
        sleep(Duration::from_millis(10)).await;
        result.ok_or_else(|| "the consumer refuses the call".into())
    }
}

impl Consumer<Feed> for Mirror {
    const PAGE_EVENTS: usize = 3;
    type Event = u64;
    type Contents = Vec<u64>;

    fn outbox(feed: &Feed) -> &Outbox<u64> {
        &feed.outbox
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(position)
    }

    fn contents(feed: &Feed) -> Vec<u64> {
        feed.numbers.clone()
    }

    async fn resume(&self, token: FencingToken) -> Result<Option<Position>, ConsumerError> {
        self.call(token, |mirrored| Some(mirrored.position)).await
    }

    async fn receive(&self, token: FencingToken, page: Page<u64>) -> Result<(), ConsumerError> {
        let store = |mirrored: &mut Mirrored| {
            *mirrored.position.as_mut().filter(|position| **position == page.after)? = page.last();
            mirrored.numbers.extend(page.events.iter().map(|(_, number)| number));
            Some(())
        };
        self.call(token, store).await
    }

    async fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        numbers: Vec<u64>,
    ) -> Result<(), ConsumerError> {
        let store = |mirrored: &mut Mirrored| {
            mirrored.position = Some(position);
            mirrored.numbers = numbers;
            mirrored.rebuilds += 1;
            Some(())
        };
        self.call(token, store).await
    }
}
