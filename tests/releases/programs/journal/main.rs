//! Writes test data to the current directory, with the crates of a release from 0.1.0 on.
//! `tests/releases/record` runs this program, and the tests open the data with today's crates.
//!
//! ```text
//! journal group PORT DIR   a group of three that is killed under load, and its backup in DIR
//! journal hosts PORT       three hosts with an idle group
//! journal machine          a state machine with sessions
//! ```

mod group;
#[cfg(not(feature = "lacks-timers"))]
mod hosts;
mod lines;
mod machine;
mod node;
#[cfg(not(feature = "lacks-timers"))]
mod timed;

use kontiki::Node;
use kontiki::sessions::Session;
use kontiki_driver::sessions::{Frame, Outcome, Request};

use crate::group::{Failure, acknowledge};
use crate::machine::{Machine, repeatable};

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["group", port, backup_dir] => group::record(port.parse()?, backup_dir),
        ["machine"] => record_machine().await,
        #[cfg(not(feature = "lacks-timers"))]
        ["hosts", port] => hosts::record(port.parse()?).await,
        #[cfg(not(feature = "lacks-timers"))]
        ["node", id, "1"] => node::run::<timed::Journal<1>>(id.parse()?).await,
        #[cfg(not(feature = "lacks-timers"))]
        ["node", id, "2"] => node::run::<timed::Journal<2>>(id.parse()?).await,
        #[cfg(feature = "lacks-timers")]
        ["node", id, _] => node::run::<lines::Lines>(id.parse()?).await,
        _ => Err("expected group, hosts or machine".into()),
    }
}

/// Writes commands before and after a snapshot, and ends without a shutdown. The file `session` has the id
/// of the session with the repeatable commands.
async fn record_machine() -> Result<(), Failure> {
    let builder = Node::builder(1).data_dir("1").segment_bytes(1 << 20);
    let node = builder.start_machine(Machine::new(true)?).await?;
    let caller = Session::new(&node);
    acknowledge("acknowledged", str::from_utf8(&caller.execute("first").await?)?);
    let open = Frame { clock_ms: 0, request: Request::Open { lifetime_ms: 3_600_000 } };
    let Outcome::Opened(session) = node.propose(open.encode()).await?.response.outcome else {
        return Err("no session".into());
    };
    std::fs::write("session", session.to_string())?;
    for (position, round) in ["early", "late"].into_iter().enumerate() {
        let applied = node.propose(repeatable(session, position).encode()).await?;
        let Outcome::Executed(line) = applied.response.outcome else {
            return Err("not executed".into());
        };
        acknowledge("acknowledged", str::from_utf8(&line)?);
        // Commands that are in flight together may share an entry.
        let execute = |number| caller.execute(format!("{round}-{number}"));
        let lines = tokio::try_join!(execute(1), execute(2), execute(3), execute(4))?;
        for line in <[_; 4]>::from(lines) {
            acknowledge("acknowledged", str::from_utf8(&line)?);
        }
        if round == "early" {
            node.snapshot().await?;
        }
    }
    std::process::exit(0)
}
