//! A command that an operator skips, while the member that has acknowledged it is down.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kontiki::internal::Aborts;
use kontiki::{App, Builder, Context, GroupId, Index, JoinAs};
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The index of the last command.
#[derive(Default, Serialize, Deserialize)]
struct Last(u64);

impl App for Last {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, context: &Context, (): ()) -> u64 {
        self.0 = context.index.0;
        self.0
    }
}

#[test]
fn a_new_voter_does_not_replace_the_member_for_which_a_skip_waits() {
    const SILENCE: Duration = Duration::from_secs(5);
    World::run(0, async |world| {
        let program = |builder: Builder| {
            builder.auto_join(JoinAs::Voter).replace_silent_voters(SILENCE).start(Last::default())
        };
        let nodes = world.start(3, program).await;
        sleep(SILENCE).await;
        let index = nodes.get(1).await.execute(()).await.expect("executed");
        world.machines().iter().for_each(|machine| machine.kill());
        for machine in [2, 3].map(|id| world.machine(id)) {
            let aborts =
                Aborts::find(Arc::new(machine.disk()), Path::new("/raft")).expect("listed");
            aborts.skip(GroupId::ROOT, Index(index)).expect("written");
            drop(machine.start());
        }
        let new = world.machine(4);
        let builder = new.builder(4).address(new.address()).join([world.machine(2).address()]);
        new.spawn(async move {
            let _node = program(builder).await;
            std::future::pending::<()>().await;
        });
        sleep(6 * SILENCE).await;
        let status = nodes.get(2).await.status();
        assert_eq!(status.members.membership.removed(), []);
        let reason = status.app.expect("an app").divergence.expect("it waits");
        assert!(reason.contains("another member may have executed"), "{reason}");

        new.kill();
        world.settle().await;
        assert_eq!(nodes.get(2).await.read(|last| last.0).await, Ok(index));
    });
}
