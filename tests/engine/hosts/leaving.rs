//! Hosts that leave the root, and the groups that they had.

use std::pin::pin;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::membership::{Change, ChangeMembershipError, ChangeSet, NewMember};
use kontiki::{GroupId, NotExecuted, StopReason};
use tokio::time::timeout;

use super::{Texts, found, open, start, stop, texts};
use crate::kit::{ELECTION, eventually, id, simulate};

#[test]
fn a_running_host_leaves_the_root_only_without_replicas() {
    simulate(async {
        let (_site, [one, two, three]) = found(|it| it).await;
        let group = GroupId(7);
        one.create(group, [3], "texts").await.expect("created");
        open(&three, 7).await.execute("a".into()).await.expect("executed");
        let in_use = ChangeMembershipError::HostInUse { host: 3, replicas: 1, first: group };
        for host in [&one, &three] {
            let removed = host.root().change_membership(Change::Remove(id(3)).into()).await;
            assert_eq!(removed, Err(in_use.clone()));
        }
        assert_eq!(one.root().replace_member(id(3)).await, Err(in_use));

        three.move_replica(group, 3, 2).await.expect("moved");
        one.root().change_membership(Change::Remove(id(3)).into()).await.expect("removed");
        assert_eq!(three.root().stopped().await, StopReason::Removed);
        one.create(group, [3], "texts").await.expect("repeated");
        assert_eq!(one.remote::<Texts>(group, []).execute("b".into()).await, Ok(2));
        stop([one, two]).await;
    });
}

#[test]
fn the_groups_that_were_only_on_a_replaced_host_are_reported_as_lost() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        let groups = [(GroupId(7), 3), (GroupId(8), 1)];
        for (group, founder) in groups {
            one.create(group, [founder], "texts").await.expect("created");
        }
        one.move_replica(GroupId(8), 1, 3).await.expect("moved");
        stop([three]).await;
        let removal = timeout(Duration::from_millis(500), two.remove(GroupId(7))).await;
        assert!(removal.is_err(), "the silent host may have the group: {removal:?}");
        site.lose_disk(3);
        let silent = ChangeMembershipError::HostSilent { host: 3, group: GroupId(7) };
        assert_eq!(one.root().replace_member(id(3)).await, Err(silent));
        let new = id(3 + (1 << 32));
        let changes = vec![
            Change::SetAddress(id(3), String::new()),
            Change::Remove(id(3)),
            Change::AddVoter(NewMember { id: new, address: site.addresses[2].clone() }),
        ];
        let forced = ChangeSet { changes, expected: None, force: true };
        one.root().change_membership(forced).await.expect("replaced");
        let three =
            start(site.node(new.get()).listen(&site.addresses[2]).join([&site.addresses[0]])).await;
        let has_left = || one.root().status().members.membership.member(id(3)).is_none();
        eventually("the old host has left", has_left).await;

        for (group, founder) in groups {
            assert_eq!(one.create(group, [founder], "texts").await, Err(HostError::Lost(group)));
            let called = one.remote::<Texts>(group, []).execute("a".into()).await;
            assert_eq!(called, Err(NotExecuted::Lost(group).into()));

            two.remove(group).await.expect("removed");
            let called = three.remote::<Texts>(group, []).execute("a".into()).await;
            assert_eq!(called, Err(NotExecuted::NoGroup(group).into()));
            assert_eq!(
                one.create(group, [founder], "texts").await,
                Err(HostError::Removed { group, host: 2 })
            );
        }
        stop([one, two, three]).await;
    });
}

#[test]
fn a_group_is_not_reported_as_removed_while_a_silent_host_may_have_it() {
    simulate(async {
        let (site, [one, two, three, four, five]) = found(|it| it).await;
        let group = GroupId(7);
        one.create(group, [1, 4, 5], "texts").await.expect("created");
        for host in [&one, &four, &five] {
            open(host, 7).await.execute("a".into()).await.expect("executed");
        }
        one.remove(group).await.expect("removed");
        stop([four, five]).await;
        let remote = one.remote::<Texts>(group, []);
        let mut call = pin!(remote.execute("b".into()));
        let early = timeout(3 * ELECTION, &mut call).await;
        assert!(early.is_err(), "{early:?}");
        let (four, five) = (start(site.founder(4)).await, start(site.founder(5)).await);
        assert_eq!(call.await, Ok(4));
        stop([one, two, three, four, five]).await;
    });
}

#[test]
fn a_removed_host_that_reaches_no_other_can_be_salvaged() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        one.create(GroupId(7), [3], "texts").await.expect("created");
        open(&three, 7).await.execute("a".into()).await.expect("executed");
        stop([three]).await;
        let has_left = || one.root().status().members.membership.was_removed(id(3));
        one.root().read(|_| ()).await.expect("the root has a leader");
        let forced = ChangeSet { force: true, ..Change::Remove(id(3)).into() };
        one.root().change_membership(forced).await.expect("removed");
        eventually("the host has left", has_left).await;
        assert_eq!(start(site.founder(3)).await.root().stopped().await, StopReason::Removed);
        stop([one, two]).await;

        let (three, file) = (start(site.founder(3)).await, site.path("salvaged"));
        three.salvage(GroupId(7), Texts::default(), &file).await.expect("salvaged");
        stop([three]).await;
        let (one, two) = (start(site.founder(1)).await, start(site.founder(2)).await);
        site.share(3, &file);
        one.restore(GroupId(8), [1], "texts", &file).await.expect("restored");
        assert_eq!(texts(&one, 8).await, ["a"]);
        stop([one, two]).await;
    });
}
