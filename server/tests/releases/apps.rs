//! Opens the directories that an `App` and a host wrote with the crates of each release.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki::Node;
use kontiki::host::HostError;

use self::ledger::{Command, Ledger, commands};
use self::profiles::{Profiles, REMOVED, WITH_LOG, WITH_SNAPSHOT};
use self::shelves::Shelves;
use crate::kit::DEADLINE;
use crate::release::{Release, read};

#[allow(dead_code)] // Its `main` writes the test data.
#[path = "../../../tests/releases/programs/ledger.rs"]
mod ledger;
#[allow(dead_code)] // Its `main` writes the test data.
#[path = "../../../tests/releases/programs/profiles.rs"]
mod profiles;
#[allow(dead_code)] // Its `main` writes the test data.
#[path = "../../../tests/releases/programs/shelves.rs"]
mod shelves;

#[tokio::test]
async fn directories_open_with_their_state_and_their_clock() {
    for release in Release::all().iter().filter(|release| !release.is_first()) {
        for name in ["app-log", "app-snapshot"] {
            let dir = release.unpack(name);
            let start = async || {
                let builder = Node::builder(1).data_dir(dir.path().join("node"));
                builder.call_timeout(DEADLINE).start(Ledger::default()).await.expect("starts")
            };
            let time_ms = read(&dir.path().join("time_ms")).parse().expect("a number");
            let balances = [("anna".to_owned(), 1 << 41), ("björn".to_owned(), -600)];
            let expected = Ledger {
                balances: BTreeMap::from(balances),
                commands: [commands(), commands()].concat(),
                time: Duration::from_millis(time_ms),
            };
            let node = start().await;
            assert_eq!(node.read(Ledger::clone).await, Ok(expected.clone()));

            // Today's entries and snapshots continue those of the release.
            assert_eq!(node.execute(Command::Audit).await, Ok(11));
            node.snapshot().await.expect("a snapshot");
            assert_eq!(node.execute(Command::Audit).await, Ok(12));
            node.shutdown().await;
            let node = start().await;
            let state = node.read(Ledger::clone).await.expect("read");
            assert_eq!(state.balances, expected.balances);
            assert_eq!(state.commands, [expected.commands, vec![Command::Audit; 2]].concat());
            assert!(state.time >= expected.time, "the replicated clock went back");
            node.shutdown().await;
        }
    }
}

/// The wait ends by itself, and the call then has the features of the newest format, such as keys.
#[tokio::test]
async fn a_call_at_the_start_waits_for_the_newest_format() {
    for release in Release::all().iter().filter(|release| !release.is_first()) {
        let dir = release.unpack("app-log");
        for _ in 0..2 {
            let builder = Node::builder(1).data_dir(dir.path().join("node"));
            let node =
                builder.call_timeout(DEADLINE).start(Ledger::default()).await.expect("starts");
            assert_eq!(node.execute_with_key("audit", Command::Audit).await, Ok(11));
            node.shutdown().await;
        }
    }
}

#[tokio::test]
async fn hosts_open_with_all_their_groups() {
    for release in Release::all().iter().filter(|release| release.has_hosts()) {
        let dir = release.unpack("host");
        for run in 0..2 {
            let builder = Node::builder(1).data_dir(dir.path().join("host"));
            let host = profiles::start(builder.call_timeout(DEADLINE)).await.expect("starts");
            let emails = |it: &Profiles| Vec::from_iter(it.emails.clone());
            assert_eq!(host.root().read(emails).await, Ok(vec![("root".into(), Some(None))]));
            for group in [WITH_LOG, WITH_SNAPSHOT] {
                let node = host.open::<Profiles>(group).await.expect("opens");
                let expected = [
                    ("anna".into(), Some(Some(format!("anna@{}.example", group.0)))),
                    ("ben".into(), Some(None)),
                    ("cleo".into(), None),
                    ("dan".into(), Some(None)),
                    ("eve".into(), Some(None)),
                ];
                assert_eq!(node.read(emails).await.as_deref(), Ok(&expected[..4 + run]));
                // Today's entries and snapshots continue those of the release.
                assert_eq!(node.execute(expected[4].clone()).await, Ok(5));
                node.snapshot().await.expect("a snapshot");
            }
            let created = host.create(REMOVED, [1], "profiles").await;
            assert_eq!(created, Err(HostError::Removed { group: REMOVED, host: 1 }));
            host.shutdown().await;
        }
    }
}

#[tokio::test]
async fn tables_open_from_their_directory_and_from_a_backup_of_all_groups() {
    for release in Release::all().iter().filter(|release| release.has_tables()) {
        let dir = release.unpack("tables");
        let in_dir = |name| Node::builder(1).data_dir(dir.path().join(name)).call_timeout(DEADLINE);
        for builder in
            [in_dir("host"), in_dir("restored").found_from_backup(dir.path().join("backup"))]
        {
            let host = shelves::start(builder).await.expect("starts");
            assert_eq!(host.root().execute(("bolts".into(), 1)).await, Ok(8));
            let group = host.remote::<Shelves>(shelves::GROUP, []);
            assert_eq!(group.execute(("nuts".into(), 1)).await, Ok(43));
            host.shutdown().await;
        }
    }
}
