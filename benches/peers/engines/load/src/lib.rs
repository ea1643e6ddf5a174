//! The part of a node program that is the same for every library: its arguments, the callers, and
//! the answers to the driver. `go/load` and `java` are the same in those languages.
//!
//! The driver writes one command in each line, and a node answers with lines of numbers:
//!
//! ```text
//! status                                   LED_GROUPS SUM_OF_TERMS COUNTED_BYTES
//! yield                                    0
//! load BYTES CALLERS WARM_MS MEASURE_MS    0, when the measurement begins
//!                                          CALLS FAILED NANOS, when it ends
//!                                          P50_NANOS P99_NANOS ALL_CALLS ALL_FAILED, at the end
//! arrive BYTES RATE WARM_MS MEASURE_MS     the same, for calls that begin independently
//! pauses                                   SLOWEST_NANOS SNAPSHOTS of the last load; not in Java
//! compiled                                 MILLIS for which the JVM has compiled; only in Java
//! ```
//! With accounts, `load` and `arrive` end with a further number. The measurement then continues until
//! the node has written so many snapshots.

mod callers;
mod tally;

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Runtime;

pub use crate::callers::Feed;
use crate::callers::{Load, Pace, Pauses};

/// The error of a call or of a program.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A node program, with its arguments: `VARIANT ID GROUPS DIR ADDRESS...`.
pub struct Program {
    pub variant: String,
    /// The number of this node, from 1 to 3.
    pub id: u64,
    pub groups: u64,
    pub dir: PathBuf,
    pub addresses: Vec<String>,
    pub runtime: Runtime,
    commands: Receiver<String>,
}

/// This process's member of one group.
pub trait Member: Clone + Send + Sync + 'static {
    /// The most commands that a caller passes to [`write_many`](Self::write_many).
    const BATCH_MAX: usize = 1;

    /// Replicates the commands, and returns once all are applied here.
    fn write_many(&self, commands: &[Bytes]) -> impl Future<Output = Result<(), Error>> + Send {
        assert_eq!(commands.len(), 1, "a member with batches replaces this method");
        self.write(commands[0].clone())
    }
    /// Replicates the commands of one task in order, with so many in flight, until the feed has no more.
    /// Returns `None` if the member has no such call.
    fn write_stream(
        &self,
        _: Feed,
        _in_flight: usize,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        None
    }
    /// Replicates a command, and returns once it is applied here.
    fn write(&self, command: Bytes) -> impl Future<Output = Result<(), Error>> + Send;
    /// Reads the count, linearizably.
    fn read(&self) -> impl Future<Output = Result<u64, Error>> + Send;
    /// Returns the bytes that this member has counted so far.
    fn count(&self) -> impl Future<Output = u64>;
    /// Returns the number of snapshots that this member has written, if it counts them.
    fn snapshots(&self) -> u64 {
        0
    }
    fn is_leader(&self) -> bool;
    fn term(&self) -> u64;
    /// Asks for node 1 to become the leader.
    fn yield_to_first(&self) -> impl Future<Output = ()> {
        async {}
    }
}

impl Program {
    /// Reads the arguments. From now on the process ends as soon as its standard input closes, so
    /// that no node outlives the driver.
    pub fn start() -> Result<Self, Error> {
        let args: Vec<String> = std::env::args().skip(1).collect();
        let [variant, id, groups, dir, addresses @ ..] = &args[..] else {
            return Err("expected VARIANT ID GROUPS DIR ADDRESS...".into());
        };
        let (sender, commands) = channel();
        std::thread::spawn(move || {
            let mut lines = std::io::stdin().lines().map_while(Result::ok);
            let _ = lines.try_for_each(|line| sender.send(line)); // Fails only during the exit.
            std::process::exit(0)
        });
        Ok(Self {
            variant: variant.clone(),
            id: id.parse()?,
            groups: groups.parse()?,
            dir: dir.into(),
            addresses: addresses.to_vec(),
            runtime: Runtime::new()?,
            commands,
        })
    }

    /// Answers the commands of the driver. The callers use the first `groups` members; any others
    /// are their followers in the same process.
    pub fn serve<M: Member>(&self, members: &[M]) -> Result<(), Error> {
        let called = &members[..self.groups as usize];
        let mut pauses = Pauses::default();
        for line in &self.commands {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["status"] => {
                    let led = called.iter().filter(|it| it.is_leader()).count();
                    let terms: u64 = called.iter().map(Member::term).sum();
                    let counts = members.iter().map(|it| self.runtime.block_on(it.count()));
                    println!("{led} {terms} {}", counts.sum::<u64>());
                }
                ["yield"] => {
                    for leader in members.iter().filter(|it| it.is_leader()) {
                        self.runtime.block_on(leader.yield_to_first());
                    }
                    println!("0");
                }
                [kind @ ("load" | "arrive"), bytes, number, warm_ms, measure_ms, ref rest @ ..] => {
                    let load = Load {
                        bytes: bytes.parse()?,
                        pace: match kind {
                            "load" => Pace::InFlight(number.parse()?),
                            _ => Pace::PerSecond(number.parse()?),
                        },
                        warm: Duration::from_millis(warm_ms.parse()?),
                        measure: Duration::from_millis(measure_ms.parse()?),
                        snapshots_min: rest.first().map_or(Ok(0), |count| count.parse())?,
                    };
                    pauses = load.run(&self.runtime, called);
                }
                ["pauses"] => println!("{} {}", pauses.slowest_nanos, pauses.snapshots),
                _ => return Err(format!("unknown command {line:?}").into()),
            }
        }
        Ok(())
    }
}
