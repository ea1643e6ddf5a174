//! A restarted replica proposes nothing until it is needed, and still keeps the rules of its `App`.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use kontiki::{
    ActivateError, App, Builder, Context, ExecuteError, GroupId, Host, Index, NotExecuted,
};
use kontiki_testkit::world::compute;
use serde::{Deserialize, Serialize};

use super::{Root, found, is_at_rest, open, start, stop, until};
use crate::kit::site::Site;
use crate::kit::{LIMIT, eventually, id, simulate};

const GROUP: GroupId = GroupId(1);

/// Adds `STEP` for each command.
#[derive(Default, Serialize, Deserialize)]
struct Sum<const VERSION: u32, const STEP: u64>(u64);

impl<const VERSION: u32, const STEP: u64> App for Sum<VERSION, STEP> {
    const VERSION: u32 = VERSION;
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        self.0 += STEP;
        self.0
    }
}

async fn start_as<A: App + Default>(builder: Builder) -> Host<Root> {
    builder.start_host(Root, |group| group.start(A::default())).await.expect("starts")
}

/// Waits until the checks have ended, and the groups sleep. A group may also sleep between a check
/// and a late report, so the logs must stay the same for a while.
async fn rest(hosts: &[Host<Root>]) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    let mut before = Vec::new();
    loop {
        let mut lasts = Vec::new();
        for host in hosts {
            until(host, "all sleep", |all| !all.is_empty() && is_at_rest(all)).await;
            let groups = host.groups().await.expect("runs");
            lasts.extend(groups.iter().filter_map(|it| Some(it.status.as_ref()?.last)));
        }
        if lasts == before {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "the logs keep growing: {lasts:?}");
        before = lasts;
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
}

#[test]
fn a_restart_adds_only_the_entries_of_elections_until_a_call_comes() {
    simulate(async {
        let (site, hosts) = found::<3>(|it| it).await;
        hosts[0].create(GROUP, [1, 2, 3], "").await.expect("created");
        let node = open(&hosts[0], 1).await;
        assert_eq!(node.execute("a".into()).await, Ok(1));
        rest(&hosts).await;
        let before = node.status();
        stop(hosts).await;

        let start = async |number| start(site.founder(number)).await;
        let hosts = [start(1).await, start(2).await, start(3).await];
        rest(&hosts).await;
        let node = open(&hosts[1], 1).await;
        let after = node.status();
        let elections = after.leadership.term.0 - before.leadership.term.0;
        assert!(after.last.0 - before.last.0 <= elections, "{before:?} {after:?}");
        assert_eq!(node.read(|texts| texts.0.len()).await, Ok(1));
        assert!(node.status().last.0 >= after.last.0 + 2, "a check and a report came first");
        stop(hosts).await;
    });
}

#[test]
#[ignore = "slow: simulates hosts through several restarts"]
fn a_replica_replays_its_log_while_the_later_ones_start() {
    const GROUPS: u64 = 300;
    simulate(async {
        let site = Site::new(1);
        let host = start_as::<Sum<1, 1>>(site.founder(1)).await;
        for group in 1..=GROUPS {
            host.create(GroupId(group), [1], "").await.expect("created");
        }
        stop([host]).await;

        let started = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&started);
        let starting = site.founder(1).start_host(Root, move |group| {
            counter.fetch_add(1, Relaxed);
            compute(Duration::from_millis(5));
            group.start(Sum::<1, 1>::default())
        });
        let host = starting.await.expect("starts");
        let first = host.open::<Sum<1, 1>>(GROUP).await.expect("opens");
        eventually("the log is replayed", || first.status().applied > Index::ZERO).await;
        assert!(started.load(Relaxed) < GROUPS * 2 / 3, "{started:?} have started before");
        eventually("all have started", || started.load(Relaxed) == GROUPS).await;
        stop([host]).await;
    });
}

/// Holds up every command of [`Gated`] while it is locked for writing.
static GATE: RwLock<()> = RwLock::new(());

#[derive(Default, Serialize, Deserialize)]
struct Gated;

impl App for Gated {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        drop(GATE.read());
    }
}

#[tokio::test]
async fn a_replica_that_leads_before_it_has_replayed_its_log_proposes_nothing() {
    let site = Site::new(1);
    let hosts = [start_as::<Gated>(site.founder(1)).await];
    hosts[0].create(GROUP, [1], "").await.expect("created");
    let node = hosts[0].open::<Gated>(GROUP).await.expect("opens");
    node.execute(()).await.expect("executed");
    rest(&hosts).await;
    let before = node.status();
    stop(hosts).await;

    let gate = GATE.write();
    let hosts = [start_as::<Gated>(site.founder(1)).await];
    let node = hosts[0].open::<Gated>(GROUP).await.expect("opens");
    node.leadership().wait_for(|now| now.is_leader()).await.expect("runs");
    tokio::task::yield_now().await; // The keeper sees that too.
    drop(gate);
    rest(&hosts).await;
    assert_eq!(node.status().last, before.last.next(), "only the entry of the election");
    stop(hosts).await;
}

#[test]
fn a_replica_that_replays_differently_refuses_its_first_call() {
    simulate(async {
        let site = Site::new(1);
        let host = start_as::<Sum<1, 1>>(site.founder(1)).await;
        host.create(GROUP, [1], "").await.expect("created");
        assert_eq!(host.open::<Sum<1, 1>>(GROUP).await.expect("opens").execute(()).await, Ok(1));
        let hosts = [host];
        rest(&hosts).await;
        stop(hosts).await;

        let host = start_as::<Sum<1, 2>>(site.founder(1)).await;
        let refused = host.open::<Sum<1, 2>>(GROUP).await.expect("opens").execute(()).await;
        assert!(matches!(refused, Err(ExecuteError::NotExecuted(NotExecuted::Diverged(_)))));
        let remote = host.remote::<Sum<1, 2>>(GROUP, []).execute(()).await;
        assert!(
            matches!(remote, Err(ExecuteError::NotExecuted(NotExecuted::Diverged(_)))),
            "{remote:?}"
        );
        stop([host]).await;
    });
}

#[test]
fn a_replica_that_was_rolled_back_says_so_without_a_call() {
    simulate(async {
        let site = Site::new(3);
        let new = async |number| start_as::<Sum<2, 1>>(site.founder(number)).await;
        let old = async |number| start_as::<Sum<1, 1>>(site.founder(number)).await;
        let hosts = [new(1).await, new(2).await, old(3).await];
        // The first group fixes the version of the kind. Otherwise the next one would start with
        // version 2 if host 3 answered late.
        hosts[2].create(GroupId(2), [3], "").await.expect("created");
        assert_eq!(hosts[2].remote::<Sum<1, 1>>(GroupId(2), []).execute(()).await, Ok(1));
        hosts[2].create(GROUP, [1, 2, 3], "").await.expect("created");
        rest(&hosts).await;
        let [one, two, mut three] = hosts;
        let node = one.open::<Sum<2, 1>>(GROUP).await.expect("opens");
        for is_new in [true, false] {
            stop([three]).await;
            tokio::time::sleep(Duration::from_millis(500)).await;
            let last = node.status().last.0;
            three = if is_new { new(3).await } else { old(3).await };
            eventually("a check and three reports", || node.status().applied.0 >= last + 4).await;
            rest(std::slice::from_ref(&three)).await;
        }
        let behind = ActivateError::Behind { version: 2, members: vec![(id(3), Some(1))] };
        assert_eq!(node.activate_version(2).await, Err(behind));
        stop([one, two, three]).await;
    });
}

thread_local! {
    /// The number of commands that host 2 has decoded on the thread of the runtime. It executes them
    /// on other threads, so these are the probes that it has answered.
    static PROBES: Cell<u32> = const { Cell::new(0) };
}

/// Counts the probes if it runs on host 2.
#[derive(Default, Serialize, Deserialize)]
struct Probed<const HOST: u64>;

#[derive(Serialize, Deserialize)]
#[serde(from = "Fields")]
struct Probe<const HOST: u64> {
    field: u8,
}

#[derive(Deserialize)]
struct Fields {
    field: u8,
}

impl<const HOST: u64> From<Fields> for Probe<HOST> {
    fn from(Fields { field }: Fields) -> Self {
        PROBES.set(PROBES.get() + u32::from(HOST == 2));
        Self { field }
    }
}

impl<const HOST: u64> App for Probed<HOST> {
    type Command = Probe<HOST>;
    type Response = ();

    fn apply(&mut self, _: &Context, _: Probe<HOST>) {}
}

#[tokio::test]
#[ignore = "slow: simulates hosts through several restarts"]
async fn the_first_command_after_the_restart_of_a_host_is_probed_again() {
    let site = Site::new(2);
    let start_two = || start_as::<Probed<2>>(site.founder(2));
    let mut hosts = [start_as::<Probed<1>>(site.founder(1)).await, start_two().await];
    hosts[0].create(GROUP, [1, 2], "").await.expect("created");
    let node = hosts[0].open::<Probed<1>>(GROUP).await.expect("opens");
    let is_probed = async || {
        let before = PROBES.get();
        node.execute(Probe { field: 1 }).await.expect("executed");
        PROBES.get() > before
    };
    // A member that answers late is not waited for, so a busy machine may need another attempt.
    for _ in 0..3 {
        is_probed().await;
        rest(&hosts).await;
        is_probed().await;
        if is_probed().await {
            continue; // An earlier start was announced late.
        }
        rest(&hosts).await;
        let [one, two] = hosts;
        stop([two]).await;
        hosts = [one, start_two().await];
        hosts[1].open::<Probed<2>>(GROUP).await.expect("opens");
        for host in hosts.iter().rev() {
            host.root().execute(()).await.expect("the root knows of the start");
        }
        if is_probed().await {
            return stop(hosts).await;
        }
    }
    panic!("no restart has caused a probe, or each command has");
}
