//! Hosts with many groups, on the real log and the real transport. Most run on simulated machines.

mod backups;
mod batches;
mod callers;
mod calls;
mod disasters;
mod down;
mod everywhere;
mod fairness;
mod faults;
mod ids;
mod last_copies;
mod leaving;
mod limits;
mod losses;
mod machines;
mod malformed;
mod many;
mod moves;
mod naming;
mod placement;
mod remnants;
mod restarts;
mod restored;
mod silence;
mod slow_disks;
mod slow_links;
mod values;
mod versions;
mod watching;

use std::time::Duration;

use kontiki::host::{Group, GroupStatus, Started};
use kontiki::{App, Builder, Context, GroupId, Host, Node, Queries, Query, StartError};
use kontiki_testkit::world::{Cluster, World};
use serde::{Deserialize, Serialize};

use crate::kit::LIMIT;
use crate::kit::site::Site;

/// The root of all tests.
#[derive(Default, Serialize, Deserialize)]
struct Root;

impl App for Root {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}
}

/// Appends each text, and responds with their number.
#[derive(Default, Serialize, Deserialize)]
struct Texts(Vec<String>);

const ALL: Query<Texts, (), Vec<String>> = Query::new("all", |texts, ()| texts.0.clone());
/// Panics if there is no such text.
const AT: Query<Texts, usize, String> = Query::new("at", |texts, at| texts.0[at].clone());
const AWAITED: Query<Texts, usize, String> =
    Query::waiting("awaited", |it, at| it.0.get(at).cloned());

impl App for Texts {
    const QUERIES: Queries<Self> = &[&ALL, &AT, &AWAITED];
    type Command = String;
    type Response = usize;

    fn apply(&mut self, _: &Context, text: String) -> usize {
        assert_ne!(text, "panic");
        self.0.push(text);
        self.0.len()
    }
}

/// Responds with the replicated time.
#[derive(Default, Serialize, Deserialize)]
struct Watch;

impl App for Watch {
    type Command = (u8, u8);
    type Response = Duration;

    fn apply(&mut self, context: &Context, _: (u8, u8)) -> Duration {
        context.time
    }
}

fn start_group(group: Group) -> Result<Started, StartError> {
    match group.kind() {
        "watch" => group.start(Watch),
        _ => group.start(Texts::default()),
    }
}

async fn start(builder: Builder) -> Host<Root> {
    builder.start_host(Root, start_group).await.expect("starts")
}

async fn found<const N: usize>(with: impl Fn(Builder) -> Builder) -> (Site, [Host<Root>; N]) {
    let site = Site::new(N);
    let mut hosts = Vec::new();
    for number in 1..=N as u64 {
        hosts.push(start(with(site.founder(number))).await);
    }
    (site, hosts.try_into().expect("N hosts"))
}

/// Runs a test with hosts that have the default timeouts, and keep no entries behind a snapshot.
#[track_caller]
fn on_hosts(count: u64, test: impl AsyncFnOnce(World, Cluster<Host<Root>>)) {
    World::run(0, async |world| {
        let program = |it: Builder| it.log_retention(Duration::ZERO).start_host(Root, start_group);
        let hosts = world.start(count, program).await;
        world.settle().await;
        test(world, hosts).await;
    });
}

async fn stop(hosts: impl IntoIterator<Item = Host<Root>>) {
    for host in hosts {
        host.root().shutdown().await;
    }
}

/// Opens a group as soon as its replica has arrived on the host.
async fn open(host: &Host<Root>, group: u64) -> Node<Texts> {
    let is_there = |groups: &[GroupStatus]| groups.iter().any(|it| it.id.0 == group);
    until(host, "the replica arrives", is_there).await;
    host.open(GroupId(group)).await.expect("opens")
}

async fn texts(host: &Host<Root>, group: u64) -> Vec<String> {
    open(host, group).await.read(|texts| texts.0.clone()).await.expect("reads")
}

async fn until(host: &Host<Root>, what: &str, holds: impl Fn(&[GroupStatus]) -> bool) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let groups = host.groups().await.expect("runs");
        if holds(&groups) {
            return;
        }
        assert!(tokio::time::Instant::now() < deadline, "timed out: {what}: {groups:#?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn leader(group: &GroupStatus) -> Option<u64> {
    Some(group.status.as_ref()?.leadership.leader?.host().get())
}

fn is_at_rest(groups: &[GroupStatus]) -> bool {
    groups.iter().all(|group| group.is_asleep && leader(group).is_some())
}
