//! The search of hosts with placement. No operator moves a replica here: after each episode, the groups
//! must be complete, spread and balanced by themselves, and then stay where they are.
//!
//! | Part | File |
//! |---|---|
//! | The machines, and the calls of their operator | `placed/cluster.rs` |
//! | The commands and queries of the caller outside | `placed/load.rs` |
//! | The kinds of episodes, and those in which hosts come and go | `placed/episodes.rs` |
//! | The episodes in which disks, tables and replicas fail | `placed/harm.rs` |
//! | The backup of all groups, and its restore | `placed/backup.rs` |
//! | The bounds of progress under load | `placed/calm.rs` |
//! | The checks after each episode | `placed/rest.rs` |

mod backup;
mod calm;
mod cluster;
mod episodes;
mod harm;
mod load;
mod rest;

use std::mem;

use kontiki_testkit::Dice;
use kontiki_testkit::history::{History, ListAppend};
use kontiki_testkit::world::{Failure, Run, World};

use super::service::HAS_TABLES;
use cluster::Cluster;
use episodes::Kind;
use rest::rest;

const EPISODES: usize = 3;

pub(in crate::commands) fn run_seed(seed: u64) -> Result<Run<History<ListAppend>>, Failure> {
    World::try_run(seed, async |world| {
        HAS_TABLES.set(seed % 2 == 1);
        // The shape of the cluster and the kinds of episodes follow from the seed alone, so a change
        // of the engine keeps them.
        let mut plan = Dice::new(seed);
        let cluster = Cluster::found(world, &mut plan).await;
        let mut before = rest(&cluster).await;
        for _ in 0..EPISODES {
            let kind = Kind::choose(&cluster, &mut plan);
            episodes::play(&cluster, kind).await;
            let after = rest(&cluster).await;
            assert!(kind.may_move() || before == after, "{before:?} became {after:?}");
            before = after;
            load::check_answers(&cluster).await;
            load::check_history(&cluster);
        }
        mem::take(&mut cluster.facts().history)
    })
}
