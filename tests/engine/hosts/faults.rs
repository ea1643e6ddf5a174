//! Hosts that have lost their disk, were restored, cannot start a group, or are plain nodes.

use kontiki::host::HostError;
use kontiki::membership::{Change, NewMember};
use kontiki::{GroupId, StopReason};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Root, Texts, found, is_at_rest, open, start, start_group, stop, texts, until};
use crate::kit::site::Site;
use crate::kit::{ELECTION, eventually, id, simulate};

#[test]
fn a_host_with_an_empty_disk_stops_and_accepts_no_invitation() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        three.create(GroupId(7), [1, 2, 3], "texts").await.expect("created");
        open(&three, 7).await.execute("a".into()).await.expect("executed");
        stop([three]).await;
        site.lose_disk(3);

        let (started, starts) = std::sync::mpsc::channel();
        let count =
            move |group| started.send(()).map_or_else(|_| unreachable!(), |()| start_group(group));
        // No member answers its question, so it founds the root again.
        crate::kit::world().network().isolate(3);
        let three = site.founder(3).start_host(Root, count).await.expect("starts");
        crate::kit::world().network().heal();
        let reason = three.root().stopped().await;
        assert!(matches!(reason, StopReason::WrongDisk(_)), "{reason}");
        assert_eq!(starts.try_iter().count(), 0);
        stop([one, two]).await;
    });
}

#[test]
fn a_restored_host_and_a_stale_one_do_not_lose_a_write_of_any_group() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        one.create(GroupId(7), [1, 2, 3], "texts").await.expect("created");
        open(&two, 7).await.execute("old".into()).await.expect("executed");
        assert_eq!(texts(&three, 7).await, ["old"]);
        stop([two, three]).await;
        let machine = site.machine(2).expect("simulated");
        let image = machine.disk().files();
        let two = start(site.founder(2)).await;
        open(&one, 7).await.execute("new".into()).await.expect("executed");
        stop([one, two]).await;
        site.lose_disk(2);
        image.iter().for_each(|(path, bytes)| machine.disk().put_file(path, bytes));

        let (two, three) =
            (start(site.founder(2).rolled_back()).await, start(site.founder(3)).await);
        let node = open(&two, 7).await;
        let awaited =
            || node.status().awaited_voters.map(|ids| ids.iter().map(|id| id.get()).collect());
        eventually("only host 1 is awaited", || awaited() == Some(vec![1])).await;
        let one = start(site.founder(1)).await;
        assert_eq!(texts(&three, 7).await, ["old", "new"]);
        assert_eq!(texts(&two, 7).await, ["old", "new"]);
        stop([one, two, three]).await;
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_restored_sole_voter_waits_for_the_hosts_to_which_its_group_may_have_spread() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        let [moved, grown, alone] = [7, 8, 9];
        for group in [moved, grown, alone] {
            one.create(GroupId(group), [2], "texts").await.expect("created");
            open(&two, group).await.execute("old".into()).await.expect("executed");
        }
        stop([two]).await;
        let machine = site.machine(2).expect("simulated");
        let image = machine.disk().files();
        let two = start(site.founder(2)).await;
        two.move_replica(GroupId(moved), 2, 3).await.expect("moved");
        let (node, voter) =
            (open(&two, grown).await, NewMember { id: id(3), address: String::new() });
        node.read(|_| ()).await.expect("a leader");
        node.change_membership(Change::AddVoter(voter).into()).await.expect("added");
        eventually("host 3 votes", || node.status().members.membership.voters().len() == 2).await;
        for group in [moved, grown] {
            open(&three, group).await.execute("new".into()).await.expect("executed");
        }
        stop([two, three]).await;
        site.lose_disk(2);
        image.iter().for_each(|(path, bytes)| machine.disk().put_file(path, bytes));

        let two = start(site.founder(2).rolled_back()).await;
        let mut reads = JoinSet::new();
        for group in [moved, grown, alone] {
            let node = open(&two, group).await;
            reads.spawn(async move { node.read(|texts| texts.0.clone()).await });
        }
        let early = timeout(2 * ELECTION, reads.join_next()).await;
        assert!(early.is_err(), "host 3 may have any of the groups: {early:?}");
        drop(reads);
        let file = site.path("salvaged");
        two.salvage(GroupId(alone), Texts::default(), &file).await.expect("needs no other host");
        stop([two]).await;

        // The wait survives a restart without the setting.
        let (two, three) = (start(site.founder(2)).await, start(site.founder(3)).await);
        assert_eq!(texts(&two, grown).await, ["old", "new"]);
        let refused =
            open(&two, alone).await.read(|_| ()).await.expect_err("it may have lost commands");
        assert!(refused.to_string().contains("Host::accept_loss"), "{refused}");
        two.accept_loss(GroupId(alone)).await.expect("accepted");
        assert_eq!(texts(&two, alone).await, ["old"]);
        until(&two, "the outdated replica is deleted", |groups| groups.len() == 2).await;
        assert_eq!(texts(&three, moved).await, ["old", "new"]);
        stop([one, two, three]).await;
    });
}

#[test]
fn a_replica_with_a_damaged_snapshot_gets_the_state_from_its_group() {
    simulate(async {
        let tune = |it: kontiki::Builder| it.log_retention(std::time::Duration::ZERO);
        let (site, [one, two, three]) = found(tune).await;
        one.create(GroupId(7), [1, 2, 3], "texts").await.expect("created");
        let node = open(&three, 7).await;
        node.execute("x".repeat(10_000)).await.expect("executed");
        node.snapshot().await.expect("taken");
        stop([three]).await;
        damage_snapshot(&site, 3);

        let three = start(tune(site.founder(3))).await;
        assert_eq!(texts(&three, 7).await, ["x".repeat(10_000)]);
        stop([one, two, three]).await;
    });
}

/// Damages the snapshot of the only group on a host.
pub(super) fn damage_snapshot(site: &Site, host: u64) {
    let disk = site.machine(host).expect("simulated").disk();
    let files = disk.files().into_iter().map(|(path, _)| path);
    let of_groups = files.filter(|path| path.starts_with(site.path(host).join("groups")));
    let snapshots: Vec<_> =
        of_groups.filter(|path| path.extension().is_some_and(|it| it == "snap")).collect();
    let [snapshot] = &snapshots[..] else { panic!("{snapshots:?}") };
    disk.corrupt(snapshot, 5_000, |byte| byte ^ 1);
}

#[test]
fn a_replica_that_cannot_start_affects_no_other_and_keeps_its_data() {
    simulate(async {
        let (site, [host]) = found(|it| it).await;
        for (group, kind) in [(1, "known"), (2, "forgotten")] {
            host.create(GroupId(group), [1], kind).await.expect("created");
            open(&host, group).await.execute(kind.into()).await.expect("executed");
        }
        stop([host]).await;

        let forgetful = site.founder(1).start_host(Root, |group| match group.kind() {
            "known" => start_group(group),
            other => panic!("what is {other}?"),
        });
        let host = forgetful.await.expect("starts");
        let reason = "it panicked: what is forgotten?".to_owned();
        let failed = HostError::Failed { group: GroupId(2), reason: reason.clone() };
        assert_eq!(host.open::<Texts>(GroupId(2)).await.err(), Some(failed));
        let failure = host.groups().await.expect("runs")[1].failure.clone().expect("it has failed");
        assert!(failure.starts_with(&format!("it could not start: {reason}; ")), "{failure}");
        assert_eq!(texts(&host, 1).await, ["known"]);
        stop([host]).await;

        let host = start(site.founder(1)).await;
        assert_eq!(texts(&host, 2).await, ["forgotten"]);
        stop([host]).await;
    });
}

#[test]
fn a_group_waits_for_a_plain_node_to_become_a_host() {
    simulate(async {
        let site = Site::new(3);
        let tune = |number| site.founder(number).log_retention(std::time::Duration::ZERO);
        let (one, two) = (start(tune(1)).await, start(tune(2)).await);
        let plain = tune(3).start(Root).await.expect("starts");
        one.create(GroupId(7), [1, 2, 3], "texts").await.expect("a majority suffices");
        open(&one, 7).await.execute("a".into()).await.expect("executed");
        for host in [&one, &two] {
            assert_eq!(texts(host, 7).await, ["a"]);
            open(host, 7).await.snapshot().await.expect("taken");
            until(host, "the group sleeps without its third member", is_at_rest).await;
        }
        plain.execute(()).await.expect("the root works on the plain node");
        plain.shutdown().await;

        let three = start(tune(3)).await;
        assert_eq!(texts(&three, 7).await, ["a"]);
        stop([one, two, three]).await;
    });
}
