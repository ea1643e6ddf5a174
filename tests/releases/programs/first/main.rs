//! The cases of `journal` for the release before 0.1.0, which has no `App`.
//!
//! ```text
//! first group PORT DIR   a group of three that is killed under load
//! first machine          a `SessionMachine`, with a snapshot and later commands
//! ```

#[path = "../journal/group.rs"]
mod group;
mod plain;

use std::time::Duration;

use kontiki::{
    Builder, Consistency, Entry, Index, Node, Payload, Session, SessionMachine, StateMachine,
};

use crate::group::{Failure, UNSUPPORTED, acknowledge, members, serve};
use crate::plain::Plain;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["group", port, backup_dir] => group::record(port.parse()?, backup_dir),
        ["machine"] => record_machine().await,
        ["node", id, _] => {
            // This release takes no snapshot on request.
            let mut builder = builder(id.parse()?).snapshot_entries(120);
            for (member, address) in members()? {
                builder = builder.member(member, address);
            }
            let machine = Plain::default();
            let node = builder.start(machine.clone()).await?;
            serve(async |request| answer(&node, &machine, request).await).await
        }
        _ => Err("expected group or machine".into()),
    }
}

fn builder(id: u64) -> Builder {
    let builder = Builder::new(id).cluster_id(1).data_dir(id.to_string());
    builder.segment_bytes(1 << 20).snapshot_tail_entries(0)
}

async fn answer(node: &Node<String>, machine: &Plain, request: &[&str]) -> Result<String, Failure> {
    Ok(match *request {
        ["write", name] => {
            confirm_leader(node).await;
            let line = node.propose(name.to_owned().into()).await?.response;
            acknowledge("acknowledged", &line);
            line
        }
        ["load", name, count] => {
            for writer in 0..4 {
                let (node, name, count) = (node.clone(), name.to_owned(), count.parse()?);
                tokio::spawn(async move {
                    for number in 0..count {
                        let command = format!("{name}{writer}-{number}");
                        if let Ok(applied) = node.propose(command.into()).await {
                            acknowledge("acknowledged", &applied.response);
                        }
                    }
                });
            }
            String::new()
        }
        ["read"] => {
            confirm_leader(node).await;
            acknowledge("acknowledged", &machine.lines.lock().expect("no panic").join("\n"));
            String::new()
        }
        ["leader"] => node.leader().await.ok_or("stopped")?.get().to_string(),
        ["base"] => node.status().base.0.to_string(),
        ["last"] => node.status().last.0.to_string(),
        ["durable"] => node.status().durable.0.to_string(),
        ["committed"] => node.status().committed.0.to_string(),
        ["snapshot-index"] => node.status().snapshot.0.to_string(),
        _ => UNSUPPORTED.to_owned(),
    })
}

/// Waits for a linearizable read. This release does not retry calls.
async fn confirm_leader<R: Send + 'static>(node: &Node<R>) {
    while node.read(Consistency::Linearizable).await.is_err() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn record_machine() -> Result<(), Failure> {
    let builder = builder(1).member(1, "127.0.0.1:28399").snapshot_entries(7);
    let node = builder.start(SessionMachine::new(Plain::default())).await?;
    let session = Session::open(&node, Duration::from_secs(3600)).await?;
    for number in 1..=8 {
        let applied = session.propose(format!("write-{number}").into()).await?;
        acknowledge("acknowledged", &applied.response);
    }
    while node.status().snapshot == Index::ZERO {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(node.status().snapshot < node.status().applied, "no command follows the snapshot");
    std::process::exit(0)
}
