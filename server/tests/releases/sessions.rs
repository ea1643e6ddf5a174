//! Opens the directory that a state machine with `Sessions` wrote with the crates of each release.

use kontiki::sessions::Session;
use kontiki::{Consistency, Node};
use kontiki_driver::sessions::Outcome;

use self::machine::{Machine, REPEATABLE, repeatable};
use crate::kit::DEADLINE;
use crate::release::{Release, assert_acknowledged, name_in, read};

#[path = "../../../tests/releases/programs/journal/machine.rs"]
mod machine;

#[tokio::test]
async fn a_repeated_command_gets_its_recorded_response_from_a_snapshot_and_from_records() {
    // The first release has a `SessionMachine`, whose data `Sessions` does not read.
    for release in Release::all().iter().filter(|release| !release.is_first()) {
        for restores_records in [false, true] {
            let dir = release.unpack("sessions");
            let session = read(&dir.path().join("session")).parse().expect("a number");
            for run in 0..2 {
                let machine = Machine::new(restores_records).expect("no records");
                let builder = Node::builder(1).data_dir(dir.path().join("1"));
                let started = builder.call_timeout(DEADLINE).start_machine(machine.clone()).await;
                let node = started.expect("starts");
                node.read(Consistency::Linearizable).await.expect("read");
                let lines = || machine.state.lock().expect("no panic").lines.clone();
                let before = lines();
                assert_acknowledged(&dir.path().join("acknowledged"), &before);
                assert_eq!(before.len(), 11 + run);

                for (position, name) in REPEATABLE.into_iter().enumerate() {
                    let applied = node.propose(repeatable(session, position).encode()).await;
                    let line = before.iter().find(|line| name_in(line) == name).expect("executed");
                    let expected = Outcome::Executed(line.clone().into());
                    assert_eq!(applied.expect("committed").response.outcome, expected);
                }
                assert_eq!(lines(), before);

                // Today's entries and snapshots continue those of the release.
                let response = Session::new(&node).execute(format!("today-{run}")).await;
                assert_eq!(response.expect("executed"), format!("{} today-{run}", 11 + run));
                node.snapshot().await.expect("a snapshot");
                node.shutdown().await;
            }
        }
    }
}
