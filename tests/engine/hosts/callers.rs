//! Callers that are no members, and queries.

use std::time::Duration;

use kontiki::host::{ConnectError, QueryError};
use kontiki::kontiki_grpc::Config;
use kontiki::kontiki_grpc::internal::calls::CallerTransport;
use kontiki::{
    Caller, CallerLimits, Consistency, ExecuteError, GroupId, Host, Index, Node, NotExecuted,
    Query, Rejected,
};
use kontiki_testkit::world::{Cluster, World};
use tokio::time::{Instant, sleep, timeout};

use super::{ALL, AT, AWAITED, Root, Texts, Watch, on_hosts, open, start_group};
use crate::kit::{eventually, id};

const GROUP: GroupId = GroupId(7);
pub(super) const OUTSIDE: u64 = 100;

pub(super) async fn connect(world: &World) -> Result<Caller, ConnectError> {
    world.machine(OUTSIDE).spawn(Caller::connect([world.machine(1).address()])).await.expect("runs")
}

/// Starts four hosts. The caller knows only the address of the one that has no replica.
async fn found(world: &World) -> (Cluster<Host<Root>>, Caller) {
    let hosts = world
        .start(4, |it| it.serve_callers(CallerLimits::default()).start_host(Root, start_group))
        .await;
    hosts.get(1).await.create(GROUP, [2, 3, 4], "texts").await.expect("created");
    hosts.get(1).await.prefer_leader(GROUP, 2).await.expect("preferred");
    world.settle().await;
    (hosts, connect(world).await.expect("connects"))
}

async fn single_node(
    world: &World,
    change: impl FnOnce(&mut CallerLimits),
) -> (Node<Texts>, Caller) {
    let mut limits = CallerLimits::default();
    change(&mut limits);
    let nodes = world.start(1, move |it| it.serve_callers(limits).start(Texts::default())).await;
    world.settle().await;
    (nodes.get(1).await, connect(world).await.expect("connects"))
}

#[test]
fn a_command_whose_answer_is_lost_is_executed_once() {
    World::run(0, async |world| {
        let texts = found(&world).await.1.remote::<Texts>(GROUP);
        assert_eq!(texts.execute("a".into()).await, Ok(1));

        assert_eq!(
            texts.execute("panic".into()).await,
            Err(NotExecuted::Rejected(Rejected::Panicked).into())
        );
        world.network().cut_one_way(2, OUTSIDE);
        assert_eq!(texts.execute("b".into()).await, Ok(2));
        assert_eq!(texts.query(ALL, ()).await.expect("answered"), ["a", "b"]);

        (3..=4).for_each(|host| world.network().cut_one_way(host, OUTSIDE));
        assert_eq!(texts.execute("c".into()).await, Err(ExecuteError::Unknown));
        assert_eq!(texts.execute("d".into()).await, Err(NotExecuted::Unavailable.into()));
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn queries_write_nothing_and_only_stale_ones_work_without_a_majority() {
    World::run(0, async |world| {
        let (hosts, caller) = found(&world).await;
        let remotes = [caller.remote::<Texts>(GROUP), hosts.get(1).await.remote(GROUP, [])];
        remotes[0].execute("a".into()).await.expect("executed");
        world.settle().await;
        let node = open(&hosts.get(2).await, GROUP.0).await;
        let last = node.status().last;
        for remote in remotes.iter().cycle().take(200) {
            assert_eq!(remote.query(AT, 0).await, Ok("a".into()));
        }
        assert_eq!(node.status().last, last);

        (3..=4).for_each(|host| world.machine(host).cut_power());
        assert!(matches!(remotes[0].query(AT, 0).await, Err(QueryError::Unavailable(_))));
        let stale = |at_least| remotes[0].query_with(Consistency::Stale { at_least }, AT, 0);
        assert_eq!(stale(last).await, Ok("a".into()));
        assert!(matches!(stale(Index(last.0 + 9)).await, Err(QueryError::Unavailable(_))));
    });
}

#[test]
#[ignore = "slow: simulates long waits"]
fn a_query_waits_beyond_the_timeout_through_a_move_and_a_failover() {
    World::run(0, async |world| {
        let (hosts, caller) = found(&world).await;
        let texts = caller.remote::<Texts>(GROUP);
        let waiting = world.spawn(async move { caller.remote(GROUP).query(AWAITED, 1).await });
        texts.execute("a".into()).await.expect("executed");
        hosts.get(1).await.move_replica(GROUP, 2, 1).await.expect("moved");
        sleep(Duration::from_secs(18)).await;
        world.machine(1).cut_power();
        sleep(Duration::from_secs(4)).await;
        texts.execute("b".into()).await.expect("executed");
        let answer = timeout(Duration::from_millis(100), waiting).await.expect("at once");
        assert_eq!(answer.expect("runs"), Ok("b".into()));
    });
}

#[test]
fn a_read_and_a_waiting_query_end_if_their_index_is_unknown() {
    World::run(0, async |world| {
        let (hosts, caller) = found(&world).await;
        let texts = caller.remote::<Texts>(GROUP);
        texts.execute("a".into()).await.expect("executed");
        let node = open(&hosts.get(2).await, GROUP.0).await;
        let stale = Consistency::Stale { at_least: Index(1000) };
        let read = node.read_with(stale, |_| ()).await;
        assert!(matches!(read, Err(kontiki::ReadError::UnknownIndex { .. })), "{read:?}");
        let remote = texts.query_with(stale, AWAITED, 0).await;
        let local = node.query_with(stale, AWAITED, 0).await;
        for answer in [remote, local] {
            let Err(QueryError::Refused { reason, .. }) = &answer else { panic!("{answer:?}") };
            assert!(reason.contains("entry 1000") && reason.contains("restore"), "{reason}");
        }
    });
}

#[test]
fn mistakes_of_a_caller_get_quick_and_clear_errors() {
    World::run(0, async |world| {
        let (_hosts, caller) = found(&world).await;
        let began = Instant::now();
        let unknown = caller.remote::<Texts>(GroupId(8));
        assert_eq!(unknown.execute("a".into()).await, Err(NotExecuted::NoGroup(GroupId(8)).into()));
        assert_eq!(unknown.query(ALL, ()).await, Err(QueryError::NoGroup(GroupId(8))));
        let other = caller.remote::<Watch>(GROUP).execute((1, 2)).await;
        assert!(matches!(other, Err(ExecuteError::NotExecuted(NotExecuted::OtherApp { .. }))));
        assert!(matches!(caller.root().query(ALL, ()).await, Err(QueryError::OtherApp { .. })));

        let texts = caller.remote::<Texts>(GROUP);
        for (error, expected) in [
            (texts.query(Query::new("new", |_, ()| ()), ()).await.err(), "list it in App::QUERIES"),
            (texts.query(Query::new("at", |_, _| ()), true).await.err(), "cannot be decoded"),
            (texts.query(AT, 5).await.err(), "it panicked: index out of bounds"),
        ] {
            assert!(
                error.as_ref().is_some_and(|it| it.to_string().contains(expected)),
                "{error:?}"
            );
        }
        assert_eq!(texts.execute("a".into()).await, Ok(1));
        assert!(began.elapsed() < Duration::from_secs(2));
    });
}

#[test]
fn callers_are_refused_unless_the_service_asks_for_them() {
    on_hosts(1, async |world, _| {
        let error = connect(&world).await.expect_err("refused");
        assert!(
            matches!(error, ConnectError::Refused(it) if it.contains("Builder::serve_callers"))
        );
    });
}

#[test]
fn a_single_node_limits_connections_sizes_and_calls_in_flight() {
    World::run(0, async |world| {
        let (_node, caller) = single_node(&world, |it| {
            it.connections = 1;
            it.calls = 1;
            it.call_bytes = 1000;
        })
        .await;
        let error = connect(&world).await.expect_err("refused");
        assert!(error.to_string().contains("CallerLimits::connections"), "{error}");
        let texts = caller.root::<Texts>();
        let error = texts.execute("x".repeat(1000)).await.expect_err("refused");
        assert!(error.to_string().contains("limit of 1000 bytes"), "{error}");

        tokio::select! {
            biased;
            answer = texts.query(AWAITED, 0) => panic!("{answer:?}"),
            end = texts.execute("a".into()) => assert_eq!(end, Err(NotExecuted::Overloaded.into())),
        }
        let freed = timeout(Duration::from_millis(200), texts.execute("a".into()));
        assert_eq!(freed.await, Ok(Ok(1)), "a cancelled query frees its place");

        drop((texts, caller));
        sleep(Duration::from_secs(1)).await;
        connect(&world).await.expect("a dropped caller frees its place");
    });
}

#[test]
fn calls_beyond_the_rate_wait() {
    World::run(0, async |world| {
        let (_node, caller) = single_node(&world, |it| it.calls_per_second = 5).await;
        let began = Instant::now();
        for _ in 0..16 {
            caller.root().query(ALL, ()).await.expect("answered");
        }
        assert!((2900..3500).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    });
}

#[test]
fn junk_is_answered_and_changes_nothing() {
    World::run(0, async |world| {
        let (node, _) = single_node(&world, |_| {}).await;
        let transport = CallerTransport::start(&world.machine(1).address(), Config::default());
        let transport = transport.expect("a valid address");
        eventually("the line opens", || transport.is_reachable(id(1))).await;
        let mut dice = world.dice();
        for len in (0..40).cycle().take(200) {
            let junk = (0..len).map(|_| dice.pick(&[0, 0, 1, 2, 0xfd, 0xff])).collect();
            let reply = timeout(Duration::from_millis(100), transport.call(id(1), junk)).await;
            assert!(matches!(reply, Ok(Ok(_))), "{reply:?}");
        }
        assert_eq!(node.execute("a".into()).await, Ok(1));
    });
}

#[test]
fn a_caller_ignores_a_founder_that_is_alone_in_its_cluster() {
    World::run(0, async |world| {
        let members = [1, 2, 3].map(|id| (id, world.machine(id).address()));
        let start = async |id, cluster| {
            let founders = members[usize::from(id > 1)..].to_vec();
            let builder = world.machine(id).builder(id).members(founders).cluster_id(cluster);
            builder
                .serve_callers(CallerLimits::default())
                .start(Texts::default())
                .await
                .expect("starts")
        };
        let _alone = start(1, 5).await;
        let error = connect(&world).await.expect_err("unfounded");
        assert!(error.to_string().contains("has never had a leader"), "{error}");

        let connecting =
            world.machine(OUTSIDE).spawn(Caller::connect(members.clone().map(|it| it.1)));
        sleep(Duration::from_millis(500)).await;
        let _others = [start(2, 6).await, start(3, 6).await];
        let caller = connecting.await.expect("runs").expect("connects");
        assert_eq!(caller.root::<Texts>().execute("a".into()).await, Ok(1));
    });
}
