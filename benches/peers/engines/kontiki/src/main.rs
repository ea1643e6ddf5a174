//! A node of Kontiki, with the default settings. Variants: `execute`, `many` and `stream` run an `App`, `host`
//! runs one in each group of a `Host`, `propose` runs a `StateMachine`, and `memory` is three such nodes
//! without disk and network. `tables:ROWS`, `cached:ROWS` and `map:ROWS` keep so many rows, and
//! `accounts:KEYS` and `standby:KEYS` so many accounts. `remote` calls through `Host::remote`, and
//! `outside` through a `Caller`. `orders`, `orders-by-hand` and `documents` replicate structs. `updates:ROWS`
//! reads each row before it writes it, and `prefetch:ROWS` does so with a hint. `slow-` before either delays the reads.
//!
//! The driver also builds this program with an earlier release, so later API needs the feature `today`.

mod accounts;
mod documents;
#[cfg(feature = "today")]
mod memory;
mod orders;
mod orders_by_hand;
mod rows;
mod slow_reads;
#[cfg(feature = "today")]
mod stream;
mod updates;

use std::io::{self, Cursor, Read};
#[cfg(feature = "today")]
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use engines_load::{Error, Member, Program};
use kontiki::host::Remote;
use kontiki::machine::{Entry, Handle, Payload, StateMachine};
use kontiki::{App, Caller, CallerLimits, Consistency, Context, GroupId, Host, Index};
use kontiki::{Node, NodeId, Tables};
use serde::{Deserialize, Serialize};

use accounts::Bank;
use updates::Updates;

/// The longest wait for the other nodes.
const START_MAX: Duration = Duration::from_secs(30);
/// The most commands in a call of `execute_many`.
const LIST_MAX: usize = 256;
/// The size of lists that stands for one stream.
const ENDLESS: usize = usize::MAX;
#[cfg(feature = "today")]
const LARGE_CACHE_BYTES: usize = 1 << 30;

fn main() -> Result<(), Error> {
    let program = Program::start()?;
    let runtime = &program.runtime;
    let _context = runtime.enter();
    let members = (1..).zip(program.addresses.clone());
    let builder = Node::builder(program.id).members(members).data_dir(&program.dir);
    if let Some((place, size)) = program.variant.split_once(':') {
        let size = size.parse()?;
        let rows = |builder, tables| {
            let node = runtime.block_on(rows::Rows::start(builder, tables, size))?;
            program.serve(&[Executing::<1, _>(node)])
        };
        return match place {
            "accounts" => program.serve(&[runtime.block_on(Bank::<false>::start(builder, size))?]),
            "standby" => program.serve(&[runtime.block_on(Bank::<true>::start(builder, size))?]),
            #[cfg(feature = "today")]
            "cached" => rows(builder.table_cache_bytes(LARGE_CACHE_BYTES), Some(Tables::default())),
            "updates" | "slow-updates" => Updates::<false>::serve(&program, builder, size),
            #[cfg(feature = "today")]
            "prefetch" | "slow-prefetch" => Updates::<true>::serve(&program, builder, size),
            "tables" => rows(builder, Some(Tables::default())),
            _ => rows(builder, None),
        };
    }
    match program.variant.as_str() {
        "execute" => program.serve(&[Executing::<1>(runtime.block_on(builder.start(Counter(0)))?)]),
        "many" => {
            program.serve(&[Executing::<LIST_MAX>(runtime.block_on(builder.start(Counter(0)))?)])
        }
        "stream" => {
            program.serve(&[Executing::<ENDLESS>(runtime.block_on(builder.start(Counter(0)))?)])
        }
        "host" => {
            let host = builder.start_host(Counter(0), |group| group.start(Counter(0)));
            let host = runtime.block_on(host)?;
            let groups = (1..=program.groups).map(|id| runtime.block_on(join(&host, GroupId(id))));
            program.serve(&groups.collect::<Vec<_>>())
        }
        "remote" => {
            let host = builder.start_host(Counter(0), |group| group.start(Counter(0)));
            let host = runtime.block_on(host)?;
            let member = runtime.block_on(join(&host, GroupId(1)));
            program.serve(&[Calling { member, remote: host.remote(GroupId(1), [1]) }])
        }
        "outside" => {
            let node = builder.serve_callers(CallerLimits::default()).start(Counter(0));
            let member = Executing(runtime.block_on(node)?);
            let caller = Caller::builder(program.addresses.clone()).call_timeout(START_MAX);
            program.serve(&[Calling { member, remote: runtime.block_on(caller.connect())?.root() }])
        }
        "propose" => {
            let start = |machine| Ok(runtime.block_on(builder.start_machine(machine))?);
            program.serve(&[Proposing::start(start)?])
        }
        "orders" => {
            let node = runtime.block_on(builder.start(orders::Shop::default()))?;
            program.serve(&[Executing::<1, _>(node)])
        }
        "documents" => {
            let node = runtime.block_on(builder.start(documents::Archive::default()))?;
            program.serve(&[Executing::<1, _>(node)])
        }
        "orders-by-hand" => program.serve(&[runtime.block_on(orders_by_hand::start(builder))?]),
        #[cfg(feature = "today")]
        "memory" => program.serve(&memory::start()?),
        other => Err(format!("unknown variant {other}").into()),
    }
}

/// Returns this host's member of a group, which host 1 creates. Retries after any error, because
/// each step may be repeated, and the driver limits the time of the start.
async fn join(host: &Host<Counter>, group: GroupId) -> Executing<1> {
    let attempt = async || {
        if host.id().get() == 1 {
            host.create(group, [1, 2, 3], "").await?;
            host.prefer_leader(group, 1).await?;
        }
        host.open(group).await
    };
    loop {
        match attempt().await {
            Ok(node) => return Executing(node),
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = Bytes; // Serde would encode a `Vec<u8>` byte by byte.
    type Response = u64;

    fn apply(&mut self, _: &Context, command: Bytes) -> u64 {
        self.0 += command.len() as u64;
        self.0
    }
}

/// An app that counts the bytes of its commands.
trait Counting: App<Command: Send + Sync, Response: Send> {
    /// Returns a command that counts as these bytes.
    fn command(bytes: Bytes) -> Self::Command;

    fn count(&self) -> u64;
}

impl Counting for Counter {
    fn command(bytes: Bytes) -> Bytes {
        bytes
    }

    fn count(&self) -> u64 {
        self.0
    }
}

struct Executing<const BATCH_MAX: usize, A = Counter>(Node<A>);

impl<const BATCH_MAX: usize, A> Clone for Executing<BATCH_MAX, A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<const BATCH_MAX: usize, A: Counting> Member for Executing<BATCH_MAX, A> {
    const BATCH_MAX: usize = BATCH_MAX;

    async fn write_many(&self, commands: &[Bytes]) -> Result<(), Error> {
        if BATCH_MAX == 1 {
            return self.write(commands[0].clone()).await;
        }
        let commands = Vec::from_iter(commands.iter().cloned().map(A::command));
        let outcomes = self.0.execute_many(commands).await;
        Ok(outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))?)
    }

    #[cfg(feature = "today")]
    fn write_stream(
        &self,
        feed: engines_load::Feed,
        in_flight: usize,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        (BATCH_MAX == ENDLESS).then(|| Box::pin(stream::run(self.0.clone(), feed, in_flight)) as _)
    }

    async fn write(&self, command: Bytes) -> Result<(), Error> {
        Ok(self.0.execute(A::command(command)).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        Ok(self.0.read(A::count).await?)
    }

    async fn count(&self) -> u64 {
        let local = Consistency::Stale { at_least: Index::ZERO };
        self.0.read_with(local, A::count).await.expect("the node runs")
    }

    fn is_leader(&self) -> bool {
        self.0.fencing_token().is_some()
    }

    fn term(&self) -> u64 {
        self.0.leadership().current().term.0
    }

    async fn yield_to_first(&self) {
        let _ = self.0.transfer_leadership(NodeId::new(1)).await; // The driver asks again.
    }
}

/// A member whose callers do not use it, but call the leader over the network.
#[derive(Clone)]
struct Calling {
    member: Executing<1>,
    remote: Remote<Counter>,
}

impl Member for Calling {
    async fn write(&self, command: Bytes) -> Result<(), Error> {
        Ok(self.remote.execute(command).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        self.member.read().await
    }

    async fn count(&self) -> u64 {
        self.member.count().await
    }

    fn is_leader(&self) -> bool {
        self.member.is_leader()
    }

    fn term(&self) -> u64 {
        self.member.term()
    }

    async fn yield_to_first(&self) {
        self.member.yield_to_first().await;
    }
}

struct Machine {
    count: Arc<AtomicU64>,
    applied: Index,
}

impl StateMachine for Machine {
    type Response = u64;
    type Error = io::Error;

    fn applied(&self) -> Index {
        self.applied
    }

    fn is_quick(&self, _: &[Entry]) -> bool {
        true
    }

    fn apply(&mut self, entries: &[Entry], responses: &mut Vec<u64>) -> io::Result<()> {
        let mut count = self.count.load(Relaxed);
        for entry in entries {
            if let Payload::Command(command) = &entry.payload {
                count += command.len() as u64;
                responses.push(count);
            }
            self.applied = entry.index;
        }
        self.count.store(count, Relaxed);
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.count.load(Relaxed).to_le_bytes())))
    }

    fn restore(&mut self, applied: Index, state: &mut dyn Read) -> io::Result<()> {
        let mut count = [0; 8];
        state.read_exact(&mut count)?;
        self.count.store(u64::from_le_bytes(count), Relaxed);
        self.applied = applied;
        Ok(())
    }
}

#[derive(Clone)]
struct Proposing<R = u64> {
    node: Handle<R>,
    /// Returns a command that counts as these bytes.
    command: fn(Bytes) -> Bytes,
    count: Arc<AtomicU64>,
}

impl Proposing {
    fn start(start: impl FnOnce(Machine) -> Result<Handle<u64>, Error>) -> Result<Self, Error> {
        let count = Arc::<AtomicU64>::default();
        let node = start(Machine { count: Arc::clone(&count), applied: Index::ZERO })?;
        Ok(Self { node, command: Counter::command, count })
    }
}

impl<R: Clone + Send + Sync + 'static> Member for Proposing<R> {
    async fn write(&self, command: Bytes) -> Result<(), Error> {
        Ok(self.node.propose((self.command)(command)).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        Ok(self.node.read_with(Consistency::Linearizable, || self.count.load(Relaxed)).await?)
    }

    async fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    fn is_leader(&self) -> bool {
        self.node.fencing_token().is_some()
    }

    fn term(&self) -> u64 {
        self.node.leadership().current().term.0
    }

    async fn yield_to_first(&self) {
        let _ = self.node.transfer_leadership(NodeId::new(1)).await; // The driver asks again.
    }
}
