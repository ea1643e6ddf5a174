//! The *busy calm*: all faults are healed, the load goes on, and pending work must end within a bound.
//!
//! `docs/learn/guarantees.md` states the bounds. Change both together.
//!
//! | Part | File |
//! |---|---|
//! | The load | `calm/load.rs` |
//! | The duties of a leader, and of its members | `calm/duties.rs` |
//! | Calls beside slow members, commands and reads | `calm/slowness.rs` |
//! | The service whose work takes time | `calm/worker.rs` |

mod duties;
mod load;
mod slowness;
mod worker;

use std::sync::Arc;
use std::time::Duration;

use kontiki::machine::Handle;
use kontiki::sessions::Answer;
use kontiki::{GroupId, NodeId};
use kontiki_testkit::Dice;
use kontiki_testkit::world::Machine;
use tokio::time::{sleep, timeout};

use super::runbook;
use super::service::on;
use super::site::{Site, pick};
use load::Load;
pub(super) use worker::{KIND as WORKER_KIND, Worker};

/// The election timeout of the nodes, which is the unit of all bounds.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two looks at a condition.
const POLL: Duration = Duration::from_millis(20);
/// The number of things that are pending in one calm, one after the other.
const PENDING: usize = 2;

/// A group with at least three voters, as it is at one moment.
struct Subject {
    group: GroupId,
    leader: Member,
    followers: Vec<Member>,
}

#[derive(Clone)]
struct Member {
    id: NodeId,
    machine: Machine,
    node: Handle<Answer>,
}

/// Runs a calm in a world that has settled, and lets it settle again.
pub(super) async fn play(site: &Arc<Site>, kinds: &mut Dice) {
    let dice = &mut site.world.dice();
    let load = Load::choose(kinds);
    for kind in [(); PENDING].map(|()| kinds.below(if site.has_hosts { 13 } else { 8 })) {
        let mut subjects = Vec::new();
        for group in site.groups() {
            let is_movable = group != GroupId::ROOT || kind != 8;
            subjects.extend(Subject::of(site, group).await.filter(|_| is_movable));
        }
        let Some(subject) = pick(dice, subjects) else { continue };
        let running = load.start(site, subject.group).await;
        sleep(TIMEOUT / 2).await;
        match kind {
            0 => duties::promote(site).await,
            1 => duties::change_voters(&subject).await,
            2 => duties::refuse_change(&subject).await,
            3 => duties::prefer_leader(site, &subject, dice).await,
            4 => duties::transfer(site, &subject, dice).await,
            5 => duties::return_member(site, &subject, dice).await,
            6 => duties::snapshot(site, &subject, dice).await,
            7 => duties::repair(site, &subject).await,
            8 => duties::move_replica(site, &subject, dice).await,
            9 | 10 => slowness::slow_member(site, dice).await,
            _ => slowness::slow_neighbours(site, dice).await,
        }
        drop(running);
        site.world.settle().await;
    }
    runbook::recover(site).await;
}

impl Subject {
    /// Returns `None` unless all members run and vote, and one of them leads.
    async fn of(site: &Site, group: GroupId) -> Option<Self> {
        let mut followers = members(site, group).await;
        followers.sort_by_cached_key(|_| site.world.dice().any());
        let at = followers.iter().position(Member::leads)?;
        let leader = followers.remove(at);
        let membership = leader.node.status().members.membership;
        let is_whole = membership.members().len() == followers.len() + 1
            && followers.iter().all(|member| membership.is_voter(member.id));
        (is_whole && followers.len() >= 2).then_some(Self { group, leader, followers })
    }
}

impl Member {
    fn leads(&self) -> bool {
        self.node.fencing_token().is_some()
    }
}

/// Returns the running replicas of a group of lists.
async fn members(site: &Site, group: GroupId) -> Vec<Member> {
    let mut members = Vec::new();
    for machine in site.world.machines() {
        let node = on!(machine, |server| server.open(group).await.map(|node| Handle::clone(&node)));
        if let Some(Ok(node)) = node {
            members.push(Member { id: node.status().id, machine, node });
        }
    }
    members
}

/// Fails the run unless `pending` ends within this many election timeouts.
async fn within<T>(timeouts: u32, what: &str, pending: impl Future<Output = T>) -> T {
    let ended = timeout(TIMEOUT * timeouts, pending).await;
    ended.unwrap_or_else(|_| panic!("under load, {what} takes over {timeouts} election timeouts"))
}

async fn until(mut holds: impl FnMut() -> bool) {
    while !holds() {
        sleep(POLL).await;
    }
}
