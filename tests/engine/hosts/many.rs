//! Batches of callers in other processes.

use std::time::Duration;

use kontiki::{Caller, CallerLimits, ExecuteError, GroupId, Host, NotExecuted, Rejected};
use kontiki_testkit::world::World;

use super::callers::{OUTSIDE, connect};
use super::{ALL, Root, Texts, start_group};

const GROUP: GroupId = GroupId(7);

fn texts(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[test]
fn each_command_of_a_host_and_of_a_caller_outside_has_its_own_outcome() {
    for is_outside in [false, true] {
        World::run(0, async |world| {
            let program = |builder: kontiki::Builder| {
                builder.serve_callers(CallerLimits::default()).start_host(Root, start_group)
            };
            let host: Host<Root> = world.start(2, program).await.get(1).await;
            host.create(GROUP, [2], "texts").await.expect("created");
            let caller = connect(&world).await.expect("connects");
            let remote = |group| {
                if is_outside { caller.remote::<Texts>(group) } else { host.remote(group, []) }
            };

            let mut commands = texts(1500);
            commands[7] = "panic".into();
            commands[1100] = "x".repeat(9 << 20);
            let outcomes = remote(GROUP).execute_many(commands.clone()).await;
            let state = remote(GROUP).query(ALL, ()).await.expect("answered");
            assert_eq!(state.len(), 1498);
            for (position, (command, outcome)) in commands.iter().zip(outcomes).enumerate() {
                match (position, outcome) {
                    (7, outcome) => {
                        assert_eq!(outcome, Err(NotExecuted::Rejected(Rejected::Panicked).into()))
                    }
                    (1100, outcome) => {
                        assert!(matches!(outcome, Err(ExecuteError::NotExecuted(_))))
                    }
                    (_, outcome) => assert_eq!(state[outcome.expect("executed") - 1], *command),
                }
            }
            let missing = GroupId(8);
            let outcomes = remote(missing).execute_many(texts(2)).await;
            assert_eq!(outcomes, vec![Err(NotExecuted::NoGroup(missing).into()); 2]);
        });
    }
}

#[test]
fn the_limits_of_callers_count_the_commands_of_a_batch() {
    World::run(0, async |world| {
        let mut limits = CallerLimits::default();
        limits.calls_per_second = 10;
        world.start(1, move |builder| builder.serve_callers(limits).start(Texts::default())).await;
        world.settle().await;
        let remote = connect(&world).await.expect("connects").root::<Texts>();
        let outcomes = remote.execute_many(texts(200)).await;
        // The call timeout has seven seconds, and parts of two more of the node's seconds.
        let executed = outcomes.iter().flatten().count();
        assert!((50..=80).contains(&executed), "{executed}");
        let refused = Err(NotExecuted::Overloaded.into());
        assert_eq!(outcomes.iter().filter(|outcome| **outcome == refused).count(), 200 - executed);
    });
}

#[test]
fn commands_that_wait_in_vain_say_whether_the_group_has_answered_others() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            builder.serve_callers(CallerLimits::default()).start(Texts::default())
        };
        world.start(1, program).await;
        world.settle().await;
        let caller =
            Caller::builder([world.machine(1).address()]).call_timeout(Duration::from_millis(500));
        let caller = world.machine(OUTSIDE).spawn(caller.connect()).await.expect("runs");
        let remote = caller.expect("connects").root::<Texts>();
        world.machine(1).delay_disk(Duration::from_millis(100));
        let outcomes = remote.execute_many(texts(10_000)).await;
        assert!(outcomes[0].is_ok());
        assert_eq!(outcomes.last(), Some(&Err(NotExecuted::Overloaded.into())));

        world.machine(1).kill();
        tokio::time::sleep(Duration::from_secs(5)).await;
        let outcomes = remote.execute_many(texts(3000)).await;
        assert_eq!(outcomes.last(), Some(&Err(NotExecuted::Unavailable.into())));
    });
}

/// Counts its commands, and responds with the count in so many bytes.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Echo(u8);

impl kontiki::App for Echo {
    type Command = usize;
    type Response = bytes::Bytes;

    /// No group has the version of the empty command.
    fn version_of(len: &usize) -> u32 {
        if *len == 0 { 2 } else { 1 }
    }

    fn apply(&mut self, _: &kontiki::Context, len: usize) -> bytes::Bytes {
        self.0 += 1;
        vec![self.0; len].into()
    }
}

#[test]
fn responses_that_exceed_one_reply_all_arrive() {
    World::run(0, async |world| {
        world
            .start(1, |builder| builder.serve_callers(CallerLimits::default()).start(Echo(0)))
            .await;
        world.settle().await;
        let remote = connect(&world).await.expect("connects").root::<Echo>();
        let outcomes = remote.execute_many([3 << 20; 4]).await;
        for (count, outcome) in (1..).zip(outcomes) {
            assert!(outcome.expect("executed") == vec![count; 3 << 20], "command {count}");
        }
        assert_eq!(remote.execute(1).await.as_deref(), Ok(&[5][..]));
    });
}

#[test]
fn refused_commands_do_not_hold_up_their_batch() {
    World::run(0, async |world| {
        let program = |builder: kontiki::Builder| {
            builder.serve_callers(CallerLimits::default()).start(Echo(0))
        };
        world.start(3, program).await;
        world.settle().await;
        let remote = connect(&world).await.expect("connects").root::<Echo>();
        let start = tokio::time::Instant::now();
        // The node asks a majority before it refuses each.
        let mut outcomes = remote.execute_many([[0; 1000].as_slice(), &[1]].concat()).await;
        assert!(start.elapsed().as_millis() < 500, "{:?} of simulated time", start.elapsed());
        assert_eq!(outcomes.pop(), Some(Ok(vec![1].into())));
        assert_eq!(
            outcomes,
            vec![Err(NotExecuted::Inactive { needed: 2, active: 1 }.into()); 1000]
        );
    });
}
