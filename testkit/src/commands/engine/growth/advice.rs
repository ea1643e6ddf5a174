//! Makes a mistake, and then does what the error says, knowing nothing else. That must help.

use std::sync::{Arc, Mutex};

use kontiki::{App, Builder, CallerLimits, Context, Host, JoinAs, Node};
use kontiki_testkit::world::{End, Machine, World};
use serde::ser::Error;
use serde::{Deserialize, Serialize, Serializer};
use tokio::time::sleep;

use super::load::{OUTSIDE, connect};
use super::{FOUNDERS, SECOND, SHARD, founders};
use crate::commands::engine::runbook::retry;
use crate::commands::engine::service::{Command, Lists};

/// The settings that all nodes get at their next start.
#[derive(Clone, Copy, Default)]
struct Settings {
    auto_join: bool,
    rejoin: bool,
    survivor: Option<u64>,
}

pub(super) async fn follow(world: &World, case: u64) {
    match case % 5 {
        0 => fail_to_start(world, &[], Settings::default()).await,
        1 => fail_to_start(world, &FOUNDERS[..1], Settings::default()).await,
        2 => {
            fail_to_start(
                world,
                &FOUNDERS[..2],
                Settings { auto_join: true, rejoin: true, survivor: None },
            )
            .await
        }
        3 => call_through_one_address(world).await,
        _ => back_up_with_a_broken_leader(world).await,
    }
}

impl Settings {
    fn apply(self, mut builder: Builder) -> Builder {
        if self.auto_join {
            builder = builder.auto_join(JoinAs::Voter);
        }
        if self.rejoin {
            builder = builder.rejoin();
        }
        match self.survivor {
            Some(survivor) => builder.recover(survivor, 0),
            None => builder,
        }
    }
}

/// Starts nodes that have lost their disks, or else a new node. They ask for a place, unlike the others.
async fn fail_to_start(world: &World, victims: &[u64], first: Settings) {
    let settings = Arc::new(Mutex::new(first));
    let install = |id: u64, asks: bool| {
        let (machine, settings) = (world.machine(id), Arc::clone(&settings));
        let (founders, address) = (founders(world), machine.address());
        machine.install(move |builder| {
            let mut now = *settings.lock().expect("no panic");
            (now.auto_join, now.rejoin) = (now.auto_join || asks, now.rejoin || asks);
            now.apply(builder.members(founders.clone()).address(&address))
                .start(Lists::<1>::default())
        });
        machine
    };
    FOUNDERS.into_iter().for_each(|id| drop(install(id, false)));
    world.settle().await;
    let nodes = world.cluster::<Node<Lists<1>>>();
    nodes.get(FOUNDERS[2]).await.execute(Command::Append(0, 7)).await.expect("there is no fault");
    sleep(3 * SECOND).await;

    victims.iter().for_each(|id| world.machine(*id).lose_disk());
    sleep(3 * SECOND).await;
    let asking = install(victims.first().copied().unwrap_or(14), true);
    let Err(End::Refused(error)) = asking.start().await else { panic!("the start succeeds") };
    let error = error.to_string();
    world.note(format_args!("the operator reads: {error}"));
    {
        let mut settings = settings.lock().expect("no panic");
        if error.contains("start the members with Builder::auto_join") {
            settings.auto_join = true;
        } else if error.contains("start it with Builder::rejoin too") {
            settings.rejoin = true;
        } else if error.contains("with Builder::recover") {
            settings.survivor = Some(FOUNDERS[2]);
        }
    }
    world.machines().iter().for_each(Machine::kill);
    world.settle().await;
    assert_eq!(nodes.get(asking.id()).await.read(|lists| lists.list(0)).await, Ok(vec![7]));
}

/// Starts hosts with a shard on some of them. The host `broken` cannot encode it.
async fn start_hosts(world: &World, shard: &[u64], broken: u64) -> Host<()> {
    for id in FOUNDERS {
        let founders = founders(world);
        world.machine(id).install(move |builder| {
            let builder = builder.members(founders.clone()).serve_callers(CallerLimits::default());
            builder.start_host((), move |group| group.start(Fragile::on(id, broken)))
        });
    }
    world.settle().await;
    let host = world.cluster::<Host<()>>().get(FOUNDERS[0]).await;
    host.ensure(SHARD, shard.to_vec(), "fragile").await.expect("there is no fault");
    host
}

/// Lets a caller reach one host only, as a load balancer does.
async fn call_through_one_address(world: &World) {
    start_hosts(world, &FOUNDERS[1..], 0).await;
    let outside = world.machine(OUTSIDE).id();
    FOUNDERS[1..].iter().for_each(|id| world.network().refuse(outside, *id));
    let shard = connect(world, vec![FOUNDERS[0]]).await.remote::<Fragile>(SHARD);
    let error = shard.execute(false).await.expect_err("no replica is reachable").to_string();
    world.note(format_args!("the operator reads: {error}"));
    for _ in 0..5 {
        let again = shard.execute(false).await.expect_err("no replica is reachable");
        assert_eq!(again.to_string(), error, "the advice changes from call to call");
    }
    if error.contains("must reach every member at its address") {
        world.network().heal();
    }
    retry(async || shard.execute(false).await.map_err(|error| error.to_string())).await;
    let is_warning = |line: &String| {
        line.contains(&format!(" {OUTSIDE}  WARN ")) || line.contains(&format!(" {OUTSIDE} WARN "))
    };
    assert!(world.timeline().iter().any(is_warning), "the caller has logged nothing");
}

async fn back_up_with_a_broken_leader(world: &World) {
    let host = start_hosts(world, &FOUNDERS, FOUNDERS[1]).await;
    let prefer = async |id| {
        retry(async || host.prefer_leader(SHARD, id).await.map_err(|error| error.to_string()))
            .await;
        sleep(10 * SECOND).await;
    };
    prefer(FOUNDERS[1]).await;
    host.remote::<Fragile>(SHARD, []).execute(true).await.expect("there is no fault");
    let back_up = async || {
        let host = host.clone();
        let written =
            world.machine(FOUNDERS[0]).spawn(async move { host.backup("/raft/backup").await });
        written.await.expect("it runs").map(drop).map_err(|error| error.to_string())
    };
    let error = back_up().await.expect_err("the leader cannot encode its state");
    world.note(format_args!("the operator reads: {error}"));
    if error.contains(&format!("on host {}", FOUNDERS[1])) && error.contains("Host::prefer_leader")
    {
        prefer(FOUNDERS[2]).await;
    }
    retry(back_up).await;
}

/// A state that one host cannot encode, once a command has said so.
#[derive(Default, Serialize, Deserialize)]
struct Fragile {
    #[serde(serialize_with = "unless_broken")]
    is_broken: bool,
    #[serde(skip)]
    may_break: bool,
}

impl Fragile {
    fn on(host: u64, broken: u64) -> Self {
        Self { is_broken: false, may_break: host == broken }
    }
}

impl App for Fragile {
    type Command = bool;
    type Response = ();

    fn apply(&mut self, _: &Context, breaks: bool) {
        self.is_broken = breaks && self.may_break;
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn unless_broken<S: Serializer>(is_broken: &bool, serializer: S) -> Result<S::Ok, S::Error> {
    if *is_broken {
        Err(S::Error::custom("it is broken"))
    } else {
        serializer.serialize_bool(false)
    }
}
