//! cargo run --example cron
//!
//! Three processes run a job every minute, on the leader only. The job writes two rows to a database
//! outside of the group. The demonstration, whose minute lasts a second, kills one node halfway
//! through a job and pauses another. Then it checks that every minute was done exactly once.
//!
//! `cargo run --example cron -- ID DIRECTORY [SECONDS]` runs one node, with real minutes by default.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process};
use std::time::{Duration, Instant};

use kontiki::status::FencingToken;
use kontiki::{App, Context, Node, ReadError, Timers};
use rusqlite::{Connection, OptionalExtension, TransactionBehavior};
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error + Send + Sync>;

const MEMBERS: [(u64, &str); 3] =
    [(1, "127.0.0.1:7061"), (2, "127.0.0.1:7062"), (3, "127.0.0.1:7063")];

#[derive(Serialize, Deserialize)]
struct Cron {
    period: Duration,
    timers: Timers<Command>,
    /// The minutes that have come, and whose job is not done.
    due: BTreeSet<u32>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Begin { minute: u32 },
    Done { minute: u32 },
}

impl Cron {
    fn new(period: Duration) -> Self {
        let mut timers = Timers::default();
        timers.schedule(period, Command::Begin { minute: 1 });
        Self { period, timers, due: BTreeSet::new() }
    }
}

impl App for Cron {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: &Context, command: Command) {
        match command {
            Command::Begin { minute } => {
                self.due.insert(minute);
                let next = minute + 1;
                self.timers.schedule(self.period * next, Command::Begin { minute: next });
            }
            Command::Done { minute } => {
                self.due.remove(&minute);
            }
        }
    }

    fn timers(&mut self) -> Option<&mut Timers<Command>> {
        Some(&mut self.timers)
    }
}

async fn run_node(id: u64, dir: PathBuf, period: Duration) -> Result<(), Failure> {
    let builder = Node::builder(id).members(MEMBERS).data_dir(dir.join(id.to_string()));
    let node = builder.start(Cron::new(period)).await?;
    let job = Job { id, dir, pause: period / 3 };
    let work = node.while_leader(|token| {
        let (node, job) = (node.clone(), job.clone());
        async move {
            while let Err(error) = run_jobs(&node, &job, token).await {
                println!("node {id}: {error}");
                tokio::time::sleep(job.pause).await;
            }
        }
    });
    Err(work.await.into())
}

/// Runs the job of each minute that is due, also one that the previous leader has not finished.
async fn run_jobs(node: &Node<Cron>, job: &Job, token: FencingToken) -> Result<(), Failure> {
    loop {
        match node.wait_for(|cron| !cron.due.is_empty()).await {
            Err(ReadError::Stopped) => return Ok(()),
            waited => waited?,
        }
        let Some(minute) = node.read(|cron| cron.due.first().copied()).await? else { continue };
        let job = job.clone();
        tokio::task::spawn_blocking(move || job.run(minute, token)).await??;
        node.execute(Command::Done { minute }).await?;
    }
}

/// Work that cannot be cancelled, so it may outlast the leadership.
#[derive(Clone)]
struct Job {
    id: u64,
    dir: PathBuf,
    pause: Duration,
}

impl Job {
    fn run(&self, minute: u32, token: FencingToken) -> Result<(), Failure> {
        self.write(minute, 1, token)?;
        std::thread::sleep(self.pause);
        self.write(minute, 2, token)
    }

    /// Writes a step unless it is written already. The database refuses a former leader.
    fn write(
        &self,
        minute: u32,
        step: u32,
        FencingToken(token): FencingToken,
    ) -> Result<(), Failure> {
        let mut database = database(&self.dir)?;
        let transaction = database.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let is_latest =
            transaction.execute("UPDATE fence SET token = ?1 WHERE token <= ?1", [token])? > 0;
        let insert = match is_latest {
            true => "INSERT OR IGNORE INTO steps VALUES (?1, ?2, ?3)",
            false => "INSERT INTO refused VALUES (?1, ?2, ?3)",
        };
        transaction.execute(insert, (minute, step, self.id))?;
        transaction.commit()?;
        if is_latest { Ok(()) } else { Err("the database has seen a later leader".into()) }
    }
}

fn database(dir: &Path) -> rusqlite::Result<Connection> {
    let database = Connection::open(dir.join("jobs.sqlite"))?;
    database.execute_batch(
        "CREATE TABLE IF NOT EXISTS fence AS SELECT CAST(0 AS BIGINT) AS token;
         CREATE TABLE IF NOT EXISTS steps (minute, step, node, PRIMARY KEY (minute, step));
         CREATE TABLE IF NOT EXISTS refused (minute, step, node);",
    )?;
    Ok(database)
}

/// The process of a node, which is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // Ignore the errors: the process has ended.
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Waits until a query has a row, and returns its minute and its node.
fn wait_for_row(database: &Connection, query: &str) -> Result<(u32, usize), Failure> {
    let deadline = Instant::now() + Duration::from_secs(60);
    while Instant::now() < deadline {
        if let Some(row) = database.query_row(query, [], |row| row.try_into()).optional()? {
            return Ok(row);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Err(format!("no result for {query}").into())
}

fn demonstrate() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let database = database(dir.path())?;
    let start = |id: usize| -> Result<Running, Failure> {
        let mut process = Process::new(std::env::current_exe()?);
        process.arg(id.to_string()).arg(dir.path()).arg("1").stdout(std::process::Stdio::null());
        Ok(Running(process.spawn()?))
    };
    let mut nodes = [start(1)?, start(2)?, start(3)?];
    let find = |query: &str| wait_for_row(&database, query);
    let begun = |after: u32| {
        find(&format!(
            "SELECT minute, node FROM steps WHERE minute > {after} GROUP BY minute HAVING count(*) = 1"
        ))
    };
    let finished = |minute| {
        find(&format!("SELECT minute, node FROM steps WHERE (minute, step) = ({minute}, 2)"))
    };
    let signal = |node: &Running, signal| kill_process(Pid::from_child(&node.0), signal);

    let (minute, killed) = begun(1)?;
    signal(&nodes[killed - 1], Signal::KILL)?;
    assert_ne!(finished(minute)?.1, killed);
    println!("a node was killed halfway through a job, and another one has finished it");
    nodes[killed - 1] = start(killed)?;

    let (minute, paused) = begun(minute + 1)?;
    signal(&nodes[paused - 1], Signal::STOP)?;
    assert_ne!(finished(minute)?.1, paused);
    signal(&nodes[paused - 1], Signal::CONT)?;
    assert_eq!(find("SELECT minute, node FROM refused")?, (minute, paused));
    println!("a node was paused halfway through a job, and its late write was refused");

    let (last, _) = finished(minute + 2)?;
    let count = "SELECT count(*) FROM steps WHERE minute <= ?1";
    assert_eq!(database.query_row(count, [last], |row| row.get::<_, u32>(0))?, 2 * last);
    println!("no minute was skipped or done twice");
    Ok(())
}

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (id, dir, seconds) = match &arguments[..] {
        [] => return demonstrate(),
        [id, dir] => (id, dir, 60),
        [id, dir, seconds] => (id, dir, seconds.parse()?),
        _ => {
            return Err(
                "expected no arguments, or an id, a directory and a period in seconds".into()
            );
        }
    };
    let node = run_node(id.parse()?, dir.into(), Duration::from_secs(seconds));
    tokio::runtime::Runtime::new()?.block_on(node)
}
