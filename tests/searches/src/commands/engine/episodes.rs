//! The list of all episodes, and the choice of those in a run.
//!
//! An episode begins in a cluster at rest. It harms no majority of a group's disks, so nothing may be
//! lost, except in a group of one replica.

use std::ops::Deref;
use std::pin::Pin;
use std::time::Duration;

use kontiki_platform::JoinSet;
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Fault, Machine};

use super::cluster::{Cluster, OUTSIDE};
use super::plan::{CRAWLING, Need, PACED, Plan, SECOND};
use super::service::EPISODE;

mod absences;
mod advice;
mod beginnings;
mod calls;
mod clocks;
mod copies;
mod disks;
mod duties;
mod faults;
mod feeds;
mod founders;
mod groups;
mod growth;
mod lasting;
mod life;
mod networks;
mod overload;
mod parts;
mod placement;
mod poison;
mod restores;
mod rollouts;
mod runs;
mod sizes;
mod slowness;
mod tables;

/// The number of episodes in a run, unless the search asks for one kind.
const EPISODES: usize = 3;
/// The share of the seeds with the default settings.
const DEFAULTS_PER_MILLE: u64 = 600;
/// The time in which the others notice that a machine is gone, and elect new leaders.
const FAILOVER: Duration = Duration::from_secs(6);
/// The time for which an episode causes its faults.
const FAULTY_TIME: Duration = Duration::from_secs(5);
/// The families that also run with `Builder::log`. The others restore, recover or repair the built-in log.
const ON_ANY_LOG: &[&str] = &["faults", "lasting", "growth", "runs", "calls", "duties", "parts"];

pub(super) struct Kind {
    pub(super) family: &'static str,
    pub(super) name: &'static str,
    needs: &'static [Need],
    play: fn(&Episode) -> Pin<Box<dyn Future<Output = ()> + '_>>,
}

macro_rules! kinds {
    ($($family:ident::$name:ident $needs:expr,)*) => {{
        use Need::*;
        &[$(Kind {
            family: stringify!($family),
            name: stringify!($name),
            needs: &$needs,
            play: |episode| Box::pin($family::$name(episode)),
        }),*]
    }};
}

pub(super) const KINDS: &[Kind] = kinds! {
    faults::work [],
    faults::operate [Hosts, Unplaced],
    faults::upgrade [],
    faults::glitch [Peers],
    faults::fail_leader_task [],
    faults::idle [Peers],
    faults::black_out [],
    faults::partition [Peers],
    faults::outlive_lease [Peers, MixedTimeouts],
    faults::lose_answers [],
    lasting::heal_majority [Peers],
    lasting::hinder_leader [Peers],
    lasting::hinder_favourite [FiveFounders, Unplaced],
    clocks::preempt [Usual],
    disks::roll_back [Peers],
    copies::run_copy [Usual],
    disks::damage [Peers],
    disks::lose_disks [Peers],
    disks::remove_directory [Peers],
    disks::forget [Usual, Unpaced, Last],
    disks::fail_reads [],
    disks::fail_pages [],
    disks::slow_election [],
    disks::slow_write [],
    disks::truncate_during_read [Usual, FiveFounders, Unplaced],
    networks::stranger [Usual],
    networks::late_founder [Usual],
    networks::relocate [Peers],
    networks::catch_up [Usual, Unpaced],
    networks::slow_caller [Usual, Hosts],
    networks::flip_bits [Peers],
    growth::grow [Peers],
    growth::leave [Peers],
    growth::leave_under_load [Usual, Nodes],
    growth::replace [Usual, Unplaced, Movable],
    growth::unknown_leader [Usual, Unplaced],
    growth::leave_at_once [Usual, Nodes, Last],
    life::lose_learner [Usual, Unplaced, Movable],
    life::return_volume [Usual, AutoJoin],
    life::lose_two [FiveFounders, Unplaced, Movable],
    life::overlap [Peers],
    life::leave_early [Usual, Unplaced],
    life::lose_survivor [Usual, Nodes, AutoJoin],
    life::exchange_others [Usual, Nodes],
    life::pause_caller [Peers, Nodes],
    life::scale [Usual, AutoJoin],
    life::lose_instances [Usual, AutoJoin, Unplaced],
    life::correct_address [Peers, AutoJoin],
    life::introduce_secret [Usual, Last],
    founders::await_founder [Peers, Unplaced, Movable],
    founders::miss_first_leader [Peers, Unplaced, Movable],
    founders::restore_late [Peers, Unplaced, Movable],
    founders::join_other_group [Usual, Nodes],
    advice::unwanted_node [Usual, Nodes, AutoJoin],
    advice::lost_majority [Usual, Nodes, AutoJoin],
    advice::one_address [Usual, Hosts],
    advice::broken_leader [Usual, Hosts],
    beginnings::restore [],
    beginnings::lose_minority [Peers, Founding, Movable],
    beginnings::lose_recovered [Peers, Founding, Recovered],
    beginnings::miss_restore [Peers, Founding, Restored],
    beginnings::lose_majority [Peers, Founding, Last],
    beginnings::lose_founders [Usual, FiveFounders, Founding, Last],
    beginnings::lose_only_founder [Usual, Founding, Unplaced, Movable],
    beginnings::keep_backup [Peers, Founding, Unplaced, Movable],
    beginnings::lose_log [Peers],
    restores::restore_hosts [Usual, Last],
    restores::restore_groups [Usual, Last],
    runs::cut_batches [Peers, Unpaced],
    runs::crowd [],
    calls::keep_order [Peers],
    calls::interrupt_streams [Usual],
    calls::repeat_keys [Usual],
    calls::key_after_start [Usual, Hosts],
    calls::overload [Usual, LongCalls],
    calls::abandon [Usual, OldRelease],
    overload::beside_slow [Usual, Hosts, FullSize],
    overload::beside_very_slow [Usual, Hosts, FullSize],
    overload::control_run [Usual, Hosts, FullSize],
    overload::stall_repeatedly [Usual, Hosts, FullSize, DefaultCalls],
    overload::hasty_beside_patient [Usual, Hosts, DefaultCalls],
    overload::hasty_beside_slow [Usual, Hosts, FullSize],
    overload::hasty_overload [Usual, Hosts, FullSize],
    overload::patient_overload [Usual, Hosts, FullSize, DefaultCalls],
    overload::fill_window [Usual, Hosts, Shrunk, DefaultCalls],
    overload::endless_calls [Usual, Hosts, FullSize, Last],
    poison::undo_on_copy [Usual, Last],
    poison::undo_after_slow [Usual],
    poison::panic_on_some [Usual, Unplaced],
    poison::panic_on_one [Usual, Unplaced],
    poison::late_report [Usual, Nodes, Peers],
    poison::kill_after_repair [Usual, Nodes, Peers],
    poison::keep_majority [Usual, Nodes, Peers],
    poison::cross_panics [Usual, Nodes, Peers],
    poison::skip_abort [Usual, Unplaced],
    rollouts::panic_on_old [Unplaced],
    rollouts::change_old [Unplaced],
    rollouts::answer_late [Usual, Peers, Unplaced],
    tables::harm_tables [Peers, Tables],
    tables::lose_tables [Peers, Tables],
    tables::cut_merges [Tables, Unpaced],
    tables::cut_transfer [Usual, Tables, Rate(PACED)],
    tables::resume_transfer [Usual, Tables, Rate(PACED)],
    tables::long_transfer [Usual, Tables, Rate(CRAWLING)],
    tables::changing_transfer [Usual, Tables, Rate(PACED), Last],
    tables::tight_transfer [Usual, Tables, Rate(CRAWLING)],
    groups::copy [Usual, Hosts, Unpaced],
    groups::salvage [Usual, Hosts, Tables],
    groups::strand [Usual, Hosts, Unplaced, Snapshots],
    groups::resend [Usual, Hosts, Unplaced, Snapshots],
    groups::fail_snapshot [Usual, Hosts, Unplaced, Snapshots],
    groups::reclaim [Hosts, Unplaced, ShortCalls],
    groups::dismiss [Hosts, Unplaced, ShortCalls, Last],
    groups::thwart_moves [Usual, Hosts, Unplaced, Unpaced],
    groups::activate_early [Usual, Hosts, Unplaced, OldRelease],
    groups::outage [Usual, Hosts, Unplaced],
    groups::reunite [Usual, Hosts, Unplaced],
    groups::empty_host [Usual, Hosts, Unplaced, Unpaced],
    groups::firewall [Usual, Hosts, Movable],
    groups::slow_remote [Usual, Hosts, LongCalls],
    absences::replace_majority [Usual, FiveFounders, Hosts, Unplaced, AutoJoin, Last],
    absences::miss_removal [Usual, Hosts, Unpaced],
    absences::miss_activation [Usual, Nodes, OldRelease, Unpaced, Last],
    absences::remove_silent [Peers, Hosts, Unplaced, Movable, MixedTimeouts, Last],
    absences::move_to_restored [Usual, FiveFounders, Hosts, Unplaced, Unpaced, Last],
    placement::stay [Usual, Placed],
    placement::isolate [Placed],
    placement::lose_host [Usual, Placed, Unpaced, Movable],
    placement::drain [Usual, Placed, Unpaced, Movable],
    placement::drain_laggard [Usual, Placed, Movable, Tables, Rate(CRAWLING)],
    placement::darken_zone [Usual, Zones],
    placement::fail_tables [Usual, Placed, Movable, Tables],
    placement::fail_replica [Usual, Placed, Unpaced, Movable],
    duties::promote [Usual, Unpaced, Unplaced],
    duties::change_voters [Usual, Unpaced, Unplaced, Movable],
    duties::change_leader [Usual, Unpaced, Unplaced],
    duties::return_member [Usual, Unpaced],
    duties::save [Usual, Unpaced],
    duties::repair [Usual, Unpaced],
    duties::move_replica [Usual, Unpaced, Hosts, Unplaced],
    slowness::slow_member [Usual, Hosts],
    slowness::slow_majority [Usual, Hosts, FiveFounders],
    slowness::slow_neighbours [Usual, Hosts],
    feeds::deliver [Usual, Hosts, Unplaced, Tables],
    parts::own_log [Peers, OwnLog],
    parts::own_machine [Nodes, Last],
    parts::hosted_machine [Hosts, Unplaced],
    sizes::many_groups [Usual, Hosts, Unplaced, Unpaced, FullSize, Last],
    sizes::large_state [Usual, Unpaced, FullSize, Last],
    sizes::large_commands [Usual, Unpaced, FullSize, Last],
};

/// A cluster, with the random choices that most episodes need.
struct Episode {
    cluster: Cluster,
    faults: Vec<Fault>,
    machine: Machine,
    /// The other machines, in a random order.
    others: Vec<Machine>,
}

/// Returns the plan and the episodes of a seed. `focus` is the name of a family or of a kind.
///
/// The kinds take turns as the last episode, so that those with rare plans are as frequent as the others.
pub(super) fn draw(seed: u64, focus: Option<&str>) -> (Plan, Vec<&'static Kind>) {
    let is_chosen =
        |kind: &&Kind| focus.is_none_or(|focus| [kind.family, kind.name].contains(&focus));
    let mut kinds: Vec<_> = KINDS.iter().filter(is_chosen).collect();
    let last = kinds[(seed % kinds.len() as u64) as usize];
    let dice = &mut Dice::new(seed);
    // Some episodes need other settings than the defaults.
    let attempts = if dice.chance(DEFAULTS_PER_MILLE) { 1000 } else { 0 };
    let mut plans = (0..).map(|attempt| {
        let plan = Plan::draw(dice);
        if attempt < attempts { plan.with_defaults() } else { plan }
    });
    let plan = plans.find(|plan| last.fits(plan)).expect("there is no last plan");
    kinds.retain(|kind| kind.fits(&plan) && !kind.needs.contains(&Need::Last));
    let earlier = if kinds.len() > 1 { EPISODES - 1 } else { 0 };
    (plan, (0..earlier).map(|_| dice.pick(&kinds)).chain([last]).collect())
}

impl Kind {
    pub(super) async fn play(&self, cluster: &Cluster) {
        cluster.world.note(format_args!("episode {}", self.name));
        EPISODE.set(EPISODE.get() + 1);
        let mut faults = cluster.shuffled(Fault::ALL.to_vec());
        faults.truncate(cluster.pick([0, 1, 2, 4, faults.len()]));
        let mut others = cluster.shuffled(cluster.world.machines());
        let machine = others.remove(0);
        (self.play)(&Episode { cluster: cluster.clone(), faults, machine, others }).await;
        if !self.needs.contains(&Need::Last) {
            cluster.recover().await;
        }
    }

    fn fits(&self, plan: &Plan) -> bool {
        let fits_log = !plan.has(Need::OwnLog) || ON_ANY_LOG.contains(&self.family);
        fits_log && self.needs.iter().all(|need| plan.has(*need))
    }
}

impl Episode {
    /// Lets callers and the operator work for some seconds, under the faults.
    async fn work(&self) {
        let _tasks = (self.start_usual_load(), self.start_operator());
        self.disturb(Duration::from_millis(2000 + self.below(6000))).await;
    }

    /// Causes the faults under load, and heals the world. Returns a [supervisor](Cluster::start_supervisor),
    /// which an episode keeps while it waits for a group.
    async fn suffer(&self) -> JoinSet<()> {
        let _load = self.start_usual_load();
        self.disturb(FAULTY_TIME).await;
        self.world.heal().await;
        self.start_supervisor()
    }

    /// Causes the faults, and breaks connections of the caller outside.
    async fn disturb(&self, time: Duration) {
        let network = self.world.network();
        let breaking = async {
            for _ in 0..time.as_secs().min(self.faults.len() as u64) {
                self.pause(SECOND.as_millis() as u64).await;
                match self.below(4) {
                    0 => network.cut_one_way(self.any_machine().id(), OUTSIDE),
                    _ => network.reset(self.any_machine().id(), OUTSIDE),
                }
            }
        };
        tokio::join!(biased; self.world.faults(&self.faults, time), breaking);
    }

    /// Adds a machine unless three would remain without one.
    async fn ensure_spare(&self) {
        if self.world.machines().len() <= 3 {
            self.add_machine().await;
            self.recover().await;
        }
    }
}

impl Deref for Episode {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
