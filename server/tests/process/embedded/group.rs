//! An embedded group, and the command line that operates it.

use std::path::PathBuf;
use std::time::Duration;

use kontiki::{App, Builder, Context, Node};
use kontiki_harness::free_address;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::kit::{Ran, command, until};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Sum(pub(super) u64);

impl App for Sum {
    const VERSION: u32 = 3;
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }
}

pub(super) struct Group {
    pub(super) nodes: Vec<Node<Sum>>,
    pub(super) addresses: Vec<String>,
    pub(super) dir: TempDir,
}

impl Group {
    /// Chooses the addresses of a group, and starts no node.
    pub(super) fn planned(size: usize) -> Self {
        let addresses = (0..size).map(|_| free_address()).collect();
        Self { nodes: Vec::new(), addresses, dir: tempfile::tempdir().expect("a directory") }
    }

    /// Starts a group whose admin service is open, and waits until all nodes serve.
    pub(super) async fn start(size: usize) -> Self {
        let mut group = Self::planned(size);
        for id in 1..=size as u64 {
            group.nodes.push(group.founder(id).start(Sum::default()).await.expect("starts"));
        }
        for node in &group.nodes {
            until("the node serves", async || node.read(|_| ()).await.ok()).await;
        }
        group
    }

    pub(super) fn data_dir(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Returns the settings of a node without members and without an open admin service.
    pub(super) fn builder(&self, id: u64) -> Builder {
        // The time in which a caller must send its first request grows with the election timeout.
        Node::builder(id).data_dir(self.data_dir(id)).election_timeout(Duration::from_secs(2))
    }

    pub(super) fn founder(&self, id: u64) -> Builder {
        self.builder(id).members((1..).zip(&self.addresses)).admin_without_tls()
    }

    /// Runs a command with the addresses of the founders as endpoints.
    pub(super) async fn run(&self, args: &[&str]) -> Ran {
        kontiki(&[args, &["--endpoints", &self.addresses.join(",")]].concat()).await
    }
}

/// Runs a command without blocking the runtime, on which the nodes run.
pub(super) async fn kontiki(args: &[&str]) -> Ran {
    let output = tokio::process::Command::from(command()).args(args).output().await;
    let ran = Ran::from(output.expect("the binary runs"));
    println!("$ kontiki {}\n{}{}", args.join(" "), ran.stdout, ran.stderr);
    ran
}
