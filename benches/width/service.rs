//! A service with each feature of an `App`, and a consumer of its outbox that takes no time.

use std::time::Duration;

use kontiki::outbox::{Consumer, ConsumerError, Outbox, Page, Position};
use kontiki::status::FencingToken;
use kontiki::{App, Context, Queries, Query, Table, Tables, Timers};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const ROWS: Table<u64, String> = Table::new("rows");
const ROWS_MAX: u64 = 10_000;
pub(crate) const LAST: Query<Notes, (), String> =
    Query::new("last", |notes, ()| notes.last.clone());

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Notes {
    pub(crate) last: String,
    /// The number of texts that were put.
    pub(crate) count: u64,
    timers: Timers<Command>,
    outbox: Outbox<String>,
    tables: Option<Tables>,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Put(String),
    /// Puts the text by a timer that is due at once.
    Schedule(String),
    Publish(String),
    Insert(String),
    Delivered(Position),
}

impl Notes {
    pub(crate) fn new(has_tables: bool) -> Self {
        Self { tables: has_tables.then(Tables::default), ..Self::default() }
    }
}

impl App for Notes {
    const KEY_RETENTION: Duration = Duration::from_secs(1);
    const QUERIES: Queries<Self> = &[&LAST];
    type Command = Command;
    /// The count after the command, or `None` if the outbox is full.
    type Response = Option<u64>;

    fn apply(&mut self, context: &Context, command: Command) -> Option<u64> {
        match command {
            Command::Put(text) => {
                self.last = text;
                self.count += 1;
            }
            Command::Schedule(text) => _ = self.timers.schedule(context.time, Command::Put(text)),
            Command::Publish(text) => _ = self.outbox.push(context, text).ok()?,
            Command::Insert(text) => {
                _ = self.tables.as_mut()?.insert(ROWS, context.index.0 % ROWS_MAX, &text)
            }
            Command::Delivered(position) => self.outbox.acknowledge(position),
        }
        Some(self.count)
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        self.tables.as_mut()
    }
}

#[derive(Default)]
pub(crate) struct Sink(Mutex<Option<Position>>);

impl Consumer<Notes> for Sink {
    type Event = String;
    type Contents = ();

    fn outbox(notes: &Notes) -> &Outbox<String> {
        &notes.outbox
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(position)
    }

    fn contents(_: &Notes) {}

    async fn resume(&self, _: FencingToken) -> Result<Option<Position>, ConsumerError> {
        Ok(*self.0.lock())
    }

    async fn receive(&self, _: FencingToken, page: Page<String>) -> Result<(), ConsumerError> {
        *self.0.lock() = Some(page.last());
        Ok(())
    }

    async fn rebuild(
        &self,
        _: FencingToken,
        position: Position,
        (): (),
    ) -> Result<(), ConsumerError> {
        *self.0.lock() = Some(position);
        Ok(())
    }
}
