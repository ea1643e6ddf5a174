//! A node of Kontiki whose one task calls `execute_stream`. It is a program of its own, because the other
//! one must build with earlier releases.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Instant;

use bytes::Bytes;
use engines_load::{Error, Feed, Member, Program};
use futures_util::{StreamExt, stream};
use kontiki::{App, Consistency, Context, Index, Node, NodeId};
use serde::{Deserialize, Serialize};

fn main() -> Result<(), Error> {
    let program = Program::start()?;
    let _context = program.runtime.enter();
    let members = (1..).zip(program.addresses.clone());
    let builder = Node::builder(program.id).members(members).data_dir(&program.dir);
    program.serve(&[Streaming(program.runtime.block_on(builder.start(Counter(0)))?)])
}

#[derive(Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = Bytes;
    type Response = u64;

    fn apply(&mut self, _: &Context, command: Bytes) -> u64 {
        self.0 += command.len() as u64;
        self.0
    }
}

#[derive(Clone)]
struct Streaming(Node<Counter>);

impl Streaming {
    async fn run(self, feed: Feed, in_flight: usize) {
        let starts = Mutex::new(VecDeque::new());
        let starts = || starts.lock().expect("not poisoned");
        let mut number = 0;
        // No waker is needed: only an outcome makes room, and this task polls again after each.
        let commands = stream::poll_fn(|_| {
            let mut starts = starts();
            if starts.len() == in_flight {
                return Poll::Pending;
            }
            starts.push_back(Instant::now());
            number += 1;
            Poll::Ready(feed.command(number))
        });
        let mut outcomes = self.0.execute_stream(commands);
        while let Some(outcome) = outcomes.next().await {
            let start = starts().pop_front().expect("each outcome has its command");
            feed.record(outcome.map(drop).map_err(Error::from), start.elapsed());
        }
    }
}

impl Member for Streaming {
    fn write_stream(
        &self,
        feed: Feed,
        in_flight: usize,
    ) -> Option<Pin<Box<dyn Future<Output = ()> + Send>>> {
        Some(Box::pin(self.clone().run(feed, in_flight)))
    }

    async fn write(&self, command: Bytes) -> Result<(), Error> {
        Ok(self.0.execute(command).await.map(drop)?)
    }

    async fn read(&self) -> Result<u64, Error> {
        Ok(self.0.read(|counter| counter.0).await?)
    }

    async fn count(&self) -> u64 {
        let local = Consistency::Stale { at_least: Index::ZERO };
        self.0.read_with(local, |counter| counter.0).await.expect("the node runs")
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
