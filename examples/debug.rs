//! cargo run --example debug -- run data '{"Add":"send the invoices"}'
//!
//! The job queue of `docs/embed/debug.md`, on one node, with the tools that look into its past.
//!
//! ```text
//!   run DIR COMMAND...      executes commands, which are given in JSON, and prints the jobs
//!   commands DIR            prints the commands that were executed
//!   state DIR INDEX         prints the jobs after an entry
//!   before DIR              finds the command that has emptied the queue, and saves the state before it
//!   restore DIR BACKUP      founds a new group from a backup, and prints its jobs
//! ```
//! A restore gives up all later commands. The example `undo` keeps them.

use std::hint::black_box;

use kontiki::replay::Replay;
use kontiki::{App, Builder, Context, Index, Node};
use serde::{Deserialize, Serialize};

type Failure = Box<dyn std::error::Error>;

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    jobs: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Add(String),
    /// Removes all jobs with this prefix.
    Purge {
        prefix: String,
    },
    /// Allocates so many bytes. Too many end the process.
    Reserve(usize),
}

impl App for Queue {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, _: &Context, command: Command) {
        match command {
            Command::Add(job) => self.jobs.push(job),
            Command::Purge { prefix } => self.jobs.retain(|job| !job.starts_with(&prefix)),
            Command::Reserve(bytes) => drop(black_box(Vec::<u8>::with_capacity(bytes))),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false);
    log.with_max_level(tracing_subscriber::filter::LevelFilter::WARN).init();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["run", dir, commands @ ..] => run(node(dir), commands).await,
        ["restore", dir, backup] => run(node(dir).found_from_backup(backup), &[]).await,
        ["commands", dir] => Ok(print_commands(dir)?),
        ["state", dir, index] => Ok(print_state(dir, Index(index.parse()?))?),
        ["before", dir] => Ok(save_before(dir)?),
        _ => Err("expected run, commands, state, before or restore, and a directory".into()),
    }
}

fn node(dir: &str) -> Builder {
    Node::builder(1).members([(1, "127.0.0.1:7501")]).data_dir(dir)
}

async fn run(builder: Builder, commands: &[&str]) -> Result<(), Failure> {
    let node = builder.start(Queue::default()).await?;
    for command in commands {
        node.execute(serde_json::from_str(command)?).await?;
    }
    println!("{:?}", node.read(|queue| queue.jobs.clone()).await?);
    node.shutdown().await;
    Ok(())
}

fn print_commands(dir: &str) -> Result<(), kontiki::Error> {
    let mut replay = Replay::open(dir, Queue::default)?;
    while let Some(executed) = replay.next_command()? {
        println!("{} {:?}", executed.index, executed.command);
    }
    Ok(())
}

fn print_state(dir: &str, index: Index) -> Result<(), kontiki::Error> {
    let mut replay = Replay::open(dir, Queue::default)?;
    replay.seek(index)?;
    replay.read(|queue| println!("{:?}", queue.jobs))?;
    Ok(())
}

fn save_before(dir: &str) -> Result<(), kontiki::Error> {
    let mut replay = Replay::open(dir, Queue::default)?;
    if let Some(found) = replay.find(|queue| queue.jobs.is_empty())? {
        println!("{:?} has emptied the queue", found.command);
        replay.seek(found.index.prev())?;
        replay.save("before.backup")?;
    }
    Ok(())
}
