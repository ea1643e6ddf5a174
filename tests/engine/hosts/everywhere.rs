//! A group with a replica on every host follows the root.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use kontiki::membership::{Change, ChangeSet, NewMember};
use kontiki::{Builder, GroupId, Host, JoinAs, Node, Placement, StartError};
use kontiki_testkit::world::{Cluster, World};
use tokio::time::{sleep, timeout};

use super::{Root, Texts, open, start_group};
use crate::kit::id;

const GROUP: GroupId = GroupId(7);

/// Much longer than a change of the members takes.
const LONG: Duration = Duration::from_secs(20);

fn placed(builder: Builder) -> Builder {
    builder.placement(Placement::new(3)).auto_join(JoinAs::Learner)
}

fn unplaced(builder: Builder) -> Builder {
    builder.auto_join(JoinAs::Voter)
}

async fn start(builder: Builder) -> Result<Host<Root>, StartError> {
    let host = builder.start_host(Root, start_group).await?;
    let ensuring = host.clone();
    kontiki_platform::spawn(async move { ensuring.ensure_everywhere(GROUP, "").await });
    Ok(host)
}

/// Founds hosts with the group, and returns its replica on host 1.
async fn found(
    world: &World,
    count: u64,
    with: fn(Builder) -> Builder,
) -> (Cluster<Host<Root>>, Node<Texts>) {
    let hosts = world.start(count, move |it| start(with(it))).await;
    let node = open(&hosts.get(1).await, GROUP.0).await;
    world.settle().await;
    (hosts, node)
}

/// Adds a host to the root. It does not ask for its replica yet.
async fn join(world: &World, number: u64, with: fn(Builder) -> Builder) -> Host<Root> {
    let members = [1, 2, 3].map(|id| (id, world.machine(id).address()));
    let machine = world.machine(number);
    let address = machine.address();
    machine.install(move |it| {
        with(it).members(members.clone()).address(&address).start_host(Root, start_group)
    });
    machine.start().await.expect("it joins");
    world.settle().await;
    machine.service().expect("it runs")
}

/// Returns the hosts of the voters.
fn voters(node: &Node<Texts>) -> Vec<u64> {
    let mut hosts =
        Vec::from_iter(node.status().members.membership.voters().map(|it| it.host().get()));
    hosts.sort_unstable();
    hosts
}

/// Runs `work`, and returns the smallest number of voters that the group has had meanwhile.
async fn fewest_voters(node: &Node<Texts>, work: impl Future<Output = ()>) -> usize {
    let mut fewest = usize::MAX;
    let watching = async {
        loop {
            fewest = fewest.min(voters(node).len());
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = watching => {}
        worked = timeout(5 * LONG, work) => worked.expect("it ends"),
    }
    fewest
}

async fn leave(hosts: &Cluster<Host<Root>>, number: u64) {
    hosts.get(number).await.leave().await.expect("it leaves");
}

#[test]
fn the_group_survives_a_host_that_loses_its_disk_again_as_soon_as_it_votes() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, placed).await;
        world.machine(3).lose_disk();
        world.machine(3).start().await.expect("it rejoins");
        let new = hosts.get(3).await.id();
        let voting = async {
            while !node.status().members.membership.is_voter(new) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(60), voting).await.expect("it votes");
        sleep(Duration::from_millis(20)).await;
        world.machine(3).lose_disk();
        node.execute("a".into()).await.expect("hosts 1 and 2 are a majority");
    });
}

#[test]
fn a_host_that_leaves_passes_its_vote_to_a_learner() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, placed).await;
        join(&world, 4, placed).await.ensure_everywhere(GROUP, "").await.expect("added");
        assert_eq!(fewest_voters(&node, leave(&hosts, 3)).await, 3);
        assert_eq!(voters(&node), [1, 2, 4]);
    });
}

#[test]
fn a_host_that_leaves_waits_for_a_new_voter_however_long_it_catches_up() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, unplaced).await;
        let root = hosts.get(1).await.root().clone();
        let four = world.machine(4);
        let new = NewMember { id: id(4), address: four.address() };
        root.change_membership(Change::AddVoter(new).into()).await.expect("added");
        let seed = world.machine(1).address();
        four.install(move |it| start(it.join([&seed])));
        four.start().await.expect("it starts");
        four.delay_disk(2 * LONG);
        assert!(root.status().members.membership.is_learner(id(4)));
        let slow = async {
            sleep(LONG).await;
            four.heal();
        };
        let both = async { _ = tokio::join!(biased; leave(&hosts, 3), slow) };
        assert_eq!(fewest_voters(&node, both).await, 3);
        assert_eq!(voters(&node), [1, 2, 4]);
    });
}

#[test]
fn a_host_cannot_leave_while_a_voter_of_the_root_runs_without_a_replica() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, unplaced).await;
        let four = join(&world, 4, unplaced).await;
        let error = hosts.get(3).await.leave().await.expect_err("the group would shrink");
        let cause = "host 4 votes in the root, but has no replica of group 7";
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(voters(&node), [1, 2, 3]);

        four.ensure_everywhere(GROUP, "").await.expect("added");
        assert_eq!(fewest_voters(&node, leave(&hosts, 3)).await, 3);
    });
}

#[test]
fn a_host_that_leaves_passes_over_a_successor_that_is_down() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, unplaced).await;
        join(&world, 4, unplaced).await;
        world.machine(4).kill();
        assert_eq!(fewest_voters(&node, leave(&hosts, 3)).await, 2);
    });
}

#[test]
fn a_host_that_the_root_has_demoted_votes_until_its_successor_does() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, placed).await;
        let four = join(&world, 4, placed).await;
        let root = hosts.get(1).await.root().clone();
        let exchanging = async {
            let mut exchange = ChangeSet::from(Change::Promote(id(4)));
            exchange.changes.push(Change::Demote(id(3)));
            root.change_membership(exchange).await.expect("exchanged");
            sleep(LONG).await;
            four.ensure_everywhere(GROUP, "").await.expect("added");
            sleep(LONG).await;
        };
        assert_eq!(fewest_voters(&node, exchanging).await, 3);
        assert_eq!(voters(&node), [1, 2, 4]);

        root.change_membership(Change::Demote(id(4)).into()).await.expect("demoted");
        sleep(LONG).await;
        assert_eq!(voters(&node), [1, 2], "without a successor, the group shrinks with the root");
    });
}

#[test]
fn a_host_that_leaves_does_not_wait_for_another_that_has_given_up_its_replica() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 5, unplaced).await;
        let five = hosts.get(5).await;
        // A call that is not polled stays in progress, here between its replica and the root.
        let mut stalled = pin!(five.leave());
        while voters(&node).contains(&5) {
            assert_eq!((&mut stalled).now_or_never(), None);
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(fewest_voters(&node, leave(&hosts, 4)).await, 3);
        assert!(hosts.get(1).await.root().status().members.membership.is_voter(id(5)));
        stalled.await.expect("it leaves");
    });
}

#[test]
fn a_host_keeps_its_replica_while_paused_placement_cannot_pass_its_vote() {
    World::run(0, async |world| {
        let (hosts, node) = found(&world, 3, placed).await;
        join(&world, 4, placed).await.ensure_everywhere(GROUP, "").await.expect("added");
        let three = hosts.get(3).await;
        let replica = open(&three, GROUP.0).await;
        three.pause_placement().await.expect("paused");
        let error = three.leave().await.expect_err("its vote cannot move");
        assert!(error.to_string().ends_with("placement is paused; resume it"), "{error}");
        assert_eq!(replica.execute("a".into()).await, Ok(1));

        three.resume_placement().await.expect("resumed");
        assert_eq!(fewest_voters(&node, leave(&hosts, 3)).await, 3);
    });
}
