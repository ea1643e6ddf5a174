//! cargo run --example postgres -- 'host=localhost user=postgres'
//!
//! A box office whose outbox keeps the table `seats` of a PostgreSQL database up to date.
//!
//! "One transaction" is not enough for a consumer, for two reasons:
//!
//! - At the default isolation level, two transactions can both read the old position, and both store a page. So each
//!   transaction first locks the row with the token and the position.
//! - A call may be dropped at any `await`. So a call owns its connection, and returns it only after its commit.
//!   Otherwise the connection closes, and the server rolls the transaction back.

#[cfg(all(test, unix))]
#[path = "postgres/tests.rs"]
mod tests;

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use kontiki::outbox::{Consumer, ConsumerError, Outbox, OutboxFull, Page, Position, Review, relay};
use kontiki::status::FencingToken;
use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A leader that freezes within a transaction must not keep the lock from its successor.
const SESSION: &str =
    "SET idle_in_transaction_session_timeout = '5s'; SET statement_timeout = '10s'";
/// To accept a restored group, run `UPDATE progress SET source = NULL`.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS seats (seat bigint PRIMARY KEY, buyer text NOT NULL);
    CREATE TABLE IF NOT EXISTS progress (
        one boolean PRIMARY KEY DEFAULT true CHECK (one),
        source text,
        token bigint NOT NULL DEFAULT 0,
        position text
    );
    INSERT INTO progress DEFAULT VALUES ON CONFLICT DO NOTHING";

#[derive(Default, Serialize, Deserialize)]
struct Office {
    buyers: BTreeMap<u32, String>,
    outbox: Outbox<(u32, String)>,
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Sell(u32, String),
    Delivered(Position),
}

impl App for Office {
    type Command = Command;
    /// False if the seat was sold already.
    type Response = Result<bool, OutboxFull>;

    fn apply(&mut self, context: &Context, command: Command) -> Self::Response {
        match command {
            // PostgreSQL stores no text with a zero byte, and an event that it refuses would block all later ones.
            Command::Sell(seat, buyer)
                if self.buyers.contains_key(&seat) || buyer.contains('\0') =>
            {
                return Ok(false);
            }
            Command::Sell(seat, buyer) => {
                self.outbox.push(context, (seat, buyer.clone()))?;
                self.buyers.insert(seat, buyer);
            }
            Command::Delivered(position) => self.outbox.acknowledge(position),
        }
        Ok(true)
    }
}

struct SeatingPlan {
    address: String,
    idle: Mutex<Option<Client>>,
}

/// The row that a transaction has locked.
struct Progress {
    source: Option<String>,
    token: u64,
    position: Option<Position>,
}

impl SeatingPlan {
    fn new(address: &str) -> Self {
        Self { address: address.into(), idle: Mutex::default() }
    }

    async fn connect(&self) -> Result<Client, ConsumerError> {
        let (client, connection) = tokio_postgres::connect(&self.address, NoTls).await?;
        tokio::spawn(connection);
        client.batch_execute(SESSION).await?;
        Ok(client)
    }

    /// Begins a transaction, and waits for any other one to end.
    async fn begin(&self) -> Result<(Client, Progress), ConsumerError> {
        let idle = self.idle.lock().expect("not poisoned").take();
        let client = match idle {
            Some(client) => client,
            None => self.connect().await?,
        };
        client.batch_execute("BEGIN").await?;
        let row = client
            .query_one("SELECT source, token, position FROM progress FOR UPDATE", &[])
            .await?;
        let position = row.try_get::<_, Option<&str>>(2)?.map(serde_json::from_str).transpose()?;
        let token = row.try_get::<_, i64>(1)?.try_into()?;
        let progress = Progress { source: row.try_get(0)?, token, position };
        Ok((client, progress))
    }

    /// Works like `begin`, and stores the token unless a later leader has stored its own.
    async fn begin_as(&self, token: FencingToken) -> Result<(Client, Progress), ConsumerError> {
        let (client, progress) = self.begin().await?;
        if token.0 < progress.token {
            return Err("a later leader delivers the events".into());
        }
        if token.0 > progress.token {
            client.execute("UPDATE progress SET token = $1", &[&i64::try_from(token.0)?]).await?;
        }
        Ok((client, progress))
    }

    async fn commit(&self, client: Client) -> Result<(), ConsumerError> {
        client.batch_execute("COMMIT").await?;
        *self.idle.lock().expect("not poisoned") = Some(client);
        Ok(())
    }
}

/// Adds sales, and stores the position after them.
async fn insert(
    client: &Client,
    sales: Vec<(u32, String)>,
    position: Position,
) -> Result<(), ConsumerError> {
    let (seats, buyers): (Vec<i64>, Vec<String>) =
        sales.into_iter().map(|(seat, buyer)| (i64::from(seat), buyer)).unzip();
    client
        .execute(
            "INSERT INTO seats SELECT * FROM unnest($1::bigint[], $2::text[])",
            &[&seats, &buyers],
        )
        .await?;
    client
        .execute("UPDATE progress SET position = $1", &[&serde_json::to_string(&position)?])
        .await?;
    Ok(())
}

async fn in_time<T>(
    call: impl Future<Output = Result<T, ConsumerError>>,
) -> Result<T, ConsumerError> {
    timeout(CALL_TIMEOUT, call).await?
}

impl Consumer<Office> for SeatingPlan {
    type Event = (u32, String);
    type Contents = BTreeMap<u32, String>;

    fn outbox(office: &Office) -> &Outbox<Self::Event> {
        &office.outbox
    }

    fn acknowledgement(position: Position) -> Command {
        Command::Delivered(position)
    }

    fn contents(office: &Office) -> Self::Contents {
        office.buyers.clone()
    }

    /// Accepts only the first group, so that the rehearsal of a restore changes nothing.
    async fn approve(&self, review: &Review) -> Result<(), ConsumerError> {
        in_time(async {
            let (client, Progress { source, position, .. }) = self.begin().await?;
            let group = format!("{:016x}", review.group());
            if let Some(source) = source.filter(|source| *source != group) {
                let reason = position.and_then(|position| review.reason(position));
                return Err(format!(
                    "the plan belongs to group {source}, not to {group} ({reason:?})"
                )
                .into());
            }
            client.execute("UPDATE progress SET source = $1", &[&group]).await?;
            self.commit(client).await
        })
        .await
    }

    async fn resume(&self, token: FencingToken) -> Result<Option<Position>, ConsumerError> {
        in_time(async {
            let (client, progress) = self.begin_as(token).await?;
            self.commit(client).await?;
            Ok(progress.position)
        })
        .await
    }

    async fn receive(
        &self,
        token: FencingToken,
        page: Page<Self::Event>,
    ) -> Result<(), ConsumerError> {
        in_time(async {
            let (client, progress) = self.begin_as(token).await?;
            if progress.position != Some(page.after) {
                return Err("the page does not continue the plan".into());
            }
            let last = page.last();
            insert(&client, page.events.into_iter().map(|(_, sale)| sale).collect(), last).await?;
            self.commit(client).await
        })
        .await
    }

    async fn rebuild(
        &self,
        token: FencingToken,
        position: Position,
        buyers: Self::Contents,
    ) -> Result<(), ConsumerError> {
        in_time(async {
            let (client, _) = self.begin_as(token).await?;
            client.batch_execute("DELETE FROM seats").await?;
            insert(&client, buyers.into_iter().collect(), position).await?;
            self.commit(client).await
        })
        .await
    }
}

#[tokio::main]
async fn main() -> Result<(), ConsumerError> {
    tracing_subscriber::fmt().init();
    let address = std::env::args().nth(1).ok_or("usage: postgres 'host=HOST user=USER'")?;
    let plan = SeatingPlan::new(&address);
    let database = plan.connect().await?;
    database.batch_execute(SCHEMA).await?;

    let node = Node::builder(1).data_dir("data/box-office").start(Office::default()).await?;
    tokio::spawn(relay(node.clone(), plan));
    let seat = node.read(|office| office.buyers.len() as u32 + 1).await?;
    node.execute(Command::Sell(seat, "Ada".into())).await??;
    timeout(CALL_TIMEOUT, node.wait_for(|office| office.outbox.is_empty())).await??;
    let sold: i64 = database.query_one("SELECT count(*) FROM seats", &[]).await?.try_get(0)?;
    println!("sold seat {seat}; the database has {sold} seats");
    node.shutdown().await;
    Ok(())
}
