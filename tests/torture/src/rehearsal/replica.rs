//! One replica. It campaigns, and does one item of work after the other while it leads. Between
//! checking its session and writing, it may be paused, like any real program. Replicas coordinate
//! only through the cluster.
//!
//! After each leadership, a thread simulates a part of the program that has not noticed the change:
//! it waits until a new leader has written, and then tries to write with the old token.
//!
//! The replica reports events as lines on standard output (see [`Line`]), and accepts the command
//! `resign` on standard input.

use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use kontiki_client::concurrency::{
    AcquireError, Election, Leadership, Session, SessionOptions, Token,
};
use kontiki_client::{Client, ClientUrl, Timeouts};
use kontiki_server::cli::{Failure, block_on};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::protected::{Appended, Protected, ProtectedError};

/// The name of the election.
const ELECTION: &str = "rehearsal";
/// The time to process an item, between checking the session and writing.
const THINK: Duration = Duration::from_millis(20);
/// Pause after a failed campaign.
const PAUSE: Duration = Duration::from_millis(100);
/// Number of stale writes that a former leader attempts.
const STALE_WRITES: u64 = 3;
/// Every tenth item is written twice, as after a lost response.
const TWICE_EVERY: u64 = 10;

#[derive(Args)]
pub(crate) struct ReplicaArgs {
    #[arg(long)]
    name: String,
    #[arg(long)]
    database: PathBuf,
    #[arg(long)]
    ttl: u64,
    #[arg(long, value_delimiter = ',')]
    endpoints: Vec<ClientUrl>,
}

/// An event reported by a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// It became the leader, with this token.
    Leads(Token),
    /// It stopped leading.
    Ended(Token),
    /// The database rejected a write with this token.
    Refused(Token),
    /// The database accepted a write with this token after a larger one: a violation.
    Accepted(Token),
    /// All stale writes with this token were attempted.
    StaleWritesDone(Token),
}

pub(crate) fn run(args: ReplicaArgs) -> Result<ExitCode, Failure> {
    block_on(serve(args))?
}

async fn serve(args: ReplicaArgs) -> Result<ExitCode, Failure> {
    // A stopped process does not notice that its standard input was closed.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let (commands, mut resign) = mpsc::channel(1);
    let replica = async {
        let timeouts = Timeouts { dial: Duration::from_secs(1), command: Duration::from_secs(3) };
        let client = Client::new(args.endpoints.clone(), timeouts);
        loop {
            let options = SessionOptions::new(Duration::from_secs(args.ttl));
            if let Ok(session) = Session::open(&client, options).await {
                while let Ok(leadership) = campaign(&session, &args.name).await {
                    lead(&args, &leadership, &mut resign).await?;
                    attempt_stale_writes(
                        args.database.clone(),
                        args.name.clone(),
                        leadership.token(),
                    );
                }
                // Let the next candidate lead without waiting for the lease to expire.
                let _ = session.close().await;
            }
            sleep(PAUSE).await;
        }
    };
    tokio::select! {
        outcome = replica => outcome,
        () = listen(commands) => Ok(ExitCode::SUCCESS),
    }
}

/// Forwards commands until standard input closes.
async fn listen(commands: mpsc::Sender<()>) {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line == "resign" {
            // Ignore the error: a command is already pending.
            let _ = commands.try_send(());
        }
    }
}

async fn campaign(session: &Session, name: &str) -> Result<Leadership, AcquireError> {
    let election = Election::new(session, ELECTION);
    election.campaign(name.to_owned()).await
}

/// Works until the replica must resign, loses its session, or has a write rejected.
async fn lead(
    args: &ReplicaArgs,
    leadership: &Leadership,
    resign: &mut mpsc::Receiver<()>,
) -> Result<(), Failure> {
    let token = leadership.token();
    // Discard commands for an earlier leadership.
    while resign.try_recv().is_ok() {}
    report(Line::Leads(token));
    let mut database = Protected::open(&args.database).map_err(Failure::new)?;
    while leadership.is_held() {
        if resign.try_recv().is_ok() {
            // If this fails, the session is lost and the leadership ends with it.
            let _ = leadership.resign().await;
            break;
        }
        let next = database.next().map_err(Failure::new)?;
        sleep(THINK).await;
        match work(&mut database, token, &args.name, next) {
            Ok(()) => {}
            Err(ProtectedError::Stale { .. }) => {
                report(Line::Refused(token));
                break;
            }
            Err(error) => return Err(Failure::new(error)),
        }
    }
    report(Line::Ended(token));
    Ok(())
}

/// Does one item. Repeats some requests, as after a lost response.
fn work(
    database: &mut Protected,
    token: Token,
    name: &str,
    next: u64,
) -> Result<(), ProtectedError> {
    let request = format!("item {next}");
    database.append(token, name, &request)?;
    if next.is_multiple_of(TWICE_EVERY) {
        let again = database.append(token, name, &request)?;
        debug_assert_eq!(again, Appended::Before(next));
    }
    Ok(())
}

/// Waits until a new leader has written, and then attempts writes with the old token.
fn attempt_stale_writes(database: PathBuf, name: String, token: Token) {
    let stale_writer = move |database: &Path| -> Result<(), ProtectedError> {
        let mut database = Protected::open(database)?;
        while database.fence()? <= token {
            std::thread::sleep(THINK);
        }
        for number in 1..=STALE_WRITES {
            let request = format!("stale write {number} with token {token}");
            match database.append(token, &name, &request) {
                Err(ProtectedError::Stale { .. }) => report(Line::Refused(token)),
                Ok(_) => report(Line::Accepted(token)),
                Err(error) => return Err(error),
            }
        }
        report(Line::StaleWritesDone(token));
        Ok(())
    };
    std::thread::spawn(move || {
        if let Err(error) = stale_writer(&database) {
            eprintln!("the stale writes with token {token} failed: {error}");
        }
    });
}

/// Reports an event. Ignores errors: the coordinator has exited.
fn report(line: Line) {
    let mut stdout = std::io::stdout().lock();
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (word, token) = match self {
            Self::Leads(token) => ("leads", token),
            Self::Ended(token) => ("ended", token),
            Self::Refused(token) => ("refused", token),
            Self::Accepted(token) => ("accepted", token),
            Self::StaleWritesDone(token) => ("stale-writes-done", token),
        };
        write!(f, "{word} {token}")
    }
}

impl FromStr for Line {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (word, token) = text.split_once(' ').ok_or(())?;
        let token = Token(token.parse().map_err(drop)?);
        match word {
            "leads" => Ok(Self::Leads(token)),
            "ended" => Ok(Self::Ended(token)),
            "refused" => Ok(Self::Refused(token)),
            "accepted" => Ok(Self::Accepted(token)),
            "stale-writes-done" => Ok(Self::StaleWritesDone(token)),
            _ => Err(()),
        }
    }
}
