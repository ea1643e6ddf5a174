//! Opens the directory that a state machine with `Sessions` wrote with the crates of each release.

use kontiki::sessions::Session;
use kontiki::{App, Consistency, Context, Node};
use kontiki_driver::sessions::Outcome;
use serde::{Deserialize, Serialize};

use self::machine::{Machine, REPEATABLE, repeatable};

use self::session_machine::Unwrapping;
use crate::killed::plain::Plain;
use crate::kit::DEADLINE;
use crate::release::{Release, assert_acknowledged, name_in, read};

#[path = "../../../tests/releases/programs/journal/machine.rs"]
mod machine;
#[path = "../../../tests/releases/migrations/session_machine.rs"]
mod session_machine;

#[tokio::test]
async fn a_repeated_command_gets_its_recorded_response_from_a_snapshot_and_from_records() {
    // The first release has a `SessionMachine`, which the next test migrates.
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

/// The service that succeeds `Plain`.
#[derive(Serialize, Deserialize)]
struct Lines(Vec<String>);

impl App for Lines {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, _: &Context, line: String) -> usize {
        self.0.push(line);
        self.0.len()
    }
}

#[tokio::test]
async fn the_state_of_a_session_machine_moves_into_an_app() {
    let first = Release::all().into_iter().find(Release::is_first).expect("a release");
    let dir = first.unpack("sessions");
    let builder = |name| Node::builder(1).data_dir(dir.path().join(name)).call_timeout(DEADLINE);
    let mut expected = Vec::from_iter((0..8).map(|at| format!("{at} write-{}", at + 1)));
    let mut lines = Vec::new();
    // The second run begins with a snapshot that the migration itself has written.
    for run in 0..2 {
        let machine = Plain::default();
        let started = builder("1").start_machine(Unwrapping::new(machine.clone())).await;
        let node = started.expect("starts");
        node.read(Consistency::Linearizable).await.expect("read");
        if run == 0 {
            // The recorded log has no retry.
            let frame = |kind, numbers: &[u64], command: &str| {
                let numbers = numbers.iter().flat_map(|number| number.to_le_bytes());
                [kind].into_iter().chain(numbers).chain(command.bytes()).collect()
            };
            let session = node.propose(frame(1, &[1000], "")).await.expect("opened").index.0;
            for _ in 0..2 {
                node.propose(frame(5, &[session, 1, 0], "retried")).await.expect("committed");
            }
            node.propose(frame(3, &[session], "")).await.expect("closed");
            node.propose(frame(5, &[session, 2, 0], "late")).await.expect("committed");
            expected.push("8 retried".to_owned());
        }
        lines = machine.lines.lock().expect("no panic").clone();
        assert_eq!(lines, expected);
        assert_acknowledged(&dir.path().join("acknowledged"), &lines);
        node.snapshot().await.expect("a snapshot");
        node.shutdown().await;
    }

    let node = builder("new").start(Lines(lines)).await.expect("starts");
    assert_eq!(node.execute("today".to_owned()).await, Ok(10));
    node.shutdown().await;
    let node = builder("new").start(Lines(Vec::new())).await.expect("starts");
    expected.push("today".to_owned());
    assert_eq!(node.read(|it| it.0.clone()).await, Ok(expected));
}
