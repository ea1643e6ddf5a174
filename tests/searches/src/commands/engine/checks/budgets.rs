//! Samples the machines during the whole run, for the limits that must hold at every moment.

use std::collections::BTreeMap;
use std::path::Path;

use kontiki::GroupId;
use kontiki::status::Status;
use kontiki_driver::threshold::Threshold;
use kontiki_storage::{Access, Disk};
use kontiki_testkit::world::Machine;
use tokio::time::{Instant, sleep, timeout};

use crate::commands::engine::cluster::{Cluster, is_shard, root};
use crate::commands::engine::plan::{Need, SECOND};
use crate::commands::engine::program::REPLICAS;
use crate::commands::engine::service::{TABLES, scattered};

/// The room for the pages that a flush copies. The manual's figure is for far larger flushes.
const FLUSH_BYTES: u64 = 1 << 20;
/// The most commands of one session in flight, and those of other processes at which a replica refuses more.
pub(crate) const WINDOW_MAX: Threshold<u64> = Threshold { usual: 16_384, shrunk: 256 };
const RELAYED_MAX: Threshold<u64> = Threshold { usual: 65_536, shrunk: 256 };
/// The least limit that a measured `apply` is checked against. A session may have so many commands of a new load.
const FIRST_WINDOW: Threshold<u64> = Threshold { usual: 1024, shrunk: 64 };
/// The room in a backlog for the entries that the nodes propose themselves.
pub(crate) const CONTROL_ENTRIES: u64 = 64;

pub(crate) async fn watch(cluster: Cluster) {
    let mut led_at = Instant::now();
    let mut applied = BTreeMap::new();
    loop {
        sleep(SECOND / 2).await;
        let mut roots = cluster.world.machines().into_iter().filter_map(|machine| root(&machine));
        if roots.all(|node| node.status().leadership.leader.is_some()) {
            led_at = Instant::now();
        } else if led_at.elapsed() + SECOND / 2 >= 3 * cluster.plan.election_timeout {
            // Excuse: host without root.
            cluster.facts().ledger.excuse_hosted_clocks();
        }
        let row_bytes = scattered::BYTES_MAX + cluster.facts().filled_bytes;
        cluster.world.machines().iter().for_each(|machine| check_space(machine, row_bytes));
        // A frozen host does not answer.
        let statuses = timeout(SECOND / 10, cluster.statuses()).await.unwrap_or_default();
        check_backlog(&cluster, &statuses, &mut applied);
        if cluster.plan.has(Need::Placed) {
            check_voters(&cluster, &statuses);
        }
    }
}

/// Checks the formula of `docs/embed/disk-space.md`, for a replica that has both its old rows and new ones.
fn check_space(machine: &Machine, row_bytes: u64) {
    let file = machine.disk().open(Path::new(TABLES), Access::Read);
    let length = file.and_then(|file| file.len()).unwrap_or(0);
    let length_max = 2 * (3 * 2 * row_bytes + FLUSH_BYTES);
    assert!(length <= length_max, "the tables of {machine:?} take {length} bytes");
}

/// Checks the entries that are committed, and that no replica has applied. `applied_before` has the progress at
/// the last sample, because the only replica that has applied the entries may have moved away since.
fn check_backlog(
    cluster: &Cluster,
    statuses: &[(GroupId, Status)],
    applied_before: &mut BTreeMap<GroupId, u64>,
) {
    let mut progress = BTreeMap::<_, (u64, u64)>::new();
    for (group, status) in statuses.iter().filter(|(_, status)| status.replay_target.is_none()) {
        let (committed, applied) = progress.entry(*group).or_default();
        *committed = status.committed.0.max(*committed);
        *applied = status.applied.0.max(*applied);
    }
    let in_time = |each| (cluster.plan.call_time() / 16).div_duration_f64(each) as u64;
    let facts = cluster.facts();
    let machines = cluster.world.machines().len() as u64;
    let commands_max = match facts.command_time.map(in_time) {
        Some(window) => machines * window.clamp(FIRST_WINDOW.get(), WINDOW_MAX.get()),
        None if facts.has_one_proposer => WINDOW_MAX.get(),
        None => machines * WINDOW_MAX.get().max(RELAYED_MAX.get()),
    };
    let backlog_max = commands_max + CONTROL_ENTRIES;
    for (group, (committed, applied)) in progress {
        // A group that has begun again has fewer entries.
        let before = applied_before.get(&group).copied().filter(|before| *before <= committed);
        let applied = applied.max(before.unwrap_or_default());
        applied_before.insert(group, applied);
        let backlog = committed.saturating_sub(applied);
        assert!(backlog <= backlog_max, "group {group} has {backlog} entries to apply");
    }
}

/// Checks that no move changes the number of a group's voters.
fn check_voters(cluster: &Cluster, statuses: &[(GroupId, Status)]) {
    let groups = &cluster.facts().groups;
    for (group, status) in statuses.iter().filter(|(group, _)| is_shard(*group)) {
        let is_placed = groups.get(group).is_some_and(|known| known.founders.is_empty());
        let voters = status.members.membership.voters().len();
        assert!(
            !is_placed || [0, REPLICAS].contains(&voters),
            "group {group} has {:?}",
            status.members
        );
    }
}
