//! Creating, opening, calling and removing groups.

use std::time::Duration;

use kontiki::host::{HostError, HostLimits};
use kontiki::{ExecuteError, GroupId, NotExecuted, Rejected, StopReason};
use tokio::task::JoinSet;

use super::{Root, Texts, Watch, found, is_at_rest, leader, open, start, stop, texts, until};
use crate::kit::simulate;

#[test]
#[ignore = "slow: simulates long waits"]
fn groups_have_their_own_states_spread_their_leaders_sleep_and_survive_a_restart() {
    simulate(async {
        let (site, hosts) = found::<3>(|it| it).await;
        for group in 1..=12 {
            hosts[0].create(GroupId(group), [1, 2, 3], "texts").await.expect("created");
            let node = open(&hosts[group as usize % 3], group).await;
            assert_eq!(node.execute(format!("to {group}")).await, Ok(1));
        }
        for (host, number) in hosts.iter().zip(1..) {
            until(host, "each host leads about a third, and all sleep", |groups| {
                let led = groups.iter().filter(|it| leader(it) == Some(number)).count();
                groups.len() == 12 && is_at_rest(groups) && (3..=5).contains(&led)
            })
            .await;
        }
        let old = open(&hosts[0], 1).await;
        for host in hosts {
            assert_eq!(host.shutdown().await, StopReason::Shutdown);
            assert_eq!(host.groups().await.err(), Some(HostError::Stopped));
        }
        assert_eq!(old.execute("late".into()).await, Err(NotExecuted::Stopped.into()));

        let refused = site.founder(1).start(Root).await.expect_err("has groups").to_string();
        assert!(
            refused.ends_with("belongs to a host with other groups; start it with start_host"),
            "{refused}"
        );
        let hosts = [start(site.founder(1)).await, start(site.founder(2)).await];
        for group in 1..=12 {
            let node = hosts[1].open::<Texts>(GroupId(group)).await.expect("found at once");
            assert_eq!(node.read(|texts| texts.0.clone()).await, Ok(vec![format!("to {group}")]));
        }
        stop(hosts).await;
    });
}

#[test]
fn wrong_calls_say_what_is_wrong_and_create_nothing() {
    simulate(async {
        let mut limits = HostLimits::default();
        limits.groups = 2;
        let (_site, [one, two, three]) = found(|it| it.host_limits(limits)).await;
        let group = GroupId(7);
        assert_eq!(one.create(GroupId::ROOT, [1], "").await, Err(HostError::Root));
        assert_eq!(one.create(group, [0], "").await, Err(HostError::UnknownHost(0)));
        for hosts in [vec![], vec![1, 1]] {
            assert_eq!(one.create(group, hosts, "").await, Err(HostError::InvalidGroup(group)));
        }
        assert_eq!(one.create(group, [1, 9], "").await, Err(HostError::UnknownHost(9)));

        one.create(group, [3, 2], "texts").await.expect("created from outside");
        three.create(group, [2, 3], "texts").await.expect("repeated");
        let conflict = Err(HostError::Conflict { group, hosts: vec![2, 3], kind: "texts".into() });
        assert_eq!(one.create(group, [1], "texts").await, conflict);
        assert_eq!(two.create(group, [2, 3], "watch").await, conflict);
        assert_eq!(
            one.open::<Texts>(group).await.err(),
            Some(HostError::NoReplica { group, host: 1 })
        );
        assert!(matches!(two.open::<Watch>(group).await, Err(HostError::OtherApp { .. })));

        one.create(GroupId(8), [2], "texts").await.expect("the second one");
        let full = Err(HostError::TooManyGroups { group: GroupId(9), host: 2 });
        assert_eq!(one.create(GroupId(9), [1, 2], "texts").await, full);
        assert!(one.groups().await.expect("runs").is_empty());
        stop([one, two, three]).await;
    });
}

#[test]
fn a_removed_group_stays_removed_after_a_restart() {
    simulate(async {
        let (site, [host]) = found(|it| it).await;
        let group = GroupId(7);
        host.create(group, [1], "texts").await.expect("created");
        let node = open(&host, 7).await;
        assert_eq!(node.execute("a".into()).await, Ok(1));
        host.remove(group).await.expect("removed");
        assert_eq!(node.stopped().await, StopReason::Removed);
        stop([host]).await;

        let host = start(site.founder(1)).await;
        assert!(host.groups().await.expect("runs").is_empty());
        assert_eq!(
            host.create(group, [1], "texts").await,
            Err(HostError::Removed { group, host: 1 })
        );
        stop([host]).await;
    });
}

#[test]
fn remote_calls_are_executed_once_while_the_leaders_host_stops() {
    simulate(async {
        let (_site, hosts) = found::<4>(|it| it).await;
        hosts[0].create(GroupId(7), [2, 3, 4], "texts").await.expect("created");
        let remote = hosts[0].remote::<Texts>(GroupId(7), []);
        let mut callers = JoinSet::new();
        for caller in 0..40 {
            let remote = remote.clone();
            callers.spawn(async move {
                let mut counts = Vec::new();
                for call in 0..10 {
                    counts
                        .push(remote.execute(format!("{caller} {call}")).await.expect("executed"));
                }
                counts
            });
        }
        let node = open(&hosts[1], 7).await;
        node.wait_for(|texts| texts.0.len() >= 50).await.expect("runs");
        let leader = node.leader().await.expect("runs").get() as usize;
        hosts[leader - 1].root().shutdown().await;

        let mut counts = callers.join_all().await.concat();
        counts.sort_unstable();
        assert_eq!(counts, (1..=400).collect::<Vec<_>>());
        assert_eq!(texts(&hosts[if leader == 2 { 2 } else { 1 }], 7).await.len(), 400);
        stop(hosts).await;
    });
}

/// Apps that resemble [`Texts`].
mod other {
    macro_rules! app {
        ($app:ident, $name:literal, $version:literal, $command:ty) => {
            #[derive(serde::Serialize, serde::Deserialize)]
            #[serde(rename = $name)]
            pub struct $app;

            impl kontiki::App for $app {
                const VERSION: u32 = $version;
                type Command = $command;
                type Response = usize;

                fn apply(&mut self, _: &kontiki::Context, _: $command) -> usize {
                    0
                }
            }
        };
    }
    app!(Texts, "Texts", 1, String);
    app!(Words, "Words", 2, String);
    app!(Later, "Texts", 2, (u8, u8));
}

#[test]
fn a_remote_call_of_another_app_or_one_that_panics_is_refused_and_stops_no_replica() {
    simulate(async {
        let (_site, [one, two]) = found(|it| it).await;
        one.create(GroupId(7), [2], "texts").await.expect("created");
        let app = std::any::type_name::<Texts>().to_owned();
        let refused = Err(NotExecuted::OtherApp { group: GroupId(7), app }.into());
        assert_eq!(one.remote::<other::Texts>(GroupId(7), [2]).execute("a".into()).await, refused);
        assert_eq!(one.remote::<other::Words>(GroupId(7), [2]).execute("a".into()).await, refused);
        let later = one.remote::<other::Later>(GroupId(7), [2]).execute((1, 2)).await;
        assert!(
            matches!(later, Err(ExecuteError::NotExecuted(NotExecuted::Unreadable { .. }))),
            "{later:?}"
        );
        let remote = one.remote::<Texts>(GroupId(7), [2]);
        assert_eq!(
            remote.execute("panic".into()).await,
            Err(NotExecuted::Rejected(Rejected::Panicked).into())
        );
        assert_eq!(remote.execute("a".into()).await, Ok(1));
        stop([one, two]).await;
    });
}

#[test]
fn a_new_group_takes_its_time_from_the_root_and_has_tokens_metrics_and_backups() {
    simulate(async {
        let (site, [host]) = found(|it| it).await;
        host.root().execute(()).await.expect("executed");
        tokio::time::sleep(Duration::from_millis(500)).await;
        host.create(GroupId(7), [1], "watch").await.expect("created");
        let node = host.open::<Watch>(GroupId(7)).await.expect("opens");
        assert!(node.execute((0, 0)).await.expect("executed") >= Duration::from_millis(500));
        assert!(node.fencing_token().is_some());
        assert!(node.metrics().contains("\nkontiki_is_leader{group=\"7\"} 1\n"));

        host.create(GroupId(8), [1], "texts").await.expect("created");
        let node = open(&host, 8).await;
        node.execute("kept".into()).await.expect("executed");
        node.backup(site.path("backup")).await.expect("saved");
        stop([host]).await;
        let restored =
            site.founder(1).data_dir(site.path("new")).found_from_backup(site.path("backup"));
        let node = restored.start(Texts::default()).await.expect("starts");
        assert_eq!(node.read(|texts| texts.0.clone()).await, Ok(vec!["kept".to_owned()]));
        node.shutdown().await;
    });
}
