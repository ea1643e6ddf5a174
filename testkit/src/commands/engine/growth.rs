//! The search of hosts that all run the same start-up code. They join, leave and lose their disks under
//! faults, and no operator announces or moves anything. A caller outside writes all the time, and follows its
//! writes with waiting queries. Every fourth seed instead makes mistakes, and follows the advice of the errors.

mod advice;
mod load;

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::{Builder, CallerLimits, GroupId, Host, JoinAs, Placement, StartError};
use kontiki_testkit::Dice;
use kontiki_testkit::world::{Cluster, Failure, Fault, Machine, Run, World};
use tokio::time::sleep;

use super::runbook::retry;
use super::service::{HAS_TABLES, Lists};
use super::site::pick;
use load::Load;

const SECOND: Duration = Duration::from_secs(1);
const EPISODES: usize = 4;

/// The first hosts. Their ids, and those of later hosts, differ from their hexadecimal forms.
const FOUNDERS: [u64; 3] = [11, 12, 13];
/// A group with three replicas, and one with a replica on every host.
const SHARD: GroupId = GroupId(1);
const EVERYWHERE: GroupId = GroupId(2);

const FAULTS: &[Fault] = &[
    Fault::Partition,
    Fault::Delay,
    Fault::Reset,
    Fault::Shutdown,
    Fault::Kill,
    Fault::PowerCut,
    Fault::Freeze,
];

/// The hosts, and what has happened to them.
struct Site {
    world: World,
    hosts: Cluster<Host<()>>,
    is_placed: bool,
    /// The number of disks that each present host has lost.
    generations: BTreeMap<u64, u32>,
    last_id: u64,
}

pub(in crate::commands) fn run_seed(seed: u64) -> Result<Run<usize>, Failure> {
    World::try_run(seed, async |world| {
        HAS_TABLES.set(false);
        if seed % 4 == 3 {
            advice::follow(&world, seed / 4).await;
            return 0;
        }
        // The course follows from the seed alone, so a change of the engine keeps it.
        let dice = &mut Dice::new(seed);
        let mut site = Site::found(world, dice.chance(500)).await;
        let mut calls = 0;
        for _ in 0..EPISODES {
            let load = Load::start(&site.world, site.ids()).await;
            match dice.below(7) {
                0..3 if site.generations.len() < 6 => site.grow().await,
                0..5 => site.lose_disk(dice).await,
                5 => site.black_out().await,
                _ => site.shrink(dice).await,
            }
            site.world.heal().await;
            retry(async || site.check().await).await;
            calls += load.finish().await;
            site.world.settle().await;
        }
        check_log(&site.world);
        calls
    })
}

/// The start-up code of every host, at every start.
async fn start(builder: Builder, is_placed: bool) -> Result<Host<()>, StartError> {
    let mut builder =
        builder.auto_join(JoinAs::Voter).rejoin().serve_callers(CallerLimits::default());
    if is_placed {
        builder = builder.placement(Placement::new(3));
    }
    let host = builder.start_host((), |group| group.start(Lists::<1>::default())).await?;
    let ensuring = async {
        host.ensure(SHARD, FOUNDERS.into_iter().filter(|_| !is_placed), "lists").await?;
        host.ensure_everywhere(EVERYWHERE, "lists").await
    };
    match ensuring.await {
        Ok(()) | Err(HostError::Stopped) => Ok(host),
        // The host was ended while it left.
        Err(_) if host.root().status().stopped.is_some() => Ok(host),
        Err(error) => panic!("the start-up code fails: {error}"),
    }
}

fn founders(world: &World) -> [(u64, String); 3] {
    FOUNDERS.map(|id| (id, world.machine(id).address()))
}

impl Site {
    async fn found(world: World, is_placed: bool) -> Self {
        let hosts = world.cluster();
        let mut site = Self {
            world,
            hosts,
            is_placed,
            generations: BTreeMap::new(),
            last_id: FOUNDERS[0] - 1,
        };
        // A founder waits in its start-up code for those that come much later.
        for _ in FOUNDERS {
            site.add_machine();
            sleep(10 * SECOND).await;
        }
        site.world.settle().await;
        site
    }

    fn ids(&self) -> Vec<u64> {
        self.generations.keys().copied().collect()
    }

    fn add_machine(&mut self) {
        self.last_id += 1;
        self.generations.insert(self.last_id, 0);
        let machine = self.world.machine(self.last_id);
        let (founders, address, is_placed) =
            (founders(&self.world), machine.address(), self.is_placed);
        machine.install(move |builder| {
            start(builder.members(founders.clone()).address(&address), is_placed)
        });
        drop(machine.start());
    }

    async fn grow(&mut self) {
        self.add_machine();
        self.world.faults(FAULTS, 6 * SECOND).await;
    }

    async fn lose_disk(&mut self, dice: &mut Dice) {
        // A host with an empty disk needs another founder to find the group.
        let mut ids = self.ids();
        let is_present = |founder: &u64| self.generations.contains_key(founder);
        ids.retain(|id| FOUNDERS.iter().any(|founder| founder != id && is_present(founder)));
        let id = dice.pick(&ids);
        self.generations.entry(id).and_modify(|generation| *generation += 1);
        let machine = self.world.machine(id);
        machine.lose_disk();
        drop(machine.start());
        self.world.faults(FAULTS, 6 * SECOND).await;
    }

    /// Stops all hosts for longer than any call may take.
    async fn black_out(&self) {
        self.world.machines().iter().for_each(Machine::cut_power);
        sleep(20 * SECOND).await;
    }

    /// Lets a host leave. Without placement, the founders keep their shard.
    async fn shrink(&mut self, dice: &mut Dice) {
        if self.generations.len() == FOUNDERS.len() {
            self.add_machine();
            retry(async || self.check().await).await;
        }
        // Later hosts need a founder to find the group.
        let first = if self.is_placed { FOUNDERS[1] } else { FOUNDERS[2] + 1 };
        let id =
            pick(dice, self.ids().into_iter().filter(|id| *id >= first)).expect("there are four");
        let (machine, host) = (self.world.machine(id), self.hosts.get(id).await);
        let leaving = retry(async || {
            let host = host.clone();
            // The end of the host is the end of its process.
            let left = machine.spawn(async move { host.leave().await }).await.unwrap_or(Ok(()));
            left.map_err(|error| format!("host {id} cannot leave: {error}"))
        });
        let faults = async {
            self.world.faults(&FAULTS[..3], 4 * SECOND).await;
            self.world.network().heal();
        };
        tokio::join!(biased; leaving, faults);
        machine.uninstall();
        self.generations.remove(&id);
    }

    /// Fails until every host has its replicas, and names all hosts by their given ids.
    async fn check(&self) -> Result<(), String> {
        let ids = self.ids();
        for (&id, &generation) in &self.generations {
            let machine = self.world.machine(id);
            drop(machine.start().await);
            let host: Host<()> = machine.service().ok_or(format!("{machine:?} does not run"))?;
            let status = host.root().status();
            assert_eq!(status.given.id, id);
            assert!(status.given.generation >= generation, "a lost disk is taken for the old one");
            let page = serde_json::to_value(&status).expect("a status can be serialized");
            let members = page["members"].as_array().expect("a list");
            let voters = members
                .iter()
                .map(|member| member["id"].as_u64().filter(|_| member["is_voter"] == true));
            let mut voters: Vec<_> = voters.map(Option::unwrap_or_default).collect();
            voters.sort_unstable();
            if voters != ids {
                return Err(format!("host {id} reports {page}"));
            }
            for (group, count) in [(GroupId::ROOT, ids.len()), (SHARD, 3), (EVERYWHERE, ids.len())]
            {
                let place = host.locate(group).await.map_err(|error| error.to_string())?;
                let is_complete = place.voters.len() == count && place.learners.is_empty();
                if !is_complete
                    || place.leader.is_none()
                    || !place.voters.iter().all(|host| ids.contains(host))
                {
                    return Err(format!("host {id} finds group {group} at {place:?}"));
                }
                if group != GroupId::ROOT && place.voters.contains(&id) {
                    let opened = host.open::<Lists<1>>(group).await;
                    opened.map_err(|error| format!("host {id} lacks its replica: {error}"))?;
                }
            }
        }
        Ok(())
    }
}

/// Checks that no log message has blamed a correct address, or has shown the inner id of a member.
fn check_log(world: &World) {
    for line in
        world.timeline().iter().filter(|line| line.contains(" WARN ") || line.contains(" INFO "))
    {
        assert!(
            !line.contains("correct the peer address"),
            "all addresses are correct, but: {line}"
        );
        let is_inner = |word: &str| {
            word.len() >= 9 && (word.contains("0000000") || word.starts_with("42949673"))
        };
        // A cluster id, or the name of a file, is no member.
        let mut words =
            line.split([' ', '=', ',', ';', '"', '(', ')']).filter(|word| !word.contains('/'));
        assert!(!words.any(is_inner), "a message has the inner id of a member: {line}");
    }
}
