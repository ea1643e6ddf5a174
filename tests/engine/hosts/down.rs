//! The errors of calls on a replica that is down, while its host runs.

use std::fmt::Display;
use std::time::Duration;

use kontiki::host::HostError;
use kontiki::internal::bytes_handle;
use kontiki::membership::Change;
use kontiki::{App, Context, GroupId, Host, Node, NotExecuted, StartError, StartErrorKind};
use kontiki_testkit::nodes::Nodes;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::disasters::damage_log;
use super::faults::damage_snapshot;
use super::versions::{Release, start as start_release};
use super::{Root, Texts, Watch, found, open, start, stop, until};
use crate::kit::site::Site;
use crate::kit::{ELECTION, LIMIT, id, simulate};

const GROUP: GroupId = GroupId(7);

fn text<T, E: Display>(result: Result<T, E>) -> String {
    result.map_or_else(|error| error.to_string(), |_| "no error".to_owned())
}

/// Returns the errors of the calls that need a leader, which are made at once.
async fn errors<A: App>(site: &Site, node: &Node<A>, command: A::Command) -> Vec<String> {
    let errors = tokio::join!(
        async { text(node.execute(command).await) },
        async { text(node.read(|_| ()).await) },
        async { text(node.read_with(kontiki::Consistency::Lease, |_| ()).await) },
        async { text(timeout(LIMIT, node.wait_for(|_| false)).await.expect("ends")) },
        async { format!("{:?}", node.activate_version(1).await.map_err(kontiki::Error::from)) },
        async { text(node.backup(site.path("backup")).await) },
        async { text(node.change_membership(Change::SetPriority(id(1), 9).into()).await) },
        async { text(node.transfer_leadership(None).await) },
    );
    <[String; 8]>::from(errors).into()
}

#[track_caller]
fn assert_down(errors: &[String], cause_and_advice: [&str; 2]) {
    let says_all = |error: &String| {
        error.contains("the replica of group 7 on host 1 ")
            && cause_and_advice.iter().all(|part| error.contains(part))
    };
    assert!(errors.iter().all(says_all), "{errors:#?}");
}

#[test]
fn every_call_names_the_failure_of_a_state_machine() {
    simulate(async {
        let site = Site::new(1);
        let host = start_release::<2>(site.founder(1)).await;
        host.create(GROUP, [1], "").await.expect("created");
        host.open::<Release<2>>(GROUP).await.expect("opens").execute(()).await.expect("executed");
        stop([host]).await;

        let host = start_release::<1>(site.founder(1)).await;
        let node = host.open::<Release<1>>(GROUP).await.expect("opens");
        text(node.execute(()).await); // The replica stops when it executes its log.
        let mut errors = errors(&site, &node, ()).await;
        errors.extend([
            text(node.snapshot().await),
            text(bytes_handle(&node).propose("".into()).await),
            text(node.force_state().await),
            text(host.remote::<Release<1>>(GROUP, []).execute(()).await),
            text(host.prefer_leader(GROUP, 1).await),
            text(host.move_replica(GROUP, 1, 1).await),
        ]);
        assert_down(&errors, ["has activated version 2", "restart its host"]);
        let salvaged = text(host.salvage(GROUP, Release::<1>, site.path("backup")).await);
        assert!(salvaged.starts_with("cannot salvage group 7 on host 1: "), "{salvaged}");
        assert!(salvaged.contains("has activated version 2"), "{salvaged}");
        stop([host]).await;
    });
}

#[test]
fn a_replica_that_was_moved_or_shut_down_says_so() {
    simulate(async {
        let (site, [one, two]) = found(|it| it).await;
        one.create(GROUP, [1], "texts").await.expect("created");
        let moved = open(&one, 7).await;
        moved.execute("a".into()).await.expect("executed");
        one.move_replica(GROUP, 1, 2).await.expect("moved");
        assert_down(&errors(&site, &moved, "b".into()).await, ["was moved", "Host::remote"]);

        two.move_replica(GROUP, 2, 1).await.expect("moved back");
        let node = open(&one, 7).await;
        node.shutdown().await;
        let mut errors = errors(&site, &node, "b".into()).await;
        errors.push(text(two.remote::<Texts>(GROUP, []).execute("b".into()).await));
        assert_down(&errors, ["was shut down", "restart its host"]);
        stop([one, two]).await;
    });
}

#[tokio::test(start_paused = true)]
async fn a_damaged_replica_without_other_members_does_not_blame_an_election() {
    let (site, [host]) = found(|it| it).await;
    host.create(GROUP, [1], "texts").await.expect("created");
    open(&host, 7).await.execute("lost".repeat(2000)).await.expect("executed");
    host.shutdown().await;
    damage_log(&site);

    let host = start(site.founder(1).call_timeout(2 * ELECTION)).await;
    until(&host, "the replica has failed", |groups| groups[0].failure.is_some()).await;
    let mut errors = errors(&site, &open(&host, 7).await, "a".into()).await;
    errors.push(text(host.remote::<Texts>(GROUP, []).execute("a".into()).await));
    assert_down(&errors, ["damage has shortened its log", "Host::salvage"]);
    stop([host]).await;
}

#[test]
fn the_only_replica_with_a_damaged_snapshot_refers_to_a_backup() {
    simulate(async {
        let (site, [host]) = found(|it| it.log_retention(Duration::ZERO)).await;
        host.create(GROUP, [1], "texts").await.expect("created");
        let node = open(&host, 7).await;
        node.execute("x".repeat(10_000)).await.expect("executed");
        node.snapshot().await.expect("taken");
        stop([host]).await;
        damage_snapshot(&site, 1);

        let host = start(site.founder(1)).await;
        until(&host, "the replica has failed", |groups| groups[0].failure.is_some()).await;
        let remote = text(host.remote::<Texts>(GROUP, []).execute("a".into()).await);
        assert_down(
            &[remote],
            ["its snapshot or log has left none", "restore a backup as a new group"],
        );
        let salvaged = text(host.salvage(GROUP, Texts::default(), site.path("backup")).await);
        assert!(
            salvaged.contains("no state") && salvaged.ends_with("an earlier backup"),
            "{salvaged}"
        );
        stop([host]).await;
    });
}

#[test]
fn a_replica_that_has_failed_with_the_wrong_app_does_not_blame_the_caller() {
    simulate(async {
        let (site, [host]) = found(|it| it).await;
        host.create(GROUP, [1], "texts").await.expect("created");
        let node = open(&host, 7).await;
        node.execute("a".into()).await.expect("executed");
        node.snapshot().await.expect("taken");
        stop([host]).await;

        let host = site.founder(1).start_host(Root, |it| it.start(Watch)).await.expect("starts");
        until(&host, "the replica has failed", |groups| groups[0].failure.is_some()).await;
        let error = host.open::<Texts>(GROUP).await.map(drop);
        assert!(matches!(error, Err(HostError::Failed { group: GROUP, .. })), "{error:?}");
        stop([host]).await;
    });
}

async fn start_without_groups(site: &Site) -> Host<Root> {
    let refuse = |_| Err(StartError::new(StartErrorKind::Settings, "the kind is unknown"));
    site.founder(1).start_host(Root, refuse).await.expect("starts")
}

#[test]
fn a_remote_call_names_a_replica_that_cannot_start_unless_another_one_serves() {
    simulate(async {
        let site = Site::new(3);
        let one = start_without_groups(&site).await;
        let (two, three) = (start(site.founder(2)).await, start(site.founder(3)).await);
        two.create(GROUP, [1], "texts").await.expect("created");
        let remote = text(two.remote::<Texts>(GROUP, []).execute("a".into()).await);
        assert_down(&[remote], ["could not start: the kind is unknown", "restart its host"]);
        let failure = one.groups().await.expect("runs")[0].failure.clone().expect("it has failed");
        assert!(failure.ends_with("restart its host"), "{failure}");
        let salvaged = text(one.salvage(GROUP, Texts::default(), site.path("backup")).await);
        assert!(
            salvaged.contains("the kind is unknown; use a replica on another host"),
            "{salvaged}"
        );

        two.create(GroupId(8), [1, 2, 3], "texts").await.expect("created");
        assert_eq!(one.remote::<Texts>(GroupId(8), [1]).execute("a".into()).await, Ok(1));
        stop([one, two, three]).await;
    });
}

#[test]
fn a_restore_waits_for_its_group_until_the_call_times_out() {
    simulate(async {
        let (site, call_timeout) = (Site::new(2), 4 * ELECTION);
        let one = start_without_groups(&site).await;
        let two = start(site.founder(2).call_timeout(call_timeout)).await;
        let file = site.path("backup");
        one.create(GROUP, [2], "").await.expect("created");
        while open(&two, 7).await.backup(&file).await.is_err() {}

        let began = Instant::now();
        let restored = two.restore(GroupId(8), [1, 2], "", &file).await;
        assert_eq!(restored, Err(HostError::TimedOut(GroupId(8))));
        assert!(began.elapsed() >= call_timeout, "{:?}", began.elapsed());
        stop([one, two]).await;
    });
}

/// Has a command of a version that is never active.
#[derive(Default, Serialize, Deserialize)]
struct Early;

impl App for Early {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {}

    fn version_of((): &()) -> u32 {
        2
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_node_is_not_overloaded_by_a_command_of_a_later_version() {
    let nodes = Nodes::start(1, Early::default);
    nodes[1].read(|_| ()).await.expect("serves");
    nodes[1].shutdown().await;
    assert_eq!(nodes[1].execute(()).await, Err(NotExecuted::Stopped.into()));
}
