//! An id names one group, whichever hosts are reachable.

use kontiki::host::HostError;
use kontiki::membership::Change;
use kontiki::{GroupId, NotExecuted};

use super::{Texts, found, open, start, stop, until};
use crate::kit::{id, simulate};

#[test]
fn an_id_is_taken_even_while_the_hosts_of_its_group_are_down() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        let group = GroupId(7);
        three.create(group, [3], "texts").await.expect("created");
        stop([three]).await;
        let conflict = Err(HostError::Conflict { group, hosts: vec![3], kind: "texts".into() });
        assert_eq!(one.create(group, [1, 2], "texts").await, conflict);

        // The registry is in the snapshots of the root too.
        one.root().backup(site.path("backup")).await.expect("saved");
        stop([one]).await;
        let one = start(site.founder(1)).await;
        assert_eq!(one.create(group, [1], "texts").await, conflict);
        assert!(one.groups().await.expect("runs").is_empty());
        stop([one, two]).await;
    });
}

#[test]
fn of_two_creations_at_once_exactly_one_succeeds() {
    simulate(async {
        let (_site, [one, two]) = found(|it| it).await;
        for group in (1..=10).map(GroupId) {
            let conflict = |host| HostError::Conflict { group, hosts: vec![host], kind: "".into() };
            let results = tokio::join!(one.create(group, [1], ""), two.create(group, [2], ""));
            let expected = [(Ok(()), Err(conflict(1))), (Err(conflict(2)), Ok(()))];
            assert!(expected.contains(&results), "{results:?}");
        }
        let replicas = [one.groups().await, two.groups().await].map(|it| it.expect("runs").len());
        assert_eq!(replicas[0] + replicas[1], 10);
        stop([one, two]).await;
    });
}

#[test]
fn only_the_last_removal_ends_the_id_and_each_one_keeps_a_late_invitation_out() {
    simulate(async {
        let (site, [one, two, three]) = found(|it| it).await;
        let (known, unknown) = (GroupId(7), GroupId(8));
        one.create(known, [1, 2], "texts").await.expect("created");
        for host in [&three, &two, &one] {
            three.create(known, [1, 2], "texts").await.expect("repeated");
            let other = three.create(known, [3], "texts").await;
            assert!(matches!(other, Err(HostError::Conflict { .. })), "{other:?}");
            host.remove(known).await.expect("removed");
        }
        for host in [&one, &two, &three] {
            let created = host.create(known, [1, 2], "texts").await;
            assert_eq!(created, Err(HostError::Removed { group: known, host: 2 }));
        }

        one.create(unknown, [1], "texts").await.expect("created");
        three.remove(unknown).await.expect("removed");
        stop([three]).await;
        let three = start(site.founder(3)).await;
        three.root().read(|_| ()).await.expect("connected");
        let moved = one.move_replica(unknown, 1, 3).await;
        assert_eq!(moved, Err(HostError::Removed { group: unknown, host: 3 }));
        stop([one, two, three]).await;
    });
}

#[test]
fn a_creation_can_be_repeated_after_a_founder_has_left_the_root() {
    simulate(async {
        let (_site, [one, two, three]) = found(|it| it).await;
        one.create(GroupId(7), [1, 2, 3], "texts").await.expect("created");
        one.create(GroupId(8), [1, 2], "texts").await.expect("created");
        open(&two, 7).await.execute("a".into()).await.expect("executed");
        stop([three]).await;
        one.root().change_membership(Change::Remove(id(3)).into()).await.expect("removed");
        two.create(GroupId(7), [1, 2, 3], "texts").await.expect("repeated");
        assert_eq!(
            two.create(GroupId(9), [1, 2, 3], "texts").await,
            Err(HostError::UnknownHost(3))
        );

        until(&two, "only the first group lacks a member", |groups| {
            groups.iter().map(|it| &it.missing_hosts[..]).eq([&[3][..], &[]])
        })
        .await;
        let page = two.metrics([]).await.expect("runs");
        assert!(page.contains("\nkontiki_host_groups_incomplete 1\n"), "{page}");
        stop([one, two]).await;
    });
}

#[test]
fn a_remote_call_without_a_group_says_so() {
    simulate(async {
        let (_site, [one, two]) = found(|it| it).await;
        two.create(GroupId(7), [2], "texts").await.expect("created");
        two.remove(GroupId(7)).await.expect("removed");
        for (group, advice) in [(0, "Host::root"), (7, "was removed"), (8, "never created")] {
            let refused = one.remote::<Texts>(GroupId(group), []).execute("a".into()).await;
            assert_eq!(refused, Err(NotExecuted::NoGroup(GroupId(group)).into()));
            assert!(refused.expect_err("refused").to_string().contains(advice));
        }
        stop([one, two]).await;
    });
}
