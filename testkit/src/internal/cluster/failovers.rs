//! **A dead leader is replaced within about an election timeout**, although its followers notice the loss
//! at different times, have different logs, or have just refused a candidate.

use core::time::Duration;

use kontiki_core::{Envelope, Message, NodeId};

use super::{CoreCluster, Dice, Options};

/// An election timeout, and a heartbeat interval for the election.
const FAILOVER_MAX: Duration = Duration::from_millis(1100);

/// Lets the leader's machine die, and returns the time until there is another leader.
///
/// # Panics
/// Panics if that takes too long.
pub fn replace_leader(seed: u64) -> Duration {
    let mut dice = Dice::new(seed);
    let nodes = dice.pick(&[3, 3, 4, 5, 7]);
    let mut cluster = CoreCluster::new(Options { nodes, seed, ..Options::default() });
    cluster.run_for(Duration::from_secs(6));
    let leader = cluster.leader().expect("a healthy cluster has a leader");
    let followers: Vec<_> = cluster.ids().into_iter().filter(|&id| id != leader).collect();

    // A follower that has seen late heartbeats waits longer for the next one.
    for &id in &followers {
        cluster.network().hold((leader, id));
        cluster.run_for(Duration::from_millis(dice.pick(&[0, 0, 150, 300])));
        cluster.network().heal((leader, id));
    }
    cluster.run_for(Duration::from_millis(200 + dice.below(100)));

    let lagging: Vec<_> = followers.iter().copied().filter(|_| dice.chance(400)).collect();
    for &id in &lagging {
        cluster.network().cut((leader, id));
    }
    cluster.propose(leader, ["last"]);
    cluster.settle();
    cluster.crash(leader, 0);
    if let [candidate] = lagging[..]
        && dice.chance(500)
    {
        hand_over(&mut cluster, leader, candidate);
    }
    let took = cluster.run_until(FAILOVER_MAX, |cluster| cluster.leader().is_some());
    took.unwrap_or_else(|| panic!("seed {seed}: no leader after {FAILOVER_MAX:?}"))
}

/// Tells a follower to campaign, as a leader does whose disk has failed.
fn hand_over(cluster: &mut CoreCluster, from: NodeId, to: NodeId) {
    cluster.deliver(Envelope { from, to, term: cluster.term(), message: Message::TimeoutNow });
}
