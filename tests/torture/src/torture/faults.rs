//! The beginning and the end of faults that last for a while.

use std::time::Duration;

use tokio::time::sleep;

use super::cluster::Cluster;
use super::schedule::{Fault, Partition, Target};
use kontiki_server::cli::Failure;

/// An active fault.
pub(crate) struct ActiveFault {
    /// The affected nodes.
    victims: Vec<usize>,
    /// The outcome, in words that the report counts.
    pub(crate) words: Vec<(&'static str, u64)>,
}

impl Cluster {
    pub(crate) async fn begin(&mut self, fault: &Fault) -> Result<ActiveFault, Failure> {
        let leader = self.leader().await;
        let begun = match fault {
            Fault::Killed { target, again } => {
                let victims = self.find(*target).await;
                for at in &victims {
                    self.kill(*at);
                }
                let killed = (victims.len() * (1 + again.len())) as u64;
                let words =
                    [vec![("processes", killed)], words(*target, &victims, leader)].concat();
                ActiveFault { victims, words }
            }
            Fault::Paused(target) => {
                let victims = self.find(*target).await;
                victims.iter().for_each(|at| self.pause(*at));
                ActiveFault { words: words(*target, &victims, leader), victims }
            }
            Fault::Partition(partition) => {
                let links = self.links(*partition).await;
                self.cut(&links);
                ActiveFault { victims: Vec::new(), words: vec![(name(*partition), 1)] }
            }
            Fault::Slow(delay) => {
                self.links.slow(*delay);
                ActiveFault { victims: Vec::new(), words: vec![("all links", 1)] }
            }
        };
        Ok(begun)
    }

    pub(crate) async fn end_fault(
        &mut self,
        fault: &Fault,
        begun: &ActiveFault,
    ) -> Result<(), Failure> {
        match fault {
            Fault::Killed { again, .. } => {
                self.start_all(&begun.victims);
                for pause in again {
                    sleep(*pause).await;
                    for at in &begun.victims {
                        self.kill(*at);
                    }
                    self.start_all(&begun.victims);
                }
            }
            Fault::Paused(_) => {
                for at in &begun.victims {
                    self.resume(*at);
                    // Resume them one after the other.
                    sleep(Duration::from_millis(5)).await;
                }
            }
            Fault::Partition(_) | Fault::Slow(_) => self.links.repair(),
        }
        Ok(())
    }

    pub(super) fn start_all(&mut self, victims: &[usize]) {
        victims.iter().for_each(|at| self.start_node(*at))
    }
}

fn words(target: Target, victims: &[usize], leader: Option<usize>) -> Vec<(&'static str, u64)> {
    let has_leader = leader.is_some_and(|leader| victims.contains(&leader));
    let group = match target {
        Target::Majority(_) => "a majority at once",
        Target::All => "all at once",
        Target::Leader | Target::Node(_) if has_leader => "the leader alone",
        Target::Leader | Target::Node(_) => "a follower alone",
    };
    vec![(group, 1)]
}

fn name(partition: Partition) -> &'static str {
    match partition {
        Partition::Isolate(_) => "a node isolated",
        Partition::DropSent(_) => "messages from a node",
        Partition::DropReceived(_) => "messages to a node",
        Partition::Pair(..) => "one link",
        Partition::Minority(_) => "a minority isolated",
    }
}
