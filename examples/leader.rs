//! cargo run --example leader -- anna
//!
//! Elects one leader among processes that are not part of a group, and protects a database from
//! former leaders. It needs the store at `KONTIKI_ENDPOINTS`, or `kontiki cluster`. Start this
//! program several times, each with a name of its own, and end the leader.
//!
//! A process may be paused at any time and still believe that it leads when it continues. So every
//! write carries the token of its leadership, and the database refuses a token smaller than the largest
//! it has seen.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use kontiki_client::concurrency::{Election, Session, SessionOptions, Token};
use kontiki_client::{Client, Timeouts};
use rusqlite::Connection;
use tokio::signal::unix::{SignalKind, signal};

/// The nodes of `kontiki cluster`.
const ENDPOINTS: &str = "127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379";

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS fence (id INTEGER PRIMARY KEY, token BIGINT NOT NULL);
    CREATE TABLE IF NOT EXISTS invoices (number INTEGER PRIMARY KEY, written_by TEXT NOT NULL);
    INSERT OR IGNORE INTO fence VALUES (1, 0);
";

/// Writes the next invoice. Returns its number, or `None` if a later leader has written already.
fn write_invoice(
    database: &mut Connection,
    token: Token,
    name: &str,
) -> rusqlite::Result<Option<i64>> {
    let transaction = database.transaction()?;
    let fence = "UPDATE fence SET token = ?1 WHERE token <= ?1";
    if transaction.execute(fence, [token.0])? == 0 {
        return Ok(None);
    }
    transaction.execute("INSERT INTO invoices (written_by) VALUES (?)", [name])?;
    let number = transaction.last_insert_rowid();
    transaction.commit()?;
    Ok(Some(number))
}

/// Leads whenever it can, until the lease of this process ends.
async fn run(name: &str) -> Result<(), Box<dyn Error>> {
    let mut database = Connection::open(std::env::temp_dir().join("kontiki-invoices.sqlite"))?;
    database.execute_batch(SCHEMA)?;
    let endpoints = std::env::var("KONTIKI_ENDPOINTS").unwrap_or(ENDPOINTS.to_owned());
    let endpoints = endpoints.split(',').map(str::parse).collect::<Result<_, _>>()?;
    let client = Client::new(endpoints, Timeouts::default());
    let mut terminate = signal(SignalKind::terminate())?;

    // The session keeps a lease alive. If this process dies, another one leads after five seconds.
    let session = Session::open(&client, SessionOptions::new(Duration::from_secs(5))).await?;
    println!("{name} is a candidate");
    let work = async {
        let leadership = Election::new(&session, "invoices").campaign(name.to_owned()).await?;
        println!("{name} is the leader, with token {}", leadership.token());
        while let Some(number) = write_invoice(&mut database, leadership.token(), name)? {
            println!("{name} has written invoice {number}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Err("the database refuses this leader, because a later one has written".into())
    };
    tokio::select! {
        ended = session.run(work) => ended?, // The work stops when the lease ends.
        _ = terminate.recv() => Ok(session.close().await?), // Another one leads at once.
        _ = tokio::signal::ctrl_c() => Ok(session.close().await?),
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let Some(name) = std::env::args().nth(1) else {
        eprintln!("give this process a name: cargo run --example leader -- anna");
        return ExitCode::FAILURE;
    };
    match run(&name).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{name} ends: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_refuses_a_former_leader() -> rusqlite::Result<()> {
        let mut database = Connection::open_in_memory()?;
        database.execute_batch(SCHEMA)?;
        assert_eq!(write_invoice(&mut database, Token(2), "anna")?, Some(1));
        assert_eq!(write_invoice(&mut database, Token(5), "bert")?, Some(2));
        assert_eq!(write_invoice(&mut database, Token(2), "anna")?, None);
        assert_eq!(write_invoice(&mut database, Token(5), "bert")?, Some(3));
        Ok(())
    }
}
