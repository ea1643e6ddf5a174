//! The order of lists and streams, through a node, a remote and a caller.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use kontiki::{Caller, CallerLimits, ExecuteError, GroupId, NodeId, NotExecuted, Rejected};
use kontiki_testkit::world::World;
use tokio::time::{Instant, sleep};

use crate::kit::site::Site;
use crate::kit::{simulate, world};
use crate::many::{Indexes, texts};

type Outcomes = Vec<Result<u64, ExecuteError>>;

#[track_caller]
fn assert_in_order(outcomes: Outcomes, count: usize) {
    let indexes: Vec<u64> = outcomes.into_iter().collect::<Result<_, _>>().expect("executed");
    assert_eq!(indexes.len(), count);
    assert!(indexes.is_sorted_by(|a, b| a < b), "{indexes:?}");
}

#[test]
fn lists_and_streams_keep_their_order_through_lost_connections_and_new_leaders() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            let builder = builder.serve_callers(CallerLimits::default());
            builder.start_host(Indexes::default(), |group| group.start(Indexes::default()))
        };
        let hosts = world.start(3, program).await;
        let host = hosts.get(1).await;
        host.create(GroupId(7), [2, 3], "").await.expect("created");
        let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
        let caller = connecting.await.expect("runs").expect("connects");
        let root = host.root().clone();
        let network = world.network();
        let disturbing = async {
            for turn in 0..u64::MAX {
                sleep(Duration::from_millis(37)).await;
                network.reset([1, 9][turn as usize % 2], 2 + turn / 2 % 2);
                if turn % 8 == 0 {
                    drop(root.transfer_leadership(NodeId::new(1 + turn / 8 % 3)).await);
                }
            }
        };
        let commands = || texts(0..60).map(|text| text + &"x".repeat(30_000));
        let trickle = || stream::iter(texts(0..200)).then(after_a_pause);
        let calling = async {
            assert_in_order(root.execute_many(commands()).await, 60);
            assert_in_order(root.execute_stream(trickle()).collect().await, 200);
            for remote in [host.remote::<Indexes>(GroupId(7), []), caller.root()] {
                assert_in_order(remote.execute_many(commands()).await, 60);
                assert_in_order(remote.execute_stream(trickle()).collect().await, 200);
            }
        };
        tokio::select! {
            biased;
            () = calling => {}
            () = disturbing => {}
        }
    });
}

async fn after_a_pause(text: String) -> String {
    sleep(Duration::from_millis(1)).await;
    text
}

#[test]
fn a_stream_continues_after_a_panic_and_executes_nothing_after_a_refusal() {
    simulate(async {
        let builder = Site::new(1).node(1).entry_bytes_max(4000);
        let node = builder.start(Indexes::default()).await.expect("starts");
        let mut commands = Vec::from_iter(texts(0..20_000));
        commands[5] = "panic".into();
        commands[100] = "x".repeat(4000);
        let outcomes: Outcomes = node.execute_stream(stream::iter(commands)).collect().await;
        assert_eq!(outcomes[5], Err(NotExecuted::Rejected(Rejected::Panicked).into()));
        assert_eq!(outcomes[100], Err(NotExecuted::TooLarge.into()));
        assert_eq!(outcomes.len(), 101, "no command is taken after the refused one");
        assert_eq!(node.read(|state| state.0.len()).await, Ok(99));
    });
}

#[test]
fn a_stream_continues_after_a_panic_although_its_reader_pauses() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            let builder = builder.serve_callers(CallerLimits::default());
            builder.start_host(Indexes::default(), |group| group.start(Indexes::default()))
        };
        let host = world.start(3, program).await.get(1).await;
        host.create(GroupId(7), [2, 3], "").await.expect("created");
        let connecting = world.machine(9).spawn(Caller::connect([world.machine(1).address()]));
        let caller = connecting.await.expect("runs").expect("connects");
        let remotes = [host.remote::<Indexes>(GroupId(7), []), caller.root()];
        // The command that panics is in flight while the reader pauses.
        let commands = || {
            let texts = ["a", "b", "c", "panic", "d"].map(String::from);
            stream::iter(texts).then(after_a_pause).boxed()
        };
        let [hosted, outside] = remotes.each_ref().map(|remote| remote.execute_stream(commands()));
        let own = host.root().execute_stream(commands());
        for outcomes in [own.boxed_local(), hosted.boxed_local(), outside.boxed_local()] {
            let reading = outcomes.then(async |outcome| {
                sleep(Duration::from_secs(10)).await;
                outcome.map(drop)
            });
            let panicked = Err(NotExecuted::Rejected(Rejected::Panicked).into());
            assert_eq!(
                reading.collect::<Vec<_>>().await,
                [Ok(()), Ok(()), Ok(()), panicked, Ok(())]
            );
        }
    });
}

#[test]
fn a_stream_ends_at_an_unknown_outcome_and_only_a_prefix_is_executed() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    simulate(async {
        let builder = Site::new(1).node(1).call_timeout(TIMEOUT);
        let node = builder.start(Indexes::default()).await.expect("starts");
        let mut outcomes = node.execute_stream(stream::iter(texts(0..u64::MAX)));
        assert_in_order((&mut outcomes).take(100).collect().await, 100);
        world().machine(1).delay_disk(3 * TIMEOUT);
        let rest: Outcomes = outcomes.collect().await;
        assert!(rest.contains(&Err(ExecuteError::Unknown)));
        let possible =
            rest.iter().take_while(|outcome| !matches!(outcome, Err(ExecuteError::NotExecuted(_))));
        world().machine(1).delay_disk(Duration::ZERO);
        sleep(10 * TIMEOUT).await;
        let state = node.read(|state| state.0.clone()).await.expect("read");
        assert!(state.len() <= 100 + possible.count());
        assert_in_order(
            texts(0..state.len() as u64).map(|text| Ok(state[&text][0])).collect(),
            state.len(),
        );
    });
}

#[test]
fn a_stream_fills_the_pipe_of_a_slow_disk() {
    const SYNC: Duration = Duration::from_millis(100);
    simulate(async {
        let node = Site::new(1)
            .node(1)
            .segment_bytes(16 << 20)
            .start(Indexes::default())
            .await
            .expect("starts");
        node.execute("first".into()).await.expect("the session is open");
        world().machine(1).set_sync_time(SYNC);
        let start = Instant::now();
        let commands = stream::repeat("a".to_owned()).take(60_000);
        assert_in_order(node.execute_stream(commands).collect().await, 60_000);
        assert!(start.elapsed() < 40 * SYNC, "{:?} of simulated time", start.elapsed());
    });
}
