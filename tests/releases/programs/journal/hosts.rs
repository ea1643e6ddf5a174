//! Records three hosts that end without a shutdown, while one group sleeps and another is under load.
//!
//! The files are those of `group.rs`, with one `acknowledged-NAME` for each group and without `roles`.

use std::time::Duration;

use crate::group::{Failure, choose_addresses};
use crate::node::{answer, builder};
use crate::timed::{BUSY, IDLE, Journal, start_host};

pub(crate) async fn record(first_port: u16) -> Result<(), Failure> {
    choose_addresses(first_port)?;
    let mut hosts = Vec::new();
    for id in 1..=3 {
        hosts.push(start_host(builder(id)?).await?);
    }
    answer(hosts[0].root(), "acknowledged-root", &["write", "write-root"]).await?;
    for (group, file) in [(IDLE, "acknowledged-idle"), (BUSY, "acknowledged-busy")] {
        hosts[0].create(group, [1, 2, 3], "journal").await?;
        let node = hosts[0].open::<Journal<2>>(group).await?;
        for round in ["early", "late"] {
            for verb in ["write", "annotate", "key"] {
                answer(&node, file, &[verb, &format!("{verb}-{round}")]).await?;
            }
            answer(&node, file, &["timer", &format!("pending-{round}"), "4000000000"]).await?;
            if round == "early" {
                node.snapshot().await?;
            }
        }
    }
    for host in &hosts {
        while !host.groups().await?.iter().any(|group| group.id == IDLE && group.is_asleep) {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let busy = hosts[1].open::<Journal<2>>(BUSY).await?;
    answer(&busy, "acknowledged-busy", &["load", "a", "1000"]).await?;
    while std::fs::read_to_string("acknowledged-busy")?.lines().count() < 50 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    std::process::exit(0)
}
